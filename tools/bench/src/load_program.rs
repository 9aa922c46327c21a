//! Runs a load generator in a child process, such as the programs in `clients/` and `peers/`.
//!
//! All load programs follow the same protocol:
//!
//! - Their last four arguments are the fields of a [`Job`]: the server's address, the kind of work, the number of
//!   loops that call at the same time, and the number of keys or accounts.
//! - They answer each line on standard input with a [`Tally`] of the calls since the last one, as one line of JSON.
//! - They stop their loops and exit when standard input is closed.

use std::ffi::OsString;
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{Child, ChildStdout, Command};
use tokio::task::JoinHandle;

use crate::driver::WARM_UP;
use crate::loops::{Job, Tally};
use crate::name;

/// The command line of a load program.
pub(crate) struct LoadProgram {
    program: OsString,
    /// Comes before the job: the script for an interpreter, or the name of the system for `peers/`.
    first_argument: OsString,
    /// Time under load until the program runs at full speed.
    pub(crate) warm_up: Duration,
}

impl LoadProgram {
    pub(crate) fn new(program: impl Into<OsString>, first_argument: impl Into<OsString>) -> Self {
        Self { program: program.into(), first_argument: first_argument.into(), warm_up: WARM_UP }
    }

    /// Returns the command line without a job.
    pub(crate) fn command(&self) -> std::process::Command {
        let mut command = std::process::Command::new(&self.program);
        command.arg(&self.first_argument);
        command
    }

    pub(crate) fn start(&self, job: &Job) -> Result<LoadProcess> {
        let mut command = Command::from(self.command());
        command.arg(&job.address).arg(name(job.work));
        command.arg(job.in_flight.to_string()).arg(job.size.to_string());
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let child = command.kill_on_drop(true).spawn();
        let mut child = child.with_context(|| format!("run {}", self.program.display()))?;

        let reports = BufReader::new(child.stdout.take().context("no output")?);
        let mut stderr = child.stderr.take().context("no error output")?;
        let errors = tokio::spawn(async move {
            let mut errors = String::new();
            stderr.read_to_string(&mut errors).await.map(|_| errors)
        });
        Ok(LoadProcess { id: child.id().context("no process id")?, child, reports, errors })
    }
}

/// A running load program. Dropping this value kills it.
pub(crate) struct LoadProcess {
    /// The process id.
    pub(crate) id: u32,
    child: Child,
    reports: BufReader<ChildStdout>,
    /// Collects standard error, for the message if the program fails.
    errors: JoinHandle<std::io::Result<String>>,
}

impl LoadProcess {
    /// Returns the calls that have ended since the last time.
    pub(crate) async fn take(&mut self) -> Result<Tally> {
        let stdin = self.child.stdin.as_mut().context("no input")?;
        let asked = stdin.write_all(b"\n").await;
        let mut line = String::new();
        if asked.is_err() || self.reports.read_line(&mut line).await? == 0 {
            self.wait().await?;
            bail!("the load program has ended");
        }
        serde_json::from_str(&line).context("read a report of the load program")
    }

    pub(crate) async fn finish(mut self) -> Result<()> {
        self.wait().await
    }

    /// Waits until the process has exited. `Child::wait` closes its standard input first, which tells it to stop.
    async fn wait(&mut self) -> Result<()> {
        let status = self.child.wait().await?;
        let errors = (&mut self.errors).await??;
        ensure!(status.success(), "the load program has failed ({status}):\n{errors}");
        Ok(())
    }
}
