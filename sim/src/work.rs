//! Lets a test act as the worker for typed jobs. It opens a worker's session, runs the test's handler
//! for each job that arrives, and sends the same reports as a real worker.
//!
//! A *job* is work that the module hands to a client, such as sending a mail. A *report* is the command with which the
//! worker tells the module the outcome. The module then runs its function with `#[job_done]` or `#[job_failed]`.

use quorate_guest::__private::JobReports;
use quorate_guest::{JobAttempt, JobError, Payload, SessionId, TypedJobs};
use quorate_layout::names::{CLIENT_CAPABILITY, WORKER_CAPABILITY};

use crate::failure::Failure;
use crate::sim::Sim;

/// `#[job_done]` may submit further jobs. After this many, the test is assumed to be in a loop.
const JOBS_MAX: usize = 10_000;

impl<M> Sim<M> {
    /// Does all waiting jobs as their worker, and returns their number. [`TypedJobs`] has an example.
    ///
    /// # Errors
    /// The failure of `#[job_done]` or `#[job_failed]`. As in a cluster, a timer then runs the function again.
    ///
    /// # Panics
    /// If finished jobs keep submitting new ones.
    #[track_caller]
    pub fn work_on<J: Payload, R: Payload>(
        &mut self,
        jobs: &TypedJobs<J, R>,
        mut handler: impl FnMut(J, JobAttempt) -> Result<R, JobError>,
    ) -> Result<usize, Failure> {
        let (jobs_name, worker_name) = jobs.__names();
        // This capability of the session asks the module for the jobs. It sends each job as a request.
        let mut capabilities = vec![(WORKER_CAPABILITY, jobs_name)];
        // The module may give these jobs only to the client with a certain name.
        if let Some(client) = worker_name {
            capabilities.push((CLIENT_CAPABILITY, client));
        }
        let session = self.try_session(&capabilities)?;

        let mut count = 0;
        while let Some(request) = self.requests_bytes(session).into_iter().next() {
            self.acknowledge(session, request.id)?;
            // Skip requests that are not about these jobs.
            let Some((attempt, payload)) = jobs.__attempt(&request.payload) else { continue };
            count += 1;
            assert!(count <= JOBS_MAX, "the jobs do not end");
            let job_id = attempt.id;
            let result = payload.and_then(|payload| handler(payload, attempt));
            if let Err(refusal) = self.send_reports(session, jobs.__reports(job_id, result)) {
                self.close(session);
                return Err(refusal);
            }
        }
        self.close(session);
        Ok(count)
    }

    /// Tells the module how an attempt at a job has ended.
    ///
    /// The module may refuse the report, for example because `#[job_done]` fails. `reports` then offers a fallback,
    /// such as a report that only stores the result for later. This repeats until the module accepts a report, or none
    /// is left. Returns the first refusal, even if a fallback was accepted, so that the test sees the failure.
    #[track_caller]
    fn send_reports(&mut self, session: SessionId, mut reports: JobReports) -> Result<(), Failure> {
        let mut first_refusal = None;
        while let Err(refusal) = self.call_bytes(session, &reports.command()) {
            let has_more = match &refusal {
                Failure::Error(error) => reports.refused(&error.message()),
                other => reports.refused(&other.to_string()),
            };
            first_refusal.get_or_insert(refusal);
            if !has_more {
                break;
            }
        }
        match first_refusal {
            Some(refusal) => Err(refusal),
            None => Ok(()),
        }
    }
}
