//! Runs the manual's receiver of webhooks against a node, in a new project.

use std::fs;

use quorate_tests::{Cluster, Settings, free_ports};

use super::guest_js;
use super::project::{Project, succeeded};

/// Returns the blocks of code in the manual's section.
fn code_of_the_manual() -> Vec<String> {
    let page = fs::read_to_string(guest_js().join("../../docs/build/webhooks.md")).unwrap();
    let (_, section) = page.split_once("## Receive a webhook").unwrap();
    let blocks = section.split("```ts\n").skip(1);
    blocks.map(|block| block.split_once("```").unwrap().0.to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "tools"]
async fn signed_webhook_takes_effect_once_and_a_time_needs_the_right_unit() {
    let [module, server] = code_of_the_manual().try_into().unwrap();
    let project = Project::counter();
    project.set_module(&module);
    let module = project.build();
    project.write("worker/webhook.ts", &server);
    let client = ["generate", "ts", "--module", &module, "--out", "worker/client.ts"];
    succeeded(&mut project.quorate(&client));
    project.write("worker/deliveries.js", include_str!("webhooks/deliveries.js"));
    project.write(
        "worker/tsconfig.json",
        include_str!("../../../guest-sdk/typescript/templates/shop/worker/tsconfig.json"),
    );
    succeeded(project.tool("tsc").args(["--project", "worker"]));
    let bundle = ["worker/deliveries.js", "--bundle", "--platform=node", "--format=esm"];
    succeeded(project.tool("esbuild").args(bundle).arg("--outfile=deliveries.mjs"));

    let settings = Settings { module, nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let node = cluster.ids()[0];
    let mut script = project.command("node");
    script
        .arg("deliveries.mjs")
        .env("QUORATE_URL", format!("http://{}", cluster.http_address(node)));
    script.env("WEBHOOK_SECRET", "whsec_c2VjcmV0").env("WEBHOOK_PORT", free_ports().to_string());
    succeeded(&mut script);

    // A new project has strict times. Only the timestamp is judged, although `cents` looks like milliseconds too.
    for (at, status) in [
        ("1577934245", 400),
        ("1577934245000", 400),
        ("1577934245000000000", 400),
        ("1577934245000000", 200),
        ("0", 200),
        ("253402300799999999", 200),
        (r#""1970-01-19T06:18:54.245Z""#, 200),
    ] {
        let body = format!(r#"{{"event":"t","account":"bob","cents":1577934245000,"at":{at}}}"#);
        let answer = cluster.post(node, "/v1/call/credit", "", &body).await.unwrap();
        assert_eq!(answer.0, status, "{at}: {}", answer.1);
        assert_eq!(answer.1.contains("2020-01-02T03:04:05"), status == 400, "{}", answer.1);

        let json = format!(r#"{{"credit":{body}}}"#);
        let bytes = hex::encode(&json);
        let by_name = format!("at={}", at.trim_matches('"'));
        let by_name = ["credit", "event=t", "account=bob", "cents=1577934245000", &by_name];
        for payload in [&by_name[..], &[&json], &["--hex", &bytes]] {
            let output = cluster.quorate(&[&["call", "--timeout=60s"], payload].concat()).unwrap();
            assert_eq!(output.status.code(), Some(if status == 400 { 2 } else { 0 }), "{output:?}");
        }
        succeeded(&mut cluster.quorate_command(&["call", "--timeout=60s", "--allow-1970", &json]));
    }
}
