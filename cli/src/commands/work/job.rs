//! Runs one job, and sends its result to the module.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use quorate_client::{CallError, CallRejection, Client};
use quorate_gateway::place::{DESCRIBE_QUERY, Description};
use quorate_guest::__private::JobReports;
use quorate_guest::JobError;
use quorate_schema::{Schema, Type};
use serde::{Deserialize, Serialize};
use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value, json};
use tokio::sync::watch;

use super::command::{self, CommandResult};
use super::webhook::Webhook;
use crate::compat::OldJob;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::Format;
use crate::terminal::escape::one_line;
use crate::terminal::output::{print, print_json};

/// Time for which a result waits for a leader. No session lasts longer without one.
const RESULT_TIMEOUT: Duration = Duration::from_secs(24 * 3600);
/// Progress messages per lease. Each of them renews the lease.
const RENEWALS_PER_LEASE: u32 = 3;
/// A longer output might not fit into a command, so it is sent only to a module that reads it.
const SHORT_OUTPUT_BYTES_MAX: usize = 4 << 10;

/// Error code of a module if the session does not have the job any more. This is
/// `Error::NOT_ASSIGNED` of quorate-guest.
pub(super) const NOT_ASSIGNED: u32 = 0xffff_000a;

/// A job of the collection `Jobs` in quorate-guest.
#[derive(Debug, Deserialize, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Job {
    /// Only in a service with several partitions.
    #[serde(skip_deserializing, skip_serializing_if = "Option::is_none")]
    pub(super) partition: Option<u32>,
    pub(super) id: u64,
    pub(super) attempt: u32,
    /// Name and value, such as `resize=v1`. Empty for a typed job.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(super) capability: String,
    /// The idempotency key of a typed job.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) key: Option<String>,
    lease_seconds: u32,
    /// The worker must confirm the job before it begins.
    #[serde(default, skip_serializing)]
    offer: bool,
    /// As the module wrote it. A `Value` would round long integers.
    pub(super) payload: Box<RawValue>,
    #[serde(skip)]
    old: Option<OldJob>,
}

