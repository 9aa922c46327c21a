//! Replays a recording against real nodes, and compares the answers with those that a release gave.
//!
//! `cargo xtask freeze` makes the recordings. Each is a file of JSON lines. The first line describes the setup:
//!
//! | field | meaning |
//! |---|---|
//! | `nodes` | the number of nodes. With 0, the steps configure and start their own |
//! | `module` | the module that the nodes run |
//! | `users` | a JWK set. With it, the nodes have identities and accept the tokens of users |
//! | `postgres` | if true, PostgreSQL runs at the URL `$DATABASE`, with the content of `database.sql` if `data` has that file |
//! | `data` | an archive with the data directories on which the nodes start |
//! | `saved` | the first values of variables. `$NAME` in a step is replaced by the value of the variable |
//! | `ports` | names of variables that each get a free port, as `$PORT` always does |
//!
//! `$LEADER` and `$FOLLOWER` are the ids of two nodes at the start.
//!
//! Each other line is a step, and has one of these fields:
//!
//! | field | action |
//! |---|---|
//! | `run` | runs the CLI with these arguments. With `lines`, stops it after that many lines of output |
//! | `start`, `stop` | starts the CLI with these arguments in the background, or kills the one that has them |
//! | `admin`, `http` | sends this method and path to the leader's admin API or HTTP API |
//! | `sql` | runs this statement in PostgreSQL. The answer is the text of its rows, and the code is 1 after an error |
//! | `write` | writes `text` to this file |
//! | `read` | waits for this file, and reads it into the variable that `as` names |
//! | `kill` | kills the nodes with these ids |
//!
//! A request can have `headers`, and a `body` or a `file`, as the released CLI sends them. With `follower` or
//! `address`, it goes there instead of to the leader. With an `identity`, it uses TLS.
//!
//! A step `run`, `admin`, `http` or `sql` also says what to expect:
//!
//! | field | meaning |
//! |---|---|
//! | `code` | the exit code or the HTTP status |
//! | `answer` | the recorded answer. The new one must keep its fields and their types |
//! | `exact` | a JSON pointer to a part of the answer that must keep its values too |
//! | `save` | maps variables to JSON pointers into the answer, for later steps |
//! | `waits` | if true, the step is repeated until its answer is as expected |

#![allow(clippy::unwrap_used, reason = "a step that fails panics, as a test does")]

use std::fs::{self, File};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use quorate_cluster::processes::http::Request;
use quorate_protocol::NodeId;
use serde_json::{Value, json};
use tempfile::TempDir;

use super::comparison::{families, has_values_of, missing};
use super::corrections::correct;
use super::{MODULES, unpack};
use crate::postgres::Postgres;
use crate::tls::operator_client;
use crate::{Cluster, DEADLINE, Settings, free_ports, quorate, succeed, wait_for};

/// The file in the working directory that collects the standard error of background programs.
const LOG: &str = "started.log";

/// The file in the working directory with a dump of the database.
const DUMP: &str = "database.sql";

/// Parses output as one JSON value, or as an array if it has several lines of JSON. Any other output becomes a string.
fn parse(text: &str) -> Value {
    if text.is_empty() {
        return text.into();
    }
    if let Ok(value) = serde_json::from_str::<Value>(text) {
        return value;
    }
    let lines: Result<Value, _> = text.lines().map(serde_json::from_str::<Value>).collect();
    lines.unwrap_or_else(|_| text.into())
}

/// The result of a command or a request.
struct Reply {
    /// The exit code or the HTTP status. A request that reached nobody has 0.
    code: i32,
    answer: Value,
}

/// Runs the steps of one recording.
#[derive(Debug)]
pub struct Replay {
    /// `None` if the steps start their own nodes.
    cluster: Option<Cluster>,
    postgres: Option<Postgres>,
    /// The CLI, if it is not this build.
    binary: Option<PathBuf>,
    /// The working directory of the CLI. It has the modules of the release in `released/`.
    directory: TempDir,
    /// The name and the value of each variable, newest first.
    saved: Vec<(String, String)>,
    /// Event streams, which stay open for later steps.
    streams: Vec<BufReader<TcpStream>>,
    /// The background programs, each with the arguments of its `start` step.
    started: Vec<(String, Child)>,
}

