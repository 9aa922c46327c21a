//! Runs the shell command of `--exec` for a job. The command gets the payload on standard input, and
//! its standard output is the result.
//!
//! The command has its own process group. So Ctrl-C in a terminal reaches only the worker, and the
//! worker can kill all processes that the command has started.

use std::future::pending;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, copy, sink};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::sync::watch;

use super::job::Job;
use super::outcome::WorkResult;
use crate::error::{CliError, Result};

/// Maximum size of a result that the worker reads: 256 KiB. The module accepts less if JSON must escape characters.
const RESULT_BYTES_MAX: u64 = 256 << 10;
/// Time for a command to end after SIGTERM.
const TERMINATION_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for the output to end after the command has. A filter such as `tee` may still pass on the last of it, while a
/// process in the background may keep the pipe open for ever.
const OUTPUT_END_TIMEOUT: Duration = Duration::from_secs(2);

/// A command that has ended.
struct EndedCommand {
    output: Result<Vec<u8>, OutputError>,
    status: io::Result<ExitStatus>,
}

impl EndedCommand {
    fn has_succeeded(&self) -> bool {
        self.output.is_ok() && self.status.as_ref().is_ok_and(ExitStatus::success)
    }
}

enum OutputError {
    TooLong,
    Unreadable(io::Error),
}

/// Runs `exec` for `job`. Three things end the command early:
///
/// - This future is dropped. The command is killed.
/// - The output is too long. The command is killed, unless `is_output_ignored` says that the module needs no result.
///   That future is awaited only in this case.
/// - The channel `stopped` is closed, because the worker must stop. The command gets SIGTERM, and its result counts
///   only if it succeeds within [`TERMINATION_TIMEOUT`].
pub(super) async fn run(
    exec: &str,
    job: &Job,
    is_output_ignored: impl Future<Output = bool>,
    mut stopped: watch::Receiver<()>,
) -> Result<WorkResult> {
    let mut child = spawn(exec, job)?;
    let group = ProcessGroup::of(&child);
    let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(CliError::host("a command was started without pipes"));
    };
    let payload = job.payload_text();
    let (alive, exited) = watch::channel(());
    let waiting = async {
        let status = feed_until_exit(&mut child, stdin, &payload).await;
        group.has_ended.store(true, Ordering::Relaxed);
        drop(alive);
        status
    };
    let reading = async {
        let output = collect_output(stdout, job, is_output_ignored, exited).await;
        if output.is_err() {
            // Otherwise the command could block for ever, because nobody reads the rest of its output.
            group.signal(Signal::KILL);
        }
        output
    };
    let running = async {
        let (output, status) = tokio::join!(reading, waiting);
        EndedCommand { output, status }
    };
    tokio::pin!(running);
    let ended = tokio::select! {
        ended = &mut running => ended,
        _ = stopped.changed() => {
            group.signal(Signal::TERM);
            match tokio::time::timeout(TERMINATION_TIMEOUT, running).await {
                Ok(ended) if ended.has_succeeded() => ended,
                _ => return Ok(WorkResult::Stopped),
            }
        }
    };
    match ended.status {
        Ok(status) => Ok(work_result(ended.output, status)),
        Err(error) => Err(CliError::host(format!("cannot wait for a command: {error}"))),
    }
}

fn spawn(exec: &str, job: &Job) -> Result<Child> {
    // A capability is the kind of a job, such as `resize=v1`. It is empty with `quorate work NAME`.
    let (name, version) = job.capability.split_once('=').unwrap_or((&job.capability, ""));
    let mut command = Command::new("sh");
    command
        .arg("-c")
        .arg(exec)
        .env("QUORATE_JOB", job.id.to_string())
        .env("QUORATE_ATTEMPT", job.attempt.to_string())
        .env("QUORATE_CAPABILITY", name)
        .env("QUORATE_VERSION", version)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true);
    if let Some(key) = &job.key {
        command.env("QUORATE_JOB_KEY", key);
    }
    if let Some(partition) = job.partition {
        command.env("QUORATE_JOB_PARTITION", partition.to_string());
    }
    command.spawn().map_err(|error| CliError::host(format!("cannot run sh: {error}")))
}

