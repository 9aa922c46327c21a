//! Generates the code that uses one public item, from rustdoc's JSON. A later release must still compile that code.
//!
//! The code consists of independent pieces, most of them a function `f` that only has to compile. For example,
//! `pub fn len(&self) -> usize` of a type `Map` gives `fn f<'own>(a0: &'own Map) -> usize { <Map>::len(a0) }`.
//! A piece is `None`, and is left out, if it would have to name something that has no public path.
//!
//! A [`Syntax`] prints a type from the JSON as Rust code. It writes its field `self_type` in place of `Self`, and its
//! field `elided` in place of an elided lifetime. A *block* is the JSON of an `impl` block.

use std::collections::BTreeMap;

use serde_json::Value;

use super::crates::{Crates, Item, list, text, variant};
use super::syntax::{Generics, Syntax, angled};

/// Programs cannot name these traits, or do not rely on them.
const IGNORED_TRAITS: [&str; 6] =
    ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe", "Drop"];

/// Programs never implement these traits by hand: a macro or the library does. So they may gain members.
const IMPLEMENTED_FOR_PROGRAMS: [&str; 3] = ["NamedError", "Payload", "TextField"];

/// Returns the pieces of code for the item that is exported as `path`. Each piece needs a scope of its own.
pub(super) fn uses(crates: &Crates, path: &str, item: Item<'_>) -> Vec<String> {
    let syntax = Syntax { crates, item, self_type: "Self", elided: "" };
    let pieces = match item.kind() {
        "function" | "constant" => vec![use_member(syntax, &Generics::default(), path, item)],
        "struct" | "enum" => use_type(syntax, path),
        "trait" => use_trait(syntax, path),
        "type_alias" => vec![use_alias(syntax, path)],
        _ => Vec::new(),
    };
    pieces.into_iter().flatten().collect()
}

/// Matches a struct or an enum, uses its methods and constants, and requires its traits.
fn use_type(syntax: Syntax<'_>, path: &str) -> Vec<Option<String>> {
    let item = syntax.item;
    // `details` is the JSON that is specific to the kind of item. It refers to other items, here to the blocks, only by
    // their ids. `others` looks these items up.
    let blocks: Vec<_> = item.others(&item.details()["impls"]).map(Item::details).collect();

    let mut pieces = vec![match_type(syntax, path)];
    for block in &blocks {
        pieces.extend(use_inherent_members(syntax, block));
    }
    pieces.extend(require_traits(syntax, &blocks));
    pieces
}

/// Uses the members of a trait, implements it, and requires its implementations for foreign types.
fn use_trait(syntax: Syntax<'_>, path: &str) -> Vec<Option<String>> {
    let item = syntax.item;
    let mut pieces = use_trait_members(syntax, path).unwrap_or_default();
    if !IMPLEMENTED_FOR_PROGRAMS.contains(&item.name()) {
        pieces.push(implement_trait(syntax, path));
    }

    // `use_type` covers the implementations for Quorate's own types.
    let is_for_own_type = |block: &Value| {
        syntax.of_type(&block["for"]).is_some_and(|owner| owner.starts_with("quorate"))
    };
    let blocks = item.others(&item.details()["implementations"]).map(Item::details);
    let foreign_blocks: Vec<_> = blocks.filter(|block| !is_for_own_type(block)).collect();
    pieces.extend(require_traits(syntax, &foreign_blocks));
    pieces
}

/// Prints a function named `f`. `signature` has its parameters and its return type.
fn function(generics: &Generics, signature: &str, body: &str) -> String {
    format!("fn f{}{signature}{} {{ {body} }}", generics.declaration(), generics.where_clause())
}

/// Converts a type alias to the type that it stands for.
fn use_alias(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let alias = syntax.item.details();
    let generics = syntax.generics(&alias["generics"])?;
    let target = syntax.of_type(&alias["type"])?;
    let signature = format!("(it: {path}{}) -> {target}", generics.arguments());
    Some(function(&generics, &signature, "it"))
}

