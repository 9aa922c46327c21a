//! Tests that the admin API reads the tables, jobs, timers and schedules that the library for TypeScript stores.

use quorate_tests::{Cluster, Settings, wait_for};
use serde_json::{Value, json};

use super::project::{Project, succeeded};
use crate::command_line::{run, stdout};

/// The command `book` of this module stores a row in the table `visits`, submits a job to `mails`, and sets a timer
/// that always fails. The row's `cents` are too large for a `number`. The module also has one daily schedule.
const MODULE: &str = include_str!("../../../guest-js/tests/modules/clinic.ts");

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
