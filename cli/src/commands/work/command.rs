//! The user's command for a job: it reads the payload, and writes the result.
//!
//! The command has its own process group. So Ctrl-C in a terminal reaches only the worker, and the
//! worker can kill all processes that the command has started.

use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;

use super::job::Job;
use crate::error::{CliError, Result};

/// Longest result that the worker reads. The module accepts less if JSON must escape characters.
const RESULT_BYTES_MAX: u64 = 256 << 10;
/// Time for a command to end after SIGTERM.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) enum CommandResult {
    /// The exit code was 0. Contains the output.
    Succeeded(String),
    /// The work is done, but its output cannot be read. Contains the reason.
    Unreadable(String),
    /// Contains the reason.
    Failed(String),
    /// The job is not tried again. Contains the reason.
    GivenUp(String),
    /// The worker stopped before the command had ended.
    Stopped,
}

enum OutputError {
    TooLong,
    Unreadable(io::Error),
}

/// Runs `exec` for `job`. If the future is dropped, the command is killed. Too much output kills it too,
/// unless `is_output_ignored` returns true.
pub(super) async fn run(
    exec: &str,
    job: &Job,
    is_output_ignored: impl Future<Output = bool>,
    mut stopped: watch::Receiver<()>,
) -> Result<CommandResult> {
    let mut child = spawn(exec, job)?;
    let group = ProcessGroup::of(&child);
    let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(CliError::host("a command was started without pipes"));
    };
    let payload = job.text();
    let finished = async {
        let (output, ()) = tokio::join!(read(stdout, is_output_ignored), write(stdin, &payload));
        if output.is_err() {
            // The command may wait until someone reads the rest of its output.
            group.signal(Signal::KILL);
        }
        let status = child.wait().await;
        group.has_ended.store(true, Ordering::Relaxed);
        (output, status)
    };
    tokio::pin!(finished);
    let (output, status) = tokio::select! {
        finished = &mut finished => finished,
        _ = stopped.changed() => {
            group.signal(Signal::TERM);
            match tokio::time::timeout(TERMINATION_TIMEOUT, finished).await {
                Ok((Ok(output), Ok(status))) if status.success() => (Ok(output), Ok(status)),
                _ => return Ok(CommandResult::Stopped),
            }
        }
    };
    let status =
        status.map_err(|error| CliError::host(format!("cannot wait for a command: {error}")))?;
    Ok(result(output, status))
}

fn spawn(exec: &str, job: &Job) -> Result<Child> {
    let (name, version) = job.capability.split_once('=').unwrap_or((&job.capability, ""));
    Command::new("sh")
        .arg("-c")
        .arg(exec)
        .env("QUORATE_JOB", job.id.to_string())
        .envs(job.key.iter().map(|key| ("QUORATE_JOB_KEY", key)))
        .envs(job.partition.map(|partition| ("QUORATE_JOB_PARTITION", partition.to_string())))
        .env("QUORATE_ATTEMPT", job.attempt.to_string())
        .env("QUORATE_CAPABILITY", name)
        .env("QUORATE_VERSION", version)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()
        .map_err(|error| CliError::host(format!("cannot run sh: {error}")))
}

async fn write(mut stdin: ChildStdin, payload: &str) {
    // A command need not read its input.
    if let Err(error) = stdin.write_all(payload.as_bytes()).await
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        tracing::warn!("cannot write a payload to the command: {error}");
    }
}

async fn read(
    stdout: ChildStdout,
    is_ignored: impl Future<Output = bool>,
) -> Result<Vec<u8>, OutputError> {
    let mut output = Vec::new();
    let mut stdout = stdout.take(RESULT_BYTES_MAX + 1);
    stdout.read_to_end(&mut output).await.map_err(OutputError::Unreadable)?;
    if output.len() as u64 <= RESULT_BYTES_MAX {
        return Ok(output);
    }
    if !is_ignored.await {
        return Err(OutputError::TooLong);
    }
    let rest = tokio::io::copy(stdout.get_mut(), &mut tokio::io::sink()).await;
    rest.map(|_| Vec::new()).map_err(OutputError::Unreadable)
}

fn result(output: Result<Vec<u8>, OutputError>, status: ExitStatus) -> CommandResult {
    let output = match output {
        Ok(output) => output,
        Err(OutputError::TooLong) => {
            let text = format!("the output is longer than {RESULT_BYTES_MAX} bytes");
            return CommandResult::Failed(text);
        }
        Err(OutputError::Unreadable(error)) => {
            return CommandResult::Failed(format!("cannot read the output: {error}"));
        }
    };
    match (status.code(), status.signal()) {
        (Some(0), _) => match String::from_utf8(output) {
            Ok(result) => CommandResult::Succeeded(result),
            Err(_) => CommandResult::Unreadable("the output is not UTF-8".to_owned()),
        },
        (Some(code), _) => CommandResult::Failed(format!("exit code {code}")),
        (None, Some(signal)) => CommandResult::Failed(format!("ended by signal {signal}")),
        (None, None) => CommandResult::Failed(status.to_string()),
    }
}

/// A command and all processes that it has started. Dropping this kills them.
struct ProcessGroup {
    leader: Option<Pid>,
    /// After the end, the system may give the id to another process.
    has_ended: AtomicBool,
}

impl ProcessGroup {
    fn of(child: &Child) -> Self {
        let id = child.id().and_then(|id| i32::try_from(id).ok());
        Self { leader: id.and_then(Pid::from_raw), has_ended: AtomicBool::new(false) }
    }

    fn signal(&self, signal: Signal) {
        if let Some(leader) = self.leader
            && !self.has_ended.load(Ordering::Relaxed)
        {
            // Fails if the processes have ended.
            let _ = kill_process_group(leader, signal);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
    }
}
