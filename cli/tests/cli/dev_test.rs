//! Tests the parts of `quorate dev` that the tests of users need: free ports, events as JSON, and `--test`.

use std::fs;
use std::io::{BufReader, Lines, Write as _};
use std::net::TcpStream;
use std::process::{ChildStdout, Command, Stdio};

use quorate_tests::{Process, quorate, quorate_binary, request, succeed, wait_until};
use rustix::process::Signal;
use serde_json::{Value, json};
use tempfile::TempDir;

/// A running `quorate dev -o json`, with the module counter.
struct JsonDev {
    process: Process,
    events: Lines<BufReader<ChildStdout>>,
    /// The first event, which has the addresses.
    listening: Value,
    /// The `TMPDIR` of the process.
    temporary: TempDir,
}

impl JsonDev {
    /// `command` runs the CLI with the arguments that are added to it.
    fn start(mut command: Command, flags: &[&str]) -> Self {
        let temporary = TempDir::new().unwrap();
        command.args(["dev", "--module", "counter", "-o", "json"]).args(flags);
        command.env("TMPDIR", temporary.path()).stdin(Stdio::piped());
        let (process, events) = Process::with_output(&mut command);
        let mut dev = Self { process, events, listening: Value::Null, temporary };
        dev.listening = dev.next_event();
        assert_eq!(dev.listening["event"], "listening");
        assert_eq!(dev.next_event(), json!({ "event": "ready" }));
        dev
    }

    fn next_event(&mut self) -> Value {
        serde_json::from_str(&self.events.next().unwrap().unwrap()).unwrap()
    }

    fn order(&mut self, line: &str) -> Value {
        writeln!(self.process.stdin.as_ref().unwrap(), "{line}").unwrap();
        self.next_event()
    }

    /// Returns the HTTP address with this position, from 0.
    fn http(&self, position: usize) -> String {
        self.listening["http"][position].as_str().unwrap().replace("http://", "")
    }

    fn add(&self, position: usize, amount: &str) -> String {
        request(&self.http(position), "POST /v1/call/add", "", amount).trim().to_owned()
    }

    /// Kills the started process, and waits until nothing is left of its cluster of one node.
    async fn kill_and_expect_no_remains(self) {
        let count_files = || fs::read_dir(self.temporary.path()).unwrap().count();
        assert_eq!(count_files(), 1);
        assert!(TcpStream::connect(self.http(0)).is_ok());
        self.process.signal(Signal::KILL);
        wait_until("the data is deleted", async || count_files() == 0).await;
        wait_until("the node ends", async || TcpStream::connect(self.http(0)).is_err()).await;
    }
}

#[test]
fn clusters_choose_free_ports() {
    let start = || JsonDev::start(quorate(), &["--nodes", "1", "--client-port", "0"]);
    let mut first = start();
    let second = start();
    assert_eq!(first.add(0, "5"), "5");
    assert_eq!(second.add(0, "7"), "7");
    assert_eq!(first.order("stop 1"), json!({ "event": "stopped", "node": "1", "leader": null }));
    assert_eq!(first.order("start 1"), json!({ "event": "started", "node": "1", "leader": "1" }));

    let kept =
        quorate().args(["dev", "--client-port", "0", "--data-dir", "kept"]).output().unwrap();
    assert_eq!(kept.status.code(), Some(2));
    assert!(String::from_utf8(kept.stderr).unwrap().contains("the same ports in each run"));
}

#[test]
fn each_order_of_a_test_gets_one_event() {
    let mut dev = JsonDev::start(quorate(), &["--test"]);
    assert_eq!(dev.add(0, "1"), "1");
    let old = dev.order("wait-for-leader")["leader"].as_str().unwrap().to_owned();

    let killed = dev.order("kill leader");
    assert_eq!(killed["node"], old);
    let new: usize = killed["leader"].as_str().unwrap().parse().unwrap();
    assert_eq!(dev.add(new - 1, "10"), "11");
    assert_eq!(dev.order("hash")["code"], "hash-incomplete");

    let cut = dev.order(&format!(r#"["cut-off", "{new}"]"#));
    assert_eq!(cut, json!({ "event": "cut-off", "node": new.to_string(), "leader": null }));
    assert!(dev.order(&format!("start {old}"))["leader"].is_string());
    assert_eq!(dev.order(&format!("rejoin {new}"))["event"], "rejoined");
    assert_eq!(dev.order("hash")["event"], "hash");

    let endpoint = dev.listening["endpoints"][0].as_str().unwrap();
    let session =
        succeed(quorate().args(["session", "new", "--timeout=90s", "--endpoints", endpoint]));
    let expire = format!("expire {}", session.split(':').next().unwrap());
    assert_eq!(dev.order(&expire), json!({ "event": "expired" }));
    assert_eq!(dev.order(&expire)["code"], "no-session");
    assert_eq!(dev.order("failed-hooks")["hooks"], json!([]));

    for wrong in ["kill 4", "kill", "halt", "[]", "upgrade missing.wasm"] {
        assert_eq!(dev.order(wrong)["code"], "invalid-input", "{wrong}");
    }
    assert!(dev.order("help")["text"].as_str().unwrap().contains("cut-off"));

    dev.process.signal(Signal::TERM);
    assert!(dev.process.wait().unwrap().success());
    assert_eq!(fs::read_dir(dev.temporary.path()).unwrap().count(), 0);
}

/// The command owns its nodes in the same way as a test in Rust does.
#[tokio::test]
async fn killed_owner_leaves_neither_nodes_nor_data() {
    JsonDev::start(quorate(), &["--test", "--nodes", "1"]).kill_and_expect_no_remains().await;
}

#[tokio::test]
async fn cluster_of_a_test_ends_with_its_parent() {
    // The command after the semicolon keeps the shell from replacing itself.
    let mut parent = Command::new("sh");
    parent.args(["-c", r#""$0" "$@" < /dev/null; exit"#]).arg(quorate_binary());
    JsonDev::start(parent, &["--test", "--nodes", "1"]).kill_and_expect_no_remains().await;
}
