//! Connects a [`Worker`](super::Worker) to the [loop](crate::worker_loop): decodes typed jobs, calls
//! the user's handler, and reports its result.
//!
//! The module first *offers* a job, and the worker confirms it, so that a dead worker does not use up its attempts.
//! The worker may then keep the job for a limited time, its *lease*, which it renews while the handler runs. A
//! *reporter* sends these commands for one attempt: the confirmation, the renewals, and the result.

use std::future::pending;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use quorate_guest::{JobAttempt, JobError, Payload, TypedJobs};
use quorate_layout::names::{CONFIRMS_CAPABILITY, SLOTS_CAPABILITY, WORKER_CAPABILITY};
use quorate_layout::place::ExpectedPlace;
use tokio::time::sleep;

use super::signals::wait_for_stop_signal;
use crate::worker_loop::{
    CUT_OFF, Reporter as _, TypedReporter, WorkerAdapter, renew_until_failure, within_time_limit,
};
use crate::{CallError, Client, ClientBuilder, ConnectError, ServerRequests};

/// Time between the end of a session and the attempt to open a new one.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// The worker of one partition. `J` is the payload of a job, `R` its result, and `H` the handler.
pub(super) struct TypedAdapter<'a, J, R, H> {
    /// Returns the builder for a place, such as partition 2 of 4.
    pub(super) builder: &'a (dyn Fn(ExpectedPlace) -> ClientBuilder + Send + Sync),
    pub(super) place: ExpectedPlace,
    /// The number of jobs that may run at the same time.
    pub(super) slots: usize,
    /// True if a signal stops the worker. A second signal then ends the wait for the running jobs.
    pub(super) handles_signals: bool,
    pub(super) stops_at_deadline: bool,
    pub(super) time_limit: Option<Duration>,
    /// The module's declaration of the jobs. Its methods with `__` are hidden from users, and exist for this file.
    pub(super) jobs: &'a TypedJobs<J, R>,
    pub(super) handler: &'a H,
}

pub(super) struct DecodedJob<J> {
    attempt: JobAttempt,
    /// A payload that cannot be decoded makes the attempt fail.
    payload: Result<J, JobError>,
}

