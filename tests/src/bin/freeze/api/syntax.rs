//! Writes the types and bounds of rustdoc's JSON as Rust.
//!
//! A function returns `None` if programs cannot name a part, such as the supertrait of a sealed trait.

use serde_json::Value;

use super::crates::{Crates, Item, list, text, variant};

#[derive(Clone, Copy)]
pub(super) struct Syntax<'a> {
    pub(super) crates: &'a Crates,
    /// An item of the crate whose ids the JSON has.
    pub(super) item: Item<'a>,
    /// The type that replaces `Self`. If it is empty, `Self::Name` becomes the parameter `Name`.
    pub(super) own: &'a str,
    /// The lifetime that replaces an elided one, or nothing.
    pub(super) elided: &'a str,
}

/// The generic parameters of an item, without defaults, and with all bounds as predicates.
#[derive(Default, Clone)]
pub(super) struct Generics {
    pub(super) lifetimes: Vec<String>,
    /// Each type or constant, with its name first.
    pub(super) parameters: Vec<(String, String)>,
    pub(super) predicates: Vec<String>,
}

impl Generics {
    pub(super) fn and(&self, other: &Self) -> Self {
        Self {
            lifetimes: [&self.lifetimes[..], &other.lifetimes].concat(),
            parameters: [&self.parameters[..], &other.parameters].concat(),
            predicates: [&self.predicates[..], &other.predicates].concat(),
        }
    }

    pub(super) fn add_type(&mut self, name: &str) {
        self.parameters.push((name.to_owned(), name.to_owned()));
    }

    pub(super) fn declaration(&self) -> String {
        angled(self.lifetimes.iter().chain(self.parameters.iter().map(|it| &it.1)))
    }

    pub(super) fn arguments(&self) -> String {
        angled(self.lifetimes.iter().chain(self.parameters.iter().map(|it| &it.0)))
    }

    pub(super) fn where_clause(&self) -> String {
        if self.predicates.is_empty() {
            return String::new();
        }
        format!(" where {}", self.predicates.join(", "))
    }
}

pub(super) fn angled<'a>(parts: impl IntoIterator<Item = &'a String>) -> String {
    let parts: Vec<&str> = parts.into_iter().map(String::as_str).collect();
    if parts.is_empty() { String::new() } else { format!("<{}>", parts.join(", ")) }
}

fn each(values: &Value, write: impl Fn(&Value) -> Option<String>) -> Option<Vec<String>> {
    list(values).iter().map(write).collect()
}

