//! `apply`: measures how many commands one CPU core can apply per second, without a network and a log.
//!
//! It builds log entries with `--batch` commands each, and applies them to a state machine in this process. A last pass
//! also times the stages of applying, such as `core` and `guest`, which docs/reference/metrics.md defines.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use quorate_core::apply::EntryResult;
use quorate_core::entry::{CommandHeader, Entry, NewSession, Operation, RequestNumbering};
use quorate_core::result::{OperationResult, Response};
use quorate_protocol::{CreationKey, Generation, RequestId, SessionId};
use quorate_tests::kv;

use crate::requests::{VALUE, key};
use quorate_raft::machine::stopwatch::Stopwatch;
use quorate_runtime::drive::Driver;

use crate::machine::{Machine, StateKind, encode_entry, name};

/// Sessions that send the commands.
const SESSIONS: u8 = 8;
/// The number of one more session: the worker, which completes the jobs of the module work-queue.
const WORKER: u8 = SESSIONS;
/// Entries that are encoded before they are applied, so that encoding is not measured.
const ENTRIES_AHEAD: usize = 64;
/// With large entries, fewer are encoded ahead, so that they have at most this many commands together.
const COMMANDS_AHEAD: usize = 65_536;
/// Commands in each entry that sets the keys before the measurement.
const FILL_BATCH: u64 = 1024;

#[derive(Debug, clap::Args)]
pub(crate) struct Arguments {
    /// Kind of the commands
    #[arg(
        long,
        value_enum,
        value_delimiter = ',',
        default_value = "counter,kv-set,kv-get,work-queue"
    )]
    work: Vec<Work>,
    /// Commands in an entry. Each number is measured.
    #[arg(long, value_delimiter = ',', default_value = "1,16,256,1024")]
    batch: Vec<usize>,
    /// Number of keys of the module kv. All are set before the measurement.
    #[arg(long, default_value_t = 100_000)]
    keys: u64,
    /// Seconds of each measurement
    #[arg(long, default_value_t = 2.0)]
    seconds: f64,
    /// Storage of the data
    #[arg(long, value_enum, value_delimiter = ',', default_value = "map,store")]
    state: Vec<StateKind>,
    /// Another module with the commands of --work, such as the counter in TypeScript
    #[arg(long, value_name = "FILE", requires = "work", value_parser = crate::existing_file)]
    module: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Work {
    Counter,
    KvSet,
    KvGet,
    /// Submit jobs and complete them
    #[value(name = "work-queue")]
    Queue,
}

pub(crate) async fn run(arguments: &Arguments) -> Result<()> {
    println!(
        "{:<12}{:<7}{:>6}{:>10}{:>11}{:>9}   us per command: decode, core, instance, guest, host calls, state, hash; waits for flushes",
        "work", "state", "batch", "keys", "ops/s", "us/op"
    );
    let module = arguments.module.as_ref().map(std::fs::read).transpose()?;
    for kind in &arguments.state {
        for work in &arguments.work {
            let mut bench = Bench::new(*work, *kind, arguments.keys, module.as_deref())?;
            bench.fill().await?;
            for batch in &arguments.batch {
                bench.measure(*batch, arguments.seconds).await?;
            }
            bench.machine.close().await;
        }
    }
    Ok(())
}

struct Bench {
    work: Work,
    kind: StateKind,
    machine: Machine,
    keys: u64,
    /// Number of commands that each session has sent, which is also its last request id.
    sent: [u64; SESSIONS as usize + 1],
    random: fastrand::Rng,
    /// Number of commands to work-queue so far. They alternate between submitting a job and completing it.
    queue_commands: u64,
}

impl Bench {
    fn new(work: Work, kind: StateKind, keys: u64, module: Option<&[u8]>) -> Result<Self> {
        let mut bench = Self {
            work,
            kind,
            machine: Machine::new(kind)?,
            keys,
            sent: [0; SESSIONS as usize + 1],
            random: fastrand::Rng::with_seed(1),
            queue_commands: 0,
        };
        bench.start(module)?;
        Ok(bench)
    }

