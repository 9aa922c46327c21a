//! Sends the *reports* of `quorate work`: commands that tell the module that a job is done or has failed, or that renew
//! its *lease*, the time for which the worker has the job. If the worker has already lost the job, the module answers
//! "not assigned", and the outcome is `Late`.
//!
//! The commands depend on how the worker has asked for jobs:
//!
//! - For typed jobs (`quorate work NAME`), [`TypedReporter`] sends commands that the module's library handles.
//! - For a worker that names what it can do (`--capability resize=v1`), [`CommandReporter`] sends the module's own
//!   commands.

use std::time::Duration;

use quorate_client::worker_loop::{REPORT_TIMEOUT, Reporter, TypedReporter, is_not_assigned};
use quorate_client::{CallError, CallRejection, Client};
use quorate_core::split::FROZEN;
use quorate_guest::__private::JobReports;
use quorate_guest::JobError;
use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_schema::description::Description;
use quorate_schema::{Schema, Type, may_break_strict_times};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tokio::time::sleep;

use super::job::Job;
use super::outcome::{JobEnd, JobOutcome};
use crate::error::{CliError, Result, Slug};

/// Pause before a report is sent again, while a split holds commands.
const FROZEN_PAUSE: Duration = Duration::from_millis(200);

/// A [`Reporter`] that can also report the output of a shell command or webhook.
pub(super) trait ResultReporter: Reporter {
    /// Returns true if the module is known to expect no result from these jobs, so that their output can be dropped.
    async fn ignores_results(&self) -> bool;

    /// Reports the output of an attempt, or its failure. An error ends the worker.
    async fn report_end(&self, result: Result<String, Failure>) -> Result<JobEnd>;
}

pub(super) struct Failure {
    pub(super) reason: String,
    /// True if the job must not be tried again. Only typed jobs support this.
    pub(super) is_final: bool,
}

impl ResultReporter for TypedReporter<'_> {
    /// Asks the cluster each time, because a deployment can change the type of the result.
    async fn ignores_results(&self) -> bool {
        let Some(schema) = query_schema(self.client).await else { return false };
        schema.jobs.get(self.name).is_some_and(|types| types.result == Type::Null)
    }

    async fn report_end(&self, result: Result<String, Failure>) -> Result<JobEnd> {
        // An output such as `12` may mean a number or a string. Each reading is a *candidate* for the result.
        let candidates = match result {
            Ok(output) => match check_times(self, &output).await {
                Ok(()) => Ok(candidate_results(&output)),
                Err(reason) => Err(JobError::__new(reason, false)),
            },
            Err(Failure { reason, is_final }) => Err(JobError::__new(reason, is_final)),
        };
        let mut reports = JobReports::new(self.name, self.job, candidates);
        let sent = self.send(&mut reports).await;
        // `send` tries one candidate after another, and reports a failure if the module refuses them all. `reports` now
        // describes the last report that was sent.
        let outcome = match sent {
            Ok(()) if reports.is_done() => JobOutcome::Done,
            Ok(()) => JobOutcome::Failed,
            Err(error) if is_not_assigned(&error) => JobOutcome::Late,
            Err(error) => return end_without_report(self.job, &error),
        };
        Ok(JobEnd { outcome, error: reports.error().map(str::to_owned) })
    }
}

/// Fails if the module has strict times, and a time in `output` seems to have the wrong unit, as that of `date +%s` has.
async fn check_times(reporter: &TypedReporter<'_>, output: &str) -> Result<(), String> {
    if !may_break_strict_times(output) {
        return Ok(());
    }
    match query_schema(reporter.client).await {
        Some(schema) => schema.check_times_of_result(reporter.name, output),
        None => Ok(()),
    }
}

/// Returns the schema of the active module, or `None` if the cluster does not provide one.
async fn query_schema(client: &Client) -> Option<Schema> {
    let client = client.with_call_timeout(REPORT_TIMEOUT);
    let described = client.query_bytes(DESCRIBE_QUERY.to_vec()).await.ok()?;
    let description: Description = serde_json::from_slice(&described.answer).ok()?;
    let schema_json = description.schema?.to_string();
    Schema::parse(schema_json.as_bytes()).ok()
}

