//! The public worker for *typed jobs*: work that a module declares with `TypedJobs`, and hands out to clients.
//!
//! This file has the worker's settings, and runs one [loop](crate::worker_loop) for each partition of the
//! service. All loops stop together: when the user asks for it, or when one of them fails.
//!
//! A *place* is a partition together with the number of partitions, such as 2 of 4. A *growing* worker
//! follows splits: it replaces the loop of a place that has been split with one loop for each half.

mod adapter;
mod signals;

use std::fmt;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_guest::__private::SLOTS_MAX;
use quorate_guest::{JobAttempt, JobError, Payload, TypedJobs};
use quorate_layout::place::{ExpectedPlace, count_before_splits};
use tokio::sync::watch;

use self::adapter::TypedAdapter;
use self::signals::wait_for_stop_signal;
use crate::partitions::place::{check_partition_count, expecting, halves_after};
use crate::worker_loop::{WorkerAdapter, run_worker};
use crate::{ClientBuilder, ConnectError};

/// Runs a function for each job of a module. The worker renews each job's lease (the time for which it may keep the
/// job), reports failures and reconnects.
///
/// ```no_run
/// # use quorate_client::{Client, Worker};
/// # const CHARGES: quorate_guest::TypedJobs<u64, String> = quorate_guest::TypedJobs::new("charges");
/// # async fn charge(cents: u64, key: &str) -> std::io::Result<String> { Ok(format!("{cents} {key}")) }
/// # async fn example() -> Result<(), quorate_client::ConnectError> {
/// Worker::new(|| Client::builder(["tcp://10.0.0.1:7400"]))
///     .concurrency(8)
///     .run(&CHARGES, |cents, job| async move { Ok(charge(cents, &job.key).await?) })
///     .await
/// # }
/// ```
#[must_use = "a worker does nothing until `run` is called"]
pub struct Worker {
    /// Returns the builder for a place, such as partition 2 of 4.
    builder: Box<dyn Fn(ExpectedPlace) -> ClientBuilder + Send + Sync>,
    /// The number of partitions with which the worker begins.
    first_count: u32,
    /// The worker follows splits up to this number of partitions.
    count_max: u32,
    concurrency: usize,
    stops_at_deadline: bool,
    /// `None` for the default.
    time_limit: Option<Duration>,
    /// `None` if signals stop the worker.
    stop: Option<BoxFuture<'static, ()>>,
}

impl Worker {
    /// Creates a worker. It calls `builder` for each of its sessions.
    pub fn new(builder: impl Fn() -> ClientBuilder + Send + Sync + 'static) -> Self {
        let builder = Box::new(move |_: ExpectedPlace| builder());
        Self {
            builder,
            first_count: 1,
            count_max: 1,
            concurrency: 1,
            stops_at_deadline: false,
            time_limit: None,
            stop: None,
        }
    }

    /// Creates a worker for all partitions of a service. It calls `builder` for each of its sessions, with the number of
    /// the partition, from 1 to `count`.
    ///
    /// ```
    /// # use quorate_client::{Client, Worker};
    /// let worker = Worker::partitioned(4, |number| Client::builder([format!("tcp://bank-{number}:7400")]));
    /// ```
    pub fn partitioned(
        count: u32,
        builder: impl Fn(u32) -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        let builder =
            Box::new(move |place: ExpectedPlace| expecting(place, builder(place.partition)));
        Self {
            builder,
            first_count: count,
            count_max: count,
            concurrency: 1,
            stops_at_deadline: false,
            time_limit: None,
            stop: None,
        }
    }

    /// Like [`Worker::partitioned`], but follows `quorate service split`. `count_max` is the number of partitions that
    /// the service may ever get, so 4 serves one, two or four.
    ///
    /// ```
    /// # use quorate_client::{Client, Worker};
    /// let worker = Worker::growing(4, |number| Client::builder([format!("tcp://bank-{number}:7400")]));
    /// ```
    pub fn growing(
        count_max: u32,
        builder: impl Fn(u32) -> ClientBuilder + Send + Sync + 'static,
    ) -> Self {
        // Begin with the fewest partitions from which doubling leads to `count_max`: 1 for 8, and 3 for 12. If the
        // service already has more, its clusters refuse these places, and the worker moves on to their halves.
        Self {
            first_count: count_before_splits(count_max),
            ..Self::partitioned(count_max, builder)
        }
    }

    /// Sets the number of jobs of each partition that run at the same time, 1 by default.
    ///
    /// # Panics
    /// Panics unless the number is from 1 to 32.
    pub fn concurrency(self, concurrency: usize) -> Self {
        assert!((1..=SLOTS_MAX).contains(&concurrency), "a worker runs 1 to {SLOTS_MAX} jobs");
        Self { concurrency, ..self }
    }

