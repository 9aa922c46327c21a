//! The protocol between [`TypedJobs`](crate::TypedJobs) and their workers. The module uses it, and so do the workers in
//! the Rust client, the simulator and the CLI.
//!
//! The module sends each *attempt* at a job as a request to the worker's session. The worker answers
//! with *reports*, which are commands. Both have the form `{"quorate.jobs.NAME":CONTENT}`.
//!
//! A worker describes itself with *capabilities*: the names and values with which it opens its session.
//! A worker may ask to get each attempt as an *offer*, which counts as an attempt only once the worker has confirmed
//! it. The *lease* is the time in which a worker must report, or lose the job.
//!
//! # Attempts and reports
//!
//! A worker's session has the capabilities `work-on=NAME`, which names the jobs, and `work-slots=N`, the number of jobs
//! that it takes at a time. A node lets such a session expire 4 s after the worker has closed its connection.
//!
//! The first line below is an attempt, and the second one its report. Neither may have white space before the first
//! colon. The library refuses a report with `Error::NOT_ASSIGNED`, the code `0xffff000a`, if the worker does not have
//! the job.
//!
//! ```text
//! {"quorate.jobs.NAME":{"id":7,"key":"32 hexadecimal digits","attempt":1,"lease-seconds":60,"payload":...}}
//! {"quorate.jobs.NAME":{"job":7,"outcome":"done","result":...}}
//! ```
//!
//! | `outcome` | effect |
//! |---|---|
//! | `begun` | confirms an offer, and starts the lease. It succeeds once for each offer |
//! | `ready` | lets the worker get jobs again, after `begun` was refused with the code `0xffff000a` |
//! | `running` | renews the lease |
//! | `done` | deletes the job, and passes `result` to the module's function for finished jobs |
//! | `failed` | ends the attempt, with the reason in `error` |
//! | `given-up` | as `failed`, and the job is not tried again |
//!
//! A session with the capability `work-confirms` gets each attempt with `"offer":true`, and must not begin before the
//! module has accepted `begun`. An offer that is not confirmed within 5 s is withdrawn, and the next attempt gets the
//! same number.
//!
//! The module's function for a finished or failed job may trap, and the library cannot catch a trap. So if a report is
//! refused with any code but `0xffff000a`, the worker repeats it with `"later":true` and an `error`. The library then
//! only stores the outcome, and a timer calls the function. If a result is refused both without and with `later`, the
//! worker reports `failed`. A signed-in user cannot send reports.
//!
//! # Stored data
//!
//! A typed job is stored like any other job, with two more entries. After the collection's prefix, the byte 5 and the
//! job's id lead to its idempotency key. The byte 6 and the id lead to the JSON of a result that waits for the timer.
//! The record of a worker that confirms lists the ids of its offers in `offers`, which older libraries ignore.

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

/// Wraps the content of an attempt or a report for the jobs with this name.
pub(crate) fn tagged(jobs: &str, json: &[u8]) -> Vec<u8> {
    [TAG.as_bytes(), jobs.as_bytes(), b"\":", json, b"}"].concat()
}

/// The reverse of [`tagged`]. Returns `None` if the message does not belong to these jobs.
pub(crate) fn content<'a>(jobs: &str, message: &'a [u8]) -> Option<&'a [u8]> {
    let rest = message.strip_prefix(TAG.as_bytes())?.strip_prefix(jobs.as_bytes())?;
    rest.strip_prefix(b"\":")?.trim_ascii_end().strip_suffix(b"}")
}

/// An attempt at a job of [`TypedJobs`](crate::TypedJobs), as its worker sees it.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub struct JobAttempt {
    /// Number of the job. After a restore from a backup, a different job may get the same number.
    pub id: u64,
    /// Idempotency key for other services: 32 hexadecimal digits, equal in all attempts.
    pub key: String,
    /// Number of the attempt, from 1.
    pub attempt: u32,
    /// The worker loses the job if it reports nothing for this many seconds.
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
        let is_final = true;
        JobError::__new(reason, is_final)
    }
}

/// Failure of an attempt. `?` converts any error to it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobError {
    message: String,
    /// True if the job must not be tried again.
    is_final: bool,
}

impl JobError {
    /// For `quorate work`, which decides from an external program's outcome if a failure is final.
    #[doc(hidden)]
    pub fn __new(reason: impl Display, is_final: bool) -> Self {
        Self { message: format!("{reason:#}"), is_final }
    }
}