/// Waits for the command, and passes it the payload meanwhile. A process in the background may keep the input open
/// without reading it, so this does not wait until all is written.
async fn feed_until_exit(
    child: &mut Child,
    stdin: ChildStdin,
    payload: &str,
) -> io::Result<ExitStatus> {
    let writing = async {
        write_input(stdin, payload).await;
        pending().await
    };
    tokio::select! {
        status = child.wait() => status,
        never = writing => never,
    }
}

async fn write_input(mut stdin: ChildStdin, payload: &str) {
    // A command need not read its input.
    if let Err(error) = stdin.write_all(payload.as_bytes()).await
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        tracing::warn!("cannot write a payload to the command: {error}");
    }
}

/// Returns the output once it has ended, or [`OUTPUT_END_TIMEOUT`] after the channel `exited` is closed.
async fn collect_output(
    mut stdout: ChildStdout,
    job: &Job,
    is_ignored: impl Future<Output = bool>,
    exited: watch::Receiver<()>,
) -> Result<Vec<u8>, OutputError> {
    let mut output = Vec::new();
    // One more byte shows whether the output is too long.
    let mut head = (&mut stdout).take(RESULT_BYTES_MAX + 1);
    let mut has_ended = read_until(&mut head, &mut output, exited.clone()).await?;
    if output.len() as u64 > RESULT_BYTES_MAX {
        if !is_ignored.await {
            return Err(OutputError::TooLong);
        }
        // An output that is too long, but ignored, counts as empty. Discard the rest, so that the command can finish.
        output.clear();
        has_ended = read_until(&mut stdout, &mut sink(), exited.clone()).await?;
    }
    if !has_ended {
        eprintln!(
            "{}: the command has left a process in the background, whose further output is ignored",
            job.label()
        );
        // Closing the pipe would end that process at its next write.
        tokio::spawn(async move { copy(&mut stdout, &mut sink()).await });
    }
    Ok(output)
}

/// Copies `from` to `to`. Returns true at the end of `from`, and false if the pipe outlives the command.
async fn read_until(
    from: &mut (impl AsyncRead + Unpin),
    to: &mut (impl AsyncWrite + Unpin),
    mut exited: watch::Receiver<()>,
) -> Result<bool, OutputError> {
    let cut_off = async {
        let _closed = exited.changed().await;
        tokio::time::sleep(OUTPUT_END_TIMEOUT).await;
    };
    tokio::select! {
        biased;
        copied = copy(from, to) => copied.map(|_| true).map_err(OutputError::Unreadable),
        () = cut_off => Ok(false),
    }
}

fn work_result(output: Result<Vec<u8>, OutputError>, status: ExitStatus) -> WorkResult {
    let output = match output {
        Ok(output) => output,
        Err(OutputError::TooLong) => {
            let text = format!("the output is longer than {RESULT_BYTES_MAX} bytes");
            return WorkResult::Failed(text);
        }
        Err(OutputError::Unreadable(error)) => {
            return WorkResult::Failed(format!("cannot read the output: {error}"));
        }
    };
    match (status.code(), status.signal()) {
        (Some(0), _) => match String::from_utf8(output) {
            Ok(result) => WorkResult::Succeeded(result),
            Err(_) => WorkResult::Unreadable("the output is not UTF-8".to_owned()),
        },
        (Some(code), _) => WorkResult::Failed(format!("exit code {code}")),
        (None, Some(signal)) => WorkResult::Failed(format!("ended by signal {signal}")),
        (None, None) => WorkResult::Failed(status.to_string()),
    }
}

/// A command and all processes that it has started. Dropping this kills them.
struct ProcessGroup {
    /// The process of the command. Its id is also that of the group.
    leader: Option<Pid>,
    /// True once the command has ended. The system may then reuse its id, so no signal may be sent.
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
