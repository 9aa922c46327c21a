//! Runs the worker of a project, and shows its output. A worker is a client program that does the module's jobs.
//!
//! Each cluster has its own worker process, which first starts after a build that names a worker has been deployed.
//! It is restarted when one of its files is saved, or when a build names different files. A worker that ends by itself
//! stays stopped until then.

use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use quorate_operator::escape::one_line;
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::json;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;
use tokio::time::timeout;

use super::build::Build;
use super::plan::ClusterPlan;
use super::sources::Sources;
use crate::error::Result;
use crate::typescript::NODE;

/// Time for a worker to finish its jobs after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// In the directory of a worker, files with these extensions are watched.
const EXTENSIONS: &[&str] = &["ts", "mts", "js", "mjs", "py", "rs", "sh"];
/// Runs a worker in TypeScript with the project's esbuild.
const BUNDLE_AND_RUN: &str = include_str!("worker.cjs");

#[derive(Clone, PartialEq, Eq)]
struct WorkerFiles {
    main: PathBuf,
    /// The generated clients, which the worker may import.
    clients: Vec<PathBuf>,
}

impl WorkerFiles {
    /// Returns the files whose change restarts the worker: the main file, its directory, and the clients.
    fn sources(&self) -> Sources {
        let mut paths = vec![self.main.clone()];
        paths.extend_from_slice(&self.clients);
        // The leading dot gives a bare file name a directory.
        if let Some(directory) = Path::new(".").join(&self.main).parent() {
            paths.push(directory.to_owned());
        }
        Sources { paths, extensions: EXTENSIONS }
    }
}

/// Tells the workers of one service which program the deployed build names, if any.
#[derive(Default)]
pub(super) struct WorkerProgram(watch::Sender<Option<WorkerFiles>>);

impl WorkerProgram {
    /// Restarts the workers if the files that `build` names differ from those of the last build.
    pub(super) fn update(&self, build: &Build) {
        let files =
            build.worker.clone().map(|main| WorkerFiles { main, clients: build.clients.clone() });
        let is_changed = *self.0.borrow() != files;
        if is_changed {
            self.0.send_replace(files);
        }
    }
}

/// The worker of one cluster.
pub(super) struct Worker<'a> {
    plan: &'a ClusterPlan,
    program: &'a WorkerProgram,
    process: Option<WorkerProcess>,
}

struct WorkerProcess {
    child: Child,
    /// The process group that the child leads. It is kept here because `Child` forgets its id when it ends, while its
    /// own children may live on.
    group: Option<Pid>,
}

impl<'a> Worker<'a> {
    pub(super) fn new(plan: &'a ClusterPlan, program: &'a WorkerProgram) -> Self {
        Self { plan, program, process: None }
    }

    /// Starts and restarts the worker. Returns only if the output is closed. Call [`Self::stop`] after dropping the
    /// future.
    pub(super) async fn keep_running(&mut self) -> Result<()> {
        let mut program = self.program.0.subscribe();
        loop {
            let files = program.borrow_and_update().clone();
            // No deployed build names a worker, so wait for one that does.
            let Some(files) = files else {
                // This cannot fail, because `self.program` is the sender.
                let _ = program.changed().await;
                continue;
            };
            let sources = files.sources();
            let state_at_start = sources.state();
            tokio::select! {
                Err(error) = self.run_once(&files.main) => return Err(error),
                () = sources.wait_for_change(&state_at_start) => {
                    sources.settle(&state_at_start).await;
                }
                _ = program.changed() => {}
            }
            self.stop().await;
        }
    }

    /// Runs the worker until it ends, reports that, and then waits forever. Returns only if the output is closed.
    async fn run_once(&mut self, main: &Path) -> Result<()> {
        let name = main.strip_prefix(".").unwrap_or(main).display();
        let prefix = self.plan.prefix.clone();
        let event = json!({ "event": "worker-starting", "file": name.to_string() });
        self.plan.announce(event, &format!("starting the worker {name}"))?;
        let outcome = match self.start_and_wait(main).await {
            Ok(status) => format!("the worker has ended ({status})"),
            Err(error) => format!("cannot run the worker {name}: {error}"),
        };
        eprintln!("{prefix}{outcome}; waiting for a saved file");
        self.stop().await;
        pending().await
    }

    async fn start_and_wait(&mut self, main: &Path) -> io::Result<ExitStatus> {
        let mut child = interpreter_for(main)?
            .arg(std::path::absolute(main)?)
            .current_dir(&self.plan.project)
            // The worker must reach this cluster, whatever the user's shell has chosen.
            .env_remove("QUORATE_SERVICE")
            .env("QUORATE_URL", self.plan.http_url())
            // Each partition has a worker. This variable, such as `2 of 4`, tells its generated client that the URL
            // leads to one partition, and not to the whole service.
            .env(
                "QUORATE_PLACE",
                format!("{} of {}", self.plan.place.partition, self.plan.place.count),
            )
            .env("QUORATE_ENDPOINTS", self.plan.addresses().endpoint_list().join(","))
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        tokio::spawn(print_lines(child.stdout.take(), self.plan.clone()));
        tokio::spawn(print_lines(child.stderr.take(), self.plan.clone()));
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        let process = self.process.insert(WorkerProcess { child, group });
        process.child.wait().await
    }

    /// Lets the worker finish its jobs, and then kills what is left of its processes.
    pub(super) async fn stop(&mut self) {
        if let Some(WorkerProcess { child, group: Some(group) }) = &mut self.process {
            // Sending a signal fails if all processes have already ended.
            let _ = kill_process_group(*group, Signal::TERM);
            let _ = timeout(STOP_TIMEOUT, child.wait()).await;
            let _ = kill_process_group(*group, Signal::KILL);
        }
        self.process = None;
    }
}

/// Returns the command that runs a file with this extension. The caller appends the file.
fn interpreter_for(main: &Path) -> io::Result<Command> {
    let command = |program: &str, options: &[&str]| {
        let mut command = Command::new(program);
        command.args(options);
        command
    };
    match main.extension().and_then(|extension| extension.to_str()) {
        Some("ts" | "mts") => Ok(command(NODE, &["--enable-source-maps", "-e", BUNDLE_AND_RUN])),
        Some("js" | "mjs") => Ok(command(NODE, &[])),
        // Without `-u`, Python would buffer its output to a pipe.
        Some("py") => Ok(command("python3", &["-u"])),
        Some("sh") => Ok(command("sh", &[])),
        _ => Err(io::Error::other("its name must end with .ts, .js, .py or .sh")),
    }
}

async fn print_lines(output: Option<impl AsyncRead + Unpin>, plan: ClusterPlan) {
    let Some(output) = output else { return };
    let mut lines = BufReader::new(output).split(b'\n');
    while let Ok(Some(bytes)) = lines.next_segment().await {
        let line = one_line(String::from_utf8_lossy(&bytes).trim_end());
        // If the output is closed, the loop of `--watch` notices that and ends the command.
        let _ = plan
            .announce(json!({ "event": "worker-log", "text": line }), &format!("worker {line}"));
    }
}
