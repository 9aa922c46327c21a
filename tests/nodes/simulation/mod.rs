//! Whole clusters and their clients on one thread. Network, disks and clocks are in memory.
//!
//! A seed decides everything that happens, so a failure can be repeated. Each run needs its own
//! process, because random numbers depend on what the process did before.
//!
//! # Faults
//!
//! `faults.rs` injects these, often several at once:
//!
//! - The network splits in many ways, or loses, delays and repeats messages. A firewall makes a node look dead.
//! - Nodes are killed, pause, or lose power. Then writes without an fsync are lost or torn.
//! - Disks and modules are slow. One clock is wrong, or all clocks jump by hours or days.
//! - All disks take the same time of up to 3 s for each sync, all followers are paused, or clients ask for many large
//!   answers at once.
//! - Leadership is transferred, nodes restart one after the other, followers need snapshots, and a copy of a node starts.
//! - Nodes join, leave, replace dead nodes, and move to other addresses. Leaders and new nodes are killed meanwhile.
//! - A voter loses its disk, and returns as a new node in the same *seat*, which is its stable position in the cluster.
//!   Other voters may lack the last commands at that moment.
//! - Clients lose their connections.
//! - Identities are revoked, also right before a power loss, a snapshot or a new node.
//! - Another version of the module is deployed in the middle of all this.
//! - At the end of each run, a minority becomes *ill*: a thread hangs for good, or links lose their large messages, or
//!   all of them, in one direction or both.
//!
//! # Checks
//!
//! - The rules of Raft hold on every node at every moment. `invariants/` has one file for each rule.
//! - All nodes have the same data at each log entry, and no node id is used with two disks.
//! - The records of `core` fit together on each node, and its positions in the log are in order.
//! - Each command takes effect exactly once, and the order of the log explains all answers.
//! - In the long test, Porcupine finds the history linearizable, without knowing the log (`tools/judge/`).
//! - While a minority is ill, each command and query of a client succeeds within a minute.
//! - A client is served with steadily slow disks, and beside large answers. No leader gives way for paused followers.
//! - Requests from the module to a client arrive in order, and no session expires early.
//! - Over HTTP, a repeated idempotency key gets the same answer, also at a joining node, and a stream misses no event.
//!   The field `applied` of an error says correctly whether the command took effect.
//! - Numbered commands take effect in order, although their HTTP requests overtake each other.
//! - Live queries on every node agree with a model of the module (`model.rs`) at the log position of each event, and
//!   get the last change.
//! - No fault undoes a confirmed revocation.
//! - After the last fault is repaired, the members are as planned, and the cluster serves all clients again.
//!
//! # Seeds
//!
//! The short test runs two seeds. The long test, `many_seeds_*`, also fails if a kind of fault has not occurred, which
//! `coverage.rs` counts. The first command below runs the long test with other seeds. The second repeats one seed, and
//! with `QUORATE_LOG=info,openraft=debug` it also prints the log lines of all nodes.
//!
//! ```text
//! QUORATE_SEED=5000 QUORATE_SEEDS=2000 cargo test -p quorate-tests --test nodes many_seeds -- --ignored
//! QUORATE_RUN_SEED=1234 QUORATE_TRACE=/tmp/trace cargo test -p quorate-tests --test nodes \
//!     simulation::seeds_hold_invariants -- --nocapture
//! ```
#![allow(unreachable_pub, reason = "modules of a test")]

mod client_socket;
mod cluster;
mod coverage;
mod deployments;
mod faults;
mod feeds;
mod history;
mod http;
mod invariants;
mod model;
mod process;
mod randomness;
mod run;
mod server_requests;
mod shards;
mod trace;
mod workload;

use std::sync::Mutex;

use coverage::Coverage;
use process::{Finished, Run};
use quorate_tests::judge;

/// The environment variable with the first seed of the long test.
const SEED: &str = "QUORATE_SEED";
/// The environment variable with the number of seeds of the long test.
const SEEDS: &str = "QUORATE_SEEDS";
/// Seeds of the short test.
const FEW_SEEDS: std::ops::Range<u64> = 1000..1002;
/// Number of seeds that must cover all events in [`coverage`].
const MANY_SEEDS: u64 = 200;

fn number_from_env(variable: &str) -> Option<u64> {
    let value = std::env::var(variable).ok()?;
    Some(value.parse().expect("a number"))
}

/// The results of the seeds that have ended.
#[derive(Default)]
struct Results {
    coverage: Coverage,
    failed_seeds: Vec<u64>,
}

impl Results {
    fn add(&mut self, seed: u64, finished: Result<Finished, String>) {
        match finished {
            Ok(run) => self.coverage.add(&run.output),
            Err(failure) => {
                println!("{failure}\n");
                self.failed_seeds.push(seed);
            }
        }
    }
}

fn run_seed(seed: u64) -> Result<Finished, String> {
    Run::start(seed).finish()
}

/// Runs a seed, and has Porcupine check its history.
fn run_and_judge_seed(seed: u64) -> Result<Finished, String> {
    let finished = run_seed(seed)?;
    judge::check(&finished.calls).map_err(|error| format!("seed {seed}: VIOLATED {error}"))?;
    Ok(finished)
}

/// Runs one seed on each core at a time. Returns how often each event happened.
fn run_seeds(seeds: std::ops::Range<u64>, run: fn(u64) -> Result<Finished, String>) -> Coverage {
    let threads = std::thread::available_parallelism().map_or(2, std::num::NonZero::get);
    let seeds = Mutex::new(seeds);
    let next_seed = || seeds.lock().unwrap().next();
    let results = Mutex::new(Results::default());
    let run_remaining_seeds = || {
        while let Some(seed) = next_seed() {
            let finished = run(seed);
            results.lock().unwrap().add(seed, finished);
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(run_remaining_seeds);
        }
    });
    let Results { coverage, failed_seeds } = results.into_inner().unwrap();
    assert!(failed_seeds.is_empty(), "seeds that failed: {failed_seeds:?}");
    coverage
}

#[test]
#[ignore = "soak"]
fn same_seed_has_the_same_trace() {
    let runs = [11, 11, 12].map(Run::start);
    let [first, second, other] = runs.map(|run| run.finish().unwrap_or_else(|e| panic!("{e}")));
    let difference =
        first.trace.lines().zip(second.trace.lines()).find(|(first, second)| first != second);
    assert_eq!(difference, None, "the same seed has another trace");
    assert!(first.trace == second.trace, "the same seed has a longer trace");
    assert!(first.trace != other.trace, "another seed has the same trace");
}

#[test]
fn seeds_hold_invariants() {
    // The child process of each seed runs this test too.
    if let Some(seed) = number_from_env(process::RUN_SEED) {
        return process::run_here(seed);
    }
    println!("{}", run_seeds(FEW_SEEDS, run_seed));
}

#[test]
#[ignore = "soak"]
fn many_seeds_hold_invariants_and_cover_all_faults() {
    let first = number_from_env(SEED).unwrap_or(FEW_SEEDS.start);
    let count = number_from_env(SEEDS).unwrap_or(MANY_SEEDS);
    let coverage = run_seeds(first..first + count, run_and_judge_seed);
    println!("{coverage}");
    if count >= MANY_SEEDS {
        coverage.check();
    }
}
