//! A `quorate serve` process.

use std::fs::{self, File, OpenOptions};
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, bail};
use quorate_protocol::NodeId;
use rustix::process::{Pid, Signal, kill_process};

/// Exit code of a node that would fail in the same way at every start, until an operator acts.
pub const NEEDS_OPERATOR: i32 = 78;

/// A node, which may run or not.
#[derive(Debug)]
pub(crate) struct Node {
    pub(crate) id: NodeId,
    pub(crate) client: SocketAddr,
    pub(crate) raft: SocketAddr,
    /// The address that the other nodes call instead of `raft`.
    pub(crate) relay: Option<SocketAddr>,
    pub(crate) admin: SocketAddr,
    pub(crate) leader_proxy: SocketAddr,
    pub(crate) http: SocketAddr,
    pub(crate) binary: PathBuf,
    config: PathBuf,
    log: PathBuf,
    /// Value of `QUORATE_FAILPOINT`.
    pub(crate) failpoint: Option<String>,
    process: Option<Child>,
}

/// Memory and CPU time of a process.
#[derive(Debug, Clone, Copy)]
pub struct Usage {
    /// Resident memory now.
    pub resident_bytes: u64,
    /// Largest resident memory since the start.
    pub peak_bytes: u64,
    /// CPU time of all threads since the start.
    pub cpu: Duration,
    pub threads: u64,
}

/// Returns the fields of a `stat` file after the name, which may contain spaces.
fn after_name(stat: &str) -> Result<&str> {
    let (_, fields) = stat.rsplit_once(')').context("stat without a name")?;
    Ok(fields)
}

impl Usage {
    /// Reads the usage of a process.
    ///
    /// # Errors
    /// Returns an error if `/proc` cannot be read.
    pub fn of(process: u32) -> Result<Self> {
        let folder = format!("/proc/{process}");
        let stat = fs::read_to_string(format!("{folder}/stat"))?;
        // utime and stime are fields 14 and 15.
        let ticks = after_name(&stat)?
            .split_whitespace()
            .skip(11)
            .take(2)
            .map(str::parse::<u64>)
            .sum::<Result<u64, _>>()?;
        let per_second = rustix::param::clock_ticks_per_second();
        let pages = fs::read_to_string(format!("{folder}/statm"))?;
        let resident = pages.split(' ').nth(1).context("statm without resident pages")?;
        let status = fs::read_to_string(format!("{folder}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:"));
        let peak = peak.and_then(|rest| rest.trim().strip_suffix(" kB"));
        let peak = peak.context("status without VmHWM")?;
        let threads = status.lines().find_map(|line| line.strip_prefix("Threads:"));
        Ok(Self {
            threads: threads.context("status without threads")?.trim().parse()?,
            peak_bytes: peak.parse::<u64>()? << 10,
            resident_bytes: resident.parse::<u64>()? * rustix::param::page_size() as u64,
            cpu: Duration::from_secs(ticks) / u32::try_from(per_second)?,
        })
    }
}

impl Node {
    /// The addresses are those for clients, other nodes, operators, the leader proxy, and the HTTP
    /// API.
    pub(crate) fn new(
        id: NodeId,
        folder: &Path,
        binary: &Path,
        addresses: [SocketAddr; 5],
    ) -> Self {
        let [client, raft, admin, leader_proxy, http] = addresses;
        Self {
            id,
            client,
            raft,
            relay: None,
            admin,
            leader_proxy,
            http,
            binary: binary.to_path_buf(),
            config: folder.join(format!("node-{id}.toml")),
            log: folder.join(format!("node-{id}.log")),
            failpoint: None,
            process: None,
        }
    }

    pub(crate) fn configure(&self, text: &str) -> Result<()> {
        fs::write(&self.config, text).with_context(|| format!("write {}", self.config.display()))
    }

