//! Repeats a recording at real nodes, and compares the answers with those of the release.
//!
//! The first line of a recording has the `module` and the number of `nodes`. With `users`, a JWK set, the
//! nodes have identities and accept tokens. With `data`, they start on the directories in that archive.
//! With 0 nodes, the steps configure and start their own. `saved` has the first values for `$NAME`, and
//! `$PORT` and each name in `ports` is a free port. Each other line is a step:
//!
//! - `run`: arguments of the CLI. With `lines`, it is stopped after so many lines.
//! - `start`: arguments of the CLI, which runs until a step `stop` with the same arguments kills it.
//! - `admin` or `http`: a request to the leader, to a `follower` or to an `address`, with a `body` or a
//!   `file`, and `headers`. With an `identity`, it uses TLS. The bodies are those that the released CLI sends.
//! - `write`: a file with a `text`.
//! - `read`: a file, whose text becomes the value of the name in `as`.
//! - `kill`: ids of nodes.
//!
//! `code` is the exit code or the status. The `answer` must keep its fields and their types, and at the
//! JSON pointer `exact` also its values. `save` names parts of the answer, for `$NAME` in later steps.
//! A step that `waits` is repeated until its answer is complete.

#![allow(clippy::unwrap_used, reason = "a step that fails panics, as a test does")]

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate_protocol::NodeId;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::comparison::{WITHOUT_SUBJECT, families, has_values_of, missing};
use super::unpack;
use crate::http::AdminClient;
use crate::{Cluster, DEADLINE, Settings, free_ports, quorate, wait_for};

/// The file in the working directory that gets the messages of the steps `start`.
const LOG: &str = "started.log";

/// A dry run has these fields only until the next flush. `readers.rs` checks them.
const DEPEND_ON_FLUSH: [&str; 2] = ["replay/cut", "replay/stopped-because"];

/// Returns JSON, a list for several lines of JSON, or else the text.
fn parse(text: &str) -> Value {
    let lines = || text.lines().map(serde_json::from_str::<Value>).collect();
    let json = serde_json::from_str(text).or_else(|_| lines());
    json.ok().filter(|_| !text.is_empty()).unwrap_or_else(|| text.into())
}

/// A cluster at which the steps of a recording run.
#[derive(Debug)]
pub struct Replay {
    cluster: Option<Cluster>,
    /// The CLI, if it is not this build.
    binary: Option<PathBuf>,
    /// The working directory of the CLI. It has the modules of the release in `released/`.
    directory: TempDir,
    /// The values for `$NAME`, newest first.
    saved: Vec<(String, String)>,
    /// Event streams, which stay open for later steps.
    streams: Vec<BufReader<TcpStream>>,
    /// The programs of the steps `start`, with their arguments.
    started: Vec<(String, Child)>,
}

impl Replay {
    /// Checks each step of a recording with this build. `modules` has the modules of its release.
    pub async fn check_all(recording: &Path, modules: &Path) {
        let text = fs::read_to_string(recording).unwrap();
        let (setup, steps) = text.split_once('\n').unwrap();
        let mut replay = Self::start(&parse(setup), recording, modules, None).await;
        for step in steps.lines() {
            replay.check(step, recording).await;
        }
    }

    /// Starts the nodes for the first line of a recording, by default with this build.
    pub async fn start(
        setup: &Value,
        recording: &Path,
        modules: &Path,
        binary: Option<PathBuf>,
    ) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let path = |file: &str| directory.path().join(file);
        symlink(modules, path("released")).unwrap();
        // The same module with other hashes: each file ends with an empty custom section of its name.
        let code = fs::read(modules.join("counter-c.wasm")).unwrap();
        for name in ['a', 'b', 'c'] {
            let code = [&code[..], &[0, 2, 1, name as u8]].concat();
            fs::write(path(&format!("{name}.wasm")), code).unwrap();
        }

        if let Some(archive) = setup["data"].as_str() {
            unpack(&recording.with_file_name(archive), directory.path()).unwrap();
        }

