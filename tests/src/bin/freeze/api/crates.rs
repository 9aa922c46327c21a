//! Finds the names under which the public crates export items.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result};
use serde_json::Value;

pub(super) fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Returns the variant and the content of an enum in rustdoc's JSON.
pub(super) fn variant(value: &Value) -> (&str, &Value) {
    let entry = value.as_object().and_then(|object| object.iter().next());
    entry.map_or_else(|| (text(value), &Value::Null), |(name, content)| (name, content))
}

/// An item, and the documentation of the crate that defines it. Ids are valid only there.
#[derive(Clone, Copy)]
pub(super) struct Item<'a> {
    documentation: &'a Value,
    pub(super) json: &'a Value,
}

impl<'a> Item<'a> {
    pub(super) fn name(self) -> &'a str {
        text(&self.json["name"])
    }

    pub(super) fn inner(self) -> (&'a str, &'a Value) {
        variant(&self.json["inner"])
    }

    /// Returns another item of the same crate, unless it is private or hidden.
    pub(super) fn other(self, id: &Value) -> Option<Self> {
        Some(Self { json: self.documentation["index"].get(id.to_string())?, ..self })
    }

    pub(super) fn others(self, ids: &'a Value) -> impl Iterator<Item = Self> {
        list(ids).iter().filter_map(move |id| self.other(id))
    }

    /// Returns the path at which an item is defined, which may be private, and its kind.
    fn definition(self, id: &Value) -> Option<Definition> {
        let summary = self.documentation["paths"].get(id.to_string())?;
        let path = list(&summary["path"]).iter().map(|part| text(part).to_owned()).collect();
        Some((path, text(&summary["kind"]).to_owned()))
    }
}

type Definition = (Vec<String>, String);

pub(super) struct Crates {
    documentation: BTreeMap<String, Value>,
    /// All public paths.
    pub(super) names: BTreeSet<String>,
    /// The shortest public path of each item.
    paths: BTreeMap<Definition, String>,
}

impl Crates {
    pub(super) fn read(directory: &Path, public: &[&str], internal: &[&str]) -> Result<Self> {
        let mut documentation = BTreeMap::new();
        for name in public.iter().chain(internal).map(|name| name.replace('-', "_")) {
            let file = directory.join(format!("{name}.json"));
            let json = fs::read(&file).with_context(|| format!("read {}", file.display()))?;
            documentation.insert(name, serde_json::from_slice(&json)?);
        }
        let mut crates = Self { documentation, names: BTreeSet::new(), paths: BTreeMap::new() };
        (crates.names, crates.paths) = crates.walk(public).context("unknown JSON of rustdoc")?;
        Ok(crates)
    }

    fn walk(&self, public: &[&str]) -> Option<(BTreeSet<String>, BTreeMap<Definition, String>)> {
        let (mut names, mut paths) = (BTreeSet::new(), BTreeMap::new());
        let mut modules = VecDeque::new();
        for name in public.iter().map(|name| name.replace('-', "_")) {
            let root = self.find(&(vec![name.clone()], "module".to_owned()))?;
            modules.push_back((name, root));
        }
        while let Some((parent, module)) = modules.pop_front() {
            for item in module.others(&module.inner().1["items"]) {
                let (name, id, is_glob) = match item.inner() {
                    ("use", used) => (text(&used["name"]), &used["id"], used["is_glob"] == true),
                    ("extern_crate", _) => continue,
                    _ => (item.name(), &item.json["id"], false),
                };
                let path = if is_glob { parent.clone() } else { format!("{parent}::{name}") };
                names.insert(path.clone());
                let Some(definition) = item.definition(id) else { continue };
                match self.find(&definition) {
                    Some(below) if definition.1 == "module" => modules.push_back((path, below)),
                    _ if is_glob => {}
                    _ => drop(paths.entry(definition).or_insert(path)),
                }
            }
        }
        Some((names, paths))
    }

    fn find(&self, (path, kind): &Definition) -> Option<Item<'_>> {
        let documentation = self.documentation.get(path.first()?)?;
        let is_it = |it: &Value| it["kind"] == *kind && list(&it["path"]) == &path[..];
        let (id, _) = documentation["paths"].as_object()?.iter().find(|(_, it)| is_it(it))?;
        Some(Item { documentation, json: documentation["index"].get(id)? })
    }

    /// Returns the public items that Quorate defines, each with its shortest path.
    pub(super) fn exported(&self) -> impl Iterator<Item = (&str, Item<'_>)> {
        let items = self.paths.iter();
        items.filter_map(|(definition, path)| Some((path.as_str(), self.find(definition)?)))
    }

    /// Returns a path by which programs can name an item, if there is one.
    pub(super) fn path(&self, user: Item<'_>, id: &Value) -> Option<String> {
        let definition = user.definition(id)?;
        let (parts, name) = (&definition.0, definition.0.last()?);
        // Other crates define their items in private modules too, and export them near the root.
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
            "chrono" | "rust_decimal" => Some(format!("quorate_guest::{}::{name}", parts[0])),
            other => Some(format!("{other}::{name}")),
        }
    }
}
