//! Helpers for tests of the queue.

use std::time::Duration;

use quorate_guest::{Job, JobState, JobTotals, SessionId};
use quorate_module_work_queue::{Answer, Command, JobStatus, Query, Response, WorkQueue};
use quorate_sim::Sim;

/// Starts a simulation.
pub(crate) type Start = fn() -> Sim<WorkQueue>;

/// Path of the WebAssembly module.
pub(crate) const WASM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../prebuilt/work-queue.wasm");

/// Capability that most tests use. A job goes only to a worker whose session has the name and value that the job needs.
pub(crate) const RESIZE: (&str, &str) = ("resize", "v1");

/// A work queue in the simulator, with shortcuts that panic if a call fails.
pub(crate) struct Rig {
    pub(crate) sim: Sim<WorkQueue>,
    /// Session without capabilities, which submits jobs.
    pub(crate) client: SessionId,
}

impl Rig {
    pub(crate) fn new(start: Start) -> Self {
        let mut sim = start();
        let client = sim.session(&[]);
        Self { sim, client }
    }

    /// Opens the session of a worker that can have `slots` jobs at once.
    #[track_caller]
    pub(crate) fn worker(&mut self, slots: u32) -> SessionId {
        self.sim.session(&[RESIZE, ("work-slots", &slots.to_string())])
    }

    /// Submits a job with 3 attempts, and returns its id. A worker has 60 seconds for each attempt, the *lease*.
    #[track_caller]
    pub(crate) fn submit(&mut self, payload: &str) -> u64 {
        self.submit_for("resize=v1", payload)
    }

    #[track_caller]
    pub(crate) fn submit_for(&mut self, capability: &str, payload: &str) -> u64 {
        match self.sim.call(self.client, submission(capability, payload)) {
            Ok(Response::Submitted { job }) => job,
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn done(&mut self, worker: SessionId, job: u64) {
        self.call(worker, &done(job, &format!("result of {job}")));
    }

    #[track_caller]
    pub(crate) fn failed(&mut self, worker: SessionId, job: u64) {
        self.call(worker, &Command::Failed { job, error: "no luck".to_owned() });
    }

    #[track_caller]
    pub(crate) fn call(&mut self, session: SessionId, command: &Command) -> Response {
        self.sim.call(session, command).unwrap()
    }

    /// Sends a command that must fail, and returns the error code.
    #[track_caller]
    pub(crate) fn error(&mut self, session: SessionId, command: &Command) -> u32 {
        let failure = self.sim.call(session, command).unwrap_err();
        failure.code().expect("the module returned an error")
    }

    /// Advances the time, and checks that no timer or other hook of the module has failed.
    pub(crate) fn pass(&mut self, seconds: u64) {
        self.sim.advance(Duration::from_secs(seconds));
        assert_eq!(self.sim.failed_hooks(), []);
    }

    /// Returns the id and the attempt of each job that the queue has sent to a session, and that the
    /// session has not acknowledged.
    pub(crate) fn requests(&self, session: SessionId) -> Vec<(u64, u32)> {
        self.sim.requests(session).into_iter().map(|job| (job.id, job.attempt)).collect()
    }

    #[track_caller]
    pub(crate) fn status(&mut self, job: u64) -> JobStatus {
        match self.sim.query(Query::Job { job }).unwrap() {
            Answer::Job(status) => status,
            other => panic!("{other:?}"),
        }
    }

    /// Returns a job that is not finished.
    #[track_caller]
    pub(crate) fn job(&mut self, job: u64) -> Job<String> {
        match self.status(job) {
            JobStatus::Open(job) => job,
            other => panic!("{other:?}"),
        }
    }

    /// Returns state, attempt and worker of a job.
    #[track_caller]
    pub(crate) fn state(&mut self, job: u64) -> (JobState, u32, Option<SessionId>) {
        let job = self.job(job);
        (job.state, job.attempt, job.worker)
    }

    /// Returns the ids in the answer to a query that lists jobs.
    #[track_caller]
    pub(crate) fn list(&mut self, query: Query) -> Vec<u64> {
        match self.sim.query(query).unwrap() {
            Answer::Jobs(jobs) => jobs.into_iter().map(|job| job.id).collect(),
            other => panic!("{other:?}"),
        }
    }

    #[track_caller]
    pub(crate) fn totals(&mut self) -> JobTotals {
        match self.sim.query(Query::Totals).unwrap() {
            Answer::Totals(totals) => totals,
            other => panic!("{other:?}"),
        }
    }
}

pub(crate) fn submission(capability: &str, payload: &str) -> Command {
    Command::Submit {
        capability: capability.to_owned(),
        payload: payload.to_owned(),
        attempts: 3,
        lease_seconds: 60,
    }
}

pub(crate) fn done(job: u64, result: &str) -> Command {
    Command::Done { job, result: result.to_owned() }
}
