//! Creates a crate from each template, outside of this repository. Then tests, builds and checks it.
//!
//! Dependencies should be compiled only once. So all crates share one target directory, which outlives the tests. They
//! also have the same path, because each workspace has a build of its own there.
//!
//! Cargo runs offline with the versions of this workspace, which are fetched first. The tests need a compiler for
//! modules, which `cargo xtask soak` or `quorate module build` installs.
//!
//! A *template* is the start of a project that `quorate new` creates. The submodules use such crates for further tests
//! that need a compiled module.

mod cluster;
mod crates;
mod documents;
mod fuel;
mod mistakes;
mod model;
mod partitions;
mod rebuilds;
mod relay;
mod steps;
mod watch;
mod workspace;

use std::env;
use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::sync::Once;

use quorate_tests::succeed;

/// Name of each crate, whichever template it comes from.
const CRATE: &str = "counter";

/// The directory of a crate, outside of this repository. Its path is the same in every run, so that cargo can use
/// the files that it has built.
struct CrateDir {
    /// An otherwise empty directory that contains `folder`.
    parent: PathBuf,
    /// The crate itself.
    folder: PathBuf,
    /// Keeps other tests out of the directory.
    _lock: File,
}

impl CrateDir {
    /// Waits until no other test uses the directory. Creates only its parent.
    fn lock() -> Self {
        static FETCHED: Once = Once::new();
        FETCHED.call_once(fetch_dependencies);
        // Each checkout of this repository has its own target directory, and so gets its own path.
        let mut hasher = DefaultHasher::new();
        env!("CARGO_TARGET_TMPDIR").hash(&mut hasher);
        let parent = env::temp_dir().join(format!("quorate-crate-{:016x}", hasher.finish()));
        let locked = File::create(parent.with_extension("lock")).unwrap();
        locked.lock().unwrap();
        if parent.exists() {
            fs::remove_dir_all(&parent).unwrap();
        }
        fs::create_dir(&parent).unwrap();
        Self { folder: parent.join(CRATE), parent, _lock: locked }
    }

    /// Creates a crate with `quorate new`.
    fn create(template: &str) -> Self {
        Self::create_named(template, CRATE)
    }

    /// Like [`Self::create`], with a different name for the package.
    fn create_named(template: &str, name: &str) -> Self {
        let dir = Self::lock();
        let made = quorate(&dir.parent, &["new", CRATE, "--template", template, "--name", name]);
        succeeded("quorate new", &made);
        dir
    }
}

impl Drop for CrateDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.parent);
    }
}

/// Downloads all dependencies of modules to the cache of cargo.
fn fetch_dependencies() {
    let fetch = ["fetch", "--locked", "--target", "wasm32-unknown-unknown"];
    let mut cargo = Command::new(env!("CARGO"));
    // The SDK has some of its dependencies only with these options, which `quorate module build` sets.
    cargo.env("RUSTFLAGS", r#"--cfg=quorate_provides="log" --cfg=quorate_provides="getrandom""#);
    succeed(cargo.args(fetch).current_dir(env!("CARGO_MANIFEST_DIR")));
}

/// Returns the target directory that all crates share.
fn target_dir() -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join("templates")
}

/// Runs the CLI in `folder`, with the shared target directory.
fn quorate(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO_BIN_EXE_quorate"))
        .args(arguments)
        .current_dir(folder)
        .env("CARGO_TARGET_DIR", target_dir())
        // The tests of fuel fail if the CLI passes this variable on to the build of a module.
        .env("CARGO_INCREMENTAL", "1")
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Runs cargo offline in `folder`, with the shared target directory.
fn cargo(folder: &Path, arguments: &[&str]) -> Output {
    Command::new(env!("CARGO"))
        .args(arguments)
        .env("CARGO_NET_OFFLINE", "true")
        .env("QUORATE_BINARY", env!("CARGO_BIN_EXE_quorate"))
        .current_dir(folder)
        .env("CARGO_TARGET_DIR", target_dir())
        .stdin(Stdio::null())
        .output()
        .unwrap()
}

/// Checks that the program `what` has succeeded, and returns its standard output.
#[track_caller]
fn succeeded(what: &str, output: &Output) -> String {
    let stderr = String::from_utf8_lossy(&output.stderr);
    let stdout = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success(), "{what}: {}\n{stdout}\n{stderr}", output.status);
    stdout
}

