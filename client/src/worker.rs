//! The public worker for the typed jobs of a module.
//!
//! This file has its settings, and runs one [loop](crate::worker_loop) for each partition of the
//! service. All loops stop together: when the user asks for it, or when one of them fails.

mod adapter;
mod signals;

use std::fmt;

use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all};
use quorate_guest::__private::SLOTS_MAX;
use quorate_guest::{JobAttempt, JobError, Payload, TypedJobs};
use tokio::sync::watch;

use self::adapter::TypedAdapter;
use self::signals::wait_for_stop_signal;
use crate::partitions::{check_partition_count, with_expected_place};
use crate::worker_loop::{WorkerAdapter, run_worker};
use crate::{ClientBuilder, ConnectError};

/// Runs a function for each job of a module. It renews leases, reports failures and reconnects.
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
    /// Returns the builder for a partition number.
    builder: Box<dyn Fn(u32) -> ClientBuilder + Send + Sync>,
    partitions: u32,
    concurrency: usize,
    /// `None` if signals stop the worker.
    stop: Option<BoxFuture<'static, ()>>,
}

impl Worker {
    /// Creates a worker. It calls `builder` for each of its sessions.
    pub fn new(builder: impl Fn() -> ClientBuilder + Send + Sync + 'static) -> Self {
        let builder = Box::new(move |_partition| builder());
        Self { builder, partitions: 1, concurrency: 1, stop: None }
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
            Box::new(move |partition| with_expected_place(builder(partition), partition, count));
        Self { builder, partitions: count, concurrency: 1, stop: None }
    }

    /// Sets the number of jobs of each partition that run at the same time, 1 by default.
    ///
    /// # Panics
    /// Panics unless the number is from 1 to 32.
    pub fn concurrency(self, concurrency: usize) -> Self {
        assert!((1..=SLOTS_MAX).contains(&concurrency), "a worker runs 1 to {SLOTS_MAX} jobs");
        Self { concurrency, ..self }
    }

    /// Stops the worker when `stop` completes. By default, SIGTERM or Ctrl-C stops it.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { stop: Some(stop.boxed()), ..self }
    }

    /// Works until it is stopped, and then finishes the running jobs. After a second signal, it leaves them to
    /// other workers.
    ///
    /// An error or a panic of `handler` is a failed attempt. All jobs run in this task, so `handler` must not
    /// block. Its future is dropped if the worker loses the job.
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid, or if a cluster refuses the worker. The running jobs of other
    /// partitions are finished first.
    pub async fn run<J: Payload, R: Payload, F: Future<Output = Result<R, JobError>>>(
        self,
        jobs: &TypedJobs<J, R>,
        handler: impl Fn(J, JobAttempt) -> F,
    ) -> Result<(), ConnectError> {
        let Self { builder, partitions, concurrency, stop } = self;
        check_partition_count(partitions as usize)?;
        let handles_signals = stop.is_none();
        let is_stopping = watch::Sender::new(false);

        let mut loops = Vec::new();
        for partition in 1..=partitions {
            let adapter = TypedAdapter {
                builder: &*builder,
                partition,
                slots: concurrency,
                handles_signals,
                jobs,
                handler: &handler,
            };
            loops.push(run_partition(adapter, &is_stopping));
        }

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
            results = join_all(loops) => results.into_iter().collect(),
        }
    }
}

/// Runs the loop of one partition until `is_stopping` is set. If the loop fails, stops the others.
async fn run_partition(
    adapter: impl WorkerAdapter<Error = ConnectError>,
    is_stopping: &watch::Sender<bool>,
) -> Result<(), ConnectError> {
    let stop = wait_until_set(is_stopping.subscribe());
    let first_session = None;
    let result = run_worker(&adapter, first_session, stop).await;
    is_stopping.send_replace(true);
    result
}

async fn wait_until_set(mut flag: watch::Receiver<bool>) {
    drop(flag.wait_for(|is_set| *is_set).await);
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("concurrency", &self.concurrency).finish_non_exhaustive()
    }
}
