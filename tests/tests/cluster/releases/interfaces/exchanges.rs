//! Repeats recorded requests at real nodes, and compares the answers with those of the release.
//!
//! The first line of a recording has the `module` and the number of `nodes`. Each other line is a step:
//!
//! - `run`: arguments of the CLI. With `lines`, it is stopped after so many lines.
//! - `admin` or `http`: a request to the leader, or to a `follower`, with a `body` or a `file`, and
//!   `headers`. The bodies are those that the released CLI sends.
//! - `write`: a file with a `text`.
//!
//! `code` is the exit code or the status. `save` names parts of the `answer`, for `$NAME` in later steps.
//! A step that `waits` is repeated until its answer is complete.

use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Stdio;

use quorate_tests::{Cluster, DEADLINE, Settings, wait_for};
use serde_json::{Value, json};

use super::metrics::{WITHOUT_SUBJECT, families};
use super::{golden, path};

/// Programs decide by the values of these fields, so the values must stay too.
const FIXED_VALUES: &str = "activation-kind applied code content-type equal healthy key manner name ok \
                            outcome status transition type unit way";

/// A dry run has these fields only until the next flush. `readers.rs` checks them.
const DEPEND_ON_FLUSH: [&str; 2] = ["replay/cut", "replay/stopped-because"];

/// Returns what a reader of `old` misses in `new`: fields, their types, and [`FIXED_VALUES`]. A field
/// of any type may be null.
pub(super) fn missing(old: &Value, new: &Value, at: &str) -> Vec<String> {
    let is_fixed = FIXED_VALUES.split(' ').any(|name| at.rsplit('/').next() == Some(name));
    match (old, new) {
        (Value::Object(old), Value::Object(new)) => {
            let field = |(name, old)| match new.get(name) {
                Some(new) => missing(old, new, &format!("{at}/{name}")),
                None => vec![format!("{at}/{name} is gone")],
            };
            old.iter().flat_map(field).collect()
        }
        (Value::Array(old), Value::Array(new)) => {
            let item = |old| {
                let closest = new.iter().map(|new| missing(old, new, at)).min_by_key(Vec::len);
                closest.unwrap_or_else(|| vec![format!("{at} is empty")])
            };
            old.iter().flat_map(item).collect()
        }
        _ if old == new => Vec::new(),
        (Value::Null, _) | (_, Value::Null) if !is_fixed => Vec::new(),
        _ if !is_fixed && std::mem::discriminant(old) == std::mem::discriminant(new) => Vec::new(),
        _ => vec![format!("{at} is {new} instead of {old}")],
    }
}

/// Returns JSON, a list for several lines of JSON, or else the text.
fn parse(text: &str) -> Value {
    let lines = || text.lines().map(serde_json::from_str::<Value>).collect();
    let json = serde_json::from_str(text).or_else(|_| lines());
    json.ok().filter(|_| !text.is_empty()).unwrap_or_else(|| text.into())
}

struct Replay {
    cluster: Cluster,
    /// Event streams, which stay open for later steps.
    streams: Vec<BufReader<TcpStream>>,
}

impl Replay {
    fn run(&self, line: &str, lines: Option<u64>) -> (i32, Value) {
        let words: Vec<&str> = ["-o", "json", "--yes"].into_iter().chain(line.split(' ')).collect();
        let mut command = self.cluster.quorate_command(&words);
        command.current_dir(self.cluster.folder()).stdin(Stdio::null());
        let Some(lines) = lines else {
            let output = command.output().unwrap();
            let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
            return (output.status.code().unwrap(), parse(&String::from_utf8(text).unwrap()));
        };
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, printed) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|it| sender.send(it))
        });
        let printed = (0..lines).map_while(|_| printed.recv_timeout(DEADLINE).ok());
        let printed = printed.map(|line| parse(&line)).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        (0, printed)
    }

    async fn request(&mut self, step: &Value) -> (i32, Value) {
        let node = match step["follower"].as_bool() {
            Some(true) => self.cluster.follower().await.unwrap(),
            _ => self.cluster.wait_for_leader().await.unwrap(),
        };
        let (address, line) = match step["admin"].as_str() {
            Some(line) => (self.cluster.admin_address(node), line),
            None => (self.cluster.http_address(node), step["http"].as_str().unwrap()),
        };
        let body = match step["file"].as_str() {
            Some(file) => fs::read(self.cluster.folder().join(file)).unwrap(),
            None => step["body"].as_str().unwrap_or_default().into(),
        };
        let (headers, length) = (step["headers"].as_str().unwrap_or_default(), body.len());
        let head = format!(
            "{line} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        let mut stream = TcpStream::connect(address).unwrap();
        stream.set_read_timeout(Some(DEADLINE)).unwrap();
        stream.write_all(&[head.as_bytes(), &body].concat()).unwrap();

        let mut stream = BufReader::new(stream);
        let mut status = String::new();
        stream.read_line(&mut status).unwrap();
        let headers = read_fields(&mut stream);
        let body = if headers["content-type"] == "text/event-stream" {
            let event = read_fields(&mut stream);
            self.streams.push(stream);
            json!({ "id": event["id"], "data": parse(event["data"].as_str().unwrap()) })
        } else {
            let mut body = Vec::new();
            stream.read_to_end(&mut body).unwrap();
            let body = String::from_utf8_lossy(&body);
            if line == "GET /metrics" { families(&body) } else { parse(&body) }
        };
        let answer =
            if step["http"].is_null() { body } else { json!({ "headers": headers, "body": body }) };
        (status.split(' ').nth(1).unwrap().parse().unwrap(), answer)
    }

    /// Runs a step. Returns the answer, and how it differs from the recorded one.
    async fn step(&mut self, step: &Value) -> (Value, Vec<String>) {
        let (code, answer) = match step["run"].as_str() {
            Some(line) => self.run(line, step["lines"].as_u64()),
            None => self.request(step).await,
        };
        let mut problems = missing(&step["answer"], &answer, "");
        let may_be_absent =
            || DEPEND_ON_FLUSH.iter().chain(&WITHOUT_SUBJECT).map(|it| format!("/{it} is gone"));
        problems.retain(|problem| may_be_absent().all(|absent| *problem != absent));
        if step["code"] != code {
            problems.insert(0, format!("code {code} instead of {}: {answer}", step["code"]));
        }
        (answer, problems)
    }
}