impl Syntax<'_> {
    pub(super) fn of_type(self, json: &Value) -> Option<String> {
        Some(match variant(json) {
            ("resolved_path", path) => self.path(path)?,
            ("generic", name) if name == "Self" => self.own.to_owned(),
            ("primitive", name) if name == "never" => "!".to_owned(),
            ("generic" | "primitive", name) => text(name).to_owned(),
            ("tuple", items) => {
                format!("({})", each(items, |it| Some(self.of_type(it)? + ","))?.join(" "))
            }
            ("slice", item) => format!("[{}]", self.of_type(item)?),
            ("array", array) => {
                format!("[{}; {}]", self.of_type(&array["type"])?, text(&array["len"]))
            }
            ("impl_trait", bounds) => format!("impl {}", self.bounds(bounds)?),
            ("dyn_trait", object) => {
                let mut parts = each(&object["traits"], |it| self.trait_bound(it))?;
                parts.extend(object["lifetime"].as_str().map(str::to_owned));
                format!("dyn {}", parts.join(" + "))
            }
            ("borrowed_ref", reference) => {
                let lifetime = self.lifetime(&reference["lifetime"]);
                let mutable = if reference["is_mutable"] == true { "mut " } else { "" };
                let space = if lifetime.is_empty() { "" } else { " " };
                let target = self.of_type(&reference["type"])?;
                let needs_parentheses = target.starts_with("dyn ") || target.starts_with("impl ");
                let target = if needs_parentheses { format!("({target})") } else { target };
                format!("&{lifetime}{space}{mutable}{target}")
            }
            ("function_pointer", pointer) => {
                let inner = Self { elided: "", ..self };
                let inputs = each(&pointer["sig"]["inputs"], |it| inner.of_type(&it[1]))?;
                let output = inner.output(&pointer["sig"]["output"])?;
                format!("{}fn({}){output}", binder(pointer), inputs.join(", "))
            }
            ("qualified_path", path) => {
                let owner = self.of_type(&path["self_type"])?;
                let name = text(&path["name"]).to_owned() + &self.arguments(&path["args"])?;
                match text(&path["trait"]["path"]) {
                    _ if owner.is_empty() => name,
                    "" => format!("{owner}::{name}"),
                    _ => format!("<{owner} as {}>::{name}", self.path(&path["trait"])?),
                }
            }
            _ => return None,
        })
    }

    pub(super) fn output(self, json: &Value) -> Option<String> {
        Some(if json.is_null() { String::new() } else { format!(" -> {}", self.of_type(json)?) })
    }

    fn lifetime(self, json: &Value) -> String {
        match text(json) {
            "" | "'_" if !self.elided.is_empty() => self.elided.to_owned(),
            name => name.to_owned(),
        }
    }

    pub(super) fn path(self, json: &Value) -> Option<String> {
        Some(self.crates.path(self.item, &json["id"])? + &self.arguments(&json["args"])?)
    }

    fn arguments(self, json: &Value) -> Option<String> {
        Some(match variant(json) {
            ("angle_bracketed", it) => {
                let mut parts = each(&it["args"], |argument| match variant(argument) {
                    ("lifetime", name) => Some(self.lifetime(name)),
                    ("type", it) => self.of_type(it),
                    (_, constant) => Some(text(&constant["expr"]).to_owned()),
                })?;
                parts.extend(each(&it["constraints"], |constraint| {
                    let name = text(&constraint["name"]);
                    Some(match variant(&constraint["binding"]) {
                        ("equality", it) => format!("{name} = {}", self.of_type(&it["type"])?),
                        (_, bounds) => format!("{name}: {}", self.bounds(bounds)?),
                    })
                })?);
                angled(&parts)
            }
            ("parenthesized", it) => {
                let inner = Self { elided: "", ..self };
                let inputs = each(&it["inputs"], |input| inner.of_type(input))?;
                format!("({}){}", inputs.join(", "), inner.output(&it["output"])?)
            }
            _ => String::new(),
        })
    }

    fn trait_bound(self, json: &Value) -> Option<String> {
        let maybe = if json["modifier"] == "maybe" { "?" } else { "" };
        Some(format!("{}{maybe}{}", binder(json), self.path(&json["trait"])?))
    }

    pub(super) fn bounds(self, json: &Value) -> Option<String> {
        let bounds = each(json, |bound| match variant(bound) {
            ("trait_bound", bound) => self.trait_bound(bound),
            ("outlives", name) => Some(self.lifetime(name)),
            (_, captured) => {
                let names = each(captured, |it| Some(self.lifetime(variant(it).1)))?;
                Some(format!("use<{}>", names.join(", ")))
            }
        })?;
        Some(bounds.join(" + "))
    }

    pub(super) fn generics(self, json: &Value) -> Option<Generics> {
        let mut generics = Generics::default();
        for parameter in list(&json["params"]) {
            let name = text(&parameter["name"]);
            let bounds = match variant(&parameter["kind"]) {
                ("lifetime", it) => {
                    generics.lifetimes.push(name.to_owned());
                    list(&it["outlives"]).iter().map(text).collect::<Vec<_>>().join(" + ")
                }
                ("const", it) => {
                    let declared = format!("const {name}: {}", self.of_type(&it["type"])?);
                    generics.parameters.push((name.to_owned(), declared));
                    continue;
                }
                // `impl Trait` stands in the list of arguments too.
                (_, it) if it["is_synthetic"] == true => continue,
                (_, it) => {
                    generics.add_type(name);
                    self.bounds(&it["bounds"])?
                }
            };
            generics.predicates.extend((!bounds.is_empty()).then(|| format!("{name}: {bounds}")));
        }
        for (_, predicate) in list(&json["where_predicates"]).iter().map(variant) {
            let (subject, bounds) = (&predicate["type"], &predicate["bounds"]);
            let (subject, bounds) = (self.of_type(subject)?, self.bounds(bounds)?);
            generics.predicates.push(format!("{}{subject}: {bounds}", binder(predicate)));
        }
        Some(generics)
    }
}

/// Returns `for<'a> `, or nothing.
fn binder(json: &Value) -> String {
    let names = list(&json["generic_params"]).iter().map(|it| text(&it["name"]).to_owned());
    let names = angled(&names.collect::<Vec<_>>());
    if names.is_empty() { names } else { format!("for{names} ") }
}