/// Creates a crate with the package name `name`. Tests, lints and builds it, and checks the built module.
fn check_template(template: &str, name: &str) {
    let dir = CrateDir::create_named(template, name);
    let folder = &dir.folder;

    let tested = succeeded("cargo test", &cargo(folder, &["test"]));
    assert!(tested.contains("_survives_a_crash_of_the_leader ... ok"), "{tested}");
    // With `--workspace`, this also compiles the client program that a template may have beside its module.
    let all = ["clippy", "--quiet", "--workspace", "--all-targets", "--", "-D", "warnings"];
    let linted = cargo(folder, &all);
    succeeded("cargo clippy", &linted);

    // The report of the build describes the file that it has written.
    let built = quorate(folder, &["module", "build", "--offline", "-o", "json"]);
    let stdout = succeeded("quorate module build", &built);
    let report: serde_json::Value = serde_json::from_str(&stdout).unwrap();
    assert_eq!(report["name"], name);
    assert_eq!(report["state-version"], 1);
    let file = PathBuf::from(report["path"].as_str().unwrap());
    assert_eq!(file, target_dir().join(format!("{name}.wasm")));
    assert_eq!(report["bytes"], fs::metadata(&file).unwrap().len());
    let code = fs::read(&file).unwrap();
    let hash = quorate_core::stored_modules::hash_of(&code).to_string();
    assert_eq!(report["sha256"], hash);
    assert!(report["init-fuel"].as_u64().unwrap() > 0, "{report}");
    // The module keeps the custom section `name`, which has the function names for backtraces. The section begins with
    // its name, after a byte with the length of that name.
    assert!(contains_bytes(&code, b"\x04name"));

    if template == "ledger" {
        check_ledger_schema(&code);
    }
    // Only for one template, because these tests need wasmtime, which takes minutes to compile.
    if template == "counter" {
        check_tests_with_built_module(folder, name, &file);
    }

    // The module does not contain the path of this directory.
    assert!(!contains_bytes(&code, folder.display().to_string().as_bytes()));
}

fn contains_bytes(code: &[u8], bytes: &[u8]) -> bool {
    code.windows(bytes.len()).any(|part| part == bytes)
}

/// Checks that the schema in the module has the types of results and errors.
fn check_ledger_schema(code: &[u8]) {
    let schema = quorate_schema::Schema::of_module(code).unwrap().unwrap();
    let document = schema.document();
    assert_eq!(document["results"]["query"]["balance"]["$ref"], "#/$defs/Account");
    // The errors are a list, and this one of the ledger has fields of its own.
    assert_eq!(document["errors"][3]["name"], "insufficient-funds");
    assert_eq!(document["errors"][3]["fields"]["required"][0], "available");
}

/// Checks that the tests of the crate in `folder` also pass in WebAssembly. They expect the built `module` in the
/// crate's own target directory.
fn check_tests_with_built_module(folder: &Path, name: &str, module: &Path) {
    fs::create_dir_all(folder.join("target")).unwrap();
    fs::copy(module, folder.join(format!("target/{name}.wasm"))).unwrap();
    let tested = cargo(folder, &["test", "--features", "wasm"]);
    let stdout = succeeded("cargo test --features wasm", &tested);
    assert!(stdout.contains("test wasm::"), "{stdout}");
}

#[test]
#[ignore = "soak"]
fn counter_template_works() {
    check_template("counter", CRATE);
}