/// Calls a function, or reads a constant. `outer` has the generics of the type or trait that it belongs to.
fn use_member(syntax: Syntax<'_>, outer: &Generics, path: &str, item: Item<'_>) -> Option<String> {
    if item.kind() == "function" {
        call_function(syntax, outer, path, item.details())
    } else {
        read_constant(syntax, outer, path, item.details())
    }
}

fn read_constant(
    syntax: Syntax<'_>,
    outer: &Generics,
    path: &str,
    constant: &Value,
) -> Option<String> {
    let value_type = Syntax { elided: "'static", ..syntax }.of_type(&constant["type"])?;
    let mut code = function(outer, &format!("() -> {value_type}"), path);

    // Programs store and compare hex numbers such as error codes, so their values must stay too. The assertion is
    // outside of `f`, where generic parameters do not exist.
    let value = text(&constant["value"]);
    let is_hex_number = value.starts_with("0x") && outer.parameters.is_empty();
    if is_hex_number {
        code += &format!(" assert!({path} == {value});");
    }
    Some(code)
}

/// Generates a function with the same signature as `callee`, which passes its arguments on.
fn call_function(
    syntax: Syntax<'_>,
    outer: &Generics,
    path: &str,
    callee: &Value,
) -> Option<String> {
    let callee_generics = syntax.generics(&callee["generics"])?;
    let mut generics = outer.and(&callee_generics);
    let mut output_syntax = syntax;
    let mut parameters = Vec::new();
    let mut arguments = Vec::new();
    for (number, input) in list(&callee["sig"]["inputs"]).iter().enumerate() {
        let input_name = &input[0];
        let input_type = &input[1];
        let mut input_syntax = syntax;
        // In a method, the result gets the lifetime of `&self` by elision. In the generated function, `&self` is an
        // ordinary parameter, so that lifetime needs a name.
        let has_elided_lifetime = input_type["borrowed_ref"].get("lifetime") == Some(&Value::Null);
        if input_name == "self" && has_elided_lifetime {
            generics.lifetimes.push("'own".to_owned());
            input_syntax.elided = "'own";
            output_syntax.elided = "'own";
        }
        parameters.push(format!("a{number}: {}", input_syntax.of_type(input_type)?));
        arguments.push(format!("a{number}"));
    }
    let output = output_syntax.output(&callee["sig"]["output"])?;
    let signature = format!("({}){output}", parameters.join(", "));

    // Pass the type parameters on with a turbofish, because they cannot always be inferred.
    let types = angled(callee_generics.parameters.iter().map(|parameter| &parameter.name));
    let colons = if types.is_empty() { "" } else { "::" };
    let call = format!("{path}{colons}{types}({})", arguments.join(", "));

    let header = &callee["header"];
    if header["is_async"] == true {
        Some(format!("async {}", function(&generics, &signature, &(call + ".await"))))
    } else if header["is_const"] == true {
        Some(format!("const {}", function(&generics, &signature, &call)))
    } else {
        Some(function(&generics, &signature, &call))
    }
}

/// The first line of an `impl` block, without the trait.
struct ImplHeader {
    generics: Generics,
    /// The type that the block is for.
    owner: String,
}

/// Reads the header of an `impl` block, and gives a name to each `'_` in it.
fn impl_header(syntax: Syntax<'_>, block: &Value) -> Option<ImplHeader> {
    let mut owner = syntax.of_type(&block["for"])?;
    let mut generics = Syntax { self_type: &owner, ..syntax }.generics(&block["generics"])?;
    while owner.contains("'_") {
        let name = format!("'l{}", generics.lifetimes.len());
        owner = owner.replacen("'_", &name, 1);
        generics.lifetimes.push(name);
    }
    Some(ImplHeader { generics, owner })
}

/// Uses the methods and constants of an `impl` block, unless the block implements a trait.
fn use_inherent_members<'a>(syntax: Syntax<'a>, block: &'a Value) -> Vec<Option<String>> {
    let Some(ImplHeader { generics, owner }) = impl_header(syntax, block) else {
        return Vec::new();
    };
    if !block["trait"].is_null() {
        return Vec::new();
    }
    let use_one = |item: Item<'_>| {
        let path = format!("<{owner}>::{}", item.name());
        use_member(Syntax { self_type: &owner, ..syntax }, &generics, &path, item)
    };
    syntax.item.others(&block["items"]).map(use_one).collect()
}

