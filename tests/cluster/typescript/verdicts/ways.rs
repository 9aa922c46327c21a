//! The ways to replace a module. Each returns the names of the objections for which it was refused.

use std::io::{BufReader, Lines, Write as _};
use std::process::{ChildStdout, Command, Stdio};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use quorate_cluster::Cluster;
use quorate_tests::{Process, quorate, succeed};
use serde_json::{Value, json};

use crate::interop::environment::Environment;
use crate::typescript::project::{Project, run};

const PATIENCE: Duration = Duration::from_secs(300);

#[derive(Clone, Copy)]
pub(super) enum Step<'a> {
    Deploy(&'a str),
    RollBack,
}

/// Returns the names in the JSON of a refusal.
fn names_in(answer: &Value) -> Vec<String> {
    let objections = answer["error"]["objections"].as_array();
    let objections = objections.unwrap_or_else(|| panic!("this has no objections: {answer}"));
    objections.iter().map(|objection| objection["name"].as_str().unwrap().to_owned()).collect()
}

/// A cluster, as the CLI reaches it.
pub(super) struct Target {
    endpoints: String,
}

impl Target {
    pub(super) fn new(endpoints: &[String]) -> Self {
        Self { endpoints: endpoints.join(",") }
    }

    fn command(&self, arguments: &[&str]) -> Command {
        let mut command = quorate();
        command.args(["--endpoints", &self.endpoints, "--timeout=5m"]).args(arguments);
        command
    }

    /// Returns the output, or the names of the objections.
    pub(super) fn run(&self, arguments: &[&str]) -> Result<Value, Vec<String>> {
        let output = self.command(arguments).arg("--output=json").output().unwrap();
        if output.status.success() {
            return Ok(serde_json::from_slice(&output.stdout).unwrap());
        }
        let errors = String::from_utf8_lossy(&output.stderr);
        Err(names_in(&serde_json::from_str(errors.lines().last().unwrap()).unwrap()))
    }

    pub(super) fn active(&self) -> Value {
        self.run(&["module", "list"]).unwrap()["active"].take()
    }

    /// Only a module that is not active is reinstalled, so another one goes first.
    pub(super) fn reinstall(&self, file: &str) {
        let other = concat!(env!("CARGO_MANIFEST_DIR"), "/../modules/prebuilt/kv.wasm");
        let reinstall = |file| ["module", "deploy", file, "--mode=reinstall", "--yes"];
        // This is refused in a new cluster, which runs kv already.
        self.command(&reinstall(other)).output().unwrap();
        self.run(&reinstall(file)).unwrap();
    }
}

/// Passes `--yes`, which must accept nothing of this.
pub(super) fn through_cli(target: &Target, step: Step<'_>, accepted: &[&str]) -> Vec<String> {
    let mut arguments = match step {
        Step::Deploy(file) => vec!["module", "deploy", file, "--yes"],
        Step::RollBack => vec!["module", "rollback", "--yes"],
    };
    arguments.extend(accepted.iter().flat_map(|name| ["--accept", name]));
    target.run(&arguments).err().unwrap_or_default()
}

pub(super) fn through_admin_api(target: &Target, step: Step<'_>, accepted: &[&str]) -> Vec<String> {
    let status = target.run(&["cluster", "status"]).unwrap();
    let admin =
        status["nodes"][0]["members"][0]["admin"].as_str().unwrap_or_else(|| panic!("{status}"));
    let post = |path: &str, body: &str| -> Value {
        let url = format!("http://{admin}/v1/modules{path}");
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--noproxy", "*", "--header", "content-type: application/json"]);
        serde_json::from_str(&run(curl.args(["--data-binary", body, &url])).1).unwrap()
    };
    let hash = match step {
        Step::Deploy(file) => post("", &format!("@{file}"))["hash"].take(),
        Step::RollBack => target.run(&["module", "list"]).unwrap()["previous"].take(),
    };
    let options = json!({ "wait-ms": 30_000, "accept": accepted }).to_string();
    let answer = post(&format!("/{}/activate", hash.as_str().unwrap()), &options);
    if answer["outcome"] == "activated" { Vec::new() } else { names_in(&answer) }
}

pub(super) async fn through_test_cluster(
    cluster: &mut Cluster,
    step: Step<'_>,
    accepted: &[&str],
) -> Vec<String> {
    accepted.iter().for_each(|name| cluster.accept_change(name));
    let result = match step {
        Step::Deploy(file) => cluster.upgrade(std::path::Path::new(file)).await,
        Step::RollBack => cluster.rollback().await,
    };
    let Err(refusal) = result else { return Vec::new() };
    let text = refusal.to_string();
    let options = text.lines().find_map(|line| line.split_once("repeat the command with "));
    // The shell reads the options as it would from a person.
    let script = format!("printf '%s\\n' {}", options.unwrap_or_else(|| panic!("{text}")).1);
    let words = succeed(Command::new("sh").args(["-c", &script]));
    words.lines().filter(|word| *word != "--accept").map(str::to_owned).collect()
}

/// The console in Chromium, which `console/verdicts.js` uses.
pub(super) struct Browser {
    script: Process,
    answers: Lines<BufReader<ChildStdout>>,
    _console: Process,
}

impl Browser {
    pub(super) fn start(target: &Target) -> Self {
        let (console, mut output) =
            Process::with_output(&mut target.command(&["console", "--port=0"]));
        let announced = output.next().unwrap().unwrap();
        let mut command = Environment::browser().command();
        command.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cluster/console/verdicts.js"));
        command.arg(announced.trim().strip_prefix("console ").unwrap()).stdin(Stdio::piped());
        let (script, answers) = Process::with_output(&mut command);
        Self { script, answers, _console: console }
    }

    pub(super) fn attempt(&mut self, step: Step<'_>, accepted: &[&str]) -> Vec<String> {
        let file = if let Step::Deploy(file) = step { Some(file) } else { None };
        let order = json!({ "file": file, "accepted": accepted });
        writeln!(self.script.stdin.as_mut().unwrap(), "{order}").unwrap();
        serde_json::from_str(
            &self.answers.next().expect("the script has printed its error").unwrap(),
        )
        .unwrap()
    }
}

/// `quorate dev --watch`, with a cluster and a project of its own.
pub(super) struct Watch {
    pub(super) target: Target,
    lines: Receiver<String>,
    saves: usize,
    _process: Process,
    project: Project,
}

impl Watch {
    pub(super) fn start(source: &str) -> Self {
        let project = Project::counter();
        project.set_module(source);
        let command =
            project.quorate(&["dev", "--watch", "--nodes=1", "--client-port=0", "--output=json"]);
        let (process, lines) = Process::with_log(command);
        let listening = next_json(&lines, |line| line["event"] == "listening");
        let target =
            Target::new(&serde_json::from_value::<Vec<_>>(listening["endpoints"].clone()).unwrap());
        next_json(&lines, |line| line["event"] == "built");
        Self { target, lines, saves: 0, _process: process, project }
    }

    pub(super) fn save(&mut self, source: &str) -> Vec<String> {
        self.saves += 1;
        self.project.set_module(&format!("{source}// {}\n", self.saves));
        let result =
            next_json(&self.lines, |line| line["event"] == "built" || line["error"].is_object());
        if result["deployed"] == true { Vec::new() } else { names_in(&result) }
    }
}

fn next_json(lines: &Receiver<String>, is_wanted: impl Fn(&Value) -> bool) -> Value {
    loop {
        let line = serde_json::from_str(&lines.recv_timeout(PATIENCE).unwrap()).unwrap_or_default();
        if is_wanted(&line) {
            return line;
        }
    }
}