    /// Activates the module, and creates the sessions.
    fn start(&mut self, module: Option<&[u8]>) -> Result<()> {
        let built_in: &[u8] = match self.work {
            Work::Counter => include_bytes!("../../../modules/prebuilt/counter.wasm"),
            Work::KvSet | Work::KvGet => include_bytes!("../../../modules/prebuilt/kv.wasm"),
            Work::Queue => include_bytes!("../../../modules/prebuilt/work-queue.wasm"),
        };
        self.machine.start(module.unwrap_or(built_in))?;
        // A capability is a label of a session. The module work-queue gives a job to a session with the job's
        // capability.
        let sessions = (0..=WORKER).map(|session| {
            Operation::CreateSession(NewSession {
                session: session_id(session),
                creation_key: CreationKey([0; 16]),
                secret_hash: [0; 32],
                // 0 selects the default timeout of the cluster.
                timeout_ms: 0,
                numbering: RequestNumbering::Consecutive,
                capabilities: match (self.work, session) {
                    (Work::Queue, WORKER) => [("bench".to_owned(), "v1".to_owned())].into(),
                    _ => BTreeMap::new(),
                },
            })
        });
        let sessions = sessions.collect();
        self.machine.apply_operations(sessions)?;
        Ok(())
    }

    /// Sets all keys of the module kv.
    async fn fill(&mut self) -> Result<()> {
        if !matches!(self.work, Work::KvSet | Work::KvGet) {
            return Ok(());
        }
        let mut next = 0;
        while next < self.keys {
            let until = (next + FILL_BATCH).min(self.keys);
            let operations = (next..until).map(|number| {
                let session = (number % u64::from(SESSIONS)) as u8;
                self.command(
                    session,
                    kv::set(&key(number), VALUE),
                    // The window, the number of commands that a session has in flight, is its share of one entry.
                    FILL_BATCH / u64::from(SESSIONS),
                )
            });
            let operations = operations.collect();
            self.machine.apply_operations(operations)?;
            self.machine.wait_for_capacity().await?;
            next = until;
        }
        Ok(())
    }

    /// Measures one batch size, and prints its row.
    async fn measure(&mut self, batch: usize, seconds: f64) -> Result<()> {
        // The first pass is the warm-up. Only the last one times the stages, because that costs time itself.
        self.pass(batch, seconds / 4.0, None).await?;
        let total = self.pass(batch, seconds, None).await?;
        let timed = self.pass(batch, seconds / 2.0, Some(&Driver::node()?)).await?;
        let commands = total.commands as f64;
        let micros = total.applying.as_secs_f64() * 1e6 / commands;
        let keys = match self.work {
            Work::KvSet | Work::KvGet => self.keys,
            _ => 0,
        };
        let stages: Vec<String> =
            timed.micros().iter().map(|micros| format!("{micros:.2}")).collect();
        println!(
            "{:<12}{:<7}{:>6}{:>10}{:>11.0}{:>9.2}   {}; {:.0} ms",
            name(self.work),
            name(self.kind),
            batch,
            keys,
            1e6 / micros,
            micros,
            stages.join(" "),
            total.waiting.as_secs_f64() * 1e3,
        );
        Ok(())
    }

    /// Applies entries of `batch` commands for `seconds`. With a `clock`, which is a node's source of time, also times
    /// the stages.
    async fn pass(&mut self, batch: usize, seconds: f64, clock: Option<&Driver>) -> Result<Pass> {
        let mut pass = Pass::default();
        while pass.applying.as_secs_f64() < seconds {
            let ahead = (COMMANDS_AHEAD / batch.max(1)).clamp(1, ENTRIES_AHEAD);
            let entries: Vec<_> =
                (0..ahead).map(|_| encode_entry(self.operations(batch))).collect();
            for bytes in &entries {
                // The stopwatch counts decoding as part of `core`. So decode once more, to time it alone.
                let decoding_began = Instant::now();
                if clock.is_some() {
                    drop(Entry::decode(bytes).context("an entry does not decode")?);
                    pass.decoding += decoding_began.elapsed();
                }
                let applying_began = Instant::now();
                let meter = clock.map(Stopwatch::start);
                let applied = self.machine.apply(bytes, meter.as_ref())?;
                if let Some(meter) = &meter {
                    for (sum, spent) in pass.stages.iter_mut().zip(meter.spent()) {
                        *sum += spent;
                    }
                }
                pass.applying += applying_began.elapsed();
                pass.commands += count_commands(&applied)?;
                let waiting_began = Instant::now();
                self.machine.wait_for_capacity().await?;
                pass.waiting += waiting_began.elapsed();
            }
        }
        Ok(pass)
    }

