//! Writes the code that uses one public item.

use std::collections::BTreeMap;

use serde_json::Value;

use super::crates::{Crates, Item, list, text, variant};
use super::syntax::{Generics, Syntax, angled};

/// Programs cannot name these traits, or do not rely on them.
const IGNORED_TRAITS: [&str; 6] =
    ["Freeze", "RefUnwindSafe", "StructuralPartialEq", "UnsafeUnpin", "UnwindSafe", "Drop"];

/// A macro or the library implements these traits, so they may gain members.
const IMPLEMENTED_FOR_PROGRAMS: [&str; 2] = ["NamedError", "Payload"];

/// Returns pieces of code, each with functions and types of its own.
pub(super) fn uses(crates: &Crates, path: &str, item: Item<'_>) -> Vec<String> {
    let syntax = Syntax { crates, item, own: "Self", elided: "" };
    let (kind, inner) = item.inner();
    let uses = match kind {
        "function" | "constant" => vec![member(syntax, &Generics::default(), path, item)],
        "struct" | "enum" => {
            let mut uses = vec![shape(syntax, path)];
            let blocks: Vec<_> = item.others(&inner["impls"]).map(|it| it.inner().1).collect();
            uses.extend(blocks.iter().flat_map(|block| inherent_members(syntax, block)));
            uses.extend(implemented_traits(syntax, &blocks));
            uses
        }
        "trait" => {
            let mut uses = trait_members(syntax, path).unwrap_or_default();
            if !IMPLEMENTED_FOR_PROGRAMS.contains(&item.name()) {
                uses.push(implementation(syntax, path));
            }
            // Implementations for Quorate's own types are listed with the types.
            let blocks = item.others(&inner["implementations"]).map(|it| it.inner().1);
            let is_own = |block: &Value| {
                syntax.of_type(&block["for"]).is_some_and(|it| it.starts_with("quorate"))
            };
            let blocks: Vec<_> = blocks.filter(|block| !is_own(block)).collect();
            uses.extend(implemented_traits(syntax, &blocks));
            uses
        }
        "type_alias" => vec![alias(syntax, path)],
        _ => Vec::new(),
    };
    uses.into_iter().flatten().collect()
}

fn function(generics: &Generics, signature: &str, body: &str) -> String {
    format!("fn f{}{signature}{} {{ {body} }}", generics.declaration(), generics.where_clause())
}

fn alias(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let inner = syntax.item.inner().1;
    let (generics, target) =
        (syntax.generics(&inner["generics"])?, syntax.of_type(&inner["type"])?);
    Some(function(&generics, &format!("(it: {path}{}) -> {target}", generics.arguments()), "it"))
}

/// Calls a function, or reads a constant. `outer` are the generics of its type or trait.
fn member(syntax: Syntax<'_>, outer: &Generics, path: &str, item: Item<'_>) -> Option<String> {
    let (kind, inner) = item.inner();
    if kind != "function" {
        // Programs store and compare numbers such as error codes.
        let value = text(&inner["value"]);
        let is_code = value.starts_with("0x") && outer.parameters.is_empty();
        let check = if is_code { format!(" assert!({path} == {value});") } else { String::new() };
        let value_type = Syntax { elided: "'static", ..syntax }.of_type(&inner["type"])?;
        return Some(function(outer, &format!("() -> {value_type}"), path) + &check);
    }
    let own = syntax.generics(&inner["generics"])?;
    let (mut generics, mut of_output) = (outer.and(&own), syntax);
    let (mut parameters, mut arguments) = (Vec::new(), Vec::new());
    for (number, input) in list(&inner["sig"]["inputs"]).iter().enumerate() {
        let mut of_input = syntax;
        // Without `self`, the rules of elision would not give its lifetime to the result.
        if input[0] == "self" && input[1]["borrowed_ref"].get("lifetime") == Some(&Value::Null) {
            generics.lifetimes.push("'own".to_owned());
            (of_input.elided, of_output.elided) = ("'own", "'own");
        }
        parameters.push(format!("a{number}: {}", of_input.of_type(&input[1])?));
        arguments.push(format!("a{number}"));
    }
    let signature =
        format!("({}){}", parameters.join(", "), of_output.output(&inner["sig"]["output"])?);
    let types = angled(own.parameters.iter().map(|it| &it.0));
    let colons = if types.is_empty() { "" } else { "::" };
    let call = format!("{path}{colons}{types}({})", arguments.join(", "));
    Some(match &inner["header"] {
        it if it["is_async"] == true => {
            format!("async {}", function(&generics, &signature, &(call + ".await")))
        }
        it if it["is_const"] == true => format!("const {}", function(&generics, &signature, &call)),
        _ => function(&generics, &signature, &call),
    })
}