    /// Sets the time after which a handler is dropped, and its attempt fails. By default, that is ten minutes, or the
    /// job's lease if it is longer.
    pub fn time_limit(self, limit: Duration) -> Self {
        Self { time_limit: Some(limit), ..self }
    }

    /// Drops the running handlers at the [deadline](crate::SessionDeadline) of their session, so before its expiry can
    /// give their jobs to another worker. Their attempts fail. About three seconds without a leader are enough for that.
    pub fn stop_at_deadline(self) -> Self {
        Self { stops_at_deadline: true, ..self }
    }

    /// Stops the worker when `stop` completes. By default, SIGTERM or Ctrl-C stops it.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { stop: Some(stop.boxed()), ..self }
    }

    /// Works until it is stopped, and then finishes the running jobs. If signals stop the worker, a second
    /// signal makes it leave the running jobs to other workers.
    ///
    /// An error or a panic of `handler` is a failed attempt. All jobs run in this task, so `handler` must not
    /// block. The handler's future is dropped if the worker loses the job, for example because its lease has expired.
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid, or if a cluster refuses the worker. The running jobs of other
    /// partitions are finished first.
    pub async fn run<J: Payload, R: Payload, F: Future<Output = Result<R, JobError>>>(
        self,
        jobs: &TypedJobs<J, R>,
        handler: impl Fn(J, JobAttempt) -> F,
    ) -> Result<(), ConnectError> {
        let Self {
            builder,
            first_count,
            count_max,
            concurrency,
            stops_at_deadline,
            time_limit,
            stop,
        } = self;
        check_partition_count(count_max as usize)?;
        let handles_signals = stop.is_none();
        let is_stopping = watch::Sender::new(false);

        let start_loop = |place: ExpectedPlace| {
            let adapter = TypedAdapter {
                builder: &*builder,
                place,
                slots: concurrency,
                handles_signals,
                stops_at_deadline,
                time_limit,
                jobs,
                handler: &handler,
            };
            run_partition(adapter, place, count_max, is_stopping.subscribe())
        };
        let forward_stop = async {
            match stop {
                Some(stop) => stop.await,
                None => wait_for_stop_signal().await,
            }
            is_stopping.send_replace(true);
            // Never finish, so that the `select!` below waits until the loops have finished their jobs.
            std::future::pending().await
        };
        tokio::select! {
            biased;
            never = forward_stop => never,
            result = run_loops(first_count, start_loop, &is_stopping) => result,
        }
    }
}

enum LoopEnd {
    Stopped,
    /// The partition has been split into these places.
    Split([ExpectedPlace; 2]),
    Failed(ConnectError),
}

/// Runs a loop for each of `count` partitions, and for each half of a partition that is split, until all have ended.
/// A failed loop stops the others. Returns the first error.
async fn run_loops<F: Future<Output = LoopEnd>>(
    count: u32,
    start_loop: impl Fn(ExpectedPlace) -> F,
    is_stopping: &watch::Sender<bool>,
) -> Result<(), ConnectError> {
    let mut loops = FuturesUnordered::new();
    for place in ExpectedPlace::all(count) {
        loops.push(start_loop(place));
    }
    let mut first_error = None;
    while let Some(end) = loops.next().await {
        match end {
            LoopEnd::Stopped => {}
            LoopEnd::Split([staying, moving]) => {
                loops.push(start_loop(staying));
                loops.push(start_loop(moving));
            }
            LoopEnd::Failed(error) => {
                is_stopping.send_replace(true);
                first_error.get_or_insert(error);
            }
        }
    }
    match first_error {
        Some(error) => Err(error),
        None => Ok(()),
    }
}

/// Runs the loop of one place until `is_stopping` is set, or the loop fails.
///
/// After a split, the cluster refuses sessions for its old place. That refusal is not a failure if the worker may
/// still grow.
async fn run_partition(
    adapter: impl WorkerAdapter<Error = ConnectError>,
    place: ExpectedPlace,
    count_max: u32,
    is_stopping: watch::Receiver<bool>,
) -> LoopEnd {
    // No session is open yet, so the loop opens its own.
    let first_session = None;
    let Err(error) = run_worker(&adapter, first_session, wait_until_set(is_stopping)).await else {
        return LoopEnd::Stopped;
    };
    if let ConnectError::NoSession { end } = &error
        && let Some(halves) = halves_after(place, end, count_max)
    {
        return LoopEnd::Split(halves);
    }
    LoopEnd::Failed(error)
}

async fn wait_until_set(mut flag: watch::Receiver<bool>) {
    drop(flag.wait_for(|is_set| *is_set).await);
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("concurrency", &self.concurrency).finish_non_exhaustive()
    }
}
