//! Generates load with a fixed number of loops. Each loop makes one call after the other through a client
//! library, as an application does.
//!
//! A system takes part by implementing [`Caller`]. [`start`] runs a [`Job`] against it, and the loops count their calls
//! in a shared [`Tally`]. The program in `peers/` shares this file, so all systems get their load from the same code.

use std::mem;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Result, bail};
use clap::ValueEnum;
use futures::stream::{FuturesUnordered, StreamExt as _, TryStreamExt as _};
use serde::{Deserialize, Serialize};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::{interval, sleep, timeout};

use crate::requests::{Request, key, random_keys};

/// Number of connections among which the loops are divided, if a connection can have several calls in flight.
pub(crate) const CONNECTIONS: usize = 8;
/// A loop waits for this long after a failed call.
const BACKOFF: Duration = Duration::from_millis(10);
/// Time between the attempts to write while there is no leader.
const ATTEMPT_INTERVAL: Duration = Duration::from_millis(25);
/// Time limit of such an attempt. It overlaps with later ones, because on a slow disk its response comes late.
const ATTEMPT_TIME: Duration = Duration::from_secs(1);

/// A client of a key-value store.
pub(crate) trait Caller: Sized + Send + Sync + 'static {
    /// Connects to a server, and creates a session if the system needs one.
    fn connect(address: &str) -> impl Future<Output = Result<Self>> + Send;

    /// Returns a second handle of this connection, if it can have several calls in flight.
    fn share(&self) -> Option<Self>;

    /// Creates everything that must exist before the first call.
    fn prepare(_address: &str, _keys: u64) -> impl Future<Output = Result<()>> + Send {
        async { Ok(()) }
    }

    fn call(&mut self, request: Request) -> impl Future<Output = Result<()>> + Send;

    /// Creates a session, by default with a new connection. The old session is left to expire.
    fn create_session(&mut self, address: &str) -> impl Future<Output = Result<()>> + Send {
        async {
            *self = Self::connect(address).await?;
            Ok(())
        }
    }
}

/// The action of the loops. `Prepare`, `Fill` and `Failover` end by themselves. The others run until [`Loops::finish`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Work {
    /// See [`Caller::prepare`].
    Prepare,
    /// Sets each key once.
    Fill,
    /// Tries to write at each of several comma-separated addresses, until a write succeeds.
    Failover,
    Writes,
    Reads,
    Sessions,
    Transfers,
    /// The calls of `clients/orders.ts`.
    Wholesale,
    /// The measurement of `feeds.rs`. It has no loops, and prints its result as JSON.
    Feed,
}

/// Describes one load.
#[derive(Debug, Clone)]
pub(crate) struct Job {
    /// Host and port of the server. For [`Work::Failover`], several of them with commas between.
    pub(crate) address: String,
    pub(crate) work: Work,
    /// Number of loops.
    pub(crate) in_flight: usize,
    /// Number of keys, accounts, warehouses or events.
    pub(crate) size: u64,
}

/// Counts the calls that have ended during some period.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Tally {
    /// Microseconds of each successful call.
    pub(crate) latencies: Vec<u32>,
    pub(crate) failed: u64,
    /// The error of the first failed call.
    pub(crate) failure: Option<String>,
    /// Transfers that would have overdrawn an account. They are neither successful nor failed.
    pub(crate) refused: u64,
    /// Transactions that failed because another transfer came first.
    pub(crate) retries: u64,
}

impl Tally {
    /// Counts a successful call that ends now.
    pub(crate) fn succeed(&mut self, started: Instant) {
        self.latencies.push(u32::try_from(started.elapsed().as_micros()).unwrap_or(u32::MAX));
    }
}

/// The state that all loops share.
#[derive(Default)]
pub(crate) struct Progress {
    tally: Mutex<Tally>,
    should_stop: AtomicBool,
}

impl Progress {
    pub(crate) fn tally(&self) -> MutexGuard<'_, Tally> {
        self.tally.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn should_stop(&self) -> bool {
        self.should_stop.load(Ordering::Relaxed)
    }

    /// Makes a call, and counts its outcome.
    async fn count(&self, call: impl Future<Output = Result<()>>) {
        let started = Instant::now();
        let Err(error) = call.await else {
            self.tally().succeed(started);
            return;
        };
        // The block releases the lock before the sleep.
        {
            let mut tally = self.tally();
            tally.failed += 1;
            tally.failure.get_or_insert_with(|| format!("{error:#}"));
        }
        sleep(BACKOFF).await;
    }
}

/// A handle of the running loops of one job.
pub(crate) struct Loops {
    progress: Arc<Progress>,
    task: JoinHandle<Result<()>>,
}

