//! The loop that runs the jobs of one cluster. [`Worker`](crate::Worker) and `quorate work` share it.
//! This module is not part of the public API.
//!
//! A module sends each job as a request to the session of a worker. The worker acknowledges the
//! request at once. From then on, a *lease* protects the job: if the worker does not renew the lease
//! in time, or if its session ends, the module gives the job to another worker.
//!
//! The loop has three states:
//!
//! - *Connecting*: it waits for a session. If it is told to stop, it returns at once.
//! - *Working*: it starts a job for each request, up to a limit of jobs at a time (its *slots*). If the session
//!   ends, it drops the running jobs, because their results would be too late, and connects again.
//! - *Stopping*: it starts no more jobs, and gives the running ones a grace period to finish. Then it
//!   closes the session and returns.
//!
//! The loop never looks into a request. A [`WorkerAdapter`] decodes and runs each job, and a
//! [`Reporter`] tells the module about it. All jobs run in the task of the caller.

mod reports;
mod time_limit;

use std::pin::{Pin, pin};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;

pub use self::reports::{
    REPORT_TIMEOUT, Reporter, TypedReporter, is_not_assigned, renew_until_failure,
};
pub use self::time_limit::{TimeLimitExceeded, within_time_limit};
use crate::{Client, ConnectionState, ServerRequests};

/// The error of an attempt that was stopped at the deadline of its session.
pub const CUT_OFF: &str = "the worker was cut off from the cluster";

/// The parts in which workers differ: how they connect, how they run a job, and how they stop.
pub trait WorkerAdapter {
    /// An open session with the cluster.
    type Session;
    /// A decoded request.
    type Job;
    /// An error that ends the worker.
    type Error;

    /// True if the loop notices the end of a session even while all slots are busy. Otherwise the
    /// jobs in those slots keep running until one of them finishes, or fails to renew its lease.
    const WATCHES_SESSION: bool;

    /// Returns the number of jobs that may run at the same time.
    fn slots(&self) -> usize;

    /// Opens a session that tells the module which jobs this worker takes. Retries after temporary errors.
    fn open_session(&self) -> impl Future<Output = Result<Self::Session, Self::Error>>;

    /// Returns the client of a session.
    fn client(session: &Self::Session) -> &Client;

    /// Decodes the payload of a request. Returns `None` if the worker ignores the request.
    fn decode(&self, request: &[u8]) -> Result<Option<Self::Job>, Self::Error>;

    /// Runs a job, renews its lease meanwhile, and reports its end. A failed job is not an error.
    fn run_job(
        &self,
        client: &Client,
        job: Self::Job,
    ) -> impl Future<Output = Result<(), Self::Error>>;

    /// Runs while a stopping worker finishes its jobs. When it returns, unfinished jobs are dropped.
    fn grace_period(
        &self,
        client: &Client,
        requests: &mut ServerRequests,
    ) -> impl Future<Output = ()>;

    /// Closes the session, so that other workers get its unfinished jobs at once.
    fn close_session(&self, session: Self::Session) -> impl Future<Output = ()>;

    /// Called after the cluster has ended the session, before the loop opens a new one.
    fn session_lost(&self, session: Self::Session) -> impl Future<Output = ()>;
}

enum SessionEnd<T> {
    /// The worker was told to stop. Contains the output of `stop`.
    Stopped(T),
    /// The cluster ended the session.
    Lost,
}

/// Runs jobs until `stop` completes, and returns the output of `stop`. Starts with `first_session`,
/// if the caller has already opened one.
///
/// # Errors
/// The first error of the adapter. The running jobs are dropped, and the session is closed.
pub async fn run_worker<A: WorkerAdapter, T>(
    adapter: &A,
    mut first_session: Option<A::Session>,
    stop: impl Future<Output = T>,
) -> Result<T, A::Error> {
    let mut stop = pin!(stop);
    loop {
        let session = match first_session.take() {
            Some(session) => session,
            None => tokio::select! {
                session = adapter.open_session() => session?,
                reason = stop.as_mut() => return Ok(reason),
            },
        };
        let end = run_session(adapter, A::client(&session), stop.as_mut()).await;
        let result = match end {
            Ok(SessionEnd::Lost) => {
                adapter.session_lost(session).await;
                continue;
            }
            Ok(SessionEnd::Stopped(reason)) => Ok(reason),
            Err(error) => Err(error),
        };
        adapter.close_session(session).await;
        return result;
    }
}

/// Runs the jobs of one session. Jobs that still run when this returns are dropped.
async fn run_session<A: WorkerAdapter, T>(
    adapter: &A,
    client: &Client,
    mut stop: Pin<&mut impl Future<Output = T>>,
) -> Result<SessionEnd<T>, A::Error> {
    let mut requests = client.requests().expect("this is the only receiver");
    let mut session_ended = pin!(wait_for_session_end(client));
    let mut running = FuturesUnordered::new();

    // This is the state *Working*. The loop ends with the output of `stop`.
    let reason = loop {
        let has_free_slot = running.len() < adapter.slots();
        tokio::select! {
            biased;
            reason = stop.as_mut() => break reason,
            Some(result) = running.next() => result?,
            () = session_ended.as_mut(), if A::WATCHES_SESSION => return Ok(SessionEnd::Lost),
            request = requests.next(), if has_free_slot => {
                let Some(request) = request else { return Ok(SessionEnd::Lost) };
                if let Some(job) = adapter.decode(&request.payload)? {
                    running.push(adapter.run_job(client, job));
                }
                request.ack();
            }
        }
    };

    // This is the state *Stopping*. It ends when the jobs have finished, or the grace period is over.
    tokio::select! {
        biased;
        result = finish_jobs(running) => result?,
        () = adapter.grace_period(client, &mut requests) => {}
    }
    Ok(SessionEnd::Stopped(reason))
}

/// Waits until all jobs have finished, or until one returns an error.
async fn finish_jobs<E>(
    mut running: FuturesUnordered<impl Future<Output = Result<(), E>>>,
) -> Result<(), E> {
    while let Some(result) = running.next().await {
        result?;
    }
    Ok(())
}

/// Waits until the client is disconnected. In a worker, only the end of the session causes that.
async fn wait_for_session_end(client: &Client) {
    let mut state = client.state();
    // An error means that the task of the client has ended, and the session with it.
    drop(state.wait_for(|state| *state == ConnectionState::Disconnected).await);
}
