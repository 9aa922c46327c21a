//! Embeds the files that `quorate new` writes: the sources of the SDK, and the templates.
//!
//! A template is a crate in `modules/`, so the workspace compiles and tests it. Its manifest has the versions of
//! this workspace. The files for TypeScript are in `guest-js/`.

#[path = "build/lock.rs"]
mod lock;
#[path = "build/manifest.rs"]
mod manifest;
#[path = "build/origin.rs"]
mod origin;

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use manifest::Workspace;

/// Directories of the crates that modules and their clients use. The workspace crates that these need are
/// added.
const SDK: [&str; 3] = ["guest-sdk", "sim", "client"];

struct TemplateSource {
    /// Name of the template and of its module.
    name: &'static str,
    /// Directory in `modules/`. The built-in `kv` and `work-queue` must keep their payloads and their old data.
    /// A new module needs neither, so their templates are crates of their own.
    directory: &'static str,
    /// Description for the manifest of the new crate.
    description: &'static str,
    /// Examples of a command and a query.
    json: [&'static str; 2],
    /// Type of the module.
    module: &'static str,
    /// The same examples in Rust, for the client program.
    methods: [&'static str; 2],
}

const TEMPLATES: [TemplateSource; 7] = [
    TemplateSource {
        name: "counter",
        directory: "built-in/counter",
        description: "A counter",
        json: [r#"{"add":5}"#, "null"],
        module: "Counter",
        methods: ["add(5)", "value()"],
    },
    TemplateSource {
        name: "kv",
        directory: "templates/kv",
        description: "A key-value store with watches",
        json: [r#"{"set":{"key":"a","value":"1"}}"#, r#"{"get":{"key":"a"}}"#],
        module: "Kv",
        methods: [r#"set("a", "1")"#, r#"get("a")"#],
    },
    TemplateSource {
        name: "seats",
        directory: "templates/seats",
        description: "Seat reservations with holds that expire",
        json: [r#"{"hold":{"seat":"A1"}}"#, r#"{"seat":{"seat":"A1"}}"#],
        module: "Seats",
        methods: [r#"hold("B1")"#, r#"seat("B1")"#],
    },
    TemplateSource {
        name: "work-queue",
        directory: "templates/work-queue",
        description: "A queue of jobs, each done by a client that can do it",
        json: [r#"{"submit":{"capability":"resize=v1","payload":"..."}}"#, r#""totals""#],
        module: "WorkQueue",
        methods: [r#"submit("resize=v1", "...", 10)"#, "totals()"],
    },
    TemplateSource {
        name: "ledger",
        directory: "templates/ledger",
        description: "Accounts with transfers, holds, statements and payouts",
        json: [r#"{"open":{"account":"ann"}}"#, r#"{"balance":{"account":"ann"}}"#],
        module: "Ledger",
        methods: [r#"open("bob")"#, r#"balance("bob")"#],
    },
    TemplateSource {
        name: "partitioned",
        directory: "templates/partitioned",
        description: "Accounts in several partitions, with transfers between them",
        json: [r#"{"open":{"account":"ann"}}"#, r#"{"balance":{"account":"ann"}}"#],
        module: "Bank",
        methods: [r#"open("bob")"#, r#"balance("bob")"#],
    },
    TemplateSource {
        name: "empty",
        directory: "templates/empty",
        description: "A replicated state machine",
        json: [r#""nothing""#, r#""now""#],
        module: "StateMachine",
        methods: ["nothing()", "now()"],
    },
];

/// The embedded parts of a crate's directory.
const CRATE_PARTS: [&str; 13] = [
    "src",
    "tests",
    "build.rs",
    "clippy.toml",
    "behaviour.jsonl",
    // Not all of `web`: cargo would watch its installed packages.
    "web/.env",
    "web/.gitignore",
    "web/README.md",
    "web/biome.json",
    "web/index.html",
    "web/package.json",
    "web/src",
    "web/tsconfig.json",
];
/// `quorate dev --watch` generates this file of a template.
const WEB_CLIENT: &str = "web/src/client.ts";

fn main() {
    // Not `env!`: the checkout may have moved since this script was compiled.
    let directory = |name| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let (package, out) = (directory("CARGO_MANIFEST_DIR"), directory("OUT_DIR"));
    let root = package.parent().expect("the crate is in a directory of the workspace");
    origin::export(root);
    let mut embedder = Embedder { root, out: &out };
    let workspace = Workspace::parse(&embedder.read("Cargo.toml"));
    let lock = embedder.read("Cargo.lock");

    let mut dependencies = BTreeSet::new();
    let mut code = String::from("const SDK: &[File] = &[\n");
    code += &embedder.sdk(&workspace, &mut dependencies);
    code += "];\n\nconst TEMPLATES: &[Template] = &[\n";
    for template in &TEMPLATES {
        code += &embedder.template(&workspace, template, &mut dependencies);
    }
    code += "];\n\n";
    let lock = embedder.write("Cargo.lock", &lock::for_dependencies(&lock, &dependencies));
    code += &format!("const LOCK: &str = {lock};\n");
    code += &format!("const TYPESCRIPT: &[File] = &[\n{}];\n", embedder.typescript());
    embedder.write("embedded.rs", &code);
}

struct Embedder<'a> {
    root: &'a Path,
    out: &'a Path,
}

impl Embedder<'_> {
    /// Reads a file of the workspace.
    fn read(&self, path: &str) -> String {
        let path = self.root.join(path);
        println!("cargo::rerun-if-changed={}", path.display());
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
    }

    /// Writes a generated file. Returns the Rust expression that includes it.
    fn write(&self, path: &str, text: &str) -> String {
        let path = self.out.join(path);
        let folder = path.parent().expect("the file is in a directory");
        fs::create_dir_all(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        fs::write(&path, text).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        format!("include_str!({:?})", path.display().to_string())
    }

    /// Lists the [`CRATE_PARTS`] of `folder`, with paths relative to it.
    fn files(&self, folder: &str, excluded: &[&str]) -> Vec<String> {
        let mut files = Vec::new();
        for part in CRATE_PARTS {
            self.collect(&self.root.join(folder), part, excluded, &mut files);
        }
        files.sort();
        files
    }

    fn collect(&self, folder: &Path, part: &str, excluded: &[&str], files: &mut Vec<String>) {
        let path = folder.join(part);
        if excluded.contains(&part) || !path.exists() {
            return;
        }
        println!("cargo::rerun-if-changed={}", path.display());
        if path.is_file() {
            files.push(part.to_owned());
            return;
        }
        for entry in fs::read_dir(&path).unwrap_or_else(|error| panic!("{part}: {error}")) {
            let name = entry.expect("the directory can be read").file_name();
            let name = name.to_str().expect("files of the workspace have ASCII names");
            self.collect(folder, &format!("{part}/{name}"), excluded, files);
        }
    }

    /// Returns the entries of the constant `SDK`: the crates, and a manifest of their workspace.
    /// Adds their dependencies from the registry.
    fn sdk(&self, workspace: &Workspace, dependencies: &mut BTreeSet<String>) -> String {
        let mut folders: Vec<String> = SDK.map(str::to_owned).to_vec();
        let mut entries = String::new();
        let mut next = 0;
        while let Some(folder) = folders.get(next).cloned() {
            next += 1;
            let manifest = self.read(&format!("{folder}/Cargo.toml"));
            let crate_ = workspace.sdk_manifest(&manifest);
            dependencies.extend(crate_.registry);
            for other in crate_.folders {
                if !folders.contains(&other) {
                    folders.push(other);
                }
            }
            let path = format!("{folder}/Cargo.toml");
            let included = self.write(&format!("sdk/{path}"), &crate_.manifest);
            entries += &format!("    ({path:?}, {included}),\n");
            for file in self.files(&folder, &["tests", "clippy.toml", "behaviour.jsonl"]) {
                let path = format!("{folder}/{file}");
                let included = self.root.join(&path).display().to_string();
                entries += &format!("    ({path:?}, include_str!({included:?})),\n");
            }
        }
        let included = self.write("sdk/Cargo.toml", &workspace.sdk_workspace(&folders));
        entries + &format!("    (\"Cargo.toml\", {included}),\n")
    }

    /// Returns the entries of the constant `TYPESCRIPT`: the library and the templates.
    fn typescript(&self) -> String {
        let folder = self.root.join("guest-js");
        let mut files = Vec::new();
        for part in ["sdk", "templates"] {
            println!("cargo::rerun-if-changed={}", folder.join(part).display());
            self.collect(&folder, part, &[], &mut files);
        }
        files.sort();
        let files = files.iter().map(|file| (file.as_str(), file.as_str()));
        let entry = |(path, source): (&str, &str)| {
            let source = folder.join(source).display().to_string();
            format!("    ({path:?}, include_str!({source:?})),\n")
        };
        files.chain([("sdk/host.d.ts", "runtime/host.d.ts")]).map(entry).collect()
    }

    /// Returns the files of a crate that calls the module.
    fn client_program(&self, template: &TemplateSource) -> [(&'static str, String); 2] {
        let [command, query] = template.methods;
        let program = self.read("cli/templates/client/main.rs");
        let program = program
            .replace("@module@", template.module)
            .replace("@command@", command)
            .replace("@typed-query@", query);
        // Under its usual name, `cargo install --git` would read it, and report its placeholders.
        let manifest = self.read("cli/templates/client/Cargo.toml.in");
        [("client/Cargo.toml", manifest), ("client/src/main.rs", program)]
    }

    /// Returns an entry of the constant `TEMPLATES`. Adds its dependencies from the registry.
    fn template(
        &mut self,
        workspace: &Workspace,
        template: &TemplateSource,
        all_dependencies: &mut BTreeSet<String>,
    ) -> String {
        let name = template.name;
        let folder = format!("modules/{}", template.directory);
        let manifest = self.read(&format!("{folder}/Cargo.toml"));
        let generated = workspace.template_manifest(&manifest);
        let dependencies: Vec<_> = generated.registry.iter().cloned().collect();
        all_dependencies.extend(generated.registry);

        // A new module is named after its crate.
        let name_option = format!("name = {name:?},");
        let package = manifest.lines().find_map(|line| line.strip_prefix("name = "));
        let crate_name = package.expect("a crate has a name").trim_matches('"').replace('-', "_");
        let mut has_name = false;
        let mut entries = String::new();
        let manifest = self.write(&format!("{folder}/Cargo.toml"), &generated.manifest);
        entries += &format!("        (\"Cargo.toml\", {manifest}),\n");
        for file in self.files(&folder, &[WEB_CLIENT]) {
            let text = self.read(&format!("{folder}/{file}"));
            has_name |= text.contains(&name_option);
            let text = text.replace(&format!("    {name_option}\n"), "");
            let text = text.replace(&format!("{name_option} "), "").replace(&crate_name, "@crate@");
            // `quorate module build` writes the module to this path.
            let text = text.replace(&format!("/../prebuilt/{name}.wasm"), "/target/@name@.wasm");
            let included = self.write(&format!("{folder}/{file}"), &text);
            entries += &format!("        ({file:?}, {included}),\n");
        }
        assert!(has_name, "{folder} does not name its module in `#[module]`");
        for (path, text) in self.client_program(template) {
            let included = self.write(&format!("{folder}/{path}"), &text);
            entries += &format!("        ({path:?}, {included}),\n");
        }
        format!(
            "    Template {{\n        name: {name:?},\n        description: {:?},\n        call: {:?},\n        \
             query: {:?},\n        dependencies: &{dependencies:?},\n        files: &[\n{entries}        ],\n    }},\n",
            template.description, template.json[0], template.json[1],
        )
    }
}
