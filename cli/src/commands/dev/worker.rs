//! Runs the worker of a project, shows its output, and restarts it when one of its files is saved.

use std::future::pending;
use std::io;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncBufReadExt as _, AsyncRead, BufReader};
use tokio::process::{Child, Command};
use tokio::sync::watch;

use super::layout::ClusterPlan;
use super::sources::Sources;
use super::watch::Build;
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::escape::one_line;
use crate::terminal::output::print;
use crate::typescript::NODE;

/// Time for a worker to finish its jobs after SIGTERM.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
const EXTENSIONS: &[&str] = &["ts", "mts", "js", "mjs", "py", "rs", "sh"];
/// Node.js 20 cannot run TypeScript, so the esbuild of the project converts it.
const BUNDLE_AND_RUN: &str = include_str!("worker.cjs");

/// The main file of the worker, followed by the generated clients. Empty without a worker.
#[derive(Default)]
pub(super) struct WorkerFiles(watch::Sender<Vec<PathBuf>>);

impl WorkerFiles {
    pub(super) fn set(&self, Build { worker, clients, .. }: &Build) {
        let files: Vec<_> =
            worker.iter().flat_map(|main| [main].into_iter().chain(clients)).cloned().collect();
        self.0.send_if_modified(|old| std::mem::replace(old, files.clone()) != files);
    }
}

/// The worker of one cluster.
pub(super) struct Worker {
    directory: PathBuf,
    prefix: String,
    environment: [(&'static str, String); 2],
    /// The process, and the group that it leads.
    running: Option<(Child, Option<Pid>)>,
}

impl Worker {
    pub(super) fn new(
        ClusterPlan { args, prefix, .. }: &ClusterPlan,
        options: &GlobalArgs,
    ) -> Self {
        let url = format!("http://{}", args.http_address(1));
        let endpoints = options.endpoints().join(",");
        Self {
            directory: args.project().to_owned(),
            prefix: prefix.clone(),
            environment: [("QUORATE_URL", url), ("QUORATE_ENDPOINTS", endpoints)],
            running: None,
        }
    }

    /// Returns only if the output is closed. Cancel-safe, and [`Self::stop`] must follow.
    pub(super) async fn keep_running(&mut self, files: &WorkerFiles) -> Result<()> {
        let mut files = files.0.subscribe();
        loop {
            let mut paths = files.borrow_and_update().clone();
            let main = paths.first().map(|main| Path::new(".").join(main));
            paths.extend(main.as_deref().and_then(Path::parent).map(Path::to_owned));
            let sources = Sources { paths, extensions: EXTENSIONS };
            let started = sources.state();
            tokio::select! {
                Err(error) = self.run(main.as_deref()) => return Err(error),
                () = sources.wait_for_change(&started) => drop(sources.settle(&started).await),
                _ = files.changed() => {}
            }
            self.stop().await;
        }
    }

    /// Returns only if the output is closed.
    async fn run(&mut self, main: Option<&Path>) -> Result<()> {
        let Some(main) = main else { return pending().await };
        let name = main.strip_prefix(".").unwrap_or(main).display();
        let prefix = self.prefix.clone();
        print(&format!("{prefix}starting the worker {name}"))?;
        let ended = async { self.start(main)?.wait().await };
        match ended.await {
            Ok(status) => {
                eprintln!("{prefix}the worker has ended ({status}); waiting for a saved file")
            }
            Err(error) => {
                eprintln!("{prefix}cannot run the worker {name}: {error}; waiting for a saved file")
            }
        }
        self.stop().await;
        pending().await
    }

    fn start(&mut self, main: &Path) -> io::Result<&mut Child> {
        let (program, options) = match main.extension().and_then(|it| it.to_str()) {
            Some("ts" | "mts") => (NODE, &["--enable-source-maps", "-e", BUNDLE_AND_RUN][..]),
            Some("js" | "mjs") => (NODE, &[][..]),
            Some("py") => ("python3", &["-u"][..]),
            Some("sh") => ("sh", &[][..]),
            _ => return Err(io::Error::other("its name must end with .ts, .js, .py or .sh")),
        };
        let mut child = Command::new(program)
            .args(options)
            .arg(std::path::absolute(main)?)
            .current_dir(&self.directory)
            .env_remove("QUORATE_SERVICE")
            .envs(self.environment.clone())
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .process_group(0)
            .kill_on_drop(true)
            .spawn()?;
        tokio::spawn(print_lines(child.stdout.take(), self.prefix.clone()));
        tokio::spawn(print_lines(child.stderr.take(), self.prefix.clone()));
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed()));
        Ok(&mut self.running.insert((child, group)).0)
    }

    /// Lets the worker finish its jobs, and then kills what is left of its processes.
    pub(super) async fn stop(&mut self) {
        if let Some((child, Some(group))) = &mut self.running {
            // Both fail if the processes have ended.
            let _ = kill_process_group(*group, Signal::TERM);
            let _ = tokio::time::timeout(STOP_TIMEOUT, child.wait()).await;
            let _ = kill_process_group(*group, Signal::KILL);
        }
        self.running = None;
    }
}

async fn print_lines(output: Option<impl AsyncRead + Unpin>, prefix: String) {
    let Some(output) = output else { return };
    let mut lines = BufReader::new(output).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        // The loop of `--watch` notices a closed output.
        let _ = print(&format!(
            "{prefix}worker {}",
            one_line(String::from_utf8_lossy(&line).trim_end())
        ));
    }
}