/// The code that requires the trait of one `impl` block.
struct Requirement {
    /// A function with an `@` in the place of the traits: `fn f<'it>(it: &'it (Map)) -> &'it (impl ?Sized + @) { it }`.
    template: String,
    /// The trait, such as `Clone`.
    bound: String,
}

fn requirement<'a>(syntax: Syntax<'a>, block: &'a Value) -> Option<Requirement> {
    let ImplHeader { mut generics, owner } = impl_header(syntax, block)?;
    let bound =
        implemented_trait(Syntax { self_type: &owner, elided: "'static", ..syntax }, block)?;
    generics.lifetimes.push("'it".to_owned());
    let signature = format!("(it: &'it ({owner})) -> &'it (impl ?Sized + @)");
    Some(Requirement { template: function(&generics, &signature, "it"), bound })
}

/// Requires the traits of these `impl` blocks, by returning each type as `impl Trait`.
///
/// Blocks with the same template share a function. If `Map` implements `Clone` and `Debug`, the `@` becomes
/// `Clone + Debug`.
fn require_traits<'a>(syntax: Syntax<'a>, blocks: &[&'a Value]) -> Vec<Option<String>> {
    let mut traits_by_template = BTreeMap::<String, Vec<String>>::new();
    for &block in blocks {
        if is_relied_on(block)
            && let Some(Requirement { template, bound }) = requirement(syntax, block)
        {
            traits_by_template.entry(template).or_default().push(bound);
        }
    }
    let mut pieces = Vec::new();
    for (template, traits) in traits_by_template {
        pieces.push(Some(template.replace('@', &traits.join(" + "))));
    }
    pieces
}

/// Returns true if an `impl` block implements a trait that must stay. Blanket and negative implementations need not.
fn is_relied_on(block: &Value) -> bool {
    let name = text(&block["trait"]["path"]).rsplit("::").next().unwrap_or_default();
    let is_ignored = IGNORED_TRAITS.contains(&name) || block["is_negative"] == true;
    block["blanket_impl"].is_null() && !block["trait"].is_null() && !is_ignored
}

/// Prints the trait of an `impl` block with its associated types, such as `Iterator<Item = u8>`.
fn implemented_trait<'a>(syntax: Syntax<'a>, block: &'a Value) -> Option<String> {
    let mut bound = syntax.path(&block["trait"])?;
    for item in syntax.item.others(&block["items"]) {
        if item.kind() == "assoc_type" && !is_generic(item) {
            // `Add<u8>` becomes `Add<u8, Output = u8>`, and `Iterator` becomes `Iterator<Item = u8>`.
            let start = match bound.strip_suffix('>') {
                Some(unclosed) => format!("{unclosed}, "),
                None => format!("{bound}<"),
            };
            let value = syntax.of_type(&item.details()["type"])?;
            bound = format!("{start}{} = {value}>", item.name());
        }
    }
    Some(bound)
}

fn is_generic(item: Item<'_>) -> bool {
    !list(&item.details()["generics"]["params"]).is_empty()
}

fn is_non_exhaustive(item: Item<'_>) -> bool {
    list(&item.json["attrs"]).iter().any(|attribute| attribute == "non_exhaustive")
}

/// Matches all variants and public fields. Without `#[non_exhaustive]`, the match has no `_` or `..`.
fn match_type(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let item = syntax.item;
    let details = item.details();
    let generics = syntax.generics(&details["generics"])?;
    let owner = format!("{path}{}", generics.arguments());
    let syntax = Syntax { self_type: &owner, ..syntax };

    let mut arms = String::new();
    if item.kind() == "struct" {
        arms += &match_arm(syntax, path, item)?;
    } else {
        for enum_variant in item.others(&details["variants"]) {
            arms += &match_arm(syntax, &format!("{path}::{}", enum_variant.name()), enum_variant)?;
        }
        let has_hidden_variants = details["has_stripped_variants"] == true;
        // A match on a reference needs an arm, even if the enum has no variants.
        let is_empty = list(&details["variants"]).is_empty();
        if is_non_exhaustive(item) || has_hidden_variants || is_empty {
            arms += "_ => {} ";
        }
    }
    Some(function(&generics, &format!("(it: &{owner})"), &format!("match it {{ {arms}}}")))
}