impl Replay {
    /// Checks each step of a recording with this build.
    pub async fn check_all(recording: &Path) {
        let text = fs::read_to_string(recording).unwrap();
        let (setup, steps) = text.split_once('\n').unwrap();
        let mut replay = Self::start(&parse(setup), recording, None).await;
        for step in steps.lines() {
            replay.check(step, recording).await;
        }
    }

    /// Prepares the working directory, and starts the nodes that `setup`, the first line of a recording, asks for.
    /// `binary` is the `quorate` to run, by default this build.
    pub async fn start(setup: &Value, recording: &Path, binary: Option<PathBuf>) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let modules = directory.path().join("released");
        provide_modules(recording, &modules);
        write_module_copies(&modules, directory.path());
        if let Some(archive) = setup["data"].as_str() {
            unpack(&recording.with_file_name(archive), directory.path()).unwrap();
        }

        let mut saved = first_variables(setup);
        let mut cluster = None;
        if setup["nodes"] != 0 {
            let settings = settings(setup, directory.path(), &modules);
            let settings = Settings { binary: binary.clone(), ..settings };
            let running = cluster.insert(Cluster::start_with(settings).await.unwrap());
            saved.push(("LEADER".to_owned(), running.wait_for_leader().await.unwrap().to_string()));
            if setup["nodes"] != 1 {
                saved.push(("FOLLOWER".to_owned(), running.follower().await.unwrap().to_string()));
            }
        }
        let mut postgres = None;
        if setup["postgres"] == true {
            let server = postgres.insert(start_postgres(&directory.path().join(DUMP)).await);
            saved.push(("DATABASE".to_owned(), server.url()));
        }
        Self {
            cluster,
            postgres,
            binary,
            directory,
            saved,
            streams: Vec::new(),
            started: Vec::new(),
        }
    }

    /// Writes `database.sql` into the working directory, if the recording has a database.
    pub fn dump_database(&self) {
        if let Some(postgres) = &self.postgres {
            succeed(postgres.client("pg_dump").arg("--file").arg(self.directory().join(DUMP)));
        }
    }

    /// Returns the working directory of the steps.
    #[must_use]
    pub fn directory(&self) -> &Path {
        self.directory.path()
    }

    /// Returns the value for `$NAME`.
    #[must_use]
    pub fn saved(&self, name: &str) -> Option<&str> {
        self.saved.iter().find(|(other, _)| other == name).map(|(_, value)| value.as_str())
    }

    /// Runs the step in `line`, and returns its answer if it has one. `recording` only names the file in a panic.
    ///
    /// # Panics
    /// Panics if the answer lacks a part of the recorded one.
    pub async fn check(&mut self, line: &str, recording: &Path) -> Option<Value> {
        let step = self.parse_step(line);
        self.run_without_answer(&step).await;

        // Only these steps have an answer, so all others return here.
        let request =
            ["run", "admin", "http", "sql"].iter().find_map(|name| step[name].as_str())?;
        let (answer, problems) = self.ask_or_wait(&step).await;
        assert!(problems.is_empty(), "{}, {request}: {problems:#?}", recording.display());

        for (name, pointer) in step["save"].as_object().into_iter().flatten() {
            let value = answer.pointer(pointer.as_str().unwrap()).and_then(Value::as_str);
            let value = value.unwrap_or_else(|| panic!("{request}: no {pointer} in {answer}"));
            self.saved.insert(0, (name.clone(), value.to_owned()));
        }
        Some(answer)
    }

    /// Parses a step, with the current values of its variables.
    fn parse_step(&self, line: &str) -> Value {
        // A few recorded answers were wrong.
        let mut line = correct(line);
        for (name, value) in &self.saved {
            line = line.replace(&format!("${name}"), value);
        }
        parse(&line)
    }

    /// Runs a step `write`, `read`, `start`, `stop` or `kill`. Does nothing for other steps.
    async fn run_without_answer(&mut self, step: &Value) {
        if let Some(file) = step["write"].as_str() {
            fs::write(self.directory().join(file), step["text"].as_str().unwrap()).unwrap();
        } else if let Some(file) = step["read"].as_str() {
            let path = self.directory().join(file);
            let text = wait_for(file, async || fs::read_to_string(&path).ok()).await.unwrap();
            let variable = step["as"].as_str().unwrap();
            self.saved.insert(0, (variable.to_owned(), text.trim().to_owned()));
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
    }

    /// Kills all background programs.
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

    /// Returns the CLI with these space-separated arguments, and with output in JSON.
    fn command(&self, arguments: &str) -> Command {
        let words: Vec<&str> =
            ["-o", "json", "--yes"].into_iter().chain(arguments.split(' ')).collect();
        let mut command = match &self.cluster {
            Some(cluster) => cluster.quorate_command(&[]),
            None => self.binary.as_ref().map_or_else(quorate, Command::new),
        };
        // An import keeps its journal in this directory.
        command.args(words).env("XDG_STATE_HOME", self.directory());
        command.current_dir(self.directory()).stdin(Stdio::null());
        command
    }

    /// Runs the CLI with `arguments` until it exits. Without output, the answer is its standard error.
    fn run_to_end(&self, arguments: &str) -> Reply {
        let output = self.command(arguments).output().unwrap();
        let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
        let code = output.status.code().unwrap();
        Reply { code, answer: parse(&String::from_utf8(text).unwrap()) }
    }

    /// Runs the CLI with `arguments`, and kills it once it has printed `lines` lines.
    fn run_for_lines(&self, arguments: &str, lines: u64) -> Reply {
        let mut command = self.command(arguments);
        // A thread reads the output, so that waiting for a line can time out.
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        let (sender, receiver) = std::sync::mpsc::channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        let printed = (0..lines).map_while(|_| receiver.recv_timeout(DEADLINE).ok());
        let answer: Value = printed.map(|line| parse(&line)).collect();
        child.kill().unwrap();
        child.wait().unwrap();
        // A killed program has no exit code, so it counts as a success.
        Reply { code: 0, answer }
    }

    fn run_sql(&self, statement: &str) -> Reply {
        let postgres = self.postgres.as_ref().expect("the recording has a database");
        match postgres.try_sql(statement) {
            Ok(rows) => Reply { code: 0, answer: rows.into() },
            Err(error) => Reply { code: 1, answer: error.into() },
        }
    }

    /// Sends the request of a step `admin` or `http`.
    async fn request(&mut self, step: &Value) -> Reply {
        let line = step["admin"].as_str().or_else(|| step["http"].as_str()).unwrap();
        let address = match step["address"].as_str() {
            Some(address) => address.parse().unwrap(),
            None => self.address_of_node(step).await,
        };
        if let Some(identity) = step["identity"].as_str() {
            let client = operator_client(&self.directory().join(identity)).unwrap();
            let (method, path) = line.split_once(' ').unwrap();
            let body = step["body"].as_str().unwrap_or_default();
            // A node may not listen yet. The default is then the code 0, and an empty answer.
            let (status, body) = client
                .send(address, Request { method, ..Request::post(path, body) })
                .await
                .unwrap_or_default();
            return Reply { code: status.into(), answer: parse(&body) };
        }
        self.request_without_tls(step, line, address)
    }

    /// Sends a request over plain HTTP/1.0. `line` has its method and path. Of an event stream, reads the first event.
    fn request_without_tls(&mut self, step: &Value, line: &str, address: SocketAddr) -> Reply {
        let body = match step["file"].as_str() {
            Some(file) => fs::read(self.directory().join(file)).unwrap(),
            None => step["body"].as_str().unwrap_or_default().into(),
        };
        let headers = step["headers"].as_str().unwrap_or_default();
        let length = body.len();
        let head = format!(
            "{line} HTTP/1.0\r\nHost: {address}\r\n{headers}Content-Length: {length}\r\n\r\n"
        );
        // A program may not listen yet.
        let Ok(mut stream) = TcpStream::connect(address) else {
            return Reply { code: 0, answer: Value::Null };
        };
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
            // `families` turns the text of the metrics into JSON with their names, types and labels, but no values.
            if line == "GET /metrics" { families(&body) } else { parse(&body) }
        };
        // The headers are recorded only for the HTTP API, and not for the admin API.
        let answer =
            if step["http"].is_null() { body } else { json!({ "headers": headers, "body": body }) };
        let code = status.split(' ').nth(1).unwrap().parse().unwrap();
        Reply { code, answer }
    }

    /// Returns the address of the admin API or the HTTP API of the node that a step is for.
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

    /// Like [`Self::ask`], but repeats a step with `waits` until its answer is as expected. After a timeout, returns
    /// the last answer and its problems.
    async fn ask_or_wait(&mut self, step: &Value) -> (Value, Vec<String>) {
        let (mut answer, mut problems) = self.ask(step).await;
        if step["waits"] == true && !problems.is_empty() {
            let repeat = async || {
                (answer, problems) = self.ask(step).await;
                problems.is_empty().then_some(())
            };
            let _ = wait_for("the answer is complete", repeat).await;
        }
        (answer, problems)
    }

    /// Runs a step with an answer once. Returns its answer, and how that differs from the recorded one.
    async fn ask(&mut self, step: &Value) -> (Value, Vec<String>) {
        let reply = match (step["run"].as_str(), step["lines"].as_u64()) {
            (Some(arguments), Some(lines)) => self.run_for_lines(arguments, lines),
            (Some(arguments), None) => self.run_to_end(arguments),
            (None, _) => match step["sql"].as_str() {
                Some(statement) => self.run_sql(statement),
                None => self.request(step).await,
            },
        };
        let problems = differences(step, &reply);
        (reply.answer, problems)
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

/// Returns a sentence for each way in which `reply` differs from what `step` expects.
fn differences(step: &Value, reply: &Reply) -> Vec<String> {
    let Reply { code, answer } = reply;
    let mut problems = missing(&step["answer"], answer, "");
    if !has_exact_values(step, answer) {
        problems.push(format!("{answer} instead of {}", step["answer"]));
    }
    if step["code"] != *code {
        problems.insert(0, format!("code {code} instead of {}: {answer}", step["code"]));
    }
    problems
}

/// Returns true if the part of `answer` that the step's field `exact` names has the recorded values, or if no such part
/// is recorded.
fn has_exact_values(step: &Value, answer: &Value) -> bool {
    let Some(pointer) = step["exact"].as_str() else { return true };
    let Some(recorded_answer) = step.get("answer") else { return true };
    let Some(recorded) = recorded_answer.pointer(pointer) else { return true };
    answer.pointer(pointer).is_some_and(|found| has_values_of(recorded, found))
}

/// Creates the directory `modules`, with the modules of the release that has made `recording`.
fn provide_modules(recording: &Path, modules: &Path) {
    let archive = recording.with_file_name(MODULES);
    if archive.exists() {
        fs::create_dir(modules).unwrap();
        unpack(&archive, modules).unwrap();
    } else {
        symlink(recording.with_file_name("modules"), modules).unwrap();
    }
}

/// Writes `a.wasm`, `b.wasm` and `c.wasm` into `directory`, for steps that need several modules. They are copies of one
/// module with different hashes: each ends with an empty custom section that has its name.
fn write_module_copies(modules: &Path, directory: &Path) {
    let code = fs::read(modules.join("counter-c.wasm")).unwrap();
    for name in ['a', 'b', 'c'] {
        // The id of a custom section, its size, the length of its name, and the name.
        let section = [0, 2, 1, name as u8];
        let code = [&code[..], &section[..]].concat();
        fs::write(directory.join(format!("{name}.wasm")), code).unwrap();
    }
}

/// Starts PostgreSQL, and restores `dump` if that file exists.
async fn start_postgres(dump: &Path) -> Postgres {
    let postgres = Postgres::start().await;
    if dump.exists() {
        let options = ["--no-psqlrc", "--set=ON_ERROR_STOP=1", "--file"];
        succeed(postgres.client("psql").args(options).arg(dump));
    }
    postgres
}

/// Returns the names and values of the variables that the first line of a recording defines.
fn first_variables(setup: &Value) -> Vec<(String, String)> {
    let mut variables = Vec::new();
    if let Some(saved) = setup["saved"].as_object() {
        for (name, value) in saved {
            variables.push((name.clone(), value.as_str().unwrap().to_owned()));
        }
    }

    let mut port_names = vec!["PORT"];
    if let Some(names) = setup["ports"].as_array() {
        port_names.extend(names.iter().filter_map(Value::as_str));
    }
    for (name, port) in port_names.into_iter().zip(free_ports()..) {
        variables.push((name.to_owned(), port.to_string()));
    }
    variables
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