/// Runs the jobs of a session.
pub(super) struct JobRunner {
    pub(super) client: Client,
    /// The name of the jobs, if they are typed.
    pub(super) name: Option<String>,
    /// The user's command. Without it and a webhook, jobs are only printed.
    pub(super) exec: Option<String>,
    pub(super) webhook: Option<Webhook>,
    pub(super) format: Format,
    /// Closed when the worker must stop.
    pub(super) stopped: watch::Receiver<()>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct JobReport {
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    job: u64,
    attempt: u32,
    pub(super) outcome: JobOutcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    #[serde(skip)]
    old: Option<OldJob>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum JobOutcome {
    /// The module has stored the result.
    Done,
    /// The module has stored the failure.
    Failed,
    /// Another worker had already got the job.
    Late,
    /// The worker stopped first. Another worker gets the job.
    GivenBack,
}

/// Error of a report.
enum ReportError {
    /// Another worker has the job.
    Late,
    Other(CallError),
}

impl From<CallError> for ReportError {
    fn from(error: CallError) -> Self {
        match error {
            CallError::Rejected {
                rejection: CallRejection::Application { code: NOT_ASSIGNED, .. },
                ..
            } => Self::Late,
            other => Self::Other(other),
        }
    }
}

impl Job {
    pub(super) fn parse(payload: &[u8]) -> Result<Self> {
        // If the module also sends other requests, a job has a name: `{"mail":{...}}`.
        let named =
            || serde_json::from_slice::<BTreeMap<String, Self>>(payload).ok()?.into_values().next();
        let old = || {
            let old = OldJob::parse(payload)?;
            let job = Self::deserialize(old.current()).ok()?;
            Some(Self { old: Some(old), ..job })
        };
        let job = serde_json::from_slice(payload).ok().or_else(named).or_else(old);
        job.ok_or_else(|| {
            let text = "the module sent a request that is not a job";
            CliError::new(Exit::REFUSED, Slug::NotApplied, text)
        })
    }

    pub(super) fn of(self, partition: Option<u32>) -> Self {
        Self { partition, ..self }
    }

    /// Returns the payload for a command: text without quotation marks, other values as JSON.
    pub(super) fn text(&self) -> String {
        let json = self.payload.get();
        serde_json::from_str(json).unwrap_or_else(|_| json.to_owned())
    }

    fn line(&self) -> String {
        let Self { id, attempt, capability, .. } = self;
        let kind = self
            .key
            .as_ref()
            .map_or_else(|| format!("capability={capability}"), |key| format!("key={key}"));
        let partition = partition_field(self.partition);
        format!("{partition}job={id} attempt={attempt} {kind} payload={}", self.text())
    }
}

fn partition_field(partition: Option<u32>) -> String {
    partition.map_or_else(String::new, |partition| format!("partition={partition} "))
}

impl JobReport {
    pub(super) fn print(&self, format: Format) -> Result<()> {
        if format == Format::Json {
            return match &self.old {
                Some(old) => print_json(&old.identify(json!(self))),
                None => print_json(self),
            };
        }
        let outcome = match self.outcome {
            JobOutcome::Done => "done",
            JobOutcome::Failed => "failed",
            JobOutcome::Late => "late",
            JobOutcome::GivenBack => "given-back",
        };
        let error = self.error.as_ref().map_or_else(String::new, |error| format!(" error={error}"));
        let Self { job, attempt, .. } = self;
        let partition = partition_field(self.partition);
        print(&one_line(&format!(
            "{partition}job={job} attempt={attempt} outcome={outcome}{error}"
        )))
    }
}

impl JobRunner {
    /// Runs a job, and sends its result to the module.
    pub(super) async fn run(self: Arc<Self>, job: Job) -> Result<JobReport> {
        let (outcome, error) = self.run_to_outcome(&job).await?;
        let Job { partition, id, attempt, old, .. } = job;
        Ok(JobReport { partition, job: id, attempt, outcome, error, old })
    }

    async fn run_to_outcome(&self, job: &Job) -> Result<(JobOutcome, Option<String>)> {
        if let Some(name) = &self.name
            && !self.client.__is_due(name, job.id, job.attempt, job.offer).await
        {
            return Ok((JobOutcome::Late, None));
        }
        let result = match (&self.exec, &self.webhook) {
            (None, None) => {
                match self.format {
                    Format::Text => print(&one_line(&job.line()))?,
                    Format::Json => job.old.as_ref().map_or_else(|| print_json(job), print_json)?,
                }
                CommandResult::Succeeded(String::new())
            }
            (_, Some(webhook)) => tokio::select! {
                result = webhook.post(job, self.stopped.clone()) => result,
                () = self.renew_lease(job) => return Ok((JobOutcome::Late, None)),
            },
            (Some(exec), _) => tokio::select! {
                result = command::run(exec, job, self.ignores_results(), self.stopped.clone()) => result?,
                () = self.renew_lease(job) => return Ok((JobOutcome::Late, None)),
            },
        };
        let (result, is_final) = match result {
            CommandResult::Succeeded(output)
                if output.len() > SHORT_OUTPUT_BYTES_MAX && self.ignores_results().await =>
            {
                (Ok(String::new()), false)
            }
            CommandResult::Succeeded(output) => (Ok(output), false),
            CommandResult::Unreadable(_) if self.ignores_results().await => {
                (Ok(String::new()), false)
            }
            CommandResult::Unreadable(error) | CommandResult::Failed(error) => (Err(error), false),
            CommandResult::GivenUp(error) => (Err(error), true),
            CommandResult::Stopped => return Ok((JobOutcome::GivenBack, None)),
        };
        let Some(name) = &self.name else {
            return match result {
                Ok(result) => self.send_result(job, &result).await,
                Err(error) => self.send_failure(job, error).await,
            };
        };
        let result = result.map(|it| readings(&it)).map_err(|it| JobError::__new(it, is_final));
        let mut reports = JobReports::new(name, job.id, result);
        let outcome = match self.client.__report(&mut reports).await.map_err(ReportError::from) {
            Ok(()) if reports.is_done() => JobOutcome::Done,
            Ok(()) => JobOutcome::Failed,
            Err(ReportError::Late) => JobOutcome::Late,
            Err(ReportError::Other(error)) => return unsent_outcome(job, &error),
        };
        Ok((outcome, reports.error().map(str::to_owned)))
    }

    /// Returns true if the jobs are known to have no result. Asks each time, because a deployment can change that.
    async fn ignores_results(&self) -> bool {
        let Some(name) = &self.name else { return false };
        let client = self.client.with_call_timeout(RESULT_TIMEOUT);
        let Ok(described) = client.query_bytes(DESCRIBE_QUERY.to_vec()).await else { return false };
        let description = serde_json::from_slice::<Description>(&described.answer).ok();
        let schema =
            description.and_then(|it| Schema::parse(it.schema?.to_string().as_bytes()).ok());
        schema.is_some_and(|it| it.jobs.get(name).is_some_and(|jobs| jobs.result == Type::Null))
    }

    /// Renews the lease again and again. Returns when another worker has the job.
    async fn renew_lease(&self, job: &Job) {
        let pause = Duration::from_secs(job.lease_seconds.into()) / RENEWALS_PER_LEASE;
        loop {
            tokio::time::sleep(pause).await;
            let renewed = match &self.name {
                Some(name) => {
                    let mut renewal = JobReports::renewal(name, job.id);
                    self.client.__report(&mut renewal).await.map_err(ReportError::from)
                }
                None => self.send(job, "renew", json!({ "job": job.id })).await,
            };
            match renewed {
                Ok(()) => {}
                Err(ReportError::Late) => return,
                // If the session has ended, `run_jobs` notices it.
                Err(ReportError::Other(error)) => {
                    tracing::warn!("cannot renew the lease of job {}: {error}", job.id);
                }
            }
        }
    }

    async fn send_result(&self, job: &Job, result: &str) -> Result<(JobOutcome, Option<String>)> {
        match self.send(job, "done", json!({ "job": job.id, "result": result })).await {
            Ok(()) => Ok((JobOutcome::Done, None)),
            Err(ReportError::Late) => Ok((JobOutcome::Late, None)),
            Err(ReportError::Other(CallError::Rejected {
                rejection: CallRejection::Application { payload, .. },
                ..
            })) => {
                let reason = String::from_utf8_lossy(&payload);
                self.send_failure(job, format!("the result was refused: {reason}")).await
            }
            Err(ReportError::Other(error)) => unsent_outcome(job, &error),
        }
    }

    async fn send_failure(&self, job: &Job, error: String) -> Result<(JobOutcome, Option<String>)> {
        match self.send(job, "failed", json!({ "job": job.id, "error": error })).await {
            Ok(()) => Ok((JobOutcome::Failed, Some(error))),
            Err(ReportError::Late) => Ok((JobOutcome::Late, Some(error))),
            Err(ReportError::Other(error)) => unsent_outcome(job, &error),
        }
    }

    /// Sends a command to the module, which runs it exactly once.
    async fn send(&self, job: &Job, name: &str, fields: Value) -> Result<(), ReportError> {
        let command = match &job.old {
            Some(old) => old.command(name, fields),
            None => json!({ name: fields }),
        };
        let client = self.client.with_call_timeout(RESULT_TIMEOUT);
        let applied = client.call_bytes(command.to_string().into_bytes()).await?;
        if job.old.is_some() && applied.response == OldJob::LATE {
            return Err(ReportError::Late);
        }
        Ok(())
    }
}

/// Returns the results that an output may stand for: its JSON, or else a string. Only the module knows the type.
fn readings(output: &str) -> Vec<Box<RawValue>> {
    let json = serde_json::from_str(if output.trim().is_empty() { "null" } else { output });
    json.into_iter().chain(to_raw_value(output)).collect()
}

/// Returns the outcome of a job whose result could not be sent. If the session has ended, another
/// worker gets the job, and this worker continues. Other errors end it.
fn unsent_outcome(job: &Job, error: &CallError) -> Result<(JobOutcome, Option<String>)> {
    match error {
        CallError::SessionEnded { .. } | CallError::Stopped | CallError::Disconnected { .. } => {
            Ok((JobOutcome::GivenBack, None))
        }
        other => {
            let text = format!("the cluster did not accept the result of job {}: {other}", job.id);
            Err(CliError::new(Exit::REFUSED, Slug::NotApplied, text))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn job_is_parsed_and_printed() {
        let plain = r#"{"id":7,"capability":"resize=v1","payload":"a b","state":"running","attempt":2,"lease-seconds":60}"#;
        let job = Job::parse(plain.as_bytes()).unwrap();
        assert_eq!(job.line(), "job=7 attempt=2 capability=resize=v1 payload=a b");
        let named = format!(r#"{{"mail":{}}}"#, plain.replace(r#""a b""#, r#"{"to":"b"}"#));
        assert_eq!(Job::parse(named.as_bytes()).unwrap().text(), r#"{"to":"b"}"#);
    }

    #[test]
    fn output_is_json_or_a_string() {
        let read = |output| Vec::from_iter(readings(output).iter().map(ToString::to_string));
        assert_eq!(read("12\n"), ["12", r#""12\n""#]);
        assert_eq!(read("ok"), [r#""ok""#]);
        assert_eq!(read(""), ["null", "\"\""]);
    }

    #[test]
    fn other_requests_are_refused() {
        for payload in [&b"N\0\0\0\x01a\0\0\0\x01b"[..], b"{\"value\":{}}", b"{}", b""] {
            assert!(Job::parse(payload).is_err());
        }
    }

    #[test]
    fn payload_keeps_its_digits() {
        let payload = r#"{"amount":100000000000000000001}"#;
        let plain = format!(
            r#"{{"id":1,"attempt":1,"capability":"a=1","lease-seconds":5,"payload":{payload}}}"#
        );
        let old = r#"{"job":{"job":"1","attempt":1,"capability":"a","version":"1","lease-seconds":5,"payload":"x"}}"#;
        let text = |request: &str| Job::parse(request.as_bytes()).ok().map(|job| job.text());
        assert_eq!(text(&plain).as_deref(), Some(payload));
        assert_eq!(text(&format!(r#"{{"pay":{plain}}}"#)).as_deref(), Some(payload));
        assert_eq!(text(old).as_deref(), Some("x"));
    }
}
