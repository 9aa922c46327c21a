//! Runs one attempt at a job for `quorate work`, in three steps:
//!
//! 1. Confirm that the job is still assigned to this worker.
//! 2. Do the work, and meanwhile renew the *lease*, the time for which the worker may keep the job.
//! 3. Report the result to the module.
//!
//! If the worker loses the job in step 1 or 2, the attempt ends as `Late`. Each kind of job has its own *reporter*,
//! which sends the module the commands for these steps.

use std::time::Duration;

use quorate_client::Client;
use quorate_client::worker_loop::{
    CUT_OFF, Reporter, TypedReporter, is_not_assigned, renew_until_failure, within_time_limit,
};
use tokio::sync::watch;

use super::command;
use super::job::{Job, JobKind};
use super::outcome::{JobEnd, JobOutcome, WorkResult};
use super::reporters::{CommandReporter, Failure, ResultReporter};
use super::webhook::Webhook;
use crate::error::Result;
use crate::options::Format;

/// An output up to this size is always sent to the module. A longer one might not fit into a command, so it is sent
/// only if the module may need the result.
const SHORT_OUTPUT_BYTES_MAX: usize = 4 << 10;

/// The work to do for each job.
pub(super) enum Action {
    /// Prints the job, which then counts as done.
    Print,
    /// Runs a shell command. Without a `time_limit`, the default applies.
    Exec { command: String, time_limit: Option<Duration> },
    /// Sends the payload in an HTTP request.
    Post(Box<Webhook>),
}

pub(super) struct JobRunner<'a> {
    pub(super) action: &'a Action,
    pub(super) format: Format,
    pub(super) stops_at_deadline: bool,
    /// The channel is closed when the worker must stop.
    pub(super) stopped: watch::Receiver<()>,
}

impl JobRunner<'_> {
    /// Runs a job, and reports its result in the session of `client`. An error ends the worker.
    pub(super) async fn run(&self, client: &Client, job: &Job) -> Result<JobEnd> {
        match &job.kind {
            // The module has declared the job with `TypedJobs`, so the SDK provides the commands for the reports.
            JobKind::Typed { name } => {
                let reporter = TypedReporter {
                    client,
                    name,
                    job: job.id,
                    attempt: job.attempt,
                    is_offer: job.is_offer,
                    lease_seconds: job.lease_seconds,
                };
                self.run_with(client, job, &reporter).await
            }
            // The module has declared the job with `Jobs`, and defines the commands for the reports itself.
            JobKind::Capability => {
                let reporter = CommandReporter { client, job };
                self.run_with(client, job, &reporter).await
            }
        }
    }

    async fn run_with(
        &self,
        client: &Client,
        job: &Job,
        reporter: &impl ResultReporter,
    ) -> Result<JobEnd> {
        if !reporter.confirm().await {
            return Ok(JobEnd::without_error(JobOutcome::Late));
        }
        // If this worker loses the job, the future of the work is dropped, which kills a running shell command.
        let result = tokio::select! {
            biased;
            () = client.session_deadline().passed(), if self.stops_at_deadline => WorkResult::Failed(CUT_OFF.to_owned()),
            result = self.work(job, reporter) => result?,
            () = renew_until_lost(job, reporter) => return Ok(JobEnd::without_error(JobOutcome::Late)),
        };
        report(result, reporter).await
    }

    async fn work(&self, job: &Job, reporter: &impl ResultReporter) -> Result<WorkResult> {
        match self.action {
            Action::Print => {
                job.print(self.format)?;
                Ok(WorkResult::Succeeded(String::new()))
            }
            Action::Exec { command, time_limit } => {
                let running =
                    command::run(command, job, reporter.ignores_results(), self.stopped.clone());
                let ended = within_time_limit(*time_limit, reporter.lease(), running).await;
                ended.unwrap_or_else(|late| {
                    Ok(WorkResult::Failed(format!("{late}, which --time-limit sets")))
                })
            }
            Action::Post(webhook) => Ok(webhook.post(job, self.stopped.clone()).await),
        }
    }
}

/// Renews the lease periodically. Returns when the module says that this worker has lost the job.
async fn renew_until_lost(job: &Job, reporter: &impl Reporter) {
    loop {
        let error = renew_until_failure(reporter).await;
        if is_not_assigned(&error) {
            return;
        }
        // Try again at the next renewal. If the session has ended, the caller of this runner notices that, and drops
        // this future.
        tracing::warn!("cannot renew the lease of job {}: {error}", job.id);
    }
}

/// Reports the result of the work. If the module ignores results, a long or unreadable output does
/// not make the attempt fail.
async fn report(result: WorkResult, reporter: &impl ResultReporter) -> Result<JobEnd> {
    let reported = match result {
        WorkResult::Succeeded(output) => {
            let is_long = output.len() > SHORT_OUTPUT_BYTES_MAX;
            if is_long && reporter.ignores_results().await { Ok(String::new()) } else { Ok(output) }
        }
        WorkResult::Unreadable(reason) => {
            if reporter.ignores_results().await {
                Ok(String::new())
            } else {
                Err(Failure { reason, is_final: false })
            }
        }
        WorkResult::Failed(reason) => Err(Failure { reason, is_final: false }),
        WorkResult::GivenUp(reason) => Err(Failure { reason, is_final: true }),
        WorkResult::Stopped => return Ok(JobEnd::without_error(JobOutcome::GivenBack)),
    };
    reporter.report_end(reported).await
}
