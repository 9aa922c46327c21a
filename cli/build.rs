//! Embeds the files that `quorate new` writes: the packages of the SDK, the templates with their client programs, and a
//! reduced `Cargo.lock`. It also passes the git commit and the version of rustc to the binary (`build/origin.rs`).
//!
//! A template is a crate in `modules/`, so the workspace compiles and tests it. Its manifest has the versions of
//! this workspace.
//!
//! The results are two files of Rust constants in `OUT_DIR`. `packages.rs` has the SDK. `embedded.rs` has the path and the
//! text of each file of the templates, in which `quorate new` fills in placeholders such as `@name@` and `@crate@`.
//! An *entry* is one element of such a constant, as Rust source: `("src/lib.rs", include_str!("...")),`.

#[path = "build/lock.rs"]
mod lock;
#[path = "build/manifest.rs"]
mod manifest;
#[path = "build/origin.rs"]
mod origin;
#[path = "build/packages.rs"]
mod packages;

use std::collections::BTreeSet;
use std::env;
use std::fs;
use std::path::{Path, PathBuf};

use manifest::{REGISTRY, REGISTRY_INDEX, Workspace};
use packages::{PackedFile, Sources};

/// Directories of the crates that modules and their clients use. Their dependencies in the workspace are embedded too.
const SDK_CRATES: [&str; 4] = ["guest-sdk", "sim", "client", "sim/cluster"];
/// The directory with the library and the templates for TypeScript.
const TYPESCRIPT: &str = "guest-sdk/typescript";
/// Each package has these files of the workspace.
const LICENCES: [&str; 2] = ["LICENSE-APACHE", "LICENSE-MIT"];

struct TemplateSource {
    /// Name of the template and of its module.
    name: &'static str,
    /// Directory in `modules/`. The templates `kv` and `work-queue` are not the built-in modules of these names,
    /// because those carry code for old payloads and old data, which a new module does not need.
    directory: &'static str,
    /// Description for the manifest of the new crate.
    description: &'static str,
    /// An example of a command, for `quorate call`.
    command_json: &'static str,
    /// True if that command needs a session.
    needs_session: bool,
    /// An example of a query, for `quorate query`.
    query_json: &'static str,
    /// The Rust type that has `#[module]`.
    module_type: &'static str,
    /// An example of a command, as a method call in the client program.
    command_method: &'static str,
    /// An example of a query, as a method call in the client program.
    query_method: &'static str,
}

const TEMPLATES: [TemplateSource; 7] = [
    TemplateSource {
        name: "counter",
        directory: "built-in/counter",
        description: "A counter",
        command_json: r#"{"add":5}"#,
        needs_session: false,
        query_json: r#""value""#,
        module_type: "Counter",
        command_method: "add(5)",
        query_method: "value()",
    },
    TemplateSource {
        name: "kv",
        directory: "templates/kv",
        description: "A key-value store with watches",
        command_json: r#"{"set":{"key":"a","value":"1"}}"#,
        needs_session: false,
        query_json: r#"{"get":{"key":"a"}}"#,
        module_type: "Kv",
        command_method: r#"set("a", "1")"#,
        query_method: r#"get("a")"#,
    },
    TemplateSource {
        name: "seats",
        directory: "templates/seats",
        description: "Seat reservations with holds that expire",
        command_json: r#"{"hold":{"seat":"A1"}}"#,
        needs_session: true,
        query_json: r#"{"seat":{"seat":"A1"}}"#,
        module_type: "Seats",
        command_method: r#"hold("B1")"#,
        query_method: r#"seat("B1")"#,
    },
    TemplateSource {
        name: "work-queue",
        directory: "templates/work-queue",
        description: "A queue of jobs, each done by a client that can do it",
        command_json: r#"{"submit":{"capability":"resize=v1","payload":"..."}}"#,
        needs_session: false,
        query_json: r#""totals""#,
        module_type: "WorkQueue",
        command_method: r#"submit("resize=v1", "...", 10)"#,
        query_method: "totals()",
    },
    TemplateSource {
        name: "ledger",
        directory: "templates/ledger",
        description: "Accounts with transfers, holds, statements and payouts",
        command_json: r#"{"open":{"account":"ann"}}"#,
        needs_session: false,
        query_json: r#"{"balance":{"account":"ann"}}"#,
        module_type: "Ledger",
        command_method: r#"open("bob")"#,
        query_method: r#"balance("bob")"#,
    },
    TemplateSource {
        name: "partitioned",
        directory: "templates/partitioned",
        description: "Accounts in several partitions, with transfers between them",
        command_json: r#"{"open":{"account":"ann"}}"#,
        needs_session: false,
        query_json: r#"{"balance":{"account":"ann"}}"#,
        module_type: "Bank",
        command_method: r#"open("bob")"#,
        query_method: r#"balance("bob")"#,
    },
    TemplateSource {
        name: "empty",
        directory: "templates/empty",
        description: "A replicated state machine",
        command_json: r#""nothing""#,
        needs_session: false,
        query_json: r#""now""#,
        module_type: "StateMachine",
        command_method: "nothing()",
        query_method: "now()",
    },
];

