//! Runs the model test of `quorate-guest` as WebAssembly, in the engine.
//!
//! The model test is a module. Each of its commands takes a seed, applies random operations to the collections and
//! to a plain map, and fails if they differ. Here, it is built in a crate of `quorate new`, and run with `quorate
//! module run`.
//!
//! To run more cases:
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_CASES=10000 cargo test -p quorate --test cli templates::model -- --ignored
//! ```

use std::{env, fs};

use super::{CrateDir, quorate, succeeded, target_dir};

const MODULE: &str = include_str!("../../../../guest-sdk/tests/collections/model/module.rs");
/// The dependencies of the model test. They leave out serde_json's feature for exact floats, so that the test fails
/// unless `quorate-guest` turns that feature on.
const DEPENDENCIES: &str = r#"[dependencies]
postcard = { version = "2", default-features = false, features = ["alloc"] }
quorate-guest = { version = "*", registry = "quorate", features = ["bytes", "chrono", "decimal"] }
serde = { version = "1", features = ["derive"] }
serde_json = "1"

"#;

/// Reads a number from an environment variable.
fn number(variable: &str, default: u64) -> u64 {
    env::var(variable).map_or(default, |text| text.parse().unwrap())
}

#[test]
#[ignore = "soak"]
fn collections_behave_like_a_plain_map_in_the_engine() {
    let dir = CrateDir::create("empty");
    let folder = &dir.folder;

    // Replace the table `[dependencies]` and the source of the crate, and build it.
    let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
    let (head, rest) = manifest.split_once("[dependencies]").unwrap();
    let tail = &rest[rest.find("\n[").unwrap()..];
    fs::write(folder.join("Cargo.toml"), [head, DEPENDENCIES, tail].concat()).unwrap();
    fs::write(folder.join("src/lib.rs"), MODULE).unwrap();
    let built = quorate(folder, &["module", "build", "--offline"]);
    succeeded("quorate module build", &built);

    // Send one command for each seed.
    let first = number("QUORATE_SEED", 0);
    let seeds = (0..number("QUORATE_CASES", 1000)).map(|case| first.wrapping_add(case));
    let steps = seeds.map(|seed| format!(r#"{{"command":{{"payload":{{"json":{seed}}}}}}}"#));
    fs::write(folder.join("cases.jsonl"), steps.collect::<Vec<_>>().join("\n")).unwrap();
    // The crate is called `counter`, whatever its source.
    let module = target_dir().join("counter.wasm");
    let run = ["module", "run", module.to_str().unwrap(), "--script", "cases.jsonl"];
    succeeded("quorate module run", &quorate(folder, &run));
}
