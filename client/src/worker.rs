//! A worker for the typed jobs of a module.

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_guest::__private::{
    CONFIRMS_CAPABILITY, JobReports, SLOTS_CAPABILITY, SLOTS_MAX, WORK_ON,
};
use quorate_guest::{Error, JobAttempt, JobError, Payload, TypedJobs};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::partitions::{check_count, placed};
use crate::{CallError, CallRejection, Client, ClientBuilder, ConnectError, NotAppliedReason};

/// Time for which a report waits for a leader.
const REPORT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
const RETRY_PAUSE: Duration = Duration::from_secs(1);
const RENEWALS_PER_LEASE: u32 = 3;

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
    /// Gets the number of the partition.
    builder: Box<dyn Fn(u32) -> ClientBuilder + Send + Sync>,
    partitions: u32,
    concurrency: usize,
    stop: Option<BoxFuture<'static, ()>>,
}

impl Worker {
    /// Creates a worker. It calls `builder` for each of its sessions.
    pub fn new(builder: impl Fn() -> ClientBuilder + Send + Sync + 'static) -> Self {
        Self { builder: Box::new(move |_| builder()), partitions: 1, concurrency: 1, stop: None }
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
        let builder = Box::new(move |partition| placed(builder(partition), partition, count));
        Self { builder, partitions: count, concurrency: 1, stop: None }
    }

    /// Sets the number of jobs of each partition that run at the same time, 1 by default.
    ///
    /// # Panics
    /// Unless the number is from 1 to 32.
    pub fn concurrency(self, concurrency: usize) -> Self {
        assert!((1..=SLOTS_MAX).contains(&concurrency), "a worker runs 1 to {SLOTS_MAX} jobs");
        Self { concurrency, ..self }
    }

    /// Stops the worker when `stop` completes. By default, SIGTERM or Ctrl-C stops it.
    pub fn until(self, stop: impl Future<Output = ()> + Send + 'static) -> Self {
        Self { stop: Some(stop.boxed()), ..self }
    }

    /// Works until it is stopped, and then finishes the running jobs. A second signal gives them back.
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
        check_count(partitions as usize)?;
        let handles_signals = stop.is_none();
        let stopping = watch::Sender::new(false);
        let stop = async {
            stop.unwrap_or_else(|| signal().boxed()).await;
            stopping.send_replace(true);
            std::future::pending().await
        };
        let (builder, handler, stopping) = (&builder, &handler, &stopping);
        let partitions = (1..=partitions).map(|partition| async move {
            let mut stopped = stopping.subscribe();
            let stop = async move { drop(stopped.wait_for(|it| *it).await) }.boxed();
            let builder = || builder(partition);
            let result = work(builder, concurrency, stop, handles_signals, jobs, handler).await;
            stopping.send_replace(true);
            result
        });
        let all = join_all(partitions);
        tokio::select! {
            biased;
            never = stop => never,
            results = all => results.into_iter().collect(),
        }
    }
}

/// Runs the jobs of one cluster.
async fn work<J: Payload, R: Payload, F: Future<Output = Result<R, JobError>>>(
    builder: impl Fn() -> ClientBuilder,
    concurrency: usize,
    mut stop: BoxFuture<'static, ()>,
    handles_signals: bool,
    jobs: &TypedJobs<J, R>,
    handler: &impl Fn(J, JobAttempt) -> F,
) -> Result<(), ConnectError> {
    let name = jobs.__names().0;
    loop {
        let builder = builder()
            .capability(WORK_ON, name)
            .capability(CONFIRMS_CAPABILITY, "yes")
            .without_event_queue();
        let client = tokio::select! {
            client = builder.capability(SLOTS_CAPABILITY, concurrency.to_string()).connect() => client,
            () = &mut stop => return Ok(()),
        };
        let client = match client {
            Err(error @ ConnectError::TimedOut { .. }) => {
                tracing::warn!("{name}: {error}");
                continue;
            }
            client => client?,
        };
        let mut requests = client.requests().expect("this is the only receiver");
        let mut running = FuturesUnordered::new();
        let is_stopped = loop {
            tokio::select! {
                biased;
                () = &mut stop => break true,
                Some(()) = running.next() => {}
                request = requests.next(), if running.len() < concurrency => {
                    let Some(request) = request else { break false };
                    if let Some((job, payload)) = jobs.__attempt(&request.payload) {
                        running.push(attempt(&client, jobs, handler, job, payload));
                    }
                    request.ack();
                }
            }
        };
        if is_stopped {
            // Jobs that arrive now are not started. Without renewals, they would lose an attempt.
            let mut held = FuturesUnordered::new();
            let hold = async {
                loop {
                    tokio::select! {
                        Some(request) = requests.next() => {
                            let job = jobs.__attempt(&request.payload).map(|(job, _)| job);
                            held.extend(job.map(|it| renew(&client, name, it.id, it.lease_seconds)));
                            request.ack();
                        }
                        Some(_) = held.next() => {}
                        else => break,
                    }
                }
                std::future::pending::<()>().await;
            };
            tokio::select! {
                _ = running.count() => {}
                () = hold => {}
                () = signal(), if handles_signals => {}
            }
            drop(held);
            // Other workers get the remaining jobs at once. If this fails, the session expires.
            let _ = client.close().await;
            return Ok(());
        }
        drop(running);
        tracing::warn!("{name}: the session has ended, and other workers get its jobs");
        sleep(RETRY_PAUSE).await;
    }
}