/// Generates the arm for a struct or an enum variant. Its body checks the type of each public field.
fn match_arm(syntax: Syntax<'_>, path: &str, item: Item<'_>) -> Option<String> {
    // `variant` splits JSON such as `{"tuple": [...]}` into its name and its content. A tuple lists its private fields
    // as null. Its fields are named `0`, `1`, and so on, so a pattern in braces fits a tuple too.
    let (field_ids, has_private_fields) = match variant(&item.details()["kind"]) {
        ("tuple", ids) => (ids, list(ids).contains(&Value::Null)),
        (_, named) => (&named["fields"], named["has_stripped_fields"] == true),
    };
    let mut pattern = String::new();
    let mut body = String::new();
    for field in item.others(field_ids) {
        let name = field.name();
        pattern += &format!("{name}: f_{name}, ");
        body += &format!("let _: &({}) = f_{name}; ", syntax.of_type(field.details())?);
    }
    let rest = if has_private_fields || is_non_exhaustive(item) { ".. " } else { "" };
    Some(format!("{path} {{ {pattern}{rest}}} => {{ {body}}} "))
}

/// Uses the members of a trait on a type parameter `This`, and relies on the bounds that the trait implies.
fn use_trait_members(syntax: Syntax<'_>, path: &str) -> Option<Vec<Option<String>>> {
    let details = syntax.item.details();
    let syntax = Syntax { self_type: "This", ..syntax };
    let mut generics = syntax.generics(&details["generics"])?;
    let bound = format!("{path}{}", generics.arguments());
    generics.add_type("This");
    generics.predicates.push(format!("This: {bound}"));

    let mut pieces = Vec::new();
    for item in syntax.item.others(&details["items"]) {
        // Call a method, or read a constant. For an associated type, check its bounds, unless it has generic
        // parameters of its own.
        let path = format!("<This as {bound}>::{}", item.name());
        if item.kind() != "assoc_type" {
            pieces.push(use_member(syntax, &generics, &path, item));
        } else if !is_generic(item) {
            pieces.push(rely_on_bounds(syntax, &generics, &path, &item.details()["bounds"]));
        }
    }
    // The supertraits.
    pieces.push(rely_on_bounds(syntax, &generics, "This", &details["bounds"]));
    Some(pieces)
}

/// Generates a function that compiles only as long as the type `subject` has these bounds, by returning it as
/// `impl Bounds`. Generates nothing if `bounds` has no trait that programs can rely on.
fn rely_on_bounds(
    syntax: Syntax<'_>,
    generics: &Generics,
    subject: &str,
    bounds: &Value,
) -> Option<String> {
    let mut traits = Vec::new();
    for bound in list(bounds) {
        // This leaves out lifetimes and `?Sized`.
        let is_plain_trait = bound["trait_bound"]["modifier"] == "none";
        // The guest library's trait `Module` implies `Described` only with the feature `schema`.
        let depends_on_feature = bound["trait_bound"]["trait"]["path"] == "Described";
        if is_plain_trait
            && !depends_on_feature
            && let Some(printed) = syntax.bounds(&Value::from(vec![bound.clone()]))
        {
            traits.push(printed);
        }
    }
    if traits.is_empty() {
        return None;
    }
    let signature = format!("(it: &{subject}) -> &(impl ?Sized + {})", traits.join(" + "));
    Some(function(generics, &signature, "it"))
}

