//! Prints the types, bounds and generics of rustdoc's JSON as Rust source.
//!
//! The strings in the patterns are the variants of the crate `rustdoc-types`. A function returns `None` if
//! programs cannot name some part, such as the supertrait of a sealed trait.
//!
//! [`variant`] splits the JSON of an enum into its name and its content. `{"slice": {"primitive": "u8"}}` has the name
//! `slice`, and is printed as `[u8]`.

use serde_json::Value;

use super::crates::{Crates, Item, list, text, variant};

/// A printer, with the context in which the printed code will stand.
#[derive(Clone, Copy)]
pub(super) struct Syntax<'a> {
    pub(super) crates: &'a Crates,
    /// Any item of the crate from which the JSON comes. Ids are resolved there.
    pub(super) item: Item<'a>,
    /// The type that replaces `Self`. If it is empty, `Self::Name` is printed as `Name`, for code that has a type
    /// parameter of that name.
    pub(super) self_type: &'a str,
    /// The lifetime that replaces an elided one. If it is empty, lifetimes stay elided.
    pub(super) elided: &'a str,
}

/// The generic parameters of an item, without defaults, and with all bounds as predicates.
#[derive(Default, Clone)]
pub(super) struct Generics {
    pub(super) lifetimes: Vec<String>,
    pub(super) parameters: Vec<Parameter>,
    /// The parts of the `where` clause, such as `T: Clone`.
    pub(super) predicates: Vec<String>,
}

/// A generic type or constant.
#[derive(Clone)]
pub(super) struct Parameter {
    pub(super) name: String,
    /// For example `T` or `const N: usize`.
    declaration: String,
}

impl Generics {
    /// Joins two sets of generics, such as those of an `impl` block and of its method.
    pub(super) fn and(&self, other: &Self) -> Self {
        Self {
            lifetimes: [&self.lifetimes[..], &other.lifetimes].concat(),
            parameters: [&self.parameters[..], &other.parameters].concat(),
            predicates: [&self.predicates[..], &other.predicates].concat(),
        }
    }

    pub(super) fn add_type(&mut self, name: &str) {
        self.parameters.push(Parameter { name: name.to_owned(), declaration: name.to_owned() });
    }

    /// Prints `<'a, T, const N: usize>`.
    pub(super) fn declaration(&self) -> String {
        let declarations = self.parameters.iter().map(|parameter| &parameter.declaration);
        angled(self.lifetimes.iter().chain(declarations))
    }

    /// Prints `<'a, T, N>`.
    pub(super) fn arguments(&self) -> String {
        let names = self.parameters.iter().map(|parameter| &parameter.name);
        angled(self.lifetimes.iter().chain(names))
    }

    pub(super) fn where_clause(&self) -> String {
        if self.predicates.is_empty() {
            return String::new();
        }
        format!(" where {}", self.predicates.join(", "))
    }
}

/// Prints `<A, B>`, or nothing if there are no parts.
pub(super) fn angled<'a>(parts: impl IntoIterator<Item = &'a String>) -> String {
    let parts: Vec<&str> = parts.into_iter().map(String::as_str).collect();
    if parts.is_empty() { String::new() } else { format!("<{}>", parts.join(", ")) }
}

/// Prints each element of a JSON array. Returns `None` if any element cannot be printed.
fn each(values: &Value, print: impl Fn(&Value) -> Option<String>) -> Option<Vec<String>> {
    list(values).iter().map(print).collect()
}