/// Reads the headers of a response, or an event: lines `name: value`, up to an empty line.
fn read_fields(stream: &mut BufReader<TcpStream>) -> Value {
    let lines = stream.lines().map(Result::unwrap);
    // An event stream can begin with comments.
    let lines = lines.skip_while(|line| line.is_empty() || line.starts_with(':'));
    let field = |line: String| {
        line.split_once(": ").map(|(name, value)| (name.to_owned(), value.to_owned()))
    };
    lines.map_while(field).collect()
}

async fn replay(release: &str, recording: &str) {
    let text = golden(release, recording);
    let (setup, steps) = text.split_once('\n').unwrap();
    let setup = parse(setup);
    let mut module = setup["module"].as_str().unwrap().to_owned();
    if module.ends_with(".wasm") {
        module = path(release, &module).display().to_string();
    }
    let nodes = setup["nodes"].as_u64().unwrap().try_into().unwrap();
    let settings = Settings { nodes, module, http: true, ..Settings::default() };
    let mut cluster = Cluster::start_with(settings).await.unwrap();
    // The same module with other hashes: each file ends with an empty custom section of its name.
    let code = fs::read(path(release, "counter-c.wasm")).unwrap();
    for name in ['a', 'b', 'c'] {
        let code = [&code[..], &[0, 2, 1, name as u8]].concat();
        fs::write(cluster.folder().join(format!("{name}.wasm")), code).unwrap();
    }
    let mut saved =
        vec![("LEADER".to_owned(), cluster.wait_for_leader().await.unwrap().to_string())];
    if nodes > 1 {
        saved.push(("FOLLOWER".to_owned(), cluster.follower().await.unwrap().to_string()));
    }
    let mut replay = Replay { cluster, streams: Vec::new() };
    for line in steps.lines() {
        let fill = |line: String, (name, value): &(String, String)| {
            line.replace(&format!("${name}"), value)
        };
        let step = parse(&saved.iter().fold(line.to_owned(), fill));
        if let Some(file) = step["write"].as_str() {
            fs::write(replay.cluster.folder().join(file), step["text"].as_str().unwrap()).unwrap();
            continue;
        }
        let (mut answer, mut problems) = replay.step(&step).await;
        if step["waits"] == true && !problems.is_empty() {
            let repeat = async || {
                (answer, problems) = replay.step(&step).await;
                problems.is_empty().then_some(())
            };
            // The assertion below shows the last problems.
            let _ = wait_for("the answer is complete", repeat).await;
        }
        let request = ["run", "admin", "http"].iter().find_map(|name| step[name].as_str()).unwrap();
        assert!(problems.is_empty(), "{release}, {request}: {problems:#?}");
        for (name, pointer) in step["save"].as_object().into_iter().flatten() {
            let value = answer.pointer(pointer.as_str().unwrap()).and_then(Value::as_str).unwrap();
            saved.insert(0, (name.clone(), value.to_owned()));
        }
    }
}

macro_rules! replays {
    ($($name:ident: $release:literal, $recording:literal;)+) => {
        $(#[tokio::test]
        async fn $name() {
            replay($release, $recording).await;
        })+
    };
}

replays! {
    calls_and_sessions_of_386b63d_work: "386b63d", "kv.jsonl";
    module_commands_of_386b63d_work: "386b63d", "modules.jsonl";
    cluster_commands_of_386b63d_work: "386b63d", "members.jsonl";
    worker_of_386b63d_works: "386b63d", "work.jsonl";
    calls_and_sessions_of_ed451dc_work: "ed451dc", "kv.jsonl";
    module_commands_of_ed451dc_work: "ed451dc", "modules.jsonl";
    cluster_commands_of_ed451dc_work: "ed451dc", "members.jsonl";
    worker_works_with_the_module_of_ed451dc: "ed451dc", "work.jsonl";
}

#[test]
fn comparison_allows_only_additions() {
    let old = json!({ "index": "1", "list": [{ "name": "a", "value": 1 }] });
    let problems = |new| missing(&old, &new, "");
    let added =
        json!({ "index": "2", "new": 1, "list": [{ "name": "b" }, { "name": "a", "value": 2 }] });
    assert_eq!(problems(added), [""; 0]);
    assert_eq!(problems(json!({ "index": 1 })), [r#"/index is 1 instead of "1""#, "/list is gone"]);
    let renamed = json!({ "index": "1", "list": [{ "name": "b", "value": 1 }] });
    assert_eq!(problems(renamed), [r#"/list/name is "b" instead of "a""#]);
}
