//! Checks the types of the clients that `quorate generate` writes, with tsc and mypy, and validates a node's OpenAPI
//! document. The programs here never run. The tests in `generated.rs` run such clients.

use std::fs;
use std::path::Path;
use std::process::Command;

use quorate_tests::{Cluster, Settings, quorate, succeed};

use super::environment::Environment;

const PREBUILT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt");

/// Programs with correct calls. [`check`] also tries each with its first `value` misspelt.
const TYPESCRIPT: &str = r#"
import { Kv } from "./kv";
import { Counter } from "./counter";
import { WorkQueue } from "./work_queue";

export async function main(): Promise<void> {
  const kv = new Kv("http://127.0.0.1:7450");
  await kv.set({ key: "a", value: "1" });
  const value: string | null = await kv.query.get({ key: "a" });
  const { entries, more } = await kv.query.range();
  for await (const change of kv.stream({ watch: { key: "a" } })) {
    if ("value" in change) console.log(value, entries, more, change.value.key);
  }
  const total: bigint = await new Counter("http://127.0.0.1:7450").add(5n, { key: "once" });
  const worker = new WorkQueue("http://127.0.0.1:7450").session({ resize: "v1" });
  for await (const job of worker.requests()) {
    await worker.done({ job: job.id, result: `${total}` });
  }
}
"#;
const PYTHON: &str = r#"
from counter import Counter
from kv import Kv
from work_queue import WorkQueue

kv = Kv("http://127.0.0.1:7450")
kv.set(key="a", value="1")
value: str | None = kv.query.get(key="a")
entries = kv.query.range()["entries"]
for change in kv.stream({"watch": {"key": "a"}}):
    if "value" in change:
        print(value, entries[0]["key"], change["value"]["key"])
total: int = Counter("http://127.0.0.1:7450").add(5, idempotency_key="once")
worker = WorkQueue("http://127.0.0.1:7450").session({"resize": "v1"})
for job in worker.requests():
    worker.done(job=job["id"], result=str(total))
"#;

/// Generates the clients, writes `program` to `file` beside them, and runs the type checker. Returns its errors, or an
/// empty string.
fn type_errors(program: &str, file: &str, checker: &dyn Fn(&Path) -> Command) -> String {
    let folder = tempfile::tempdir().unwrap();
    let (_, language) = file.rsplit_once('.').unwrap();
    for module in ["counter", "kv", "work-queue"] {
        let client = format!("{}.{language}", module.replace('-', "_"));
        let module = format!("{PREBUILT}/{module}.wasm");
        let generate = ["generate", language, "--module", &module, "--out", &client];
        succeed(quorate().args(generate).current_dir(folder.path()));
    }
    let file = folder.path().join(file);
    fs::write(&file, program).unwrap();
    let output = checker(&file).current_dir(folder.path()).output().unwrap();
    if output.status.success() {
        return String::new();
    }
    String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()
}

/// Checks that `program` is correct, and that a misspelt field gives a message with `error`.
fn check(program: &str, file: &str, error: &str, checker: &dyn Fn(&Path) -> Command) {
    assert_eq!(type_errors(program, file, checker), "");
    let wrong = program.replacen("value", "valeu", 1);
    let messages = type_errors(&wrong, file, checker);
    assert!(messages.contains(error), "{messages}");
}

#[test]
#[ignore = "tools"]
fn typescript_accepts_the_clients_and_finds_a_wrong_field() {
    let environment = Environment::typescript();
    check(TYPESCRIPT, "main.ts", "'valeu' does not exist", &|file| {
        let mut command = environment.command();
        command
            .arg(environment.file("node_modules/typescript/bin/tsc"))
            .args(["--strict", "--noUncheckedIndexedAccess", "--noEmit", "--target", "es2022"])
            .args(["--lib", "es2022,dom", "--module", "es2022", "--moduleResolution", "bundler"])
            .arg(file);
        command
    });
}

#[test]
#[ignore = "tools"]
fn mypy_accepts_the_clients_and_finds_a_wrong_field() {
    let environment = Environment::mypy();
    check(PYTHON, "main.py", "\"valeu\"", &|file| {
        let mut command = environment.command();
        command.args(["-m", "mypy", "--strict"]).arg(file);
        command
    });
}

/// Other languages generate their clients from this document.
#[tokio::test]
#[ignore = "tools"]
async fn openapi_document_is_valid() {
    let environment = Environment::openapi();
    let settings = Settings { nodes: 1, http: true, ..Settings::default() };
    let cluster = Cluster::start_with(settings).await.unwrap();
    let url = format!("http://{}/openapi.json", cluster.http_address(cluster.ids()[0]));
    let script =
        "import sys, openapi_spec_validator as validator; validator.validate_url(sys.argv[1])";
    succeed(environment.command().args(["-c", script, &url]));
}
