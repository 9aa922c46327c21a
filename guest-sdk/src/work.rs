//! The messages between typed jobs and their workers (docs/internals/module-abi.md, "Typed jobs"). The Rust client,
//! the simulator and the CLI are such workers.

use std::collections::VecDeque;
use std::fmt::Display;

use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Name of the capability with the typed jobs that a worker takes.
pub const WORK_ON: &str = "work-on";
/// Name of the capability with the number of jobs that a worker takes at a time.
pub const SLOTS_CAPABILITY: &str = "work-slots";
/// Name of the capability of a worker that confirms each job before it begins. Any value counts.
pub const CONFIRMS_CAPABILITY: &str = "work-confirms";
/// Maximum number of jobs that a worker takes at a time.
pub const SLOTS_MAX: usize = 32;
/// Maximum length of an error text, in bytes. The rest is cut off.
pub(crate) const ERROR_BYTES_MAX: usize = 1024;
/// Start of each attempt and each report. The name of the jobs follows.
pub(crate) const TAG: &str = r#"{"quorate.jobs."#;

pub(crate) fn tagged(jobs: &str, json: &[u8]) -> Vec<u8> {
    [TAG.as_bytes(), jobs.as_bytes(), b"\":", json, b"}"].concat()
}

/// Returns the content of a message of these jobs.
pub(crate) fn content<'a>(jobs: &str, message: &'a [u8]) -> Option<&'a [u8]> {
    let rest = message.strip_prefix(TAG.as_bytes())?.strip_prefix(jobs.as_bytes())?;
    rest.strip_prefix(b"\":")?.trim_ascii_end().strip_suffix(b"}")
}

/// An attempt at a job of [`TypedJobs`](crate::TypedJobs), as its worker sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct JobAttempt {
    /// Number of the job. After a restore from a backup, another job may get it.
    pub id: u64,
    /// Idempotency key for other services: 32 hexadecimal digits, equal in all attempts.
    pub key: String,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// The worker loses the job if it reports nothing for so many seconds.
    pub lease_seconds: u32,
    #[serde(default)]
    offer: bool,
}

impl JobAttempt {
    /// Returns true if the worker must confirm the job before it begins.
    #[doc(hidden)]
    pub fn __is_offer(&self) -> bool {
        self.offer
    }

    /// Returns an error after which the job is not tried again.
    #[must_use]
    pub fn give_up(&self, reason: impl Display) -> JobError {
        JobError::__new(reason, true)
    }
}

/// Failure of an attempt. `?` converts any error to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobError {
    message: String,
    is_final: bool,
}

impl JobError {
    #[doc(hidden)]
    pub fn __new(reason: impl Display, is_final: bool) -> Self {
        Self { message: format!("{reason:#}"), is_final }
    }
}

impl<E: Display> From<E> for JobError {
    fn from(error: E) -> Self {
        Self::__new(error, false)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// Confirms an offer.
    Begun,
    /// Asks for jobs again, after an offer was taken back.
    Ready,
    Running,
    Done,
    Failed,
    GivenUp,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Report {
    pub(crate) job: u64,
    pub(crate) outcome: Outcome,
    pub(crate) result: Option<Box<RawValue>>,
    #[serde(default)]
    pub(crate) error: String,
    /// A timer ends the attempt, so this report runs no function of the module.
    #[serde(default)]
    pub(crate) later: bool,
}

/// The reports that a worker tries, until the module takes one.
#[derive(Debug)]
pub struct JobReports {
    jobs: String,
    report: Report,
    /// Other readings of a program's output.
    results: VecDeque<Box<RawValue>>,
}

impl JobReports {
    /// Returns the report that renews a lease.
    pub fn renewal(jobs: &str, job: u64) -> Self {
        Self::plain(jobs, job, Outcome::Running)
    }

    /// Returns the report that confirms an offer.
    pub fn begun(jobs: &str, job: u64) -> Self {
        Self::plain(jobs, job, Outcome::Begun)
    }

    /// Returns the report of a worker whose confirmation was too late.
    pub fn ready(jobs: &str, job: u64) -> Self {
        Self::plain(jobs, job, Outcome::Ready)
    }

    fn plain(jobs: &str, job: u64, outcome: Outcome) -> Self {
        let report = Report { job, outcome, result: None, error: String::new(), later: false };
        Self { jobs: jobs.to_owned(), report, results: VecDeque::new() }
    }

    /// Returns the reports of an attempt that has ended.
    pub fn new(jobs: &str, job: u64, results: Result<Vec<Box<RawValue>>, JobError>) -> Self {
        let mut reports = Self::renewal(jobs, job);
        match results {
            Ok(results) => {
                reports.results = results.into();
                reports.report.result = reports.results.pop_front();
                reports.report.outcome = Outcome::Done;
            }
            Err(JobError { message, is_final }) => {
                reports.set_error(&message);
                reports.report.outcome = if is_final { Outcome::GivenUp } else { Outcome::Failed };
            }
        }
        reports
    }

    /// Returns the command with the present report.
    pub fn command(&self) -> Vec<u8> {
        tagged(&self.jobs, &serde_json::to_vec(&self.report).expect("a report has JSON"))
    }

    /// Goes on to the next report. Returns false if there is none.
    pub fn refused(&mut self, reason: &str) -> bool {
        if self.is_done() {
            self.set_error(reason);
        }
        match (self.report.outcome, self.report.later) {
            (Outcome::Done | Outcome::Failed | Outcome::GivenUp, false) => self.report.later = true,
            // The module cannot even keep the result.
            (Outcome::Done, true) => {
                self.report.result = self.results.pop_front();
                self.report.later = false;
                if self.report.result.is_none() {
                    self.report.outcome = Outcome::Failed;
                }
            }
            _ => return false,
        }
        true
    }

    /// Returns true if the present report has a result.
    pub fn is_done(&self) -> bool {
        self.report.outcome == Outcome::Done
    }

    /// Returns the reason why the attempt has failed, or why its result must wait.
    pub fn error(&self) -> Option<&str> {
        (!self.is_done() || self.report.later).then_some(self.report.error.as_str())
    }

    fn set_error(&mut self, text: &str) {
        text[..text.floor_char_boundary(ERROR_BYTES_MAX)].clone_into(&mut self.report.error);
    }
}
