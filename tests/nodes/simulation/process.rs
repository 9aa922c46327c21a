//! Runs each seed of the simulation in its own process, because a seed replaces the random numbers of the whole
//! process (`randomness.rs`).
//!
//! [`Run::start`] starts this test binary again, with the seed in an environment variable. The child then calls
//! [`run_here`]. The *trace* is the list of events of a run.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use quorate_tests::judge;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::FormatTime;

use crate::simulation::trace::Trace;
use crate::simulation::{coverage, randomness, run};

/// The environment variable with the seed that this process runs.
pub const RUN_SEED: &str = "QUORATE_RUN_SEED";
/// The test that runs this seed.
const TEST: &str = "simulation::seeds_hold_invariants";
/// The environment variable with the path for the trace.
const TRACE: &str = "QUORATE_TRACE";
/// The environment variable with a filter for the log of the nodes, such as `info,openraft::replication=debug`.
const LOG: &str = "QUORATE_LOG";
/// The environment variable with the path for the history, as JSON for `tools/judge`.
const HISTORY: &str = "QUORATE_HISTORY";
/// Stack of the simulation thread, which also runs the module.
const STACK_BYTES: usize = 64 << 20;
/// Number of trace lines that a failure prints.
const TAIL_LINES: usize = 40;
/// Longest time without an event, long enough for a busy machine. After it, the run must be in an
/// endless loop, in which simulated time does not pass.
const STALL_MAX: Duration = Duration::from_secs(240);
/// Number of panics in this process.
static PANICS: AtomicU32 = AtomicU32::new(0);

/// Runs a seed in this process. The process must not have run another seed.
pub fn run_here(seed: u64) {
    // A panic in a task ends only that task. So count all panics, and fail the run at the end if there was one.
    let default_hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        PANICS.fetch_add(1, Ordering::SeqCst);
        default_hook(panic);
    }));
    randomness::seed_process(seed);
    let run = std::thread::Builder::new()
        .stack_size(STACK_BYTES)
        .spawn(move || {
            run::run(seed, |trace| {
                print_log();
                // Dropping the handle detaches the thread.
                drop(start_watchdog(seed, trace));
            })
        })
        .expect("a thread");
    let outcome = run.join().expect("the simulation does not panic");
    let trace = outcome.trace;
    save_trace(&trace);
    if let Some(path) = std::env::var_os(HISTORY) {
        let json = serde_json::to_vec(&outcome.calls).expect("calls are encodable");
        std::fs::write(path, json).expect("the history can be written");
    }
    println!("seed {seed}: {}", outcome.summary);
    // The parent process finds this line by its prefix, and adds up how often each kind of event has happened.
    let counts = serde_json::to_string(&trace.counts()).expect("counts are encodable");
    println!("{}{counts}", coverage::LINE);
    if PANICS.load(Ordering::SeqCst) > 0 {
        trace.violation("a task panicked");
    }
    if !trace.violations().is_empty() {
        print_violations(seed, &trace);
        panic!("the run violated an invariant");
    }
}

/// Prints the log of all nodes with the simulated time, if [`LOG`] is set.
fn print_log() {
    let Ok(filter) = std::env::var(LOG) else { return };
    struct SimulatedTime(tokio::time::Instant);
    impl FormatTime for SimulatedTime {
        fn format_time(&self, writer: &mut Writer<'_>) -> std::fmt::Result {
            write!(writer, "{:>10}", self.0.elapsed().as_micros())
        }
    }
    let timer = SimulatedTime(tokio::time::Instant::now());
    tracing_subscriber::fmt().with_env_filter(filter).with_timer(timer).with_ansi(false).init();
}

fn save_trace(trace: &Trace) {
    if let Some(path) = std::env::var_os(TRACE) {
        std::fs::write(path, trace.text()).expect("the trace can be written");
    }
}

fn print_violations(seed: u64, trace: &Trace) {
    println!("{}", trace.tail(TAIL_LINES));
    for violation in trace.violations() {
        println!("seed {seed}: VIOLATED {violation}");
    }
}

/// Returns how long the threads of this process have waited for a CPU, or zero if Linux does not tell. At a low priority
/// beside other tests, that can be minutes for the compilation of one module.
fn time_without_cpu() -> Duration {
    let threads = std::fs::read_dir("/proc/self/task").into_iter().flatten().flatten();
    let waits_ns = threads.filter_map(|thread| {
        let stats = std::fs::read_to_string(thread.path().join("schedstat")).ok()?;
        stats.split(' ').nth(1)?.parse::<u64>().ok()
    });
    Duration::from_nanos(waits_ns.sum())
}

/// Starts a thread that ends the process after [`STALL_MAX`] without an event.
fn start_watchdog(seed: u64, trace: Trace) -> std::thread::JoinHandle<()> {
    std::thread::spawn(move || {
        // The simulated time of the newest event, and the real time at which it was first seen.
        let mut newest_us = trace.newest_us();
        let mut first_seen = Instant::now();
        let mut starved_before = time_without_cpu();
        loop {
            std::thread::sleep(Duration::from_secs(1));
            let starved = time_without_cpu();
            let now = trace.newest_us();
            if now != newest_us {
                newest_us = now;
                first_seen = Instant::now();
                starved_before = starved;
            } else if first_seen.elapsed() > STALL_MAX + starved.saturating_sub(starved_before) {
                trace.violation(format_args!("liveness: no event after {now} us"));
                save_trace(&trace);
                print_violations(seed, &trace);
                std::process::exit(1);
            }
        }
    })
}

/// A running process for one seed.
pub struct Run {
    seed: u64,
    child: Child,
    trace: PathBuf,
    history: PathBuf,
    _directory: tempfile::TempDir,
}

/// A run without violations.
pub struct Finished {
    pub trace: String,
    pub output: String,
    pub calls: Vec<judge::Call>,
}

impl Run {
    pub fn start(seed: u64) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let trace = directory.path().join("trace");
        let history = directory.path().join("history");
        let child = Command::new(std::env::current_exe().unwrap())
            .args([TEST, "--exact", "--nocapture"])
            .env(RUN_SEED, seed.to_string())
            .env(TRACE, &trace)
            .env(HISTORY, &history)
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        Self { seed, child, trace, history, _directory: directory }
    }

    /// Waits for the end of the run.
    ///
    /// # Errors
    /// Returns the output of a run with violations, and the command that repeats the run.
    pub fn finish(self) -> Result<Finished, String> {
        let process = self.child.wait_with_output().unwrap();
        let output = String::from_utf8_lossy(&process.stdout).into_owned();
        if process.status.success() {
            let summary = output.lines().find(|line| line.starts_with("seed "));
            println!("{}", summary.unwrap_or_default());
            let trace = std::fs::read_to_string(self.trace).unwrap();
            let calls = serde_json::from_slice(&std::fs::read(self.history).unwrap()).unwrap();
            return Ok(Finished { trace, output, calls });
        }
        let errors = String::from_utf8_lossy(&process.stderr);
        let seed = self.seed;
        Err(format!(
            "{output}{errors}\nto repeat: {RUN_SEED}={seed} {TRACE}=/tmp/trace cargo test -p \
             quorate-tests --test nodes {TEST} -- --nocapture"
        ))
    }
}