async fn attempt<J: Payload, R: Payload, F: Future<Output = Result<R, JobError>>>(
    client: &Client,
    jobs: &TypedJobs<J, R>,
    handler: &impl Fn(J, JobAttempt) -> F,
    job: JobAttempt,
    payload: Result<J, JobError>,
) {
    let (name, id) = (jobs.__names().0, job.id);
    if !client.__is_due(name, id, job.attempt, job.__is_offer()).await {
        return;
    }
    let renewed = renew(client, name, id, job.lease_seconds);
    let handled = AssertUnwindSafe(async { handler(payload?, job).await }).catch_unwind();
    let mut reports = tokio::select! {
        biased;
        result = handled => jobs.__reports(id, result.unwrap_or_else(|_| Err("the worker panicked".into()))),
        error = renewed => return tracing::warn!("{name}: job {id} is lost: {error}"),
    };
    if let Err(error) = client.__report(&mut reports).await {
        tracing::warn!("{name}: job {id} is lost: {error}");
    } else if let Some(error) = reports.error() {
        tracing::warn!("{name}: job {id}: {error}");
    }
}

/// Renews the lease of a job until that fails.
async fn renew(client: &Client, name: &'static str, id: u64, lease_seconds: u32) -> CallError {
    loop {
        sleep(Duration::from_secs(lease_seconds.into()) / RENEWALS_PER_LEASE).await;
        if let Err(error) = client.__report(&mut JobReports::renewal(name, id)).await {
            return error;
        }
    }
}

impl Client {
    /// Confirms an offer. Returns false if the attempt must not run, because this worker no longer has the job.
    #[doc(hidden)]
    pub async fn __is_due(&self, jobs: &str, job: u64, attempt: u32, is_offer: bool) -> bool {
        if is_offer {
            match self.__report(&mut JobReports::begun(jobs, job)).await {
                Ok(()) => return true,
                Err(error) if is_not_assigned(&error) => {
                    // This fails only if the session has ended, or after a rollback of the module.
                    let _ = self.__report(&mut JobReports::ready(jobs, job)).await;
                    return false;
                }
                // After a rollback, the module may not know offers.
                Err(_) => return self.__report(&mut JobReports::renewal(jobs, job)).await.is_ok(),
            }
        }
        if attempt == 1 {
            return true;
        }
        // A worker that was blocked for a whole lease gets the job again, and ends it with its earlier result.
        let renewed = self.__report(&mut JobReports::renewal(jobs, job)).await;
        !renewed.is_err_and(|error| is_not_assigned(&error))
    }

    /// Sends reports until the module takes one.
    #[doc(hidden)]
    pub async fn __report(&self, reports: &mut JobReports) -> Result<(), CallError> {
        let client = self.with_call_timeout(REPORT_TIMEOUT);
        loop {
            let Err(error) = client.call_bytes(reports.command()).await else { return Ok(()) };
            let reason = match &error {
                CallError::Rejected {
                    rejection: CallRejection::Application { code, payload },
                    ..
                } => {
                    if *code == Error::NOT_ASSIGNED {
                        return Err(error);
                    }
                    Error::from_payload(*code, payload).message().to_owned()
                }
                CallError::Rejected { rejection: CallRejection::Trapped { .. }, .. }
                | CallError::NotApplied { reason: NotAppliedReason::TooLarge { .. } } => {
                    error.to_string()
                }
                CallError::NotApplied { reason: NotAppliedReason::TooManyPending } => {
                    sleep(RETRY_PAUSE).await;
                    continue;
                }
                _ => return Err(error),
            };
            if !reports.refused(&reason) {
                return Err(error);
            }
        }
    }
}

fn is_not_assigned(error: &CallError) -> bool {
    matches!(
        error,
        CallError::Rejected {
            rejection: CallRejection::Application { code: Error::NOT_ASSIGNED, .. },
            ..
        }
    )
}

/// Waits for SIGTERM or Ctrl-C.
async fn signal() {
    let terminated = async {
        #[cfg(unix)]
        if let Ok(mut it) =
            tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate())
        {
            it.recv().await;
            return;
        }
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = terminated => {}
        Ok(()) = tokio::signal::ctrl_c() => {}
    }
}

impl fmt::Debug for Worker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Worker").field("concurrency", &self.concurrency).finish_non_exhaustive()
    }
}
