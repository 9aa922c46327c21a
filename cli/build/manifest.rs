//! Rewrites the manifests of the SDK and of the templates, so that they work outside this workspace. `build.rs` embeds
//! the results, and `quorate new` writes them into a new project.

use std::collections::BTreeSet;

use toml::{Table, Value};

use crate::released_paths;

/// The parts of the workspace's manifest that its members inherit.
pub(crate) struct Workspace {
    package: Table,
    dependencies: Table,
    lints: Value,
    /// `[profile.guest]`, with which modules are compiled. It becomes the release profile of a new crate.
    guest_profile: Table,
}

pub(crate) struct GeneratedManifest {
    pub(crate) manifest: String,
    /// Names of the dependencies from the registry.
    pub(crate) registry: BTreeSet<String>,
    /// Directories of the dependencies from the workspace.
    pub(crate) folders: BTreeSet<String>,
}

impl Workspace {
    pub(crate) fn parse(text: &str) -> Self {
        let mut root = parse(text);
        let mut workspace = table(root.remove("workspace"));
        let mut profiles = table(root.remove("profile"));
        let mut guest_profile = table(profiles.remove("guest"));
        // The profile becomes `[profile.release]`, which cannot inherit from another one.
        guest_profile.remove("inherits");
        Self {
            package: table(workspace.remove("package")),
            dependencies: table(workspace.remove("dependencies")),
            lints: workspace.remove("lints").expect("the workspace has lints"),
            guest_profile,
        }
    }

    /// Returns the manifest of a workspace with only the SDK. `folders` are the directories of its crates.
    pub(crate) fn sdk_workspace(&self, folders: &[String]) -> String {
        let members =
            folders.iter().map(|folder| released_paths::of_crate(folder).into()).collect();
        let mut dependencies = self.dependencies.clone();
        for (_, dependency) in &mut dependencies {
            if let Some(Value::String(path)) = dependency.get_mut("path") {
                *path = released_paths::of_crate(path).to_owned();
            }
        }
        let workspace = Table::from_iter([
            ("resolver".to_owned(), Value::String("3".to_owned())),
            ("members".to_owned(), Value::Array(members)),
            ("package".to_owned(), Value::Table(self.package.clone())),
            ("lints".to_owned(), self.lints.clone()),
            ("dependencies".to_owned(), Value::Table(dependencies)),
        ]);
        to_toml(Table::from_iter([("workspace".to_owned(), Value::Table(workspace))]))
    }

    /// Returns the manifest of a crate of the SDK, without its tests.
    pub(crate) fn sdk_manifest(&self, text: &str) -> GeneratedManifest {
        let mut manifest = parse(text);
        for table in ["dev-dependencies", "example", "test", "bench"] {
            manifest.remove(table);
        }
        if let Some(Value::Table(targets)) = manifest.get_mut("target") {
            targets.retain(|_, target| target.get("dev-dependencies").is_none());
        }
        let targets =
            manifest.get("target").and_then(Value::as_table).into_iter().flat_map(Table::values);
        let tables = targets
            .filter_map(|target| target.get("dependencies"))
            .chain(manifest.get("dependencies"));
        let names: Vec<String> =
            tables.filter_map(Value::as_table).flat_map(Table::keys).cloned().collect();
        let (registry, folders) = self.split_by_source(&names);
        GeneratedManifest { manifest: to_toml(manifest), registry, folders }
    }

    /// Turns the manifest of a template, which is a member of this workspace, into that of a user's new crate.
    /// `quorate new` later fills in `@name@` and `@description@`.
    pub(crate) fn template_manifest(&self, text: &str) -> GeneratedManifest {
        let manifest = parse(text);
        let mut output = String::from(HEAD);
        // Copy the template's section `[package.metadata.quorate]`, if it has one.
        if let Some(Value::Table(settings)) =
            manifest["package"].get("metadata").and_then(|metadata| metadata.get("quorate"))
        {
            output += &format!("\n[package.metadata.quorate]\n{settings}");
        }
        let mut names: Vec<String> = Vec::new();
        for kind in ["dependencies", "dev-dependencies"] {
            let Some(Value::Table(of_kind)) = manifest.get(kind) else {
                continue;
            };
            names.extend(of_kind.keys().cloned());
            let lines: Vec<String> = of_kind
                .keys()
                .map(|name| format!("{name} = {}\n", self.dependency(name, &of_kind[name])))
                .collect();
            if !lines.is_empty() {
                output += &format!("\n[{kind}]\n{}", lines.concat());
            }
            if kind == "dev-dependencies" {
                output += CLUSTER_TEST;
            }
        }
        // `FEATURES` names a feature of the simulator crate, so it is valid only with this dependency.
        if names.iter().any(|name| name == SIMULATOR) {
            output += FEATURES;
        }
        output += UUID_RANDOMNESS;
        output += LINTS;
        output += "\n# Optimised for speed, which saves fuel. Keeps function names, which the logs show after a trap.\n[profile.release]\n";
        output += &self.guest_profile.to_string();
        let (registry, folders) = self.split_by_source(&names);
        GeneratedManifest { manifest: output, registry, folders }
    }