impl<J, R, H, F> WorkerAdapter for TypedAdapter<'_, J, R, H>
where
    J: Payload,
    R: Payload,
    H: Fn(J, JobAttempt) -> F,
    F: Future<Output = Result<R, JobError>>,
{
    type Session = Client;
    type Job = DecodedJob<J>;
    type Error = ConnectError;

    // The loop does not interrupt busy slots when the session ends. It notices the end once a slot is free, that is,
    // when a job finishes or fails to renew its lease.
    const WATCHES_SESSION: bool = false;

    fn slots(&self) -> usize {
        self.slots
    }

    /// Tries again after each timeout. Returns the session, or any other error.
    async fn open_session(&self) -> Result<Client, ConnectError> {
        let name = self.name();
        loop {
            // Capabilities are the names and values with which a session is opened. These tell the module which jobs
            // the worker takes, that it confirms each job before it begins, and how many it takes at a time.
            let builder = (self.builder)(self.place)
                .capability(WORKER_CAPABILITY, name)
                .capability(CONFIRMS_CAPABILITY, "yes")
                .capability(SLOTS_CAPABILITY, self.slots.to_string())
                .without_event_queue();
            match builder.connect().await {
                Err(error @ ConnectError::TimedOut { .. }) => tracing::warn!("{name}: {error}"),
                result => return result,
            }
        }
    }

    fn client(session: &Client) -> &Client {
        session
    }

    fn decode(&self, request: &[u8]) -> Result<Option<DecodedJob<J>>, ConnectError> {
        let Some((attempt, payload)) = self.jobs.__attempt(request) else { return Ok(None) };
        Ok(Some(DecodedJob { attempt, payload }))
    }

    async fn run_job(&self, client: &Client, job: DecodedJob<J>) -> Result<(), ConnectError> {
        let DecodedJob { attempt, payload } = job;
        let reporter = self.reporter(client, &attempt);
        // The module may have given the job to another worker in the meantime.
        if !reporter.confirm().await {
            return Ok(());
        }

        // Run the handler, and renew the lease meanwhile. If a renewal fails, the handler is dropped.
        let handling = async {
            let running = (self.handler)(payload?, attempt);
            let ended = within_time_limit(self.time_limit, reporter.lease(), running).await;
            ended.map_err(|late| format!("{late}, which `Worker::time_limit` sets"))?
        };
        let mut reports = tokio::select! {
            biased;
            () = client.session_deadline().passed(), if self.stops_at_deadline => {
                self.jobs.__reports(reporter.job, Err(CUT_OFF.into()))
            }
            handled = AssertUnwindSafe(handling).catch_unwind() => {
                let result = handled.unwrap_or_else(|_panic| Err("the worker panicked".into()));
                self.jobs.__reports(reporter.job, result)
            }
            error = renew_until_failure(&reporter) => {
                log_lost_job(&reporter, &error);
                return Ok(());
            }
        };

        // `reports` has the result, and then the reports to send instead if the module refuses it. `send` tries each.
        if let Err(error) = reporter.send(&mut reports).await {
            log_lost_job(&reporter, &error);
        } else if let Some(error) = reports.error() {
            tracing::warn!("{}: job {}: {error}", reporter.name, reporter.job);
        }
        Ok(())
    }

    /// Runs while the worker stops. The running jobs have as much time as they need, unless a second signal arrives.
    async fn grace_period(&self, client: &Client, requests: &mut ServerRequests) {
        tokio::select! {
            () = self.hold_new_jobs(client, requests) => {}
            () = wait_for_stop_signal(), if self.handles_signals => {}
        }
    }

    async fn close_session(&self, session: Client) {
        // If this fails, the session expires.
        let _ = session.close().await;
    }

    async fn session_lost(&self, _session: Client) {
        tracing::warn!("{}: the session has ended, and other workers get its jobs", self.name());
        sleep(RECONNECT_DELAY).await;
    }
}

impl<J: Payload, R: Payload, H> TypedAdapter<'_, J, R, H> {
    /// Returns the name of the jobs in the module.
    fn name(&self) -> &'static str {
        let (name, _allowed_client) = self.jobs.__names();
        name
    }

    fn reporter<'c>(&self, client: &'c Client, attempt: &JobAttempt) -> TypedReporter<'c> {
        TypedReporter {
            client,
            name: self.name(),
            job: attempt.id,
            attempt: attempt.attempt,
            is_offer: attempt.__is_offer(),
            lease_seconds: attempt.lease_seconds,
        }
    }

    /// Renews the leases of the jobs that arrive while the worker stops, but does not start them. Never returns.
    ///
    /// If such a lease expired, the module would count a failed attempt. Instead, the job goes back to the module when
    /// the session is closed, which does not count as an attempt.
    async fn hold_new_jobs(&self, client: &Client, requests: &mut ServerRequests) {
        let mut renewals = FuturesUnordered::new();
        loop {
            tokio::select! {
                Some(request) = requests.next() => {
                    if let Some((attempt, _payload)) = self.jobs.__attempt(&request.payload) {
                        let reporter = self.reporter(client, &attempt);
                        renewals.push(async move { renew_until_failure(&reporter).await });
                    }
                    request.ack();
                }
                // A renewal has failed, so this job is lost. The other jobs are still held.
                Some(_error) = renewals.next() => {}
                else => break,
            }
        }
        // The session has ended, but the running jobs may still finish.
        pending::<()>().await;
    }
}

fn log_lost_job(reporter: &TypedReporter<'_>, error: &CallError) {
    tracing::warn!("{}: job {} is lost: {error}", reporter.name, reporter.job);
}
