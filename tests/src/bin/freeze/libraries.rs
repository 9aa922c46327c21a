//! Records what the module libraries of a release store, for `cargo xtask freeze`. Later releases are compared with it.
//!
//! The modules that do the storing are in `tests/freeze/`: `stored.rs` and [`MODULES`] in Rust, and `project/` in
//! TypeScript. They are copied into the frozen release, together with their results. So are the release's list of
//! TypeScript exports, and the clients that it generates.
//!
//! `input` returns a path in `tests/freeze/`. `output` runs a program, which must succeed, and returns what it prints.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::Result;

use crate::{Release, copy_directory, input, output};

/// The modules that `stored.rs` includes, and that the recordings deploy. The source of `NAME` is `NAME.rs`.
const MODULES: [&str; 5] = ["bank", "board", "old_board", "old_shop", "shop"];

/// Runs `stored.rs` as an example of the released `quorate-guest`. Its output lists what the modules have stored.
pub(crate) fn freeze_rust(release: &Release) -> Result<()> {
    let source = fs::read_to_string(input("stored.rs"))?;
    let example = release.sources.join("guest-sdk/examples/stored");
    fs::create_dir_all(&example)?;
    for module in MODULES {
        let file = format!("{module}.rs");
        fs::copy(input(&file), example.join(&file))?;
    }
    // `stored.rs` has no `main`. Its function `transcript` returns the list as text.
    let main = "fn main() { print!(\"{}\", transcript()); }\n";
    fs::write(example.join("main.rs"), format!("{source}{main}"))?;
    let transcript =
        output(release.cargo("run").args(["--package=quorate-guest", "--example=stored"]))?;
    release.write("stored.rs", source)?;
    release.write("stored.txt", transcript)
}

/// Builds [`MODULES`] with the CLI and the library of the release, for the steps in `tests/freeze/recordings/`.
pub(crate) fn freeze_modules(release: &Release) -> Result<()> {
    // The project is kept beside the release's sources, so that another attempt need not compile its dependencies.
    let project = release.sources.with_extension("bank");
    if !project.exists() {
        output(release.quorate(&["new", "--name", "bank"]).arg(&project))?;
    }
    for module in MODULES {
        let file = format!("{module}.rs");
        let source = fs::read(input(&file))?;
        fs::write(project.join("src/lib.rs"), &source)?;
        // Without `CARGO_TARGET_DIR`, the build stays inside the project.
        let mut build = release.quorate(&["module", "build"]);
        output(build.env_remove("CARGO_TARGET_DIR").current_dir(&project))?;
        release.write(&file, source)?;
        let code = fs::read(project.join("target/bank.wasm"))?;
        release.write_module(&format!("{module}.wasm"), code)?;
    }
    Ok(())
}

/// Creates a project with the CLI of the release, runs its test, and generates its clients.
pub(crate) fn freeze_typescript(release: &Release) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let project = directory.path().join("depot");
    let clients = directory.path().join("clients");
    let quorate = |directory: &Path, line: &str| {
        let mut quorate = release.quorate(&line.split(' ').collect::<Vec<_>>());
        output(quorate.current_dir(directory).env("QUORATE_FREEZE", "1"))
    };
    let install = |directory: &Path, packages: &[&str]| {
        let mut npm = Command::new("npm");
        npm.args(["install", "--no-package-lock", "--no-audit", "--no-fund", "--prefix=."]);
        output(npm.args(packages).current_dir(directory))
    };

    // Start from the template, which has the package of the library, and put our module and its test into it.
    quorate(directory.path(), "new depot --language ts")?;
    fs::remove_dir_all(project.join("tests"))?;
    copy_directory(&input("project"), &project)?;
    install(&project, &[])?;

    // List the exports of the library. `names.mjs` needs the JavaScript API of the compiler.
    install(directory.path(), &["typescript@7"])?;
    fs::copy(input("names.mjs"), directory.path().join("names.mjs"))?;
    let names = output(Command::new("node").arg("../names.mjs").current_dir(&project))?;
    fs::write(project.join("tests/names.ts"), names)?;

    // With `QUORATE_FREEZE`, the test records what the module stores. Keep that and the built module.
    quorate(&project, "module test")?;
    fs::rename(project.join("target/depot.wasm"), project.join("released.wasm"))?;
    for generated in ["node_modules", "target"] {
        fs::remove_dir_all(project.join(generated))?;
    }
    release.pack("project.tar.xz", &project, &["."])?;

    // Generate a client in each language, beside the programs that use it.
    copy_directory(&input("clients"), &clients)?;
    for language in ["ts", "py"] {
        let module = "--dates --module ../depot/released.wasm";
        quorate(&clients, &format!("generate {language} {module} --out depot.{language}"))?;
    }
    release.pack("clients.tar.xz", &clients, &["."])
}