    /// Returns a dependency as inline TOML that inherits nothing. `in_member` is its entry in the template's manifest.
    fn dependency(&self, name: &str, in_member: &Value) -> String {
        let in_member = in_member.as_table().expect("members inherit their dependencies");
        let mut dependency = match &self.dependencies[name] {
            Value::String(version) => {
                Table::from_iter([("version".to_owned(), Value::String(version.clone()))])
            }
            Value::Table(table) => table.clone(),
            other => panic!("{name} is {other}"),
        };
        // A new project has its own copy of the workspace's crates, in `sdk/`.
        if let Some(Value::String(path)) = dependency.get_mut("path") {
            *path = format!("sdk/{}", released_paths::of_crate(path));
            dependency.remove("version");
        }
        // Copy the features that the template turns on for this dependency. Those of the simulator are left out,
        // because its feature `wasm` must stay optional: the user asks for it with `cargo test --features wasm`.
        if name != SIMULATOR
            && let Some(Value::Array(added)) = in_member.get("features")
        {
            let features = dependency.entry("features").or_insert(Value::Array(Vec::new()));
            let features = features.as_array_mut().expect("features are a list");
            features.extend(added.iter().cloned());
        }
        Value::Table(dependency).to_string()
    }

    /// Returns the names of the registry dependencies, and the directories of the workspace dependencies.
    fn split_by_source(&self, names: &[String]) -> (BTreeSet<String>, BTreeSet<String>) {
        let mut registry = BTreeSet::new();
        let mut folders = BTreeSet::new();
        for name in names {
            match self.dependencies.get(name).and_then(|dependency| dependency.get("path")) {
                Some(path) => folders.insert(path.as_str().expect("a path is text").to_owned()),
                None => registry.insert(name.clone()),
            };
        }
        (registry, folders)
    }
}

/// The start of a new crate's manifest. [`FEATURES`] and [`LINTS`] follow its dependencies.
const HEAD: &str = r#"[package]
name = "@name@"
description = "@description@"
version = "0.1.0"
edition = "2024"
publish = false

[lib]
crate-type = ["cdylib", "rlib"]

# sdk/ contains the crates of Quorate until they are published.
[workspace]
members = ["client"]
exclude = ["sdk"]
"#;

/// Name of the simulator crate. Its feature `wasm` also runs tests with the WebAssembly module.
const SIMULATOR: &str = "quorate-sim";

/// The dependencies of a template's `tests/cluster.rs`. That test needs the program `quorate`, so it runs only in a new
/// project, and not in this workspace.
const CLUSTER_TEST: &str = r#"quorate-cluster = { path = "sdk/cluster" }
tokio = { version = "1", features = ["macros", "rt"] }
"#;

const FEATURES: &str = r#"
[features]
# With `strict-keys`, new ids follow their partition key, and partitions need a module that is ready for them.
# With `strict-times`, the HTTP API refuses a timestamp that looks like seconds or milliseconds.
default = ["quorate-guest/strict-keys", "quorate-guest/strict-times"]
# With this feature, tests of `native_and_wasm!` also run the WebAssembly module. First build it with
# `quorate module build`, then run `cargo test --features wasm`.
wasm = ["quorate-sim/wasm"]
"#;

const UUID_RANDOMNESS: &str = r#"
# With these two tables, `Uuid::new_v4()` draws from the replicated random numbers.
[target.'cfg(quorate_provides = "getrandom")'.dependencies]
uuid = { version = "1", default-features = false, features = ["rng-getrandom"] }

[patch.crates-io]
uuid-rng-internal = { path = "sdk/uuid-rng" }
"#;

const LINTS: &str = r#"
# clippy.toml forbids code that could have different results on each node.
[lints.clippy]
disallowed_types = "deny"
disallowed_methods = "deny"
# `300 as u8` would silently store 44. Write `u8::try_from(number)?` instead.
cast_possible_truncation = "deny"
cast_possible_wrap = "deny"
cast_sign_loss = "deny"
"#;

fn parse(text: &str) -> Table {
    text.parse().expect("the manifest is valid TOML")
}

fn table(value: Option<Value>) -> Table {
    match value {
        Some(Value::Table(table)) => table,
        other => panic!("expected a table in the manifest, not {other:?}"),
    }
}

fn to_toml(table: Table) -> String {
    toml::to_string(&table).expect("a table can be written as TOML")
}
