//! A queue that gives jobs to workers. `quorate work` is such a worker.
//!
//! A *worker* is a client whose session has the *capability* that a job needs, such as
//! `resize=v1`. It receives the job as a request, and reports with `done`, `failed` or `renew`.
//!
//! Every client can be a worker. The template `ledger` shows how to allow only one.

use std::time::Duration;

use quorate_guest::prelude::*;

/// Time for which a result is kept.
pub const RESULT_TIME: Duration = Duration::from_secs(24 * 3600);

const JOBS: Jobs<String> = Jobs::new("jobs");
const RESULTS: Map<u64, String> = Map::new("results").without_edits();
/// A timer for each result, by the id of its job. It runs `forget`.
const RESULT_ENDS: Timers<u64> = Timers::new("result-ends");

/// A job, as far as the queue knows it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobStatus {
    /// The job is not finished, or its last attempt has failed.
    Open(Job<String>),
    /// The job has this result.
    Done(String),
    /// The job never existed, was cancelled, or its result was deleted.
    Unknown,
}

/// The work queue.
#[derive(Debug)]
pub struct WorkQueue;

#[module(name = "work-queue", collections(JOBS, RESULTS), request = Job<String>)]
impl WorkQueue {
    /// Adds a job, and returns its id.
    #[command]
    fn submit(
        cx: &mut Context<Self>,
        /// The capability that a worker needs, with its value: `resize=v1`.
        capability: String,
        payload: String,
        #[default(10)] attempts: u32,
    ) -> Result<u64> {
        JOBS.submit(cx, Job { attempts_left: attempts, ..Job::new(capability, payload) })
    }

    /// Deletes a job. Returns false if there is no such job, or if it was finished.
    #[command]
    fn cancel(cx: &mut Context<Self>, job: u64) -> Result<bool> {
        Ok(JOBS.cancel(cx, job)?.is_some())
    }

    /// The worker has done the job.
    #[command]
    fn done(cx: &mut Context<Self>, job: u64, result: String) -> Result<()> {
        JOBS.finish(cx, job)?;
        RESULT_ENDS.set(cx, &job, cx.time().after(RESULT_TIME));
        RESULTS.insert(cx, &job, &result)
    }

    /// The worker could not do the job. It is tried again after a backoff.
    #[command]
    fn failed(cx: &mut Context<Self>, job: u64, error: String) -> Result<()> {
        JOBS.fail(cx, job, &error)
    }

    /// The worker needs more time.
    #[command]
    fn renew(cx: &mut Context<Self>, job: u64) -> Result<()> {
        JOBS.renew(cx, job)
    }

    /// Returns a job, or its result.
    #[query]
    fn job(cx: &ReadContext, job: u64) -> Result<JobStatus> {
        Ok(match JOBS.get(cx, job)? {
            Some(job) => JobStatus::Open(job),
            None => RESULTS.get(cx, &job)?.map_or(JobStatus::Unknown, JobStatus::Done),
        })
    }

    /// Returns the number of jobs in each state.
    #[query]
    fn totals(cx: &ReadContext) -> Result<JobTotals> {
        JOBS.totals(cx)
    }

    /// Tests run each invariant after each step, and a deployment runs it on the data that it converts.
    #[invariant]
    fn open_jobs_have_no_result(cx: &ReadContext) -> Result<()> {
        for job in JOBS.after(cx, 0) {
            let id = job?.id;
            assert!(!RESULTS.contains(cx, &id)?, "job {id} is open, and has a result");
        }
        Ok(())
    }

    #[timer(RESULT_ENDS)]
    fn forget(cx: &mut Context<Self>, job: u64) -> Result<()> {
        RESULTS.remove(cx, &job)
    }
}
