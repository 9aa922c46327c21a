//! Tests how `quorate new` and `quorate module update-sdk` give projects and workspaces their library.
//!
//! These tests compile nothing: cargo only resolves the dependencies. `templates/workspace.rs` builds a workspace, and the
//! tests of old releases build their projects after an update.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use quorate_tests::succeed;
use serde_json::Value;
use tempfile::TempDir;
use walkdir::WalkDir;

const VERSION: &str = env!("CARGO_PKG_VERSION");

/// A temporary directory, with paths relative to it.
struct Directory(TempDir);

impl Directory {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    /// Returns a workspace with these members, and the crate `crates/types`.
    fn workspace(members: &str) -> Self {
        let directory = Self::new();
        let profile = "[profile.release] # for my programs\npanic = \"unwind\"\n";
        directory.write("Cargo.toml", &format!("[workspace]\nmembers = {members}\n\n{profile}"));
        directory.write_crate("crates/types", "");
        directory
    }

    fn path(&self, file: &str) -> PathBuf {
        self.0.path().join(file)
    }

    fn read(&self, file: &str) -> String {
        fs::read_to_string(self.path(file)).unwrap()
    }

    fn write(&self, file: &str, text: &str) {
        fs::create_dir_all(self.path(file).parent().unwrap()).unwrap();
        fs::write(self.path(file), text).unwrap();
    }

    fn write_crate(&self, directory: &str, dependencies: &str) {
        let name = directory.rsplit('/').next().unwrap();
        let manifest = format!("[package]\nname = {name:?}\n[dependencies]\n{dependencies}\n");
        self.write(&format!("{directory}/Cargo.toml"), &manifest);
        self.write(&format!("{directory}/src/lib.rs"), "");
    }

    /// Returns the bytes of each file, and `None` for each directory.
    fn contents(&self) -> BTreeMap<PathBuf, Option<Vec<u8>>> {
        let paths = WalkDir::new(&self.0).into_iter().map(|entry| entry.unwrap().into_path());
        paths.map(|path| (path.clone(), fs::read(path).ok())).collect()
    }

    /// Returns the name of the archive in `project` that begins with `start`.
    fn archive(&self, project: &str, start: &str) -> String {
        let entries = fs::read_dir(self.path(project).join("quorate-sdk")).unwrap();
        let mut names = entries.map(|entry| entry.unwrap().file_name().into_string().unwrap());
        names.find(|name| name.starts_with(&format!("{start}-{VERSION}"))).unwrap()
    }

    fn quorate(&self, line: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
        command.args(line.split(' ')).args(["-o", "json"]).current_dir(&self.0).output().unwrap()
    }

