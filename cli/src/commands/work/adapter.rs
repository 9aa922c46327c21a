//! Connects `quorate work` to the loop in [`quorate_client::worker_loop`], and decides what the user
//! sees of it.
//!
//! Once it runs, this worker never gives up on its cluster: it prints each failure to connect, and
//! tries again. If its session ends, the loop drops the running jobs, which kills their commands.

use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt as _;
use quorate_client::worker_loop::WorkerAdapter;
use quorate_client::{Client, ServerRequests};
use quorate_operator::escape::one_line;
use tokio::time::sleep;

use super::WorkArgs;
use super::cluster::{ServedCluster, Session};
use super::job::Job;
use super::outcome::{JobOutcome, print_end};
use super::runner::JobRunner;
use crate::error::{CliError, Result, Slug, report};
use crate::options::GlobalArgs;

/// Time between attempts to open a new session.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);
/// A worker names the *place* that it expects of its cluster, such as `bank 1 of 2`. Right after a split, the cluster
/// refuses the old place, until the worker has noticed the split. So this many of those refusals are not printed.
const QUIET_REFUSALS_MAX: u32 = 3;
/// Time for running jobs to end after a signal, and for the cluster to accept their results.
const GRACE_PERIOD: Duration = Duration::from_secs(7);

/// The worker of one cluster.
pub(super) struct CliAdapter<'a> {
    pub(super) args: &'a WorkArgs,
    pub(super) cluster: &'a ServedCluster,
    pub(super) runner: JobRunner<'a>,
    pub(super) options: &'a GlobalArgs,
}

impl WorkerAdapter for CliAdapter<'_> {
    type Session = Session;
    type Job = Job;
    type Error = CliError;

    /// The loop notices the end of the session even while the worker is fully busy.
    const WATCHES_SESSION: bool = true;

    /// Returns the number of jobs that may run at the same time.
    fn slots(&self) -> usize {
        self.args.jobs as usize
    }

    async fn open_session(&self) -> Result<Session> {
        let mut quiet_refusals = 0;
        loop {
            let opening = self.cluster.open_session(|builder| self.args.configure_session(builder));
            match self.cluster.naming_errors(opening).await {
                Ok(session) => return Ok(session),
                Err(error)
                    if error.slug() == Slug::WrongPlace && quiet_refusals < QUIET_REFUSALS_MAX =>
                {
                    quiet_refusals += 1;
                }
                Err(error) => report(&error, self.options),
            }
            sleep(RECONNECT_DELAY).await;
        }
    }

    fn client(session: &Session) -> &Client {
        &session.client
    }

    fn decode(&self, request: &[u8]) -> Result<Option<Job>> {
        let mut job = Job::parse(request, self.args.name.as_deref())?;
        job.partition = self.cluster.partition();
        Ok(Some(job))
    }

    async fn run_job(&self, client: &Client, job: Job) -> Result<()> {
        let running = AssertUnwindSafe(self.runner.run(client, &job)).catch_unwind();
        let end = match running.await {
            Ok(end) => end?,
            Err(_panic) => return Err(CliError::host(format!("job {} caused a panic", job.id))),
        };
        if end.outcome == JobOutcome::GivenBack {
            // Another worker will run the job, and print its outcome.
            return Ok(());
        }
        print_end(&job, &end, self.runner.format)
    }

    async fn grace_period(&self, _client: &Client, _requests: &mut ServerRequests) {
        sleep(GRACE_PERIOD).await;
    }

    async fn close_session(&self, session: Session) {
        session.close().await;
    }

    async fn session_lost(&self, session: Session) {
        let ended = one_line(&session.describe_end().await);
        eprintln!("{ended}; other workers get its jobs; opening another session");
    }
}