    /// Returns the operations of one entry.
    fn operations(&mut self, batch: usize) -> Vec<Operation> {
        // The number of commands that a client has in flight: about its share of two entries.
        let window = (2 * batch / usize::from(SESSIONS)).max(4) as u64;
        let mut operations = Vec::with_capacity(batch + 1);
        for n in 0..batch {
            let session = (n % usize::from(SESSIONS)) as u8;
            let operation = match self.work {
                Work::Counter => self.command(session, br#"{"add":1}"#.to_vec(), window),
                Work::KvSet => {
                    let key = self.random_key();
                    self.command(session, kv::set(&key, VALUE), window)
                }
                Work::KvGet => {
                    let key = self.random_key();
                    self.command(session, kv::get(&key), window)
                }
                Work::Queue => self.queue_command(session, window),
            };
            operations.push(operation);
        }
        // The module has pushed each job to the worker as a request. Acknowledge those of the completed jobs.
        if self.work == Work::Queue {
            operations.push(Operation::Acknowledge {
                session: session_id(WORKER),
                generation: Generation(1),
                up_to: RequestId(self.queue_commands / 2),
            });
        }
        operations
    }

    /// Returns the next command to work-queue. In turn, `session` submits a job, or the worker completes the last one.
    fn queue_command(&mut self, session: u8, window: u64) -> Operation {
        let is_submission = self.queue_commands.is_multiple_of(2);
        self.queue_commands += 1;
        if is_submission {
            let job = br#"{"submit":{"capability":"bench=v1","payload":"p"}}"#;
            return self.command(session, job.to_vec(), window);
        }
        // Jobs are numbered from 1, and each takes two commands.
        let job = self.queue_commands / 2;
        let done = format!(r#"{{"done":{{"job":{job},"result":"r"}}}}"#);
        // The worker answers for all sessions, so its window is as large as theirs together.
        self.command(WORKER, done.into_bytes(), u64::from(SESSIONS) * window)
    }

    /// Returns the next command of a session. The command says that the client still waits for the responses to the
    /// `window` commands before it, so the state keeps those.
    fn command(&mut self, session: u8, payload: Vec<u8>, window: u64) -> Operation {
        let sent = &mut self.sent[usize::from(session)];
        *sent += 1;
        Operation::Command {
            header: CommandHeader {
                session: session_id(session),
                generation: Generation(1),
                request: RequestId(*sent),
                lowest_pending: RequestId((*sent).saturating_sub(window).max(1)),
            },
            payload,
        }
    }

    fn random_key(&mut self) -> String {
        key(self.random.u64(..self.keys))
    }
}

fn session_id(session: u8) -> SessionId {
    SessionId([session + 1; 16])
}

/// Returns the number of commands. Fails if a command has failed.
fn count_commands(applied: &EntryResult) -> Result<u64> {
    let mut commands = 0;
    for result in &applied.results {
        match result {
            OperationResult::Responded { response: Response::Success(_), .. } => commands += 1,
            OperationResult::Acknowledged { .. } => {}
            other => bail!("entry {}: {other:?}", applied.index),
        }
    }
    Ok(commands)
}

/// The totals of one pass.
#[derive(Debug, Default)]
struct Pass {
    commands: u64,
    applying: Duration,
    decoding: Duration,
    /// In the order of [`Stopwatch::spent`].
    stages: [Duration; 6],
    /// Time spent waiting for flushes, which `applying` does not include.
    waiting: Duration,
}

impl Pass {
    /// Returns the time of each stage per command, in microseconds. Decoding is split off from the stage `core`.
    fn micros(&self) -> [f64; 7] {
        let of = |duration: Duration| duration.as_secs_f64() * 1e6 / self.commands as f64;
        let [core, instance, guest, calls, state, hash] = self.stages;
        [
            of(self.decoding),
            of(core.saturating_sub(self.decoding)),
            of(instance),
            of(guest),
            of(calls),
            of(state),
            of(hash),
        ]
    }
}