impl<E: Display> From<E> for JobError {
    fn from(error: E) -> Self {
        let is_final = false;
        Self::__new(error, is_final)
    }
}

/// The kind of a [`Report`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Outcome {
    /// Confirms an offer.
    Begun,
    /// Asks for jobs again, after an offer has expired.
    Ready,
    /// Renews the lease.
    Running,
    Done,
    /// The attempt has failed.
    Failed,
    /// The attempt has failed, and must be the last one.
    GivenUp,
}

/// A worker's command about a job.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Report {
    pub(crate) job: u64,
    pub(crate) outcome: Outcome,
    pub(crate) result: Option<Box<RawValue>>,
    #[serde(default)]
    pub(crate) error: String,
    /// Asks the library only to store the outcome, and to call the module's `#[job_done]` or `#[job_failed]` function
    /// later from a timer. So this report succeeds even if that function fails or traps.
    #[serde(default)]
    pub(crate) later: bool,
}

/// The reports that a worker tries in turn, until the module accepts one.
///
/// The worker sends [`JobReports::command`], and calls [`JobReports::refused`] if that fails. The
/// reports for an attempt that has ended come in this order:
///
/// 1. The outcome.
/// 2. The same outcome with the flag `later`, in case the module's `#[job_done]` or `#[job_failed]` function has
///    failed. The module then only stores the outcome.
/// 3. If the module cannot even store the result: the next candidate for the result, from step 1.
///    After the last candidate, the outcome becomes `failed`.
#[derive(Debug)]
pub struct JobReports {
    /// The name of the jobs.
    jobs: String,
    /// The report to send next.
    report: Report,
    /// The remaining candidates for the result. There are several if the worker is an external program, whose output
    /// can be read in more than one way.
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

    /// Returns the report that asks for jobs again, after the worker has confirmed an offer too late.
    pub fn ready(jobs: &str, job: u64) -> Self {
        Self::plain(jobs, job, Outcome::Ready)
    }

    fn plain(jobs: &str, job: u64, outcome: Outcome) -> Self {
        let report = Report { job, outcome, result: None, error: String::new(), later: false };
        Self { jobs: jobs.to_owned(), report, results: VecDeque::new() }
    }

    /// Returns the reports of an attempt that has ended. `results` has the candidates for its result, or its error.
    pub fn new(jobs: &str, job: u64, results: Result<Vec<Box<RawValue>>, JobError>) -> Self {
        match results {
            Ok(results) => {
                let mut reports = Self::plain(jobs, job, Outcome::Done);
                reports.results = results.into();
                reports.report.result = reports.results.pop_front();
                reports
            }
            Err(JobError { message, is_final }) => {
                let outcome = if is_final { Outcome::GivenUp } else { Outcome::Failed };
                let mut reports = Self::plain(jobs, job, outcome);
                reports.set_error(&message);
                reports
            }
        }
    }

    /// Returns the command with the current report.
    pub fn command(&self) -> Vec<u8> {
        tagged(&self.jobs, &serde_json::to_vec(&self.report).expect("a report has JSON"))
    }

    /// Moves to the next report, after the module has refused the current one. Returns false if
    /// there is none.
    pub fn refused(&mut self, reason: &str) -> bool {
        // The next report says why the result was refused. A failed attempt keeps its own error.
        if self.is_done() {
            self.set_error(reason);
        }
        let is_later = self.report.later;
        match self.report.outcome {
            Outcome::Done | Outcome::Failed | Outcome::GivenUp if !is_later => {
                self.report.later = true;
            }
            // The module cannot even store the result. Try the next candidate, or else report a failure.
            Outcome::Done => {
                self.report.result = self.results.pop_front();
                self.report.later = false;
                if self.report.result.is_none() {
                    self.report.outcome = Outcome::Failed;
                }
            }
            // A failure was refused even with `later`. Or the report is `begun`, `ready` or `running`, which never have
            // that flag.
            _ => return false,
        }
        true
    }

    /// Returns true if the current report has a result.
    pub fn is_done(&self) -> bool {
        self.report.outcome == Outcome::Done
    }

    /// Returns the reason why the attempt has failed, or why its result must wait.
    pub fn error(&self) -> Option<&str> {
        if self.is_done() && !self.report.later {
            return None;
        }
        Some(&self.report.error)
    }

    fn set_error(&mut self, text: &str) {
        let end = text.floor_char_boundary(ERROR_BYTES_MAX);
        text[..end].clone_into(&mut self.report.error);
    }
}
