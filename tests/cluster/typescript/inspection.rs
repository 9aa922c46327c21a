//! Tests that the admin API reads the tables, jobs, timers and schedules that the library for TypeScript stores.

use quorate_tests::{Cluster, Settings, wait_for};
use serde_json::{Value, json};

use super::project::{Project, succeeded};
use crate::command_line::{assert_fails, run, stdout};

/// The command `book` of this module stores a row in the table `visits`, submits a job to `mails`, and sets a timer
/// that always fails. The row's `cents` are too large for a `number`. The module also has one daily schedule.
const MODULE: &str = include_str!("../../../guest-sdk/typescript/tests/modules/clinic.ts");

/// Reads `/v1/data/PATH`.
async fn read(cluster: &Cluster, path: &str) -> Value {
    let (status, body) = cluster.get(cluster.ids()[0], &format!("/v1/data/{path}")).await.unwrap();
    assert_eq!(status, 200, "{body}");
    body.parse().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn admin_api_shows_the_application() {
    let project = Project::counter();
    project.set_module(MODULE);
    let module = project.build();
    let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    // The clinic replaces the unrelated module `counter`, which takes `--mode reinstall` and `--break-clients`.
    // A debug build compiles QuickJS for a long time.
    let mut deploy = cluster.quorate_command(&["--yes", "--timeout", "10m", "module", "deploy"]);
    succeeded(deploy.args([
        module.as_str(),
        "--mode",
        "reinstall",
        "--break-clients",
        "--wait",
        "10m",
    ]));
    for (id, name) in [(1, "bob"), (2, "ann")] {
        let book = json!({"book": {"id": id, "day": "2026-03-01", "name": name}});
        stdout(&run(&cluster, &["call", &book.to_string()]));
    }

    let catalog = read(&cluster, "catalog").await;
    let [mails, visits] = &catalog["collections"].as_array().unwrap()[..] else {
        panic!("{catalog}")
    };
    assert_eq!(mails["jobs"]["waiting"], 2);
    // The fourth column is `seen`. The only index is by day and name, so the prefix below finds only ann.
    assert_eq!(visits["columns"][3]["type"], "optional timestamp");
    assert_eq!(visits["indexes"][0]["field"], json!(["date", "string"]));
    assert_eq!(visits["editable"], true);

    let found =
        read(&cluster, "rows?collection=visits&index=visits-by-day&prefix=2026-03-01,a").await;
    let [ann] = &found["rows"].as_array().unwrap()[..] else { panic!("{found}") };
    assert_eq!(ann["key-parts"], json!(["2"]));
    assert_eq!(ann["field"], json!(["2026-03-01", "ann"]));
    assert!(ann["cells"]["cents"]["text"].as_str().unwrap().contains("9007199254740993"));

    let waiting = read(&cluster, "jobs?collection=mails&state=waiting").await;
    assert_eq!(waiting["jobs"][0]["payload"]["text"], r#""bob""#);
    let schedules = read(&cluster, "timers?show=schedules").await;
    assert_eq!(schedules["timers"][0]["expression"], "0 8 * * *");
    let failing = async || {
        let page = read(&cluster, "timers?show=failing").await;
        page["timers"][0]["error"].as_str().map(str::to_owned)
    };
    let error = wait_for("a reminder fails", failing).await.unwrap();
    assert!(error.contains("a bug in the reminder"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn operator_sees_and_corrects_a_row_as_the_module_reads_it() {
    const EUROS: &str = r#"{"label":"a","price":12}"#;
    const CENTS: &str = r#"{"label":"a","price":1200}"#;
    let project = Project::counter();
    let source = include_str!("../../../guest-sdk/typescript/tests/modules/depot.ts");
    project.set_module(&source.replace("../../sdk", "../target/sdk"));
    let settings = Settings { nodes: 1, module: project.build(), ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let text = |arguments: &[&str]| stdout(&run(&cluster, arguments)).trim().to_owned();
    let overwrite = |stored: &str| text(&["call", &json!({ "overwrite": stored }).to_string()]);
    let set = |value: &str, expected: &str| {
        run(&cluster, &["data", "set", "boxes", "ann", value, "--expect", expected, "--yes"])
    };
    for key in ["ann", "joann"] {
        text(&["data", "set", "boxes", key, CENTS, "--yes"]);
    }

    overwrite(EUROS);
    assert_eq!(text(&["data", "get", "boxes", "ann"]), CENTS);
    assert_eq!(text(&["data", "get", "boxes", "ann", "--raw"]), EUROS);
    assert_eq!(text(&["data", "list", "boxes"]).matches(&format!("  {CENTS}")).count(), 2);
    assert_eq!(text(&["data", "export", "boxes", "--as-read"]).matches(CENTS).count(), 2);
    assert!(text(&["data", "export", "boxes"]).contains(EUROS));
    let page = read(&cluster, "rows?collection=boxes").await;
    assert_eq!(page["rows"][0]["cells"]["price"]["text"], "1200");
    assert_fails(&set(EUROS, EUROS), 1, "value-changed");
    stdout(&set(CENTS, CENTS));
    assert_eq!(text(&["query", "total"]), "2400");

    let looping = r#"{"label":"upgrade loops","price":12}"#;
    overwrite(looping);
    let shown = text(&["data", "get", "boxes", "ann"]);
    assert_eq!(shown, format!("unreadable: {looping}"));
    stdout(&set(r#"{"label":"b","price":1}"#, &shown));
    assert_eq!(text(&["query", "total"]), "1200");
}
