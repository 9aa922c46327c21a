//! Rewrites the manifests of the SDK and of the templates, so that they work outside this workspace. `build.rs` embeds
//! the results, and `quorate new` writes them into a new project.

use std::collections::BTreeSet;

use toml::{Table, Value};

/// The name by which manifests choose the registry with the SDK.
pub(crate) const REGISTRY: &str = "quorate";
/// The URL that identifies this registry. A project's configuration replaces it with a directory, so nothing reads it.
pub(crate) const REGISTRY_INDEX: &str = "file:///quorate";
const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The workspace's `rust-version`, which new crates require too.
pub(crate) const RUST_VERSION: &str = env!("CARGO_PKG_RUST_VERSION");

/// The parts of the workspace's manifest that its members inherit.
pub(crate) struct Workspace {
    package: Table,
    dependencies: Table,
}

pub(crate) struct GeneratedManifest<T> {
    pub(crate) manifest: T,
    /// Names of the dependencies from crates.io.
    pub(crate) registry: BTreeSet<String>,
    /// Directories of the dependencies from the workspace.
    pub(crate) folders: BTreeSet<String>,
}

/// A normal dependency in a manifest.
pub(crate) struct Dependency<'a> {
    pub(crate) name: &'a str,
    /// The platforms that have it, such as `cfg(unix)`. `None` for all.
    pub(crate) target: Option<&'a str>,
    pub(crate) settings: &'a Value,
}

pub(crate) fn dependencies(manifest: &Table) -> Vec<Dependency<'_>> {
    let targets = manifest.get("target").and_then(Value::as_table).into_iter().flatten();
    let of_targets =
        targets.map(|(name, tables)| (Some(name.as_str()), tables.get("dependencies")));
    let mut found = Vec::new();
    for (target, list) in of_targets.chain([(None, manifest.get("dependencies"))]) {
        for (name, settings) in list.and_then(Value::as_table).into_iter().flatten() {
            found.push(Dependency { name, target, settings });
        }
    }
    found
}

/// Returns the keys with which a project depends on a crate of the SDK.
pub(crate) fn sdk_source() -> String {
    format!("version = {VERSION:?}, registry = {REGISTRY:?}")
}

impl Workspace {
    pub(crate) fn parse(text: &str) -> Self {
        let mut workspace = table(parse(text).remove("workspace"));
        Self {
            package: table(workspace.remove("package")),
            dependencies: table(workspace.remove("dependencies")),
        }
    }

    /// Returns the manifest for the package of a crate of the SDK. It has no tests, and inherits nothing.
    pub(crate) fn sdk_manifest(&self, text: &str) -> GeneratedManifest<Table> {
        let mut manifest = parse(text);
        assert!(!manifest.contains_key("build-dependencies"), "the index would not list them");
        for table in ["dev-dependencies", "example", "test", "bench", "lints"] {
            manifest.remove(table);
        }
        for (key, value) in manifest["package"].as_table_mut().expect("it is a table") {
            if value.get("workspace").is_some() {
                *value = self.package[key].clone();
            }
        }
        self.complete_dependencies(manifest.get_mut("dependencies"));
        if let Some(Value::Table(targets)) = manifest.get_mut("target") {
            for (_, target) in targets.iter_mut() {
                target.as_table_mut().expect("it is a table").remove("dev-dependencies");
                self.complete_dependencies(target.get_mut("dependencies"));
            }
        }
        let names: Vec<String> =
            dependencies(&manifest).iter().map(|dependency| dependency.name.to_owned()).collect();
        self.generated(manifest, &names)
    }

    /// Makes each dependency in `list` independent of this workspace, as `cargo publish` does.
    fn complete_dependencies(&self, list: Option<&mut Value>) {
        for (name, dependency) in list.and_then(Value::as_table_mut).into_iter().flatten() {
            let mut settings = self.inherited(name, dependency);
            if settings.remove("path").is_some() {
                settings.insert("version".to_owned(), format!("={VERSION}").into());
                settings.insert("registry-index".to_owned(), REGISTRY_INDEX.into());
            }
            *dependency = Value::Table(settings);
        }
    }

    /// Returns all settings of a member's dependency, with those that it inherits.
    fn inherited(&self, name: &str, in_member: &Value) -> Table {
        let mut own = as_settings(in_member);
        if own.remove("workspace").is_none() {
            return own;
        }
        let mut settings = as_settings(&self.dependencies[name]);
        for (key, value) in own {
            match (settings.get_mut(&key), value) {
                (Some(Value::Array(features)), Value::Array(added)) => features.extend(added),
                (_, value) => drop(settings.insert(key, value)),
            }
        }
        settings
    }

    /// Turns the manifest of a template, which is a member of this workspace, into that of a user's new crate.
    /// `quorate new` later fills in `@name@` and `@description@`.
    pub(crate) fn template_manifest(&self, text: &str) -> GeneratedManifest<String> {
        let manifest = parse(text);
        let mut output = HEAD.replace("@rust@", RUST_VERSION);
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
                output += &CLUSTER_TEST.replace("@sdk@", &sdk_source());
            }
        }
        // `FEATURES` names a feature of the simulator crate, so it is valid only with this dependency.
        if names.iter().any(|name| name == SIMULATOR) {
            output += FEATURES;
        }
        output += LINTS;
        self.generated(output, &names)
    }

    /// Returns a dependency as inline TOML that inherits nothing. `in_member` is its entry in the template's manifest.
    fn dependency(&self, name: &str, in_member: &Value) -> String {
        let mut settings = self.inherited(name, in_member);
        // The simulator's feature `wasm` must stay optional: the user asks for it with `cargo test --features wasm`.
        if name == SIMULATOR {
            settings.remove("features");
            settings.remove("default-features");
        }
        let version = settings.remove("version").expect("the workspace names each version");
        let source = match settings.remove("path") {
            Some(_) => sdk_source(),
            None => format!("version = {version}"),
        };
        let others: String =
            settings.iter().map(|(key, value)| format!(", {key} = {value}")).collect();
        format!("{{ {source}{others} }}")
    }

    /// Sorts the `names` of a manifest's dependencies by their source.
    fn generated<T>(&self, manifest: T, names: &[String]) -> GeneratedManifest<T> {
        let mut registry = BTreeSet::new();
        let mut folders = BTreeSet::new();
        for name in names {
            match self.dependencies.get(name).and_then(|dependency| dependency.get("path")) {
                Some(path) => folders.insert(path.as_str().expect("a path is text").to_owned()),
                None => registry.insert(name.clone()),
            };
        }
        GeneratedManifest { manifest, registry, folders }
    }
}

/// Returns a dependency as a table, even if it is only a version.
fn as_settings(dependency: &Value) -> Table {
    match dependency {
        Value::Table(settings) => settings.clone(),
        version => Table::from_iter([("version".to_owned(), version.clone())]),
    }
}

/// The start of a new crate's manifest. [`FEATURES`] and [`LINTS`] follow its dependencies.
const HEAD: &str = r#"[package]
name = "@name@"
description = "@description@"
version = "0.1.0"
edition = "2024"
rust-version = "@rust@"
publish = false

[lib]
crate-type = ["cdylib", "rlib"]
"#;

/// Name of the simulator crate. Its feature `wasm` also runs tests with the WebAssembly module.
const SIMULATOR: &str = "quorate-sim";

/// The dependencies of a template's `tests/cluster.rs`. That test needs the program `quorate`, so it runs only in a new
/// project, and not in this workspace.
const CLUSTER_TEST: &str = r#"quorate-cluster = { @sdk@ }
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