/// Implements a trait with all its members. A new required member or a stricter bound breaks this.
///
/// The code declares a struct `Own` that implements the trait. Each associated type becomes a type parameter of `Own`,
/// so that no concrete type has to be found for it. `Own` does not implement the supertraits: a `where` clause assumes
/// them. Rust allows that only for a generic type, so `Own` always has the parameter `Any`. For example,
/// `trait T: Send { type A: Clone; }` gives `struct Own<Any, A>(Any, A);` and
/// `impl<Any, A> T for Own<Any, A> where A: Clone, Self: Send { type A = A; }`.
fn implement_trait(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let details = syntax.item.details();
    let trait_generics = syntax.generics(&details["generics"])?;
    let members: Vec<_> = syntax.item.others(&details["items"]).collect();
    let own_parameters = parameters_of_own(&members);

    let mut impl_generics = trait_generics.clone();
    for parameter in &own_parameters {
        impl_generics.add_type(parameter);
    }
    impl_generics.predicates.extend(assumed_bounds(syntax, &members)?);

    let mut body = String::new();
    for &member in &members {
        body += &implement_member(syntax, member)?;
    }

    let own = angled(&own_parameters);
    let fields = own_parameters.join(", ");
    let declaration = impl_generics.declaration();
    let arguments = trait_generics.arguments();
    let where_clause = impl_generics.where_clause();
    Some(format!(
        "struct Own{own}({fields}); impl{declaration} {path}{arguments} for Own{own}{where_clause} {{ {body}}}"
    ))
}

/// Returns the type parameters of `Own`, for a trait with these members: `Any` and `A` in the example above.
fn parameters_of_own(members: &[Item<'_>]) -> Vec<String> {
    let mut parameters = vec!["Any".to_owned()];
    for member in members.iter().filter(|member| member.kind() == "assoc_type") {
        parameters.push(member.name().to_owned());
    }
    parameters
}

/// Returns the bounds of a trait's associated types, and its supertraits: `A: Clone` and `Self: Send` in the example.
fn assumed_bounds(syntax: Syntax<'_>, members: &[Item<'_>]) -> Option<Vec<String>> {
    let mut predicates = Vec::new();
    for member in members.iter().filter(|member| member.kind() == "assoc_type") {
        let name = member.name();
        // The empty `self_type` prints `Self::A` as `A`, which is the parameter of `Own`.
        let bounds = Syntax { self_type: "", ..syntax }.bounds(&member.details()["bounds"])?;
        predicates.push(format!("{name}: {bounds}"));
    }
    let supertraits = syntax.bounds(&syntax.item.details()["bounds"])?;
    predicates.push(format!("Self: {supertraits}"));
    Some(predicates)
}

/// Generates an associated type, a constant or a method, for the block of [`implement_trait`].
fn implement_member(syntax: Syntax<'_>, item: Item<'_>) -> Option<String> {
    let name = item.name();
    let member = item.details();
    match item.kind() {
        "assoc_type" => {
            let generics = syntax.generics(&member["generics"])?;
            let declaration = generics.declaration();
            let where_clause = generics.where_clause();
            Some(format!("type {name}{declaration} = {name}{where_clause}; "))
        }
        "assoc_const" => {
            Some(format!("const {name}: {} = panic!(); ", syntax.of_type(&member["type"])?))
        }
        _ => implement_method(syntax, name, member),
    }
}

/// Generates a method with the signature of a trait's method, and a body that never returns.
fn implement_method(syntax: Syntax<'_>, name: &str, method: &Value) -> Option<String> {
    let generics = syntax.generics(&method["generics"])?;
    let mut inputs = Vec::new();
    // Each input is a pair of a name and a type.
    for input in list(&method["sig"]["inputs"]) {
        let pattern = if input[0] == "self" { "self" } else { "_" };
        inputs.push(format!("{pattern}: {}", syntax.of_type(&input[1])?));
    }
    let inputs = inputs.join(", ");
    let output = syntax.output(&method["sig"]["output"])?;
    let declaration = generics.declaration();
    let bounds = generics.where_clause();

    // A diverging body alone would not give a type to `impl Future`, so a method that returns a
    // future gets an `async` block.
    let is_opaque = output.starts_with(" -> impl std::future::Future");
    let body = if is_opaque { "async { loop {} }" } else { "loop {}" };
    Some(format!("fn {name}{declaration}({inputs}){output}{bounds} {{ {body} }} "))
}