/// The files and directories of a crate that are embedded, if it has them. `behaviour.jsonl` is a script for
/// `quorate module run`, and `web` is the web page of a template. Other directories, such as nested crates, are left out.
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
/// These files of a template are not embedded, because `quorate dev --watch` generates them.
const WEB_CLIENT: [&str; 2] = ["web/src/client.ts", "web/src/quorate-runtime.ts"];

/// The attribute of the query in the built-in counter.
const UNNAMED_QUERY: &str =
    r#"#[query(unnamed)] // The only query, so clients send `null`, and not `"value"`."#;

fn main() {
    // Not `env!`: the checkout may have moved since this script was compiled.
    let path_in_variable = |name| PathBuf::from(env::var_os(name).expect("cargo sets it"));
    let package = path_in_variable("CARGO_MANIFEST_DIR");
    let out = path_in_variable("OUT_DIR");
    let root = package.parent().expect("the crate is in a directory of the workspace");
    origin::export(root);
    let embedder = Embedder { root, out: &out };
    let workspace = Workspace::parse(&embedder.read("Cargo.toml"));
    let workspace_lock = embedder.read("Cargo.lock");

    // The registry dependencies of the SDK and all templates. The embedded Cargo.lock is reduced to these.
    let mut dependencies = BTreeSet::new();
    embedder.write("packages.rs", &embedder.packages(&workspace, &mut dependencies));
    let mut code = String::from("const TEMPLATES: &[Template] = &[\n");
    for template in &TEMPLATES {
        code += &embedder.template(&workspace, template, &mut dependencies);
    }
    code += "];\n\n";
    let reduced_lock = lock::for_dependencies(&workspace_lock, &dependencies);
    let lock = embedder.write("Cargo.lock", &reduced_lock);
    code += &format!("const LOCK: &str = {lock};\n");
    code += &format!("const TYPESCRIPT: &[File] = &[\n{}];\n", embedder.typescript_templates());
    embedder.write("embedded.rs", &code);
}

struct Embedder<'a> {
    /// The root of the workspace.
    root: &'a Path,
    /// Cargo's `OUT_DIR`.
    out: &'a Path,
}