/// Returns the generics and the type of an `impl` block. `'_` gets a name.
fn block_head(syntax: Syntax<'_>, block: &Value) -> Option<(Generics, String)> {
    let mut owner = syntax.of_type(&block["for"])?;
    let mut generics = Syntax { own: &owner, ..syntax }.generics(&block["generics"])?;
    while owner.contains("'_") {
        let name = format!("'l{}", generics.lifetimes.len());
        owner = owner.replacen("'_", &name, 1);
        generics.lifetimes.push(name);
    }
    Some((generics, owner))
}

fn inherent_members<'a>(syntax: Syntax<'a>, block: &'a Value) -> Vec<Option<String>> {
    let head = block_head(syntax, block).filter(|_| block["trait"].is_null());
    let Some((generics, owner)) = head else { return Vec::new() };
    let call = |item: Item<'_>| {
        let path = format!("<{owner}>::{}", item.name());
        member(Syntax { own: &owner, ..syntax }, &generics, &path, item)
    };
    syntax.item.others(&block["items"]).map(call).collect()
}

/// Demands the traits of `impl` blocks. Blocks for the same type with the same bounds share a function.
fn implemented_traits<'a>(syntax: Syntax<'a>, blocks: &[&'a Value]) -> Vec<Option<String>> {
    let mut traits = BTreeMap::<String, Vec<String>>::new();
    let mut add = |block: &'a Value| {
        let (generics, owner) = block_head(syntax, block)?;
        let syntax = Syntax { own: &owner, elided: "'static", ..syntax };
        let mut name = syntax.path(&block["trait"])?;
        for item in syntax.item.others(&block["items"]) {
            if let ("assoc_type", it) = item.inner()
                && list(&it["generics"]["params"]).is_empty()
            {
                let start = name
                    .strip_suffix('>')
                    .map_or_else(|| format!("{name}<"), |it| it.to_owned() + ", ");
                name = format!("{start}{} = {}>", item.name(), syntax.of_type(&it["type"])?);
            }
        }
        let mut generics = generics;
        generics.lifetimes.push("'it".to_owned());
        let signature = format!("(it: &'it ({owner})) -> &'it (impl ?Sized + @)");
        traits.entry(function(&generics, &signature, "it")).or_default().push(name);
        Some(())
    };
    for block in blocks {
        let name = text(&block["trait"]["path"]).rsplit("::").next().unwrap_or_default();
        let is_ignored = IGNORED_TRAITS.contains(&name) || block["is_negative"] == true;
        if block["blanket_impl"].is_null() && !block["trait"].is_null() && !is_ignored {
            add(block);
        }
    }
    traits.into_iter().map(|(code, names)| Some(code.replace('@', &names.join(" + ")))).collect()
}

/// Matches all variants and public fields. Without `#[non_exhaustive]`, the match has no `_` or `..`.
fn shape(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let (kind, inner) = syntax.item.inner();
    let generics = syntax.generics(&inner["generics"])?;
    let owner = format!("{path}{}", generics.arguments());
    let syntax = Syntax { own: &owner, ..syntax };
    let is_open =
        |item: Item<'_>| list(&item.json["attrs"]).iter().any(|it| it == "non_exhaustive");
    let arm = |path: &str, item: Item<'_>| {
        let (ids, is_stripped) = match variant(&item.inner().1["kind"]) {
            ("tuple", ids) => (ids, list(ids).contains(&Value::Null)),
            (_, it) => (&it["fields"], it["has_stripped_fields"] == true),
        };
        let (mut pattern, mut body) = (String::new(), String::new());
        for field in list(ids).iter().filter_map(|id| item.other(id)) {
            let name = field.name();
            pattern += &format!("{name}: f_{name}, ");
            body += &format!("let _: &({}) = f_{name}; ", syntax.of_type(field.inner().1)?);
        }
        let rest = if is_stripped || is_open(item) { ".. " } else { "" };
        Some(format!("{path} {{ {pattern}{rest}}} => {{ {body}}} "))
    };
    let arms = if kind == "struct" {
        arm(path, syntax.item)?
    } else {
        let variants = syntax.item.others(&inner["variants"]);
        let arms = variants.map(|it| arm(&format!("{path}::{}", it.name()), it));
        let is_open = is_open(syntax.item) || inner["has_stripped_variants"] == true;
        let is_empty = list(&inner["variants"]).is_empty();
        arms.collect::<Option<String>>()? + if is_open || is_empty { "_ => {} " } else { "" }
    };
    Some(function(&generics, &format!("(it: &{owner})"), &format!("match it {{ {arms}}}")))
}

