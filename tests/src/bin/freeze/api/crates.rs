//! Reads rustdoc's JSON output, and finds the paths under which the public crates export their items.
//!
//! Rustdoc writes one file for each crate. In it, `index` maps an id to an item, and `paths` maps an id to the
//! path at which the item is defined. That path is often private, and the item is re-exported elsewhere.
//! Ids are valid only in their own file, so an item of another crate is looked up by its [`Definition`].

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

/// Returns the elements of a JSON array. Any other value has none.
pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the content of a JSON string. Any other value gives an empty string.
pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the name and the content of an enum variant, which rustdoc writes as `{"name": content}` or as `"name"`.
pub(super) fn variant(value: &Value) -> (&str, &Value) {
    match value.as_object().and_then(|object| object.iter().next()) {
        Some((name, content)) => (name.as_str(), content),
        None => (text(value), &Value::Null),
    }
}

/// An item, such as a function or a struct.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    /// The JSON of the whole crate that defines the item. The ids in `json` refer to it.
    documentation: &'a Value,
    pub(super) json: &'a Value,
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    /// Returns rustdoc's name for the kind of the item, such as `struct` or `assoc_type`.
    pub(super) fn kind(self) -> &'a str {
        let (kind, _) = variant(&self.json["inner"]);
        kind
    }

    /// Returns the fields that depend on the kind, such as the signature of a function.
    pub(super) fn details(self) -> &'a Value {
        let (_, details) = variant(&self.json["inner"]);
        details
    }

    /// Returns another item of the same crate, unless it is private or hidden.
    pub(super) fn other(self, id: &Value) -> Option<Self> {
        Some(Self { json: self.documentation["index"].get(id.to_string())?, ..self })
    }

    /// Like [`Self::other`], for an array of ids.
    pub(super) fn others(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        list(ids).iter().filter_map(move |id| self.other(id))
    }

    /// Returns where the item with this id is defined.
    fn definition(self, id: &Value) -> Option<Definition> {
        let summary = self.documentation["paths"].get(id.to_string())?;
        let path = list(&summary["path"]).iter().map(|part| text(part).to_owned()).collect();
        Some(Definition { path, kind: text(&summary["kind"]).to_owned() })
    }
}

/// Identifies an item across crates.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Definition {
    /// Starts with the name of the crate, and may lead through private modules.
    path: Vec<String>,
    /// Items of different kinds, such as a macro and a trait, can share a path.
    kind: String,
}

/// The result of [`Crates::walk`]. The fields are those of [`Crates`].
struct Exports {
    names: BTreeSet<String>,
    paths: BTreeMap<Definition, String>,
}

/// The documentation of Quorate's crates, and what the public ones export.
pub(super) struct Crates {
    /// Rustdoc's JSON, by the name of the crate.
    documentation: BTreeMap<String, Value>,
    /// All public paths.
    pub(super) names: BTreeSet<String>,
    /// The shortest public path of each item.
    paths: BTreeMap<Definition, String>,
}

impl Crates {
    /// Reads the JSON files of these packages from `directory`.
    pub(super) fn read(directory: &Path, public: &[&str], internal: &[&str]) -> Result<Self> {
        let mut documentation = BTreeMap::new();
        for name in public.iter().chain(internal).map(|name| name.replace('-', "_")) {
            let file = directory.join(format!("{name}.json"));
            let json = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
            documentation.insert(name, serde_json::from_slice(&json)?);
        }
        let mut crates = Self { documentation, names: BTreeSet::new(), paths: BTreeMap::new() };
        let exports = crates.walk(public).context("unknown JSON of rustdoc")?;
        crates.names = exports.names;
        crates.paths = exports.paths;
        Ok(crates)
    }

    /// Visits the public modules breadth-first, so the first path that leads to an item is its shortest one.
    fn walk(&self, public: &[&str]) -> Option<Exports> {
        let mut names = BTreeSet::new();
        let mut paths = BTreeMap::new();
        let mut modules = VecDeque::new();
        for name in public.iter().map(|name| name.replace('-', "_")) {
            let root = Definition { path: vec![name.clone()], kind: "module".to_owned() };
            modules.push_back((name, self.find(&root)?));
        }

        while let Some((parent, module)) = modules.pop_front() {
            for item in module.others(&module.details()["items"]) {
                let details = item.details();
                let (name, id) = match item.kind() {
                    "use" => (text(&details["name"]), &details["id"]),
                    "extern_crate" => continue,
                    _ => (item.name(), &item.json["id"]),
                };
                // `pub use other::*` exports the items of `other` directly below the parent.
                let is_glob = item.kind() == "use" && details["is_glob"] == true;
                let path = if is_glob { parent.clone() } else { format!("{parent}::{name}") };
                names.insert(path.clone());

                let Some(definition) = item.definition(id) else { continue };
                if definition.kind == "module"
                    && let Some(submodule) = self.find(&definition)
                {
                    modules.push_back((path, submodule));
                } else if !is_glob {
                    paths.entry(definition).or_insert(path);
                }
            }
        }
        Some(Exports { names, paths })
    }

    /// Returns the item in the crate that defines it, if that is one of Quorate's crates.
    fn find(&self, definition: &Definition) -> Option<Item<'_>> {
        let Definition { path, kind } = definition;
        let documentation = self.documentation.get(path.first()?)?;
        let is_wanted =
            |summary: &Value| summary["kind"] == *kind && list(&summary["path"]) == &path[..];
        let summaries = documentation["paths"].as_object()?;
        let (id, _) = summaries.iter().find(|(_, summary)| is_wanted(summary))?;
        Some(Item { documentation, json: documentation["index"].get(id)? })
    }

    /// Returns the public items that Quorate defines, each with its shortest path.
    pub(super) fn exported(&self) -> impl Iterator<Item = (&str, Item<'_>)> {
        let items = self.paths.iter();
        items.filter_map(|(definition, path)| Some((path.as_str(), self.find(definition)?)))
    }

    /// Returns a path by which programs can name the item `id`, if there is one. `context` is any item of the
    /// crate in whose JSON the id appears.
    pub(super) fn path(&self, context: Item<'_>, id: &Value) -> Option<String> {
        let definition = context.definition(id)?;
        let parts = &definition.path;
        let name = parts.last()?;
        // The public paths of third-party items are not known, because their JSON is not read. So derive them from the
        // definition, by dropping its private modules: `core::iter::traits::iterator::Iterator` becomes
        // `std::iter::Iterator`.
        match parts[0].as_str() {
            "core" | "alloc" | "std" => Some(format!("std::{}::{name}", parts[1])),
            _ if self.paths.contains_key(&definition) => self.paths.get(&definition).cloned(),
            own if own.starts_with("quorate") => {
                eprintln!("left out, because it has no public path: a use of {}", parts.join("::"));
                None
            }
            "serde_core" | "serde" => Some(format!("serde::{}::{name}", parts[1])),
            "futures_core" => Some(format!("futures::{}::{name}", parts[1])),
            "tokio" if parts[1] == "sync" => Some(format!("tokio::sync::{}::{name}", parts[2])),
            "tokio" => Some(format!("tokio::{}::{name}", parts[1])),
            // The library for modules re-exports these two crates.
            "chrono" | "rust_decimal" => Some(format!("quorate_guest::{}::{name}", parts[0])),
            other => Some(format!("{other}::{name}")),
        }
    }
}
