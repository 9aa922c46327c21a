//! Embeds the files that `quorate new` writes: the sources of the SDK, and a template for each
//! module that ships with Quorate.
//!
//! A template contains the sources and tests of the module itself, so there is no second copy. Its
//! manifest has the versions of this workspace.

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
    /// Name of the template, and directory in `modules/`.
    name: &'static str,
    /// Description for the manifest of the new crate.
    description: &'static str,
    /// Examples of a command and a query, as JSON.
    call: &'static str,
    query: &'static str,
    program: ClientProgram,
    /// Tests that need other parts of this repository, or many dependencies.
    excluded_files: &'static [&'static str],
    /// Dependencies of these tests.
    excluded_dependencies: &'static [&'static str],
}

/// The same examples in Rust, for the client program.
struct ClientProgram {
    /// Types that the program uses, besides the module's own type.
    types: &'static str,
    /// Type of the module.
    module: &'static str,
    command: &'static str,
    query: &'static str,
}

const TEMPLATES: [TemplateSource; 5] = [
    TemplateSource {
        name: "counter",
        description: "A counter",
        call: r#"{"add":5}"#,
        query: "null",
        program: ClientProgram {
            types: "Command",
            module: "Counter",
            command: "Command::Add(5)",
            query: "()",
        },
        excluded_files: &[],
        excluded_dependencies: &[],
    },
    TemplateSource {
        name: "kv",
        description: "A key-value store with watches",
        call: r#"{"set":{"key":"a","value":"1"}}"#,
        query: r#"{"get":{"key":"a"}}"#,
        program: ClientProgram {
            types: "Command, Query",
            module: "Kv",
            command: r#"Command::Set { key: "a".to_owned(), value: "1".to_owned() }"#,
            query: r#"Query::Get { key: "a".to_owned() }"#,
        },
        excluded_files: &["src/compat.rs", "tests/payloads.rs"],
        excluded_dependencies: &["serde_json"],
    },
    TemplateSource {
        name: "seats",
        description: "Seat reservations with holds that expire",
        call: r#"{"hold":{"seat":"A1"}}"#,
        query: r#"{"seat":{"seat":"A1"}}"#,
        program: ClientProgram {
            types: "Command, Query",
            module: "Seats",
            command: r#"Command::Hold { seat: "A1".to_owned() }"#,
            query: r#"Query::Seat { seat: "A1".to_owned() }"#,
        },
        excluded_files: &[],
        excluded_dependencies: &[],
    },
    TemplateSource {
        name: "work-queue",
        description: "A queue of jobs, each done by a client that can do it",
        call: r#"{"submit":{"capability":"resize=v1","payload":"..."}}"#,
        query: r#""totals""#,
        program: ClientProgram {
            types: "Command, Query",
            module: "WorkQueue",
            command: "Command::Cancel { job: 1 }",
            query: "Query::Totals",
        },
        excluded_files: &["src/compat.rs", "tests/documents.rs", "tests/model.rs", "tests/model"],
        excluded_dependencies: &["proptest"],
    },
    TemplateSource {
        name: "empty",
        description: "A replicated state machine",
        call: r#""nothing""#,
        query: "null",
        program: ClientProgram {
            types: "Command",
            module: "StateMachine",
            command: "Command::Nothing",
            query: "()",
        },
        excluded_files: &[],
        excluded_dependencies: &[],
    },
];

/// Replacements that remove the migrations in `src/compat.rs`. A new module has no old data.
const WITHOUT_COMPAT: [(&str, &str); 4] = [
    ("mod compat;\n\n", ""),
    ("mod compat;\n", ""),
    (", &compat::CONVERTED];\n    compat::migrations!();", "];"),
    ("STATE_VERSION: u32 = 2;", "STATE_VERSION: u32 = 1;"),
];

/// The embedded parts of a crate's directory.
const CRATE_PARTS: [&str; 5] = ["src", "tests", "build.rs", "clippy.toml", "behaviour.jsonl"];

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

    /// Returns the files of a crate that calls the module.
    fn client_program(&self, template: &TemplateSource) -> [(&'static str, String); 2] {
        let ClientProgram { types, module, command, query } = template.program;
        let mut types: Vec<&str> = types.split(", ").chain([module]).collect();
        types.sort_unstable();
        let program = self.read("cli/templates/client/main.rs");
        let program = program
            .replace("@crate@", &format!("quorate_module_{}", template.name.replace('-', "_")))
            .replace("@types@", &types.join(", "))
            .replace("@module@", module)
            .replace("@command@", command)
            .replace("@typed-query@", query);
        let manifest = self.read("cli/templates/client/Cargo.toml");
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
        let folder = format!("modules/{name}");
        let manifest = self.read(&format!("{folder}/Cargo.toml"));
        let generated = workspace.template_manifest(&manifest, template.excluded_dependencies);
        let dependencies: Vec<_> = generated.registry.iter().cloned().collect();
        all_dependencies.extend(generated.registry);

        // `export_module!` names the modules of this repository. A new module is named after its
        // crate.
        let name_argument = format!(", name: {name:?})");
        let mut has_name = false;
        let mut entries = String::new();
        let manifest = self.write(&format!("{folder}/Cargo.toml"), &generated.manifest);
        entries += &format!("        (\"Cargo.toml\", {manifest}),\n");
        for file in self.files(&folder, template.excluded_files) {
            let text = self.read(&format!("{folder}/{file}"));
            has_name |= text.contains(&name_argument);
            let text = text.replace(&name_argument, ")");
            let text = WITHOUT_COMPAT.iter().fold(text, |text, (old, new)| text.replace(old, new));
            // `quorate module build` writes the module to this path.
            let text = text.replace(&format!("/../prebuilt/{name}.wasm"), "/target/@name@.wasm");
            let included = self.write(&format!("{folder}/{file}"), &text);
            entries += &format!("        ({file:?}, {included}),\n");
        }
        assert!(has_name, "{folder} does not name its module in `export_module!`");
        for (path, text) in self.client_program(template) {
            let included = self.write(&format!("{folder}/{path}"), &text);
            entries += &format!("        ({path:?}, {included}),\n");
        }
        format!(
            "    Template {{\n        name: {name:?},\n        description: {:?},\n        call: {:?},\n        \
             query: {:?},\n        dependencies: &{dependencies:?},\n        files: &[\n{entries}        ],\n    }},\n",
            template.description, template.call, template.query,
        )
    }
}