    /// Runs a command line of the CLI that must succeed, and returns its report.
    #[track_caller]
    fn run(&self, line: &str) -> Value {
        let output = self.quorate(line);
        assert!(output.status.success(), "{output:?}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Runs a command line of the CLI that must fail with `code`, and change nothing. Returns its error.
    #[track_caller]
    fn refused(&self, line: &str, code: i32) -> String {
        let before = self.contents();
        let output = self.quorate(line);
        assert_eq!(output.status.code(), Some(code), "{output:?}");
        assert!(self.contents() == before, "`{line}` has changed files");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Lets cargo resolve the dependencies in `root`. Returns the names of all packages.
    #[track_caller]
    fn resolve(&self, root: &str) -> Vec<String> {
        let tree = ["tree", "--workspace", "--offline", "--depth=0"];
        succeed(Command::new(env!("CARGO")).args(tree).current_dir(self.path(root)));
        let lock: toml::Table = self.read(&format!("{root}/Cargo.lock")).parse().unwrap();
        let packages = lock["package"].as_array().unwrap().iter();
        packages.map(|package| package["name"].as_str().unwrap().to_owned()).collect()
    }
}

#[track_caller]
fn assert_once(packages: &[String], names: &[&str]) {
    for name in names {
        assert_eq!(packages.iter().filter(|own| own == name).count(), 1, "{name}: {packages:?}");
    }
}

#[test]
fn new_project_has_few_files_and_is_up_to_date() {
    for (options, files_max) in [("--template empty", 45), ("--language ts", 15)] {
        let directory = Directory::new();
        directory.run(&format!("new mine {options}"));
        let files = directory.contents().into_values().flatten().count();
        assert!(files <= files_max, "{options}: {files} files");
        assert_eq!(directory.run("module update-sdk mine")["changed-files"], 0);
    }
}

#[test]
fn program_depends_on_two_projects_and_gets_one_library() {
    let directory = Directory::new();
    directory.run("new orders");
    directory.run("new billing");
    let client = format!("quorate-client = {{ version = '{VERSION}', registry = 'quorate' }}");
    let modules = "orders.path = '../orders'\nbilling.path = '../billing'";
    directory.write_crate("program", &format!("{client}\n{modules}"));
    directory.run("module update-sdk program");
    let packages = directory.resolve("program");
    assert_once(&packages, &["orders", "billing", "quorate-guest", "quorate-client"]);
    let lock = directory.read("program/Cargo.lock");
    assert!(!lock.contains(directory.0.path().to_str().unwrap()), "{lock}");
}

#[test]
fn modules_join_a_workspace_and_share_its_library() {
    for members in [r#"["crates/*"]"#, "[\n    'crates/types', # mine\n]"] {
        let directory = Directory::workspace(members);
        directory.write(".cargo/config.toml", "[alias]\nt = 'test' # mine");
        let manifest = directory.read("Cargo.toml");
        let report = directory.run("new crates/orders");
        assert_eq!(
            report["workspace"],
            directory.path("").canonicalize().unwrap().to_str().unwrap()
        );
        directory.run("new crates/../services/billing --template kv");

        let packages = directory.resolve(".");
        let members = ["types", "orders", "orders-client", "billing", "billing-client"];
        assert_once(&packages, &members);
        assert_once(&packages, &["quorate-guest"]);
        for file in ["quorate-sdk", "Cargo.lock", ".cargo"] {
            assert!(!directory.path("crates/orders").join(file).exists(), "{file}");
        }
        let profile = manifest.split_once("\n\n").unwrap().1;
        assert!(directory.read("Cargo.toml").ends_with(profile));
        assert!(directory.read(".cargo/config.toml").starts_with("[alias]\nt = 'test' # mine\n"));
        let test = directory.read("crates/orders/tests/counter.rs");
        assert!(test.contains("\"/../../target/orders.wasm\""), "{test}");
        assert_eq!(directory.run("module update-sdk crates/orders")["changed-files"], 0);
    }
}

#[test]
fn locked_crate_is_raised_only_if_the_library_needs_that() {
    let directory = Directory::workspace("['crates/*']");
    let version_of = |name: &str| {
        let lock: toml::Table = directory.read("Cargo.lock").parse().unwrap();
        let mut packages = lock["package"].as_array().unwrap().iter();
        let package = packages.find(|package| package["name"].as_str() == Some(name)).unwrap();
        package["version"].as_str().unwrap().to_owned()
    };
    // A dependency of the new member that the lock lacks would let cargo raise all others by itself.
    directory
        .write_crate("crates/types", "serde_json = '1'\ntypeid = '1'\nserde = '1'\ntokio = '1'");
    directory.resolve(".");
    let kept = version_of("typeid");
    let current = format!("\"serde_json\"\nversion = \"{}\"", version_of("serde_json"));
    let outdated =
        directory.read("Cargo.lock").replace(&current, "\"serde_json\"\nversion = \"1.0.1\"");
    directory.write("Cargo.lock", &outdated);

    directory.run("new crates/orders --template empty");
    assert_once(&directory.resolve("."), &["orders", "serde_json"]);
    assert_ne!(version_of("serde_json"), "1.0.1");
    assert_eq!(version_of("typeid"), kept);
}

#[test]
fn workspace_of_all_directories_takes_only_crates_for_members() {
    let directory = Directory::new();
    directory.write("Cargo.toml", "[workspace]\nmembers = ['*']\n");
    directory.write_crate("sdk", "");
    directory.run("new orders");
    directory.run("new web/shop --language ts");
    directory.run("module update-sdk");
    assert_once(&directory.resolve("."), &["sdk", "orders", "orders-client"]);
}

#[test]
fn excluded_directory_gets_a_project_of_its_own() {
    let directory = Directory::workspace("['crates/*']\nexclude = ['apart']");
    let manifest = directory.read("Cargo.toml");
    for project in ["apart/orders", "target/orders"] {
        assert!(directory.run(&format!("new {project}"))["workspace"].is_null());
        assert_once(&directory.resolve(project), &["orders", "quorate-guest"]);
    }
    assert_eq!(directory.read("Cargo.toml"), manifest);
}

#[test]
fn member_that_would_break_its_workspace_is_not_created() {
    let directory = Directory::workspace("['crates/*']");
    assert!(directory.refused("new crates/other --name types", 1).contains("two packages named"));
    assert!(directory.refused("new crates/group/orders", 1).contains("crates/group"));
    // A member needs the library of this release.
    directory.write("quorate-sdk/quorate-guest-0.2.0+0.crate", "");
    let error = directory.refused("new crates/orders", 1);
    assert!(error.contains("first run `quorate module update-sdk"), "{error}");
}

#[test]
fn rust_project_with_a_copy_of_the_sources_is_left_alone() {
    let directory = Directory::workspace("['crates/*']");
    let add_copy = |project: &str| {
        for name in ["protocol", "guest-sdk"] {
            directory.write(&format!("{project}sdk/{name}/Cargo.toml"), "");
        }
    };
    let assert_refused = |line: &str| {
        let error = directory.refused(line, 1);
        assert!(error.contains("with the CLI of release 0.2.0"), "{error}");
    };
    add_copy("crates/types/");
    assert_refused("module update-sdk");
    add_copy("");
    assert_refused("new crates/orders");
}

#[test]
fn update_replaces_other_packages_and_unlocks_only_them() {
    let directory = Directory::new();
    directory.run("new mine");
    directory.resolve("mine");
    let current = directory.contents();

    // Pretend that another build of this release has written the project.
    let archive = directory.archive("mine", "quorate-guest");
    let version = archive.strip_prefix("quorate-guest-").unwrap().strip_suffix(".crate").unwrap();
    let other = format!("{VERSION}+0");
    let index = "mine/quorate-sdk/index/qu/or/quorate-guest";
    let entry: Value = directory.read(index).parse().unwrap();
    for file in [index, "mine/Cargo.lock"] {
        let text = directory.read(file).replace(version, &other);
        directory.write(file, &text.replace(entry["cksum"].as_str().unwrap(), &"0".repeat(64)));
    }
    let sdk = directory.path("mine/quorate-sdk");
    fs::rename(sdk.join(&archive), sdk.join(format!("quorate-guest-{other}.crate"))).unwrap();

    directory.run("module update-sdk mine");
    directory.resolve("mine");
    assert!(directory.contents() == current);
}

#[test]
fn project_in_typescript_is_converted_and_updated() {
    let directory = Directory::new();
    directory.run("new mine --language ts");
    let current = directory.contents();
    let archive = directory.archive("mine", "quorate");
    let manifest = directory.read("mine/package.json");

    // From an older package.
    directory.write("mine/package.json", &manifest.replace(&archive, "quorate-0.1.9-0.tgz"));
    let sdk = directory.path("mine/quorate-sdk");
    fs::rename(sdk.join(&archive), sdk.join("quorate-0.1.9-0.tgz")).unwrap();
    directory.run("module update-sdk mine");
    assert!(directory.contents() == current);

    // From a copy of the sources.
    fs::remove_dir_all(sdk).unwrap();
    let lines: Vec<_> = manifest.lines().filter(|line| !line.contains(&archive)).collect();
    directory.write("mine/package.json", &(lines.join("\n") + "\n"));
    let tsconfig = directory.read("mine/tsconfig.json").replace("./target/sdk", "./sdk");
    directory.write("mine/tsconfig.json", &tsconfig.replace("\"tests\"]", "\"tests\", \"sdk\"]"));
    directory.write("mine/sdk/host.d.ts", "");
    directory.write("mine/sdk/start.ts", "edited");
    let report = directory.run("module update-sdk mine");
    let kept = Path::new(report["old-files"].as_str().unwrap()).join("sdk/start.ts");
    assert_eq!(fs::read_to_string(kept).unwrap(), "edited");
    fs::remove_dir_all(directory.path("mine/target")).unwrap();
    assert!(directory.contents() == current);
}

#[test]
fn newer_library_and_foreign_directory_are_left_alone() {
    for (language, newer) in
        [("ts", "quorate-9.0.0-0.tgz"), ("rust", "quorate-guest-9.0.0+0.crate")]
    {
        let directory = Directory::new();
        directory.run(&format!("new mine --language {language}"));
        directory.write(&format!("mine/quorate-sdk/{newer}"), "");
        assert!(directory.refused("module update-sdk mine", 1).contains("release 9.0.0"));
    }
    let directory = Directory::new();
    directory.write("package.json", "{}");
    directory.write("sdk/index.ts", "of another product");
    directory.refused("module update-sdk", 2);
}
