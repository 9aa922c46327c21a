//! Deployments that change stored types. `QUORATE_SEED` sets the first seed of the random ones, and
//! `QUORATE_CASES` their number.

use std::process::Command;
use std::{env, fs};

use quorate_tests::{Cluster, Settings};

use super::guest_js;
use super::project::{Project, run, succeeded};

/// Each case is a collection of the same module, whose size is limited.
const CASES_PER_RUN: u32 = 250;

#[test]
fn deployment_is_refused_or_keeps_every_value() {
    let project = Project::counter();
    fs::remove_file(project.path("tests/counter.test.ts")).unwrap();
    let files = ["changes.test.ts", "changes", "modules/changes-1.ts", "modules/changes-2.ts"];
    let mut copy = Command::new("cp");
    copy.current_dir(guest_js().join("tests")).args(["-R", "--parents"]);
    succeeded(copy.args(files).arg(project.path("tests")));
    let number =
        |name, default| env::var(name).map_or(default, |text| text.parse::<u64>().unwrap());
    let (first, cases) = (number("QUORATE_SEED", 0) % (1 << 31), number("QUORATE_CASES", 150));
    for done in (0..cases).step_by(CASES_PER_RUN as usize) {
        let (first, cases) = (first + done, (cases - done).min(CASES_PER_RUN.into()));
        let seeds = format!("export const FIRST_SEED = {first};\nexport const CASES = {cases};\n");
        fs::write(project.path("tests/changes/seeds.ts"), seeds).unwrap();
        let output = succeeded(&mut project.quorate(&["module", "test"]));
        assert!(output.contains("pass 1"), "{output}");
    }
}

const CARDS: &str = r#"import { command, defineModule, map, t } from "quorate";

const cards = map("cards", t.uint(), t.object({ remark: t.string().optional() }));

export default defineModule({
  commands: { add: command({ handler: (cx) => cards.set(cx, 12, { remark: "keep me" }) }) },
});
"#;

#[tokio::test(flavor = "multi_thread")]
#[ignore = "soak"]
async fn renamed_field_is_refused_on_each_way_until_it_has_an_alias() {
    let project = Project::counter();
    let settings = Settings { nodes: 1, module: "counter".to_owned(), ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    let leader = cluster.wait_for_leader().await.unwrap();
    let module = |arguments: &[&str]| {
        let mut command = cluster.quorate_command(&["--timeout", "10m", "module"]);
        run(command.args(arguments).args(["--wait", "10m", "--break-clients"]))
    };
    let deploy = |source: &str, flags: &[&str]| {
        project.set_module(source);
        module(&[&["deploy", &project.build()], flags].concat())
    };
    let add = || succeeded(&mut cluster.quorate_command(&["call", r#""add""#]));
    let assert_refused = |(code, text): (Option<i32>, String), place: &str| {
        let is_named = text.contains("error[module-loses-data]") && text.contains(place);
        assert!(code == Some(6) && is_named && text.contains("at the key 12"), "{text}");
    };
    assert_eq!(deploy(CARDS, &[]).0, Some(0));
    add();

    let renamed = CARDS.replace("remark", "comment");
    assert_refused(deploy(&renamed, &["--dry-run"]), "cards.remark");
    assert_refused(deploy(&renamed, &[]), "cards.remark");
    let checked = ["module", "check", "target/counter.wasm", "-o", "json"];
    let checked: serde_json::Value = succeeded(&mut project.quorate(&checked)).parse().unwrap();
    let path = format!("/v1/modules/{}/activate", checked["sha256"].as_str().unwrap());
    let mut curl = Command::new("curl");
    curl.args(["--silent", "--noproxy", "*", "-d", r#"{"wait-ms":30000}"#]);
    curl.args(["-H", "Content-Type: application/json"]);
    let refusal = succeeded(curl.arg(format!("http://{}{path}", cluster.admin_address(leader))));
    assert!(refusal.contains("module-loses-data") && refusal.contains("cards.remark"), "{refusal}");

    let aliased = renamed.replace("optional()", r#"optional().alias("remark")"#);
    assert_eq!(deploy(&aliased, &[]).0, Some(0));
    add();
    assert_refused(module(&["rollback"]), "cards.comment");
    assert_eq!(module(&["rollback", "--accept", "cards.comment"]).0, Some(0));
}
