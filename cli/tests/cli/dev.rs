//! Starts clusters with `quorate dev`, and uses them from the command line.
//!
//! The other tests of the CLI also start their clusters with [`start`] and [`Dev`].
//!
//! Exit codes: 1 is a refusal, 2 a usage error, 6 a rejected module, and 130 Ctrl-C.

use std::io::{BufReader, Lines, Write as _};
use std::net::TcpListener;
use std::process::{ChildStdout, Command, Output, Stdio};
use std::time::{Duration, Instant};

use quorate_tests::tally::Tally;
use quorate_tests::{Process, free_ports, request};
use rustix::process::Signal;
use tempfile::TempDir;

const QUORATE: &str = env!("CARGO_BIN_EXE_quorate");
/// `quorate dev` serves HTTP this far above its client port.
const HTTP_PORT_OFFSET: u16 = 50;

/// A running `quorate dev`. It is killed if the test fails.
pub(crate) struct Dev {
    child: Process,
    /// The output before `ready`.
    pub(crate) lines: Vec<String>,
    /// The output after `ready`.
    output: Lines<BufReader<ChildStdout>>,
    /// The client port of the first node. The other nodes have the following ports.
    pub(crate) port: u16,
    pub(crate) endpoint: String,
    /// The `TMPDIR` of the process, which cannot delete its data when it is killed.
    _temporary: TempDir,
}

/// Starts a cluster with the module `kv`, and waits until it is ready.
pub(crate) fn start(nodes: u16) -> Dev {
    start_with(Command::new(QUORATE), nodes, &[])
}

/// Like [`start`], with flags for `dev`. `quorate` is the command for the CLI, whose environment the caller may set.
pub(crate) fn start_with(quorate: Command, nodes: u16, flags: &[&str]) -> Dev {
    start_at(quorate, nodes, free_ports(), flags)
}

/// Like [`start_with`], at a given client port.
pub(crate) fn start_at(mut quorate: Command, nodes: u16, port: u16, flags: &[&str]) -> Dev {
    quorate.args(["dev", "--nodes", &nodes.to_string(), "--client-port", &port.to_string()]);
    let temporary = TempDir::new().unwrap();
    if quorate.get_envs().all(|(name, _)| name != "TMPDIR") {
        quorate.env("TMPDIR", temporary.path());
    }
    let (child, mut output) = Process::with_output(quorate.args(flags).stdin(Stdio::piped()));
    let lines = output.by_ref().map(Result::unwrap).take_while(|line| line != "ready").collect();
    let endpoint = format!("tcp://127.0.0.1:{port}");
    Dev { child, lines, output, port, endpoint, _temporary: temporary }
}

impl Dev {
    /// Runs a command of the CLI against this cluster.
    pub(crate) fn run(&self, arguments: &[&str]) -> Output {
        let mut command = Command::new(QUORATE);
        command.args(arguments).args(["--endpoints", &self.endpoint, "--timeout", "30s"]);
        command.output().unwrap()
    }

    /// Runs a command that must succeed, and returns its JSON output.
    #[track_caller]
    pub(crate) fn json(&self, arguments: &[&str]) -> serde_json::Value {
        let output = self.run(&[arguments, &["-o", "json"]].concat());
        let errors = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{arguments:?}: {errors}");
        serde_json::from_slice(&output.stdout).unwrap()
    }

    /// Types *orders* such as `stop 1` into `quorate dev`, one on each line. Returns the next line of its standard
    /// output, which answers the first valid order.
    pub(crate) fn type_orders(&mut self, lines: &str) -> String {
        writeln!(self.child.stdin.as_ref().unwrap(), "{lines}").unwrap();
        self.output.next().unwrap().unwrap()
    }

    /// Sends a request to `/v1/PATH` of the cluster's HTTP API, and returns the body of the response.
    fn post(&self, path: &str, body: &str) -> String {
        let address = format!("127.0.0.1:{}", self.port + HTTP_PORT_OFFSET);
        request(&address, &format!("POST /v1/{path}"), "", body).trim().to_owned()
    }

