//! The end of a `quorate work` job. A shell command or a webhook gives a [`WorkResult`]. The worker reports it, and
//! the module's response decides the [`JobEnd`], which the worker prints.

use quorate_operator::escape::one_line;
use serde::Serialize;

use super::job::Job;
use crate::error::Result;
use crate::options::Format;
use crate::terminal::output::{print, print_json};

/// The result of a command or a webhook, before the module knows of it.
pub(super) enum WorkResult {
    /// The work is done. Contains its output.
    Succeeded(String),
    /// The work is done, but its output cannot be read. Contains the reason.
    Unreadable(String),
    /// This attempt has failed, and the job may be tried again. Contains the reason.
    Failed(String),
    /// The job has failed, and must not be tried again. Contains the reason.
    GivenUp(String),
    /// The worker stopped before the command had ended.
    Stopped,
}

/// The end of an attempt, as the user sees it.
pub(super) struct JobEnd {
    pub(super) outcome: JobOutcome,
    /// The reason why the attempt has failed, or why the module could not use its result yet.
    pub(super) error: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) enum JobOutcome {
    /// The module has stored the result.
    Done,
    /// The module has stored the failure.
    Failed,
    /// This worker no longer had the job: its lease (its time for the job) had expired, or the job was cancelled.
    Late,
    /// The worker or its session ended first. Another worker gets the job.
    GivenBack,
}

/// A line of `-o json`.
#[derive(Serialize)]
struct JobEndOutput<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    partition: Option<u32>,
    job: u64,
    attempt: u32,
    outcome: JobOutcome,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<&'a str>,
}

impl JobEnd {
    pub(super) fn without_error(outcome: JobOutcome) -> Self {
        Self { outcome, error: None }
    }
}

pub(super) fn print_end(job: &Job, end: &JobEnd, format: Format) -> Result<()> {
    match format {
        Format::Text => print_end_as_text(job, end),
        Format::Json => print_end_as_json(job, end),
    }
}

fn print_end_as_text(job: &Job, end: &JobEnd) -> Result<()> {
    let outcome = match end.outcome {
        JobOutcome::Done => "done",
        JobOutcome::Failed => "failed",
        JobOutcome::Late => "late",
        JobOutcome::GivenBack => "given-back",
    };
    let line = match &end.error {
        Some(error) => format!("{} outcome={outcome} error={error}", job.label()),
        None => format!("{} outcome={outcome}", job.label()),
    };
    print(&one_line(&line))
}

fn print_end_as_json(job: &Job, end: &JobEnd) -> Result<()> {
    print_json(&JobEndOutput {
        partition: job.partition,
        job: job.id,
        attempt: job.attempt,
        outcome: end.outcome,
        error: end.error.as_deref(),
    })
}