#[test]
#[ignore = "soak"]
fn kv_template_works() {
    check_template("kv", CRATE);
}

#[test]
#[ignore = "soak"]
fn seats_template_works() {
    check_template("seats", CRATE);
}

#[test]
#[ignore = "soak"]
fn work_queue_template_works() {
    check_template("work-queue", "my-work-queue");
}

#[test]
#[ignore = "soak"]
fn ledger_template_works() {
    check_template("ledger", CRATE);
}

#[test]
#[ignore = "soak"]
fn partitioned_template_works() {
    check_template("partitioned", CRATE);
}

#[test]
#[ignore = "soak"]
fn empty_template_works() {
    check_template("empty", CRATE);
}

#[test]
#[ignore = "soak"]
fn line_of_the_manual_adds_dates_decimals_and_bytes() {
    let dir = CrateDir::create("empty");
    let folder = &dir.folder;

    // The manual shows a line for Cargo.toml that turns on the SDK's features for these types. Put it into the
    // manifest.
    let is_dependency = |line: &&str| line.starts_with("quorate-guest = ");
    let line = include_str!("../../../docs/reference/rust.md").lines().find(is_dependency).unwrap();
    let manifest = fs::read_to_string(folder.join("Cargo.toml")).unwrap();
    let manifest = manifest.replace(manifest.lines().find(is_dependency).unwrap(), line);
    fs::write(folder.join("Cargo.toml"), manifest).unwrap();

    // A module that uses all of these types is admitted.
    let code = "use quorate_guest::prelude::*;
        pub struct Types;
        #[module]
        impl Types {
            #[command]
            fn run(cx: &mut Context<Self>, _day: NaiveDate, _tag: Bytes, price: Decimal)
            -> Result<(Uuid, DateTime<Utc>, Decimal)> {
                Ok((cx.uuid_v7(), cx.time().into(), price * price))
            }
        }";
    fs::write(folder.join("src/lib.rs"), code).unwrap();
    let built = quorate(folder, &["module", "build", "--offline"]);
    assert!(succeeded("quorate module build", &built).contains("admitted"));
}

#[test]
#[ignore = "soak"]
fn clippy_refuses_a_hash_map_in_a_module() {
    let dir = CrateDir::create("empty");
    let code = dir.folder.join("src/lib.rs");
    let mut text = fs::read_to_string(&code).unwrap();
    text += "\n/// A map.\npub type Memory = std::collections::HashMap<u64, u64>;\n";
    fs::write(&code, text).unwrap();
    let linted = cargo(&dir.folder, &["clippy", "--quiet"]);
    let stderr = String::from_utf8_lossy(&linted.stderr);
    assert!(!linted.status.success());
    assert!(stderr.contains("use of a disallowed type `std::collections::HashMap`"), "{stderr}");
}

#[test]
fn directory_with_files_stays_unchanged() {
    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("mine.txt"), "mine").unwrap();
    let refused = quorate(folder.path(), &["new", ".", "--name", "other"]);
    assert_eq!(refused.status.code(), Some(1));
    let stderr = String::from_utf8_lossy(&refused.stderr);
    assert!(stderr.starts_with("error[directory-not-empty]: . is not empty"), "{stderr}");
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn empty_directory_becomes_a_crate_with_its_name() {
    let folder = tempfile::tempdir().unwrap();
    let inside = folder.path().join("mine");
    fs::create_dir(&inside).unwrap();
    let made = quorate(&inside, &["new", ".", "-o", "json"]);
    let report: serde_json::Value = serde_json::from_str(&succeeded("quorate new", &made)).unwrap();
    assert_eq!(report["name"], "mine");
    let manifest = fs::read_to_string(inside.join("Cargo.toml")).unwrap();
    assert!(manifest.starts_with("[package]\nname = \"mine\"\n"), "{manifest}");
    assert!(inside.join(".gitignore").is_file() && inside.join("README.md").is_file());
}
