//! Tests `startCluster` of the library, with which a project's tests run its module on real nodes.

use std::fs;

use quorate_tests::wait_until;
use tempfile::TempDir;

use super::project::{Project, run};

const PAGE: &str = include_str!("../../../docs/build/cluster-tests.md");
const NOTES: &str = include_str!("test_clusters/notes.ts");

/// Runs the tests of a project, and returns their report. Checks that they leave no cluster behind.
async fn report_of(project: &Project, exit_code: i32) -> String {
    let temporary = TempDir::new().unwrap();
    let mut test = project.quorate(&["module", "test", "--", "--test-reporter=tap"]);
    let (code, report) = run(test.env("TMPDIR", temporary.path()));
    assert_eq!(code, Some(exit_code), "{report}");
    wait_until("the clusters are deleted", async || {
        let mut names = fs::read_dir(&temporary).unwrap().map(|entry| entry.unwrap().file_name());
        !names.any(|name| name.to_string_lossy().starts_with("quorate-cluster-"))
    })
    .await;
    report
}

#[tokio::test]
#[ignore = "tools"]
async fn example_of_the_manual_and_all_methods_work() {
    let project = Project::counter();
    let (_, example) = PAGE.split_once("```ts\n").unwrap();
    project.write("tests/counter.test.ts", example.split_once("```").unwrap().0);
    project.write("tests/modules/notes-1.ts", NOTES);
    project.write("tests/modules/notes-2.ts", &NOTES.replace("VERSION = 1", "VERSION = 2"));
    project.write("tests/notes.test.ts", include_str!("test_clusters/notes.test.ts"));
    let report = report_of(&project, 0).await;
    assert!(report.contains("# pass 3\n") && !report.contains("end of the log"), "{report}");
}

#[tokio::test]
#[ignore = "tools"]
async fn failed_test_shows_the_logs_and_killed_test_leaves_nothing() {
    let project = Project::counter();
    project.set_module(NOTES);
    let test = |ending: &str| {
        format!(
            r#"import {{ test }} from "node:test";
            import {{ startCluster }} from "quorate/test";
            import notes from "../src/module.ts";
            test("ends badly", async (t) => {{
              const cluster = await startCluster(t, notes, {{ nodes: 1 }});
              await cluster.call.write("a line of the module");
              {ending}
            }});"#
        )
    };
    project.write("tests/fails.test.ts", &test(r#"throw new Error("on purpose");"#));
    project.write("tests/killed.test.ts", &test(r#"process.kill(process.pid, "SIGKILL");"#));
    let report = report_of(&project, 1).await;
    for part in ["end of the log of node 1", "wrote a line of the module", "SIGKILL"] {
        assert!(report.contains(part), "{part}: {report}");
    }
}