    /// Starts the process, and appends its output to its log. If `wrapper` is not empty, the
    /// command line begins with it.
    pub(crate) fn start(&mut self, wrapper: &[String]) -> Result<()> {
        if self.is_running() {
            bail!("node {} runs already", self.id);
        }
        let mut log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(&self.log)
            .with_context(|| format!("open {}", self.log.display()))?;
        writeln!(log, "{START}{}", self.config.display())?;
        let mut command = match wrapper.split_first() {
            Some((program, arguments)) => {
                let mut command = Command::new(program);
                command.args(arguments).arg(&self.binary);
                command
            }
            None => Command::new(&self.binary),
        };
        command.args(["serve", "--config"]).arg(&self.config);
        // Settings for the tests must not change the node. The shared machine code only saves it time.
        for (name, _) in std::env::vars_os() {
            if name.to_string_lossy().starts_with("QUORATE_") && name != "QUORATE_SHARED_CODE" {
                command.env_remove(name);
            }
        }
        if let Some(failpoint) = &self.failpoint {
            command.env("QUORATE_FAILPOINT", failpoint);
        }
        let output: File = log.try_clone().context("share the node's log")?;
        let process = command
            .stdin(Stdio::null())
            .stdout(output)
            .stderr(log)
            .spawn()
            .with_context(|| format!("start {command:?}"))?;
        self.process = Some(process);
        Ok(())
    }

    pub(crate) fn is_running(&mut self) -> bool {
        matches!(self.ended(), Ok(None))
    }

    /// Returns the exit status if the node has ended by itself. Returns an error if it was killed
    /// or never started.
    pub(crate) fn ended(&mut self) -> Result<Option<ExitStatus>> {
        let id = self.id;
        let process = self.process.as_mut().with_context(|| format!("node {id} does not run"))?;
        Ok(process.try_wait()?)
    }

    /// Kills the process with SIGKILL, and waits until it has ended.
    pub(crate) fn kill(&mut self) -> Result<()> {
        let mut process =
            self.process.take().with_context(|| format!("node {} does not run", self.id))?;
        process.kill()?;
        process.wait()?;
        Ok(())
    }

    /// Sends SIGTERM.
    pub(crate) fn terminate(&mut self) -> Result<()> {
        Ok(kill_process(self.pid()?, Signal::TERM)?)
    }

    /// Sends SIGSTOP.
    pub(crate) fn pause(&mut self) -> Result<()> {
        Ok(kill_process(self.pid()?, Signal::STOP)?)
    }

    /// Returns true if all threads are paused. A thread in a system call, such as fsync, pauses
    /// only after the call.
    pub(crate) fn is_paused(&self) -> Result<bool> {
        for thread in fs::read_dir(format!("/proc/{}/task", self.process_id()?))? {
            let stat = fs::read_to_string(thread?.path().join("stat"))?;
            // The state follows the name.
            if !after_name(&stat)?.trim_start().starts_with('T') {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Sends SIGCONT.
    pub(crate) fn resume(&mut self) -> Result<()> {
        Ok(kill_process(self.pid()?, Signal::CONT)?)
    }

    pub(crate) fn process_id(&self) -> Result<u32> {
        Ok(self.pid()?.as_raw_nonzero().get().unsigned_abs())
    }

    fn pid(&self) -> Result<Pid> {
        let process = self.process.as_ref();
        process
            .and_then(|process| Pid::from_raw(i32::try_from(process.id()).ok()?))
            .with_context(|| format!("node {} does not run", self.id))
    }

    /// Returns the output since the last start.
    pub(crate) fn output(&self) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let last = text.rsplit(START).next().unwrap_or_default();
        last.split_once('\n').map_or("", |(_, output)| output).to_owned()
    }

    /// Returns the last lines of the log.
    pub(crate) fn log_end(&self, lines: usize) -> String {
        let bytes = fs::read(&self.log).unwrap_or_default();
        let text = String::from_utf8_lossy(&bytes);
        let all: Vec<&str> = text.lines().collect();
        all[all.len().saturating_sub(lines)..].join("\n")
    }
}

/// Start of the line that marks each start of the node in its log.
const START: &str = "--- quorate serve --config ";

impl Drop for Node {
    fn drop(&mut self) {
        if let Some(mut process) = self.process.take() {
            // The process may have ended already.
            let _ = process.kill();
            let _ = process.wait();
        }
    }
}