impl Embedder<'_> {
    /// Reads a file of the workspace.
    fn read(&self, path: &str) -> String {
        let path = self.root.join(path);
        println!("cargo::rerun-if-changed={}", path.display());
        fs::read_to_string(&path).unwrap_or_else(|error| panic!("read {}: {error}", path.display()))
    }

    /// Writes a generated text. Returns the Rust expression that includes it.
    fn write(&self, path: &str, text: &str) -> String {
        format!("include_str!({:?})", self.write_bytes(path, text.as_bytes()))
    }

    /// Writes a file of a package to `packages/NAME`. Returns the Rust expression for it.
    fn write_packed(&self, name: &str, file: &PackedFile) -> String {
        let written = self.write_bytes(&format!("packages/{name}"), &file.bytes);
        format!("PackedFile {{ path: {:?}, bytes: include_bytes!({written:?}) }}", file.path)
    }

    /// Writes a file to `OUT_DIR`. Returns its full path.
    fn write_bytes(&self, path: &str, bytes: &[u8]) -> String {
        let path = self.out.join(path);
        let folder = path.parent().expect("the file is in a directory");
        fs::create_dir_all(folder).unwrap_or_else(|error| panic!("{}: {error}", folder.display()));
        fs::write(&path, bytes).unwrap_or_else(|error| panic!("{}: {error}", path.display()));
        path.display().to_string()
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

    /// Adds `part` to `files` if it is a file, and all files below it if it is a directory.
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

    /// Returns the text of `packages.rs`. Adds the names of the SDK's dependencies from crates.io to `dependencies`.
    fn packages(&self, workspace: &Workspace, dependencies: &mut BTreeSet<String>) -> String {
        let mut code = format!("const REGISTRY: &str = {REGISTRY:?};\n");
        code += &format!("const REGISTRY_INDEX: &str = {REGISTRY_INDEX:?};\n");
        code += "const CRATES: &[PackedCrate] = &[\n";
        let mut folders: Vec<String> = SDK_CRATES.map(str::to_owned).to_vec();
        // `folders` is also the work list: it grows by the workspace crates that each crate needs.
        let mut next = 0;
        while let Some(folder) = folders.get(next).cloned() {
            next += 1;
            let generated = workspace.sdk_manifest(&self.read(&format!("{folder}/Cargo.toml")));
            dependencies.extend(generated.registry);
            for needed in generated.folders {
                if !folders.contains(&needed) {
                    folders.push(needed);
                }
            }
            code += &self.packed_crate(&folder, generated.manifest);
        }
        let library = format!("{TYPESCRIPT}/sdk");
        let mut files = Vec::new();
        self.collect(&self.root.join(TYPESCRIPT), "sdk", &[], &mut files);
        let files = files.iter().filter_map(|file| file.strip_prefix("sdk/"));
        let packed = packages::pack_typescript(self.sources(&library, files));
        code + &format!(
            "];\nconst NPM_PACKAGE: PackedFile = {};\n",
            self.write_packed("npm", &packed)
        )
    }

    /// Returns an entry of the constant `CRATES`.
    fn packed_crate(&self, folder: &str, manifest: toml::Table) -> String {
        let only_for_tests_and_lints = ["tests", "clippy.toml", "behaviour.jsonl"];
        let files = self.files(folder, &only_for_tests_and_lints);
        let sources = self.sources(folder, files.iter().map(String::as_str));
        let packed = packages::pack_crate(manifest, sources);
        let name = &packed.name;
        format!(
            "    PackedCrate {{ name: {name:?}, archive: {}, index: {} }},\n",
            self.write_packed(&format!("{name}.crate"), &packed.archive),
            self.write_packed(&format!("{name}.index"), &packed.index),
        )
    }

    /// Reads the files of a package from `folder`, and adds the licences.
    fn sources<'a>(&self, folder: &str, files: impl Iterator<Item = &'a str>) -> Sources {
        let own = files.map(|file| (file.to_owned(), self.read(&format!("{folder}/{file}"))));
        own.chain(LICENCES.map(|file| (file.to_owned(), self.read(file)))).collect()
    }

    /// Returns the entries of the constant `TYPESCRIPT`.
    fn typescript_templates(&self) -> String {
        let folder = self.root.join(TYPESCRIPT);
        let mut files = Vec::new();
        self.collect(&folder, "templates", &[], &mut files);
        files.sort();
        let entry = |file: &String| {
            let source = folder.join(file).display().to_string();
            format!("    ({file:?}, include_str!({source:?})),\n")
        };
        files.iter().map(entry).collect()
    }

    /// Returns the path and the text of each file of the client program, a crate that calls the module.
    fn client_program(&self, template: &TemplateSource) -> [(&'static str, String); 2] {
        let program = self.read("cli/templates/client/main.rs");
        let program = program
            .replace("@module@", template.module_type)
            .replace("@command@", template.command_method)
            .replace("@typed-query@", template.query_method);
        // The manifest ends in `.in`, or else `cargo install --git` would parse it and complain about its placeholders.
        let manifest = self.read("cli/templates/client/Cargo.toml.in");
        let manifest = manifest.replace("@sdk@", &manifest::sdk_source());
        let manifest = manifest.replace("@rust@", manifest::RUST_VERSION);
        [("client/Cargo.toml", manifest), ("client/src/main.rs", program)]
    }

    /// Returns an entry of the constant `TEMPLATES`. Adds the names of its registry dependencies to `all_dependencies`.
    fn template(
        &self,
        workspace: &Workspace,
        template: &TemplateSource,
        all_dependencies: &mut BTreeSet<String>,
    ) -> String {
        let name = template.name;
        let folder = format!("modules/{}", template.directory);
        let original_manifest = self.read(&format!("{folder}/Cargo.toml"));
        let generated = workspace.template_manifest(&original_manifest);
        let dependencies: Vec<_> = generated.registry.iter().cloned().collect();
        all_dependencies.extend(generated.registry);

        let manifest = self.write(&format!("{folder}/Cargo.toml"), &generated.manifest);
        let mut entries = format!("        (\"Cargo.toml\", {manifest}),\n");
        entries += &self.template_sources(name, &folder, &original_manifest);
        for (path, text) in self.client_program(template) {
            let included = self.write(&format!("{folder}/{path}"), &text);
            entries += &format!("        ({path:?}, {included}),\n");
        }
        let session =
            if template.needs_session { r#" --session "$(quorate session new)""# } else { "" };
        let call = format!("'{}'{session}", template.command_json);
        format!(
            "    Template {{\n        name: {name:?},\n        description: {:?},\n        call: {call:?},\n        \
             query: {:?},\n        dependencies: &{dependencies:?},\n        files: &[\n{entries}        ],\n    }},\n",
            template.description, template.query_json,
        )
    }

    /// Returns the entries for the files of the template `name`, except for its manifest. The template's own names are
    /// removed from these files, or become placeholders.
    fn template_sources(&self, name: &str, folder: &str, manifest: &str) -> String {
        let package = manifest.lines().find_map(|line| line.strip_prefix("name = "));
        let crate_name = package.expect("a crate has a name").trim_matches('"').replace('-', "_");
        // The option of `#[module]` that names the module, such as `name = "kv",`.
        let name_option = format!("name = {name:?},");
        let mut has_name = false;
        let mut entries = String::new();
        for file in self.files(folder, &WEB_CLIENT) {
            // A project gets a larger stack than a built-in module has.
            let source = if file == "build.rs" { "modules/templates/empty" } else { folder };
            let text = self.read(&format!("{source}/{file}"));
            has_name |= text.contains(&name_option);
            let text = for_new_project(&text, name, &name_option, &crate_name);
            let included = self.write(&format!("{folder}/{file}"), &text);
            entries += &format!("        ({file:?}, {included}),\n");
        }
        // `for_new_project` finds the option `name` only in this spelling. With another one, it would stay in the
        // file, and a new module would get the template's name.
        assert!(has_name, "{folder} does not name its module in `#[module]`");
        entries
    }
}

/// Returns the text of a file of the template `name`, as a new project needs it.
fn for_new_project(text: &str, name: &str, name_option: &str, crate_name: &str) -> String {
    // A new module is named after its crate, so the option `name` of `#[module]` is removed. It has a line of its own,
    // or other options follow it.
    let text = text.replace(&format!("    {name_option}\n"), "");
    let text = text.replace(&format!("{name_option} "), "");
    // `__strict_keys` is an internal option of `#[module]`, with the same effect as the SDK's Cargo feature
    // `strict-keys`. A new project turns that feature on in its manifest, and so does not need the option.
    let text = text.replace("__strict_keys, ", "");
    // The built-in counter keeps its released query `null`, beside which a module can have no second query.
    let text = text.replace(UNNAMED_QUERY, "#[query]");
    let text = text.replace(
        r#"{"query":{"payload":{"json":null}}}"#,
        r#"{"query":{"payload":{"json":"value"}}}"#,
    );
    let text = text.replace(crate_name, "@crate@");
    // `quorate module build` writes the module to this path.
    text.replace(&format!("/../prebuilt/{name}.wasm"), "/@root@target/@name@.wasm")
}