/// Returns the results that an output may mean, in the order in which they are tried: first the
/// output as JSON, and then as a string. Only the module knows which type is right.
fn candidate_results(output: &str) -> Vec<Box<RawValue>> {
    let mut candidates = Vec::new();
    let json = if output.trim().is_empty() { "null" } else { output };
    if let Ok(value) = serde_json::from_str::<Box<RawValue>>(json) {
        candidates.push(value);
    }
    if let Ok(string) = to_raw_value(output) {
        candidates.push(string);
    }
    candidates
}

/// Reports on one attempt with the module's own commands `done`, `failed` and `renew`.
pub(super) struct CommandReporter<'a> {
    pub(super) client: &'a Client,
    pub(super) job: &'a Job,
}

impl Reporter for CommandReporter<'_> {
    fn lease(&self) -> Duration {
        Duration::from_secs(self.job.lease_seconds.into())
    }

    /// Always true: only for a typed job does the worker ask the module, before it begins, if it still has the job.
    async fn confirm(&self) -> bool {
        true
    }

    async fn renew(&self) -> Result<(), CallError> {
        self.send("renew", json!({ "job": self.job.id })).await
    }
}

impl ResultReporter for CommandReporter<'_> {
    /// The command `done` always takes a result.
    async fn ignores_results(&self) -> bool {
        false
    }

    async fn report_end(&self, result: Result<String, Failure>) -> Result<JobEnd> {
        match result {
            Ok(output) => self.report_done(&output).await,
            Err(failure) => self.report_failed(failure.reason).await,
        }
    }
}

impl CommandReporter<'_> {
    /// If the module refuses the result, reports a failure instead.
    async fn report_done(&self, output: &str) -> Result<JobEnd> {
        let sent = self.send("done", json!({ "job": self.job.id, "result": output })).await;
        match sent {
            Ok(()) => Ok(JobEnd::without_error(JobOutcome::Done)),
            Err(error) if is_not_assigned(&error) => Ok(JobEnd::without_error(JobOutcome::Late)),
            Err(CallError::Rejected {
                rejection: CallRejection::Application { payload, .. },
                ..
            }) => {
                let refusal = String::from_utf8_lossy(&payload);
                self.report_failed(format!("the result was refused: {refusal}")).await
            }
            Err(error) => end_without_report(self.job.id, &error),
        }
    }

    async fn report_failed(&self, reason: String) -> Result<JobEnd> {
        let sent = self.send("failed", json!({ "job": self.job.id, "error": reason })).await;
        let outcome = match sent {
            Ok(()) => JobOutcome::Failed,
            Err(error) if is_not_assigned(&error) => JobOutcome::Late,
            Err(error) => return end_without_report(self.job.id, &error),
        };
        Ok(JobEnd { outcome, error: Some(reason) })
    }

    /// Sends a command to the module, which runs it exactly once.
    async fn send(&self, name: &str, fields: Value) -> Result<(), CallError> {
        let command = json!({ name: fields });
        let client = self.client.with_call_timeout(REPORT_TIMEOUT);
        loop {
            match client.call_bytes(command.to_string().into_bytes()).await {
                // The cluster is frozen for a split, and has not run the command. The loop ends when the freeze does,
                // or when the split ends this session.
                Err(CallError::Rejected {
                    rejection: CallRejection::Application { code: FROZEN, .. },
                    ..
                }) => {
                    sleep(FROZEN_PAUSE).await;
                }
                result => return result.map(drop),
            }
        }
    }
}

/// Handles a report that the module has not stored. If the session has ended, another worker gets the
/// job, and this worker continues. Any other error ends this worker.
fn end_without_report(job: u64, error: &CallError) -> Result<JobEnd> {
    match error {
        CallError::SessionEnded { .. } | CallError::Stopped | CallError::Disconnected { .. } => {
            Ok(JobEnd::without_error(JobOutcome::GivenBack))
        }
        other => {
            let text = format!("the cluster did not accept the result of job {job}: {other}");
            Err(CliError::refused(Slug::NotApplied, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidates(output: &str) -> Vec<String> {
        candidate_results(output).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn output_is_json_or_a_string() {
        assert_eq!(candidates("12\n"), ["12", r#""12\n""#]);
        assert_eq!(candidates("ok"), [r#""ok""#]);
        assert_eq!(candidates(""), ["null", "\"\""]);
    }
}