impl Loops {
    /// Runs the loops in a task. `run` gets the state in which they count their calls.
    pub(crate) fn spawn<F>(run: impl FnOnce(Arc<Progress>) -> F) -> Self
    where
        F: Future<Output = Result<()>> + Send + 'static,
    {
        let progress = Arc::<Progress>::default();
        Self { task: tokio::spawn(run(Arc::clone(&progress))), progress }
    }

    /// Returns the calls that have ended since the last time.
    pub(crate) fn take(&self) -> Tally {
        mem::take(&mut self.progress.tally())
    }

    pub(crate) fn has_ended(&self) -> bool {
        self.task.is_finished()
    }

    /// Stops the loops. Waits for the last responses, so that they do not slow down the next measurement.
    pub(crate) async fn finish(self) -> Result<()> {
        self.progress.should_stop.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

/// Starts the loops of a job. For transfers, use `transfers::start` instead.
pub(crate) fn start<C: Caller>(job: Job) -> Loops {
    Loops::spawn(|progress| async move {
        match job.work {
            Work::Prepare => C::prepare(&job.address, job.size).await,
            Work::Failover => write_to_any::<C>(&job.address).await,
            _ => run::<C>(job, progress).await,
        }
    })
}

/// The number of a loop, and its handle of a connection.
struct LoopCaller<C> {
    number: usize,
    caller: C,
}

/// Returns a caller for each loop, grouped by connection.
///
/// The first [`CONNECTIONS`] loops open one each, and the others join them in turn. If the client cannot share a
/// connection, each loop opens its own.
async fn connect_loops<C: Caller>(job: &Job) -> Result<Vec<Vec<LoopCaller<C>>>> {
    let mut connections: Vec<Vec<LoopCaller<C>>> = Vec::new();
    for number in 0..job.in_flight {
        // A loop that creates sessions needs a connection of its own.
        if job.work != Work::Sessions
            && let Some(sharing) = connections.get_mut(number % CONNECTIONS)
            && let Some(caller) = sharing[0].caller.share()
        {
            sharing.push(LoopCaller { number, caller });
        } else {
            let caller = C::connect(&job.address).await?;
            connections.push(vec![LoopCaller { number, caller }]);
        }
    }
    Ok(connections)
}

/// Connects all loops, and then runs them. The loops that share a connection share a task.
async fn run<C: Caller>(job: Job, progress: Arc<Progress>) -> Result<()> {
    // A busy server is slow to accept connections, so the load begins after the last one.
    let connections = connect_loops::<C>(&job).await?;
    let mut tasks = JoinSet::new();
    for callers in connections {
        let start = |LoopCaller { number, caller }: LoopCaller<C>| {
            run_loop(caller, number, job.clone(), Arc::clone(&progress))
        };
        let loops: FuturesUnordered<_> = callers.into_iter().map(start).collect();
        tasks.spawn(loops.try_collect::<()>());
    }
    while let Some(ended) = tasks.join_next().await {
        ended??;
    }
    Ok(())
}

/// Makes one call after the other, until the job is done or must stop.
async fn run_loop<C: Caller>(
    mut caller: C,
    loop_number: usize,
    job: Job,
    progress: Arc<Progress>,
) -> Result<()> {
    if job.work == Work::Fill {
        // The loops take the keys in turn.
        for number in (loop_number as u64..job.size).step_by(job.in_flight) {
            caller.call(Request::Set(key(number))).await?;
        }
        return Ok(());
    }
    for key in random_keys(loop_number, job.size) {
        if progress.should_stop() {
            break;
        }
        match job.work {
            Work::Writes => progress.count(caller.call(Request::Set(key))).await,
            Work::Reads => progress.count(caller.call(Request::Get(key))).await,
            Work::Sessions => progress.count(caller.create_session(&job.address)).await,
            other => bail!("this client has no loop for {other:?}"),
        }
    }
    Ok(())
}

/// Starts a write with a new client at each address, every 25 ms, until one succeeds. New clients keep a
/// library's own backoff out of the measured time.
async fn write_to_any<C: Caller>(addresses: &str) -> Result<()> {
    let mut ticks = interval(ATTEMPT_INTERVAL);
    let mut attempts = FuturesUnordered::new();
    loop {
        tokio::select! {
            _ = ticks.tick() => for address in addresses.split(',') {
                attempts.push(timeout(ATTEMPT_TIME, write::<C>(address)));
            },
            Some(written) = attempts.next() => if matches!(written, Ok(Ok(()))) {
                return Ok(());
            },
        }
    }
}

async fn write<C: Caller>(address: &str) -> Result<()> {
    C::connect(address).await?.call(Request::Set(key(0))).await
}
