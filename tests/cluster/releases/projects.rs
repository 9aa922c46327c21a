//! Each release has created a TypeScript project. Checks that these projects still work with the current CLI.
//!
//! Each project is in `tests/releases/VERSION/project.tar.xz`, with its own copy of the library. Its module calls
//! each function of the library, `tests/names.ts` names each export, and its test compares answers and stored bytes
//! with those of the release.

use std::fs;

use quorate_tests::release;

use crate::typescript::project::{Project, succeeded};

const MODULE: &str = "src/module.ts";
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
/// A module that stores a person in a type without the field `last`, and so drops that field.
const DROPPING: &str = r#"
import { command, defineModule, item, t } from "quorate";
const name = item("name", t.object({ first: t.string() }));
const args = { person: t.object({ first: t.string(), last: t.string() }) };
export default defineModule({ commands: { set: command({ args, handler: (cx, { person }) => name.set(cx, person) }) } });
"#;
/// Expects that unknown fields are dropped and logged, and not refused.
const DROPPING_TEST: &str = r#"
import assert from "node:assert/strict";
import { test } from "node:test";
import { simulate } from "quorate/test";
import dropping from "./modules/dropping.ts";
test("drops and logs", async () => {
  const sim = await simulate(dropping, { module: "dropping" });
  await sim.send("call", '{"set":{"person":{"first":"a","last":"b","age":1}}}');
  assert.equal((await sim.data())[0]?.[1], '{"first":"a"}');
  assert.match(JSON.stringify(sim.logs), /unknown field `person.age`.*unknown field `last`/);
});
"#;

/// Unpacks the project of a release.
fn project(version: &str) -> Project {
    let project = Project::unpack(&release::directory(version).join("project.tar.xz"));
    let test = fs::read_to_string(project.path(FROZEN_TEST)).unwrap();
    let test = test.replace("assert.deepEqual(await transcript(", "same(await transcript(");
    let test = test.replace("assert.deepEqual(lines, ", "same(lines, ");
    fs::write(project.path(FROZEN_TEST), test + SAME_EXCEPT_MICROSECONDS).unwrap();
    project
}

/// Gives a project the current library, and takes the upgrade steps of the changelog.
fn update(project: &Project) {
    succeeded(&mut project.quorate(&["module", "update-sdk"]));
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
fn released_projects_build_with_their_own_library() {
    for version in release::versions_with("project.tar.xz") {
        let project = project(&version);
        let built = succeeded(&mut project.quorate(&["module", "build"]));
        assert!(version != "0.1.2" || built.contains(WARNING), "{built}");
    }
}

#[test]
#[ignore = "tools"]
fn released_projects_store_the_same_bytes_with_the_new_library() {
    for version in release::versions_with("project.tar.xz") {
        let project = project(&version);
        update(&project);
        let tested = succeeded(&mut project.quorate(&["module", "test"]));
        assert!(tested.contains("as in its release") && !tested.contains(WARNING), "{tested}");
    }
}

#[test]
#[ignore = "tools"]
fn released_project_that_drops_a_field_keeps_working_and_is_told() {
    let project = project("0.1.3");
    update(&project);
    project.write("tests/modules/dropping.ts", DROPPING);
    project.write("tests/dropping.test.ts", DROPPING_TEST);
    let tested = succeeded(&mut project.quorate(&["module", "test"]));
    assert!(tested.contains("drops and logs") && tested.contains("\"strict\": true"), "{tested}");
}

#[test]
#[ignore = "soak"]
fn new_builds_of_released_projects_replace_the_released_ones() {
    for version in release::versions_with("project.tar.xz") {
        let project = project(&version);
        // Test twice: with the project's own library, and after `update-sdk` with the new one.
        for _library in ["its own", "the new one"] {
            let mut test = project.quorate(&["module", "test"]);
            // With this variable, the frozen test also deploys the new build over the data of the released one.
            let tested = succeeded(test.env("QUORATE_REPLACE_RELEASED", "1"));
            assert!(tested.contains("with the data of the other"), "{tested}");
            update(&project);
        }
    }
}
