//! `cargo xtask js-runtime --checked`: runs tests on a build of the runtime that has assertions, traps at undefined
//! behaviour, and finds uses of freed blocks (`src/checks.c`).
//!
//! A checked run takes minutes, and its inputs rarely change. So a run that passes records their digest in the repository, where
//! CI finds it even with empty caches.

use std::fs;
use std::process::Command;

use anyhow::{Result, ensure};
use quorate_toolchain::process;
use sha2::{Digest as _, Sha256};

use crate::{sources, workspace};

/// Further options of the C compiler.
const OPTIONS: [&str; 3] = ["-UNDEBUG", "-fsanitize=undefined", "-fsanitize-trap=undefined"];

const TESTS: [&str; 3] = [
    "typescript::runtime_passes_its_tests",
    "typescript::library_passes_its_tests",
    "corpora::runtime_for_typescript",
];

/// Path prefixes of the files that decide how the runtime is built, and what the [`TESTS`] make it do.
const INPUTS: [&str; 8] = [
    "guest-sdk/typescript/package.json",
    "guest-sdk/typescript/runtime/",
    "guest-sdk/typescript/sdk/",
    "guest-sdk/typescript/tests/",
    "tests/cluster/corpora.rs",
    "tests/src/fuzz/javascript.rs",
    "tools/fuzz/corpus/js_",
    "tools/xtask/src/js_runtime",
];

/// File with the digest of the inputs with which the tests last passed.
const PASSED: &str = "guest-sdk/typescript/CHECKED";

pub(super) fn test() -> Result<()> {
    let digest = inputs_digest()?;
    let runtime = super::build("checked.wasm", &OPTIONS)?;
    let mut soak = Command::new(std::env::current_exe()?);
    soak.args(["soak", "--ci"]).args(TESTS).env("QUORATE_JS_RUNTIME", &runtime);
    // Only a debug build of the program takes another runtime.
    process::run(soak.env_remove("QUORATE_BINARY"))?;
    Ok(fs::write(workspace::root().join(PASSED), digest)?)
}

/// Returns true if the tests have passed with the present inputs.
pub(super) fn has_passed() -> Result<bool> {
    Ok(fs::read_to_string(workspace::root().join(PASSED))? == inputs_digest()?)
}

fn inputs_digest() -> Result<String> {
    let files = sources::list()?;
    let mut hasher = Sha256::new();
    for input in INPUTS {
        let is_input = |file: &&String| file.starts_with(input) && !file.ends_with(".md");
        let mut found = files.iter().filter(is_input).peekable();
        ensure!(found.peek().is_some(), "no file begins with {input}: correct {}", file!());
        for file in found {
            hasher.update(file);
            hasher.update(Sha256::digest(fs::read(workspace::root().join(file))?));
        }
    }
    Ok(hex::encode(hasher.finalize()) + "\n")
}