/// Uses the members of a trait in generic code, and the bounds that the trait implies.
fn trait_members(syntax: Syntax<'_>, path: &str) -> Option<Vec<Option<String>>> {
    let (inner, syntax) = (syntax.item.inner().1, Syntax { own: "This", ..syntax });
    let mut generics = syntax.generics(&inner["generics"])?;
    let bound = format!("{path}{}", generics.arguments());
    generics.add_type("This");
    generics.predicates.push(format!("This: {bound}"));
    let implies = |subject: &str, bounds: &Value| {
        let bounds = list(bounds).iter().filter(|it| it["trait_bound"]["modifier"] == "none");
        // `Module` implies this bound only with the feature `schema`.
        let bounds = bounds.filter(|it| it["trait_bound"]["trait"]["path"] != "Described");
        let bounds = bounds.filter_map(|it| syntax.bounds(&Value::from(vec![it.clone()])));
        let bounds = bounds.fold("?Sized".to_owned(), |all, it| format!("{all} + {it}"));
        let signature = format!("(it: &{subject}) -> &(impl {bounds})");
        (bounds != "?Sized").then(|| function(&generics, &signature, "it"))
    };
    let members = syntax.item.others(&inner["items"]).map(|item| {
        let path = format!("<This as {bound}>::{}", item.name());
        match item.inner() {
            ("assoc_type", it) if list(&it["generics"]["params"]).is_empty() => {
                implies(&path, &it["bounds"])
            }
            ("assoc_type", _) => None,
            _ => member(syntax, &generics, &path, item),
        }
    });
    Some(members.chain([implies("This", &inner["bounds"])]).collect())
}

/// Implements a trait with all its members. A new required member or a stricter bound breaks this.
fn implementation(syntax: Syntax<'_>, path: &str) -> Option<String> {
    let inner = syntax.item.inner().1;
    let of_trait = syntax.generics(&inner["generics"])?;
    let (mut generics, mut parameters) = (of_trait.clone(), vec!["Any".to_owned()]);
    generics.add_type("Any");
    let mut body = String::new();
    for item in syntax.item.others(&inner["items"]) {
        let name = item.name();
        body += &match item.inner() {
            ("assoc_type", it) => {
                generics.add_type(name);
                parameters.push(name.to_owned());
                let bounds = Syntax { own: "", ..syntax }.bounds(&it["bounds"])?;
                generics.predicates.push(format!("{name}: {bounds}"));
                let own = syntax.generics(&it["generics"])?;
                format!("type {name}{} = {name}{}; ", own.declaration(), own.where_clause())
            }
            ("assoc_const", it) => {
                format!("const {name}: {} = panic!(); ", syntax.of_type(&it["type"])?)
            }
            (_, it) => {
                let own = syntax.generics(&it["generics"])?;
                let inputs = list(&it["sig"]["inputs"]).iter().map(|input| {
                    let name = if input[0] == "self" { "self" } else { "_" };
                    Some(format!("{name}: {}", syntax.of_type(&input[1])?))
                });
                let inputs = inputs.collect::<Option<Vec<_>>>()?.join(", ");
                let output = syntax.output(&it["sig"]["output"])?;
                let (declaration, bounds) = (own.declaration(), own.where_clause());
                // A diverging body alone would not give a type to `impl Future`.
                let is_opaque = output.starts_with(" -> impl std::future::Future");
                let body = if is_opaque { "async { loop {} }" } else { "loop {}" };
                format!("fn {name}{declaration}({inputs}){output}{bounds} {{ {body} }} ")
            }
        };
    }
    generics.predicates.push(format!("Self: {}", syntax.bounds(&inner["bounds"])?));
    let (own, fields) = (angled(&parameters), parameters.join(", "));
    Some(format!(
        "struct Own{own}({fields}); impl{} {path}{} for Own{own}{} {{ {body}}}",
        generics.declaration(),
        of_trait.arguments(),
        generics.where_clause(),
    ))
}
