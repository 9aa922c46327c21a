//! The protocol between [`TypedJobs`](crate::TypedJobs) and their workers. The module uses it, and so do the workers in
//! the Rust client, the simulator and the CLI.
//!
//! For example, a worker sends the mails of the jobs `mails`, four at a time. It opens a session with the
//! *capabilities* (pairs of name and value) `work-on=mails` and `work-slots=4`. The module sends each *attempt* at a
//! job as a request to this session. The worker answers with a *report*, which is a command:
//!
//! ```text
//! {"quorate.jobs.mails":{"id":7,"key":"32 hexadecimal digits","attempt":1,"lease-seconds":60,"payload":...}}
//! {"quorate.jobs.mails":{"job":7,"outcome":"done","result":...}}
//! ```
//!
//! The worker loses the job unless it reports within the *lease*, here 60 s. Its reports are then refused with
//! `Error::NOT_ASSIGNED`, the code `0xffff000a`.
//!
//! Job 7 has a limited number of attempts, and would waste one if it were sent to a worker that has just died. To avoid
//! this, the worker adds the capability `work-confirms`. It then gets the job as an *offer*, with `"offer":true`. It
//! reports `begun`, and sends the mail only after the module has accepted this report. If the report does not come
//! within 5 s, the module withdraws the offer, and the attempt does not count.
//!
//! | `outcome` | effect |
//! |---|---|
//! | `begun` | confirms an offer, and starts the lease. It succeeds once for each offer |
//! | `ready` | asks for jobs again, after `begun` came too late and was refused with `NOT_ASSIGNED` |
//! | `running` | renews the lease |
//! | `done` | deletes the job, and passes `result` to the module's `#[job_done]` function |
//! | `failed` | ends the attempt, with the reason in `error` |
//! | `given-up` | as `failed`, and the job is not tried again |
//!
//! Suppose that the worker reports `done`, and the module's `#[job_done]` function fails. The report is refused, but
//! the mail is sent, and must not be sent again. So after any refusal but `NOT_ASSIGNED`, the worker repeats the report
//! with `"later":true` and an `error`. The library then only stores the outcome, and calls the function from a timer.
//! The same holds for a failure and `#[job_failed]`. [`JobReports`] produces these reports.
//!
//! # Details for other implementations
//!
//! - An attempt or report has no white space before its first colon. A signed-in user cannot send reports.
//! - A node lets a worker's session expire 4 s after the worker has closed its connection.
//! - A typed job is stored like any other job, with two more values: its idempotency key (`key` above), and the JSON of
//!   a result that was reported with `later`. Each is stored under the collection's prefix, one byte, and the job's id.
//!   The byte is 5 for the first value, and 6 for the second.
//! - The stored record of a worker with `work-confirms` lists the ids of its offered jobs in the field `offers`. Older
//!   releases of this library ignore that field.

use std::collections::VecDeque;
use std::fmt::Display;

use quorate_layout::calls::JOB_CALL;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

/// Maximum number of jobs that a worker takes at a time.
pub const SLOTS_MAX: usize = 32;
/// Maximum length of an error text, in bytes. The rest is cut off.
pub(crate) const ERROR_BYTES_MAX: usize = 1024;

/// Wraps the content of an attempt or a report for the jobs with this name.
pub(crate) fn tagged(jobs: &str, json: &[u8]) -> Vec<u8> {
    [JOB_CALL, jobs.as_bytes(), b"\":", json, b"}"].concat()
}

/// The reverse of [`tagged`]. Returns `None` if the message does not belong to these jobs.
pub(crate) fn content<'a>(jobs: &str, message: &'a [u8]) -> Option<&'a [u8]> {
    let rest = message.strip_prefix(JOB_CALL)?.strip_prefix(jobs.as_bytes())?;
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
/// 3. If that is refused too, the module cannot even store the result. `quorate work` may be able to read the output
///    of an external program in several ways, each a *candidate* for the result. So the worker repeats steps 1 and 2
///    with the next candidate. After the last one, it reports `failed`.
#[derive(Debug)]
pub struct JobReports {
    /// The name of the jobs.
    jobs: String,
    /// The report to send next.
    report: Report,
    /// The remaining candidates for the result.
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
        let has_attempt_ended =
            matches!(self.report.outcome, Outcome::Done | Outcome::Failed | Outcome::GivenUp);
        if !has_attempt_ended {
            return false;
        }
        // The next report says why the result was refused. A failed attempt keeps its own error.
        if self.is_done() {
            self.set_error(reason);
        }
        if !self.report.later {
            self.report.later = true;
            return true;
        }
        if !self.is_done() {
            return false;
        }
        self.move_to_next_candidate();
        true
    }

    /// Replaces a result that the module cannot even store. If no candidate is left, the attempt has failed.
    fn move_to_next_candidate(&mut self) {
        self.report.result = self.results.pop_front();
        self.report.later = false;
        if self.report.result.is_none() {
            self.report.outcome = Outcome::Failed;
        }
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
