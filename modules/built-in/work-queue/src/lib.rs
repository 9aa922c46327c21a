//! A queue that gives jobs to clients.
//!
//! | command | effect |
//! |---|---|
//! | `{"submit":{"capability":"resize=v1","payload":"..."}}` | adds a job, and returns its id |
//! | `{"done":{"job":7,"result":"..."}}` | the worker has done the job |
//! | `{"failed":{"job":7,"error":"..."}}` | the worker could not do the job |
//! | `{"renew":{"job":7}}` | the worker is still busy with the job |
//! | `{"cancel":{"job":7}}` | deletes a job |
//!
//! The queries are `{"job":{"job":7}}`, `{"jobs":{"after":7}}`, `{"failed":{"after":7}}` and `"totals"`.
//!
//! The collection [`Jobs`] does most of the work, and describes the workers. This module adds commands
//! and queries, and keeps the results. docs/build/jobs.md describes the guarantees. `compat.rs` migrates
//! the data of older releases.
//!
//! A *worker* is a client session with a *capability*, such as `resize=v1`. It gets a job as a request, and keeps
//! it for a limited time, the *lease*. `x-returns` tells generated clients which variant of the response or answer
//! to expect.

mod compat;

use quorate_guest::prelude::*;
pub use quorate_guest::{Job, JobState, JobTotals};

/// Maximum size of a result in JSON, in bytes.
pub const RESULT_BYTES_MAX: usize = 256 << 10;
/// Maximum number of jobs that are not finished. Jobs whose last attempt has failed do not count.
pub const OPEN_JOBS_MAX: u64 = 100_000;
/// Number of results that are kept. The oldest ones are deleted first.
pub const RESULTS_MAX: u64 = 10_000;
/// Maximum size of a list of jobs in JSON, in bytes. A single job may be larger.
const LIST_BYTES_MAX: usize = 256 << 10;

/// Error codes of this module. [`Error`] has those of [`Jobs`].
pub mod code {
    /// A result is longer than [`RESULT_BYTES_MAX`](crate::RESULT_BYTES_MAX).
    pub const RESULT_TOO_LARGE: u32 = 1;
    /// [`OPEN_JOBS_MAX`](crate::OPEN_JOBS_MAX) jobs are not finished.
    pub const QUEUE_FULL: u32 = 2;
}

const JOBS: Jobs<String> = Jobs::new("jobs").allow_retry();
/// The results, numbered from 1 in the order in which their jobs were finished.
const RESULTS: Table<u64, JobResult> = Table::new("results", &[&BY_JOB]);
/// Finds the number of a result by the id of its job.
const BY_JOB: Index<u64, u64, JobResult> =
    Index::new("results-by-job", |result: &JobResult| Some(result.job));

/// The work queue.
#[derive(Debug)]
pub struct WorkQueue;

/// A command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", rename_all_fields = "kebab-case", deny_unknown_fields)]
pub enum Command {
    /// Adds a job.
    #[schemars(extend("x-returns" = "submitted"))]
    Submit {
        /// The capability that a worker needs, with its value: `resize=v1`.
        capability: String,
        /// Description of the job, for the worker.
        payload: String,
        /// Number of attempts after which the job has failed.
        #[serde(default = "attempts_default")]
        attempts: u32,
        /// A worker that reports nothing for so many seconds loses the job.
        #[serde(default = "lease_default")]
        lease_seconds: u32,
    },
    /// The worker has done the job.
    #[schemars(extend("x-returns" = "recorded"))]
    Done {
        /// The job.
        job: u64,
        /// The result.
        result: String,
    },
    /// The worker could not do the job. It is tried again after a pause.
    #[schemars(extend("x-returns" = "recorded"))]
    Failed {
        /// The job.
        job: u64,
        /// The reason.
        error: String,
    },
    /// The worker is still busy with the job, so its lease starts again.
    #[schemars(extend("x-returns" = "recorded"))]
    Renew {
        /// The job.
        job: u64,
    },
    /// Deletes a job that is not finished.
    #[schemars(extend("x-returns" = "cancelled"))]
    Cancel {
        /// The job.
        job: u64,
    },
}

fn attempts_default() -> u32 {
    10
}

fn lease_default() -> u32 {
    60
}

/// Response to a command.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Response {
    /// Response to submit.
    Submitted {
        /// Id of the job.
        job: u64,
    },
    /// Response to the reports of a worker.
    Recorded,
    /// Response to cancel: false if there is no such job, or if it was finished.
    Cancelled(bool),
}

/// A query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Query {
    /// A job, or its result.
    #[schemars(extend("x-returns" = "job"))]
    Job {
        /// The job.
        job: u64,
    },
    /// The first jobs after an id that are not finished. The list ends after 256 KiB.
    #[schemars(extend("x-returns" = "jobs"))]
    Jobs {
        /// The id.
        #[serde(default)]
        after: u64,
    },
    /// The same for jobs whose last attempt failed.
    #[schemars(extend("x-returns" = "jobs"))]
    Failed {
        /// The id.
        #[serde(default)]
        after: u64,
    },
    /// Numbers of jobs.
    #[schemars(extend("x-returns" = "totals"))]
    Totals,
}