        let given = setup["saved"].as_object().into_iter().flatten();
        let mut saved: Vec<_> =
            given.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned())).collect();
        let names = setup["ports"].as_array().into_iter().flatten().filter_map(Value::as_str);
        let ports = ["PORT"].into_iter().chain(names).zip(free_ports()..);
        saved.extend(ports.map(|(name, port)| (name.to_owned(), port.to_string())));

        let mut cluster = None;
        if setup["nodes"] != 0 {
            let settings = settings(setup, directory.path(), modules);
            let settings = Settings { binary: binary.clone(), ..settings };
            let cluster = cluster.insert(Cluster::start_with(settings).await.unwrap());
            saved.push(("LEADER".to_owned(), cluster.wait_for_leader().await.unwrap().to_string()));
            if setup["nodes"] != 1 {
                saved.push(("FOLLOWER".to_owned(), cluster.follower().await.unwrap().to_string()));
            }
        }
        Self { cluster, binary, directory, saved, streams: Vec::new(), started: Vec::new() }
    }

    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the value for `$NAME`.
    #[must_use]
    pub fn saved(&self, name: &str) -> Option<&str> {
        self.saved.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Runs a step, and returns its answer.
    ///
    /// # Panics
    /// Panics if the answer lacks a part of the recorded one.
    pub async fn check(&mut self, line: &str, recording: &Path) -> Option<Value> {
        let fill = |line: String, (name, value): &(String, String)| {
            line.replace(&format!("${name}"), value)
        };
        let step = parse(&self.saved.iter().fold(line.to_owned(), fill));
        if let Some(file) = step["write"].as_str() {
            fs::write(self.directory().join(file), step["text"].as_str().unwrap()).unwrap();
        } else if let Some(file) = step["read"].as_str() {
            let text = fs::read_to_string(self.directory().join(file)).unwrap();
            self.saved.insert(0, (step["as"].as_str().unwrap().to_owned(), text.trim().to_owned()));
        } else if let Some(line) = step["start"].as_str() {
            let log = File::options().create(true).append(true).open(self.directory().join(LOG));
            let child = self.command(line).stdout(Stdio::null()).stderr(log.unwrap()).spawn();
            self.started.push((line.to_owned(), child.unwrap()));
        } else if let Some(line) = step["stop"].as_str() {
            let index = self.started.iter().position(|(started, _)| started == line).unwrap();
            let (_, mut child) = self.started.remove(index);
            child.kill().unwrap();
            child.wait().unwrap();
        } else if let Some(nodes) = step["kill"].as_array() {
            for node in nodes {
                self.cluster().kill_node(NodeId(node.as_u64().unwrap())).unwrap();
            }
        }
        let request = ["run", "admin", "http"].iter().find_map(|name| step[name].as_str())?;
        let (mut answer, mut problems) = self.ask(&step).await;
        if step["waits"] == true && !problems.is_empty() {
            let repeat = async || {
                (answer, problems) = self.ask(&step).await;
                problems.is_empty().then_some(())
            };
            // The assertion below shows the last problems.
            let _ = wait_for("the answer is complete", repeat).await;
        }
        assert!(problems.is_empty(), "{}, {request}: {problems:#?}", recording.display());
        for (name, pointer) in step["save"].as_object().into_iter().flatten() {
            let value = answer.pointer(pointer.as_str().unwrap()).and_then(Value::as_str);
            let value = value.unwrap_or_else(|| panic!("{request}: no {pointer} in {answer}"));
            self.saved.insert(0, (name.clone(), value.to_owned()));
        }
        Some(answer)
    }

    /// Kills the programs of the steps `start`.
    pub fn kill_started(&mut self) {
        for (_, mut child) in self.started.drain(..) {
            // Fails if the process has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    fn cluster(&mut self) -> &mut Cluster {
        self.cluster.as_mut().expect("the recording has nodes")
    }

    fn command(&self, line: &str) -> Command {
        let words: Vec<&str> = ["-o", "json", "--yes"].into_iter().chain(line.split(' ')).collect();
        let mut command = match &self.cluster {
            Some(cluster) => cluster.quorate_command(&[]),
            None => self.binary.as_ref().map_or_else(quorate, Command::new),
        };
        // An import keeps its journal in this directory.
        command.args(words).env("XDG_STATE_HOME", self.directory());
        command.current_dir(self.directory()).stdin(Stdio::null());
        command
    }

    fn run(&self, line: &str, lines: Option<u64>) -> (i32, Value) {
        let mut command = self.command(line);
        let Some(lines) = lines else {
            let output = command.output().unwrap();
            let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
            return (output.status.code().unwrap(), parse(&String::from_utf8(text).unwrap()));
        };
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, printed) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let printed = (0..lines).map_while(|_| printed.recv_timeout(DEADLINE).ok());
        let printed = printed.map(|line| parse(&line)).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        (0, printed)
    }

    async fn request(&mut self, step: &Value) -> (i32, Value) {
        let line = step["admin"].as_str().or_else(|| step["http"].as_str()).unwrap();
        let address = match step["address"].as_str() {
            Some(address) => address.parse().unwrap(),
            None => self.address_of_node(step).await,
        };
        if let Some(identity) = step["identity"].as_str() {
            let client = AdminClient::with_identity(&self.directory().join(identity)).unwrap();
            let (method, path) = line.split_once(' ').unwrap();
            let body = step["body"].as_str().unwrap_or_default();
            // A node may not listen yet.
            let (status, body) = client.send(address, method, path, body).await.unwrap_or_default();
            return (status.into(), parse(&body));
        }
        let body = match step["file"].as_str() {
            Some(file) => fs::read(self.directory().join(file)).unwrap(),
            None => step["body"].as_str().unwrap_or_default().into(),
        };
        let (headers, length) = (step["headers"].as_str().unwrap_or_default(), body.len());
        let head = format!(
            "{line} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        // A program may not listen yet.
        let Ok(mut stream) = TcpStream::connect(address) else { return (0, Value::Null) };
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

    async fn address_of_node(&mut self, step: &Value) -> SocketAddr {
        let cluster = self.cluster();
        let node = match step["follower"].as_bool() {
            Some(true) => cluster.follower().await.unwrap(),
            _ => cluster.wait_for_leader().await.unwrap(),
        };
        if step["admin"].is_null() {
            cluster.http_address(node)
        } else {
            cluster.admin_address(node)
        }
    }

    /// Returns the answer to a step, and how it differs from the recorded one.
    async fn ask(&mut self, step: &Value) -> (Value, Vec<String>) {
        let (code, answer) = match step["run"].as_str() {
            Some(line) => self.run(line, step["lines"].as_u64()),
            None => self.request(step).await,
        };
        let mut problems = missing(&step["answer"], &answer, "");
        let may_be_absent = || {
            DEPEND_ON_FLUSH.iter().chain(&WITHOUT_SUBJECT).map(|path| format!("/{path} is gone"))
        };
        problems.retain(|problem| may_be_absent().all(|absent| *problem != absent));
        if let Some(pointer) = step["exact"].as_str()
            && let Some(recorded) =
                step.get("answer").and_then(|recorded| recorded.pointer(pointer))
            && !answer.pointer(pointer).is_some_and(|found| has_values_of(recorded, found))
        {
            problems.push(format!("{answer} instead of {}", step["answer"]));
        }
        if step["code"] != code {
            problems.insert(0, format!("code {code} instead of {}: {answer}", step["code"]));
        }
        (answer, problems)
    }
}

impl Drop for Replay {
    fn drop(&mut self) {
        self.kill_started();
        if std::thread::panicking()
            && let Ok(log) = fs::read_to_string(self.directory().join(LOG))
        {
            eprintln!("--- messages of the started programs\n{log}");
        }
    }
}

/// Returns the settings for the first line of a recording.
fn settings(setup: &Value, directory: &Path, modules: &Path) -> Settings {
    let nodes = setup["nodes"].as_u64().unwrap().try_into().unwrap();
    let mut settings = Settings { nodes, http: true, ..Settings::default() };
    settings.module = setup["module"].as_str().unwrap().to_owned();
    if settings.module.ends_with(".wasm") {
        settings.module = modules.join(&settings.module).display().to_string();
    }
    if let Some(keys) = setup.get("users") {
        let file = directory.join("keys.json");
        fs::write(&file, keys.to_string()).unwrap();
        settings.secure = true;
        settings.tables = format!(
            "[users]\nissuer = 'https://login.example'\naudience = 'orders'\n\
             claims = ['role']\nkeys = {file:?}"
        );
    }
    settings.data = setup.get("data").map(|_| directory.to_owned());
    settings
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
