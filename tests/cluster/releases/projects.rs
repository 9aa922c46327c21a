//! Each release has created a TypeScript project. Checks that a new build of each project stores the same bytes.
//! The project of the last release also builds with its own library.
//!
//! Each project is in `tests/releases/VERSION/project.tar.xz`, with its own copy of the library. Its module calls
//! each function of the library, `tests/names.ts` names each export, and its test compares answers and stored bytes
//! with those of the release.

use std::fs;

use quorate_tests::release::{self, withdrawn};

use crate::typescript::project::{Project, succeeded};

const MODULE: &str = "src/module.ts";
/// Names each export of the library. Only the names of the last release must stay.
const NAMES: &str = "tests/names.ts";
/// The test in each project that compares answers and stored bytes with those of its release.
const FROZEN_TEST: &str = "tests/stored.test.ts";
/// Compares stored data, but ignores the time in the key of a free worker. That time shifts after a deployment and
/// between releases, because log entries and calls each take a microsecond.
const SAME_EXCEPT_MICROSECONDS: &str = r#"
function same(actual: string[], expected: string[]): void {
  const masked = (line: string) => line.replace(/\\x00\\x06\*.*?(?=(\\x00){15}\\x01 = $)/, "<time>");
  assert.deepEqual(actual.map(masked), expected.map(masked));
}
"#;
/// The CLI prints this for a project whose copy of the library is outdated.
const WARNING: &str = "hint: run `quorate module update-sdk`";

/// Unpacks the project of a release.
fn project(version: &str) -> Project {
    let project = Project::unpack(&release::directory(version).join("project.tar.xz"));
    let test = fs::read_to_string(project.path(FROZEN_TEST)).unwrap();
    let test = test.replace("assert.deepEqual(await transcript(", "same(await transcript(");
    let test = test.replace("assert.deepEqual(lines, ", "same(lines, ");
    fs::write(project.path(FROZEN_TEST), without_rules(test) + SAME_EXCEPT_MICROSECONDS).unwrap();
    if version != release::last() {
        fs::remove_file(project.path(NAMES)).unwrap();
    }
    project
}

/// Removes the rules that a test of 0.2.0 states. The simulator runs only those of the module, whichever library it has.
fn without_rules(mut test: String) -> String {
    const END: &str = "\n  });\n";
    for statement in ["  await sim.rule(", "  await sim.model("] {
        if let Some(start) = test.find(statement) {
            let length = test[start..].find(END).unwrap() + END.len();
            test.replace_range(start..start + length, "");
        }
    }
    test
}

/// Gives the project of a release the current library, and takes the steps of the upgrade guides.
fn update(project: &Project, version: &str) {
    succeeded(&mut project.quorate(&["module", "update-sdk"]));
    if let Ok(names) = fs::read_to_string(project.path(NAMES)) {
        let kept: Vec<_> =
            names.lines().filter(|line| !withdrawn::is_typescript_name(line)).collect();
        project.write(NAMES, &kept.join("\n"));
    }
    if version.starts_with("0.1.") {
        take_steps_to_0_2(project);
    }
}

fn take_steps_to_0_2(project: &Project) {
    let source = fs::read_to_string(project.path(MODULE)).unwrap();
    let source = source.replace(
        "usersOnly: true,\n      handler",
        "usersOnly: true, allow: () => true,\n      handler",
    );
    project.write(MODULE, &source);
    if let Ok(recorded) = fs::read_to_string(project.path("split.txt")) {
        project.write("split.txt", &with_corrected_revenue(&recorded));
    }
}

/// An operator deletes an order of 200 cents. Releases up to 0.1.6 wrongly left the sum of all orders unchanged.
fn with_corrected_revenue(recorded: &str) -> String {
    let (old, new) = (r"revenue\x00 = 2100", r"revenue\x00 = 1900");
    // The first and the last line that this step adds.
    let first = r#"  + orders\x00\x00\x00\x00\x00\x00\x00\x00\x01 = v2 {"customer":"bob","day":1,"note":"\xc4"#;
    let last =
        r#"  + quorate.totals\x00orders-by-word\x00\x01\x00tea\x00\x01 = {"count":3,"sum":0}"#;
    recorded
        .replacen(&format!("  - {old}"), &format!("  - {new}"), 1)
        .replacen(first, &format!("  - {old}\n{first}"), 1)
        .replacen(last, &format!("{last}\n  + {new}"), 1)
}

#[test]
#[ignore = "tools"]
fn project_of_the_last_release_builds_with_its_own_library() {
    let project = project(&release::last());
    succeeded(&mut project.quorate(&["module", "build"]));

    // The build has unpacked the library. With the number of an older release, it lacks corrections.
    let version = "target/sdk/version.ts";
    let source = fs::read_to_string(project.path(version)).unwrap();
    project.write(version, &source.replace(&release::last(), "0.1.6"));
    let built = succeeded(&mut project.quorate(&["module", "build"]));
    assert!(built.contains(WARNING), "{built}");
}

#[test]
#[ignore = "tools"]
fn released_projects_store_the_same_bytes_with_the_new_library() {
    for version in release::versions_with("project.tar.xz") {
        let project = project(&version);
        update(&project, &version);
        let tested = succeeded(&mut project.quorate(&["module", "test"]));
        assert!(tested.contains("as in its release") && !tested.contains(WARNING), "{tested}");
    }
}

#[test]
#[ignore = "soak"]
fn new_builds_of_released_projects_replace_the_released_ones() {
    for version in release::versions_with("project.tar.xz") {
        let project = project(&version);
        if version == release::last() {
            replace_released_module(&project);
        }
        update(&project, &version);
        if version == "0.1.2" {
            accept_undescribed_types(&project);
        }
        replace_released_module(&project);
    }
}

/// The frozen test also goes back to the released module, which needs consent if that does not describe its types.
fn accept_undescribed_types(project: &Project) {
    let test = fs::read_to_string(project.path(FROZEN_TEST)).unwrap();
    let accepting = r#"upgrade(depot, { ...second, accept: ["unchecked-types"] })"#;
    project.write(FROZEN_TEST, &test.replace("upgrade(depot, second)", accepting));
}

fn replace_released_module(project: &Project) {
    let mut test = project.quorate(&["module", "test"]);
    // With this variable, the frozen test also deploys the new build over the data of the released one.
    let tested = succeeded(test.env("QUORATE_REPLACE_RELEASED", "1"));
    assert!(tested.contains("with the data of the other"), "{tested}");
}