    /// Sends a signal and returns the exit code.
    fn stop(mut self, signal: Signal) -> Option<i32> {
        self.child.signal(signal);
        let deadline = Instant::now() + Duration::from_secs(90);
        while self.child.try_wait().unwrap().is_none() {
            assert!(Instant::now() < deadline, "the process does not end after {signal:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
        self.child.wait().unwrap().code()
    }
}

/// Checks that `quorate stream` prints the value of the key `a`, and then its change. The caller has set it to "1".
fn check_stream(dev: &Dev) {
    let watch = ["stream", "watch", "key=a", "--endpoints", &dev.endpoint, "--timeout", "30s"];
    let (mut stream, mut lines) = Process::with_output(Command::new(QUORATE).args(watch));
    assert_eq!(lines.next().unwrap().unwrap(), r#"{"value":{"key":"a","value":"1"}}"#);
    dev.json(&["call", r#"{"set":{"key":"a","value":"2"}}"#]);
    assert_eq!(lines.next().unwrap().unwrap(), r#"{"value":{"key":"a","value":"2"}}"#);
    stream.signal(Signal::INT);
    assert_eq!(stream.wait().unwrap().code(), Some(130));
}

/// Checks that shell completion offers the fields of the cluster's module, and nothing without a cluster.
fn check_completion(dev: &Dev) {
    // Asks as the shell fish does. The last word is the one to complete. Each line has a candidate, a tab and its help.
    let complete = |words: &[&str]| {
        let mut shell = Command::new(QUORATE);
        shell.env("QUORATE_COMPLETE", "fish").args(["--", "quorate"]).args(words);
        let output = shell.output().unwrap();
        assert_eq!(String::from_utf8(output.stderr).unwrap(), "");
        String::from_utf8(output.stdout).unwrap()
    };
    let fields = complete(&["call", "--endpoints", &dev.endpoint, "set", "key=a", ""]);
    assert_eq!(fields, "value=\tThe new value.\n");
    assert_eq!(complete(&["query", "--endpoints", "tcp://127.0.0.1:1", ""]), "\n");
}

#[test]
fn used_address_is_reported() {
    // The cluster also needs the ports above the client port, and only that port should be taken. So this uses
    // `free_ports`, and not port 0: near a port that the system chooses, other connections often occupy some.
    let taken = TcpListener::bind(("127.0.0.1", free_ports())).unwrap();
    let port = taken.local_addr().unwrap().port().to_string();
    let dev = ["dev", "--nodes", "1", "--client-port", &port];
    let output = Command::new(QUORATE).args(dev).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{errors}");
    // A warning about few file descriptors may come first.
    let error = errors.lines().find(|line| line.starts_with("error[cannot-listen]: "));
    assert!(error.is_some_and(|error| error.contains(&port)), "{errors}");
    assert!(output.stdout.is_empty());
}

#[test]
fn cluster_works_from_the_command_line() {
    let dev = start(3);
    // One line has the HTTP address, and then each node has a line.
    assert_eq!(dev.lines.len(), 4, "{:?}", dev.lines);
    assert_eq!(dev.lines[1], format!("client {}", dev.endpoint));

    // A query sees the effect of a command.
    let set = dev.json(&["call", r#"{"set":{"key":"a","value":"1"}}"#]);
    assert_eq!(set["outcome"], "applied");
    assert!(set["commit-index"].as_str().unwrap().parse::<u64>().unwrap() > 0);
    let get = dev.json(&["query", r#"{"get":{"key":"a"}}"#]);
    assert_eq!(get["response"], serde_json::json!({ "value": "1" }));
    assert!(get["applied-index"].is_string());

    // All three nodes are healthy, and have the same data.
    let status = dev.json(&["cluster", "status"]);
    assert_eq!(status["healthy"], true);
    assert_eq!(status["nodes"].as_array().unwrap().len(), 3);
    let hash = dev.json(&["cluster", "hash"]);
    assert_eq!(hash["equal"], true);

    // An unknown command is a usage error. A key of more than 256 bytes is an error of the module.
    let refused = dev.run(&["call", r#"{"frobnicate":1}"#]);
    assert_eq!(refused.status.code(), Some(2));
    let long = format!(r#"{{"get":{{"key":"{}"}}}}"#, "x".repeat(257));
    let refused = dev.run(&["call", &long]);
    assert_eq!(refused.status.code(), Some(1));
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(errors.starts_with("error[application-error]: the module returned error 1: "));

    check_stream(&dev);
    check_completion(&dev);
    assert_eq!(dev.stop(Signal::TERM), Some(0));
}

#[test]
#[ignore = "soak"]
fn nodes_can_be_stopped_and_started_without_a_loss() {
    let errors = tempfile::NamedTempFile::new().unwrap();
    let mut quorate = Command::new(QUORATE);
    quorate.stderr(errors.reopen().unwrap());
    let mut dev = start_with(quorate, 3, &["--module", "counter"]);
    assert_eq!(dev.post("call/add", "1"), "1");

    // Three wrong orders only print errors. The fourth order is valid: it stops node 1, and the other two nodes still
    // serve.
    let said = dev.type_orders("stop 4\nstart 1\nhalt\nstop 1");
    assert!(said.starts_with("stopped node 1; node ") && said.ends_with(" leads"), "{said}");
    // The `N` of `stopped node 1; node N leads`.
    let leader = said.split(' ').nth(4).unwrap();
    assert_eq!(dev.post("call/add", "2"), "3");
    let errors = std::fs::read_to_string(errors.path()).unwrap();
    for cause in ["there is no node `4`", "node 1 is already running", "`halt` is not an order"] {
        assert!(errors.contains(cause), "{errors}");
    }
    // The hint on how to type orders is only for a person at a terminal, and this input is a pipe.
    assert!(!errors.contains("to stop or start a node"), "a pipe needs no hint: {errors}");

    // With a second node stopped, there is no majority.
    let said = dev.type_orders("stop leader");
    assert!(said.starts_with(&format!("stopped node {leader}; no node leads")), "{said}");
    let refusal = dev.post("query", "null");
    assert!(refusal.contains("no majority"), "{refusal}");

    // Node 1 restores the majority, and no command is lost.
    assert!(dev.type_orders("start 1").ends_with(" leads"));
    // The cluster goes on after its standard input is closed.
    drop(dev.child.stdin.take());
    assert_eq!(dev.post("query", "null"), "3");
    assert_eq!(dev.stop(Signal::INT), Some(0));
}

/// Checks that `quorate dev` removes its temporary data when it gets this signal.
fn check_cleanup_after(signal: Signal) {
    let folder = tempfile::tempdir().unwrap();
    let count_files = || std::fs::read_dir(folder.path()).unwrap().count();
    // If `nohup` has started the tests, the CLI would inherit that these signals are ignored. `env` resets them.
    let mut quorate = Command::new("env");
    quorate.args(["--default-signal=HUP,QUIT", QUORATE]);
    quorate.env("TMPDIR", folder.path()).current_dir(folder.path());
    let dev = start_with(quorate, 1, &[]);
    assert_eq!(count_files(), 1);
    assert_eq!(dev.stop(signal), Some(0));
    assert_eq!(count_files(), 0);
}

#[test]
fn quit_signal_removes_the_temporary_folder() {
    check_cleanup_after(Signal::QUIT);
}

#[test]
fn closed_terminal_removes_the_temporary_folder() {
    check_cleanup_after(Signal::HUP);
}

#[test]
fn module_and_fate_of_the_data_are_named() {
    let folder = tempfile::tempdir().unwrap();
    // Starts and stops a cluster, and returns its standard error.
    let remarks = |flags: &[&str]| {
        let file = folder.path().join("stderr");
        let mut quorate = Command::new(QUORATE);
        quorate.current_dir(folder.path()).stderr(std::fs::File::create(&file).unwrap());
        drop(start_with(quorate, 1, flags));
        std::fs::read_to_string(file).unwrap()
    };

    // In a TypeScript project, `quorate dev` without flags runs `kv`, and suggests `--watch`.
    std::fs::write(folder.path().join("package.json"), "{}").unwrap();
    std::fs::write(folder.path().join("tsconfig.json"), r#"{"paths":{"quorate":[]}}"#).unwrap();
    let said = remarks(&[]);
    assert!(said.contains("data   temporary") && said.contains("module kv "), "{said}");
    assert!(said.contains("`quorate dev --watch`"), "{said}");

    // With an explicit module, there is no such hint.
    let said = remarks(&["--module", "counter", "--data-dir", "data"]);
    assert!(said.contains("data   kept in data") && said.contains("module counter "), "{said}");
    assert!(!said.contains("--watch"), "{said}");
}

#[test]
fn empty_variables_count_as_unset() {
    let mut quorate = Command::new(QUORATE);
    quorate.arg("version").env("QUORATE_ENDPOINTS", "").env("QUORATE_IDENTITY", "");
    let output = quorate.output().unwrap();
    assert!(output.status.success(), "{output:?}");
}

#[test]
fn outdated_module_needs_consent_and_a_rollback_undoes_its_deployment() {
    let dev = start(1);
    let directory = tempfile::tempdir().unwrap();
    let deploy = |version, flags: &[&str]| {
        let file = directory.path().join("tally.wasm");
        std::fs::write(&file, Tally::new(version, 1).wasm()).unwrap();
        dev.run(&[&["module", "deploy", file.to_str().unwrap()], flags].concat())
    };
    let roll_back = || dev.json(&["module", "rollback"])["version"].clone();
    assert!(deploy(1, &[]).status.success() && deploy(2, &[]).status.success());
    assert_eq!(roll_back(), "1.0.0");
    assert!(deploy(3, &[]).status.success());

    for (version, name) in [(2, "withdrawn-module"), (1, "lower-version")] {
        let refused = deploy(version, &[]);
        let errors = String::from_utf8(refused.stderr).unwrap();
        assert!(errors.contains(&format!("with --accept {name}\n")), "{errors}");
        assert_eq!(refused.status.code(), Some(1));
        assert!(deploy(version, &["--accept", name]).status.success());
        assert_eq!(roll_back(), "3.0.0");
    }
    let history = dev.json(&["module", "list"])["history"].clone();
    let rollbacks: Vec<_> =
        history.as_array().unwrap()[1..].iter().map(|activation| &activation["rollback"]).collect();
    assert_eq!(rollbacks, [false, false, true, false, false, true, false, true]);
}

#[test]
fn deploy_refuses_a_module_that_cannot_read_the_data() {
    let dev = start(1);
    let directory = tempfile::tempdir().unwrap();
    // Deploys the test module tally (version 1, state version 1), which counts names. This build of it can decode only
    // stored values of `value_bytes` bytes.
    let deploy = |value_bytes, flags: &[&str]| {
        let file = directory.path().join("tally.wasm");
        let module = Tally { value_bytes: Some(value_bytes), ..Tally::new(1, 1) };
        std::fs::write(&file, module.wasm()).unwrap();
        dev.run(&[&["module", "deploy", file.to_str().unwrap()], flags].concat())
    };
    let active_hash = || dev.json(&["module", "list"])["active"].clone();

    // Let tally count the name `a`, which is 61 in hexadecimal. It stores the count in 8 bytes.
    assert!(deploy(8, &[]).status.success());
    dev.json(&["call", "--hex", "61"]);
    let good_hash = active_hash();

    // A module that expects 16 bytes is refused, and the old one stays active.
    let refused = deploy(16, &[]);
    let errors = String::from_utf8(refused.stderr).unwrap();
    assert!(errors.starts_with("error[module-data-unreadable]"), "{errors}");
    assert!(errors.contains("malformed state in \"counts\""), "{errors}");
    assert!(!errors.contains("--skip-data-check"), "{errors}");
    assert_eq!(refused.status.code(), Some(6));
    assert_eq!(active_hash(), good_hash);

    // The operator can skip the check.
    assert!(deploy(16, &["--skip-data-check"]).status.success());
    assert_ne!(active_hash(), good_hash);
    // A dry run of the active module checks the current data.
    let checked = deploy(16, &["--dry-run"]);
    let errors = String::from_utf8(checked.stderr).unwrap();
    assert!(errors.contains("the data does not fit the active module"), "{errors}");
    assert_eq!(checked.status.code(), Some(6));

    // A rollback returns to the module that expects 8 bytes, which fits the data. Neither a second rollback nor a
    // deployment brings the bad module back: a rollback without an argument never goes forward to a module that an
    // earlier rollback has withdrawn, and a deployment fails the check of the data.
    dev.json(&["module", "rollback"]);
    assert!(deploy(8, &["--dry-run"]).status.success());
    assert_eq!(dev.run(&["module", "rollback"]).status.code(), Some(1), "it would go forward");
    assert_eq!(deploy(16, &[]).status.code(), Some(6));
}