impl Syntax<'_> {
    /// Prints a type.
    pub(super) fn of_type(self, json: &Value) -> Option<String> {
        Some(match variant(json) {
            ("resolved_path", path) => self.path(path)?,
            ("generic", name) if name == "Self" => self.self_type.to_owned(),
            ("primitive", name) if name == "never" => "!".to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("tuple", elements) => {
                // Each element gets a comma, because a tuple of one element needs it.
                let elements = each(elements, |element| Some(self.of_type(element)? + ","))?;
                format!("({})", elements.join(" "))
            }
            ("slice", element) => format!("[{}]", self.of_type(element)?),
            ("array", array) => {
                format!("[{}; {}]", self.of_type(&array["type"])?, text(&array["len"]))
            }
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)?),
            ("dyn_trait", object) => self.trait_object(object)?,
            ("borrowed_ref", reference) => self.reference(reference)?,
            ("function_pointer", pointer) => self.function_pointer(pointer)?,
            ("qualified_path", path) => self.associated_type(path)?,
            _ => return None,
        })
    }

    /// Prints `dyn Trait + 'a`.
    fn trait_object(self, object: &Value) -> Option<String> {
        let mut parts = each(&object["traits"], |bound| self.trait_bound(bound))?;
        if let Some(lifetime) = object["lifetime"].as_str() {
            parts.push(lifetime.to_owned());
        }
        Some(format!("dyn {}", parts.join(" + ")))
    }

    /// Prints `&'a mut T`.
    fn reference(self, reference: &Value) -> Option<String> {
        let lifetime = self.lifetime(&reference["lifetime"]);
        let mutable = if reference["is_mutable"] == true { "mut " } else { "" };
        let space = if lifetime.is_empty() { "" } else { " " };
        let target = self.of_type(&reference["type"])?;
        let needs_parentheses = target.starts_with("dyn ") || target.starts_with("impl ");
        let target = if needs_parentheses { format!("({target})") } else { target };
        Some(format!("&{lifetime}{space}{mutable}{target}"))
    }

    /// Prints `fn(A, B) -> C`.
    fn function_pointer(self, pointer: &Value) -> Option<String> {
        // An elided lifetime in here belongs to this signature, so it must stay elided.
        let inner = Self { elided: "", ..self };
        // Each input is a pair of a name and a type.
        let inputs = each(&pointer["sig"]["inputs"], |input| inner.of_type(&input[1]))?;
        let output = inner.output(&pointer["sig"]["output"])?;
        Some(format!("{}fn({}){output}", binder(pointer), inputs.join(", ")))
    }

    /// Prints `<T as Trait>::Name`, or a shorter form of it.
    fn associated_type(self, path: &Value) -> Option<String> {
        let owner = self.of_type(&path["self_type"])?;
        let name = text(&path["name"]).to_owned() + &self.arguments(&path["args"])?;
        let names_no_trait = text(&path["trait"]["path"]).is_empty();
        // The owner is empty if it is `Self`, and `self_type` is empty.
        if owner.is_empty() {
            Some(name)
        } else if names_no_trait {
            Some(format!("{owner}::{name}"))
        } else {
            Some(format!("<{owner} as {}>::{name}", self.path(&path["trait"])?))
        }
    }

    /// Prints ` -> T`, or nothing if the function has no return type.
    pub(super) fn output(self, json: &Value) -> Option<String> {
        if json.is_null() {
            return Some(String::new());
        }
        Some(format!(" -> {}", self.of_type(json)?))
    }

    /// Prints a lifetime. An elided one, which is null or `'_`, is replaced as [`Self::elided`] says.
    fn lifetime(self, json: &Value) -> String {
        match text(json) {
            "" | "'_" if !self.elided.is_empty() => self.elided.to_owned(),
            name => name.to_owned(),
        }
    }

    /// Prints the public path of a type or trait, with its generic arguments.
    pub(super) fn path(self, json: &Value) -> Option<String> {
        let path = self.crates.path(self.item, &json["id"])?;
        Some(path + &self.arguments(&json["args"])?)
    }

    /// Prints `<'a, T, Item = U>`, or `(A, B) -> C` for the `Fn` traits.
    fn arguments(self, json: &Value) -> Option<String> {
        Some(match variant(json) {
            ("angle_bracketed", arguments) => {
                let mut parts = each(&arguments["args"], |argument| self.argument(argument))?;
                let constraints =
                    each(&arguments["constraints"], |constraint| self.constraint(constraint))?;
                parts.extend(constraints);
                angled(&parts)
            }
            ("parenthesized", signature) => {
                // As in a function pointer, elided lifetimes must stay elided.
                let inner = Self { elided: "", ..self };
                let inputs = each(&signature["inputs"], |input| inner.of_type(input))?;
                format!("({}){}", inputs.join(", "), inner.output(&signature["output"])?)
            }
            _ => String::new(),
        })
    }

    /// Prints one generic argument: a lifetime, a type or a constant.
    fn argument(self, json: &Value) -> Option<String> {
        match variant(json) {
            ("lifetime", name) => Some(self.lifetime(name)),
            ("type", argument) => self.of_type(argument),
            (_, constant) => Some(text(&constant["expr"]).to_owned()),
        }
    }

    /// Prints `Item = T` or `Item: Bound`.
    fn constraint(self, json: &Value) -> Option<String> {
        let name = text(&json["name"]);
        Some(match variant(&json["binding"]) {
            ("equality", term) => format!("{name} = {}", self.of_type(&term["type"])?),
            (_, bounds) => format!("{name}: {}", self.bounds(bounds)?),
        })
    }

    /// Prints `Trait`, `?Sized` or `for<'a> Trait<'a>`.
    fn trait_bound(self, json: &Value) -> Option<String> {
        let maybe = if json["modifier"] == "maybe" { "?" } else { "" };
        Some(format!("{}{maybe}{}", binder(json), self.path(&json["trait"])?))
    }

    /// Prints an array of bounds as `Trait + 'a + use<T>`.
    pub(super) fn bounds(self, json: &Value) -> Option<String> {
        let bounds = each(json, |bound| match variant(bound) {
            ("trait_bound", bound) => self.trait_bound(bound),
            ("outlives", name) => Some(self.lifetime(name)),
            (_, captures) => {
                let names = each(captures, |capture| {
                    let (_, name) = variant(capture);
                    Some(self.lifetime(name))
                })?;
                Some(format!("use<{}>", names.join(", ")))
            }
        })?;
        Some(bounds.join(" + "))
    }

    /// Reads the generic parameters and the `where` clause of an item.
    pub(super) fn generics(self, json: &Value) -> Option<Generics> {
        let mut generics = Generics::default();
        for parameter in list(&json["params"]) {
            self.add_parameter(&mut generics, parameter)?;
        }
        for (_, predicate) in list(&json["where_predicates"]).iter().map(variant) {
            let subject = self.of_type(&predicate["type"])?;
            let bounds = self.bounds(&predicate["bounds"])?;
            generics.predicates.push(format!("{}{subject}: {bounds}", binder(predicate)));
        }
        Some(generics)
    }

    /// Adds a parameter to `generics`, and its bounds as a predicate. Returns `None` if it cannot be printed.
    fn add_parameter(self, generics: &mut Generics, parameter: &Value) -> Option<()> {
        let name = text(&parameter["name"]);
        let bounds = match variant(&parameter["kind"]) {
            ("lifetime", details) => {
                generics.lifetimes.push(name.to_owned());
                list(&details["outlives"]).iter().map(text).collect::<Vec<_>>().join(" + ")
            }
            ("const", details) => {
                let declaration = format!("const {name}: {}", self.of_type(&details["type"])?);
                generics.parameters.push(Parameter { name: name.to_owned(), declaration });
                String::new()
            }
            // Rustdoc lists an argument of the type `impl Trait` as a parameter too.
            (_, details) if details["is_synthetic"] == true => String::new(),
            (_, details) => {
                generics.add_type(name);
                self.bounds(&details["bounds"])?
            }
        };
        if !bounds.is_empty() {
            generics.predicates.push(format!("{name}: {bounds}"));
        }
        Some(())
    }
}

/// Prints the `for<'a> ` of a higher-ranked bound or function pointer, or nothing if `json` has no such lifetimes.
fn binder(json: &Value) -> String {
    let parameters = list(&json["generic_params"]);
    let names: Vec<_> =
        parameters.iter().map(|parameter| text(&parameter["name"]).to_owned()).collect();
    if names.is_empty() { String::new() } else { format!("for{} ", angled(&names)) }
}
