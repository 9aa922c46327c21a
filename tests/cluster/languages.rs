//! Builds the example counter in Zig and in AssemblyScript, and compares it with the counter in Rust. The crate
//! `sim` tests the counter in C.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::{quorate, succeed};

use crate::interop::environment::Environment;

const MODULES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules");

/// Runs `module` with the test script of the Rust counter. Returns the result of each step, without the reason of a
/// failure.
fn results(module: &Path) -> Vec<String> {
    let script = Path::new(MODULES).join("built-in/counter/behaviour.jsonl");
    let run = ["module", "run", "-o", "json", "--script"];
    let lines = succeed(quorate().args(run).arg(script).arg(module));
    let steps = lines.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let result = |step: serde_json::Value| {
        let outcome = step["outcome"].as_str()?;
        let has_failed = outcome.starts_with("error") || outcome.starts_with("trap");
        let result = if has_failed { "failure" } else { outcome };
        Some(result.to_owned())
    };
    steps.filter_map(result).collect()
}

/// Builds the module in `folder` with the commands of docs/reference/other-languages.md, and compares it with the
/// counter in Rust.
fn check(folder: &str, environment: &Environment, compiler: fn(&Environment) -> Command) {
    let build = tempfile::tempdir().unwrap();
    for file in fs::read_dir(Path::new(MODULES).join("examples").join(folder)).unwrap() {
        let file = file.unwrap().path();
        if file.is_file() {
            fs::copy(&file, build.path().join(file.file_name().unwrap())).unwrap();
        }
    }
    let module = build.path().join("counter.wasm");
    succeed(compiler(environment).current_dir(&build));
    let expected = results(&Path::new(MODULES).join("prebuilt/counter.wasm"));
    // One step of the script gives 42. Without this check, two lists of nothing but failures would pass.
    assert!(expected.contains(&"42".to_owned()), "{expected:?}");
    assert_eq!(results(&module), expected);
}

#[test]
#[ignore = "soak"]
fn counter_in_zig_behaves_like_the_counter_in_rust() {
    check("counter-zig", &Environment::zig(), |environment| {
        let arguments = "-m ziglang build-exe counter.zig -target wasm32-freestanding -O ReleaseSmall \
                         -fno-entry -rdynamic --stack 65536 --max-memory=67108864";
        // The compiler is installed as the Python package `ziglang`, and `command` starts the interpreter.
        let mut python = environment.command();
        python.args(arguments.split_whitespace());
        python
    });
}

#[test]
#[ignore = "soak"]
fn counter_in_assemblyscript_behaves_like_the_counter_in_rust() {
    check("counter-assemblyscript", &Environment::assemblyscript(), |environment| {
        let mut node = environment.command();
        node.arg(environment.file("node_modules/assemblyscript/bin/asc.js"));
        node
    });
}