/// Answer to a query.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum Answer {
    /// The job.
    Job(JobStatus),
    /// Some of the jobs.
    Jobs(Vec<Job<String>>),
    /// Numbers of jobs.
    Totals(JobTotals),
}

/// A job, as far as the queue knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case", deny_unknown_fields)]
pub enum JobStatus {
    /// The job is not finished.
    Open(Job<String>),
    /// The job is done.
    Done(JobResult),
    /// The job never existed, was cancelled, or its result was deleted.
    Unknown,
}

/// Result of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct JobResult {
    /// The job.
    pub job: u64,
    /// Number of the attempt that succeeded.
    pub attempt: u32,
    /// The result.
    pub result: String,
}

impl Module for WorkQueue {
    const STATE_VERSION: u32 = 2;
    const COLLECTIONS: Collections<Self> = &[&JOBS, &RESULTS, &compat::CONVERTED];
    compat::migrations!();
    type Codec = Json;
    type Command = Command;
    type Response = Response;
    type Query = Query;
    type Answer = Answer;
    type Request = Job<String>;

    fn command(cx: &mut Context<Self>, command: Command) -> Result<Response> {
        match command {
            Command::Submit { capability, payload, attempts, lease_seconds } => {
                check_room(&JOBS.totals(cx)?)?;
                let job = Job::new(capability, payload);
                let id = JOBS.submit(cx, Job { attempts_left: attempts, lease_seconds, ..job })?;
                return Ok(Response::Submitted { job: id });
            }
            Command::Done { job, result } => done(cx, job, result)?,
            Command::Failed { job, error } => JOBS.fail(cx, job, &error)?,
            Command::Renew { job } => JOBS.renew(cx, job)?,
            Command::Cancel { job } => {
                return Ok(Response::Cancelled(JOBS.cancel(cx, job)?.is_some()));
            }
        }
        // The three reports of a worker share this response.
        Ok(Response::Recorded)
    }

    fn query(cx: &ReadContext, query: Query) -> Result<Answer> {
        match query {
            Query::Job { job } => status(cx, job).map(Answer::Job),
            Query::Jobs { after } => list(JOBS.after(cx, after)),
            Query::Failed { after } => list(JOBS.failed_after(cx, after)),
            Query::Totals => JOBS.totals(cx).map(Answer::Totals),
        }
    }
}

export_module!(WorkQueue, name: "work-queue");

fn check_room(totals: &JobTotals) -> Result<()> {
    if totals.waiting + totals.pausing + totals.running < OPEN_JOBS_MAX {
        return Ok(());
    }
    Err(Error::new(code::QUEUE_FULL, format!("{OPEN_JOBS_MAX} jobs are not finished")))
}

/// Finishes a job, and stores its result. With more than [`RESULTS_MAX`] results, deletes the oldest one.
fn done(cx: &mut Context<WorkQueue>, job: u64, result: String) -> Result<()> {
    let bytes = Json::encode(&result)?.len();
    if bytes > RESULT_BYTES_MAX {
        let text =
            format!("a result of {bytes} bytes in JSON, at most {RESULT_BYTES_MAX} are kept");
        return Err(Error::new(code::RESULT_TOO_LARGE, text));
    }
    let attempt = JOBS.finish(cx, job)?.attempt;
    let number = JOBS.totals(cx)?.finished;
    RESULTS.insert(cx, &number, &JobResult { job, attempt, result })?;
    match number.checked_sub(RESULTS_MAX) {
        Some(oldest) => RESULTS.remove(cx, &oldest),
        None => Ok(()),
    }
}

fn status(cx: &ReadContext, job: u64) -> Result<JobStatus> {
    if let Some(job) = JOBS.get(cx, job)? {
        return Ok(JobStatus::Open(job));
    }
    let result = match BY_JOB.find(cx, &job)? {
        Some(number) => RESULTS.get(cx, &number)?,
        None => None,
    };
    Ok(result.map_or(JobStatus::Unknown, JobStatus::Done))
}

/// Answers with as many of the jobs as fit into [`LIST_BYTES_MAX`]. The first job may have any size.
fn list(jobs: impl Iterator<Item = Result<Job<String>>>) -> Result<Answer> {
    let mut list = Vec::new();
    let mut bytes = 0;
    for job in jobs {
        let job = job?;
        bytes += Json::encode(&job)?.len();
        if bytes > LIST_BYTES_MAX && !list.is_empty() {
            break;
        }
        list.push(job);
    }
    Ok(Answer::Jobs(list))
}
