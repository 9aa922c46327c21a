//! Simple model of the queue.

use std::collections::BTreeMap;

use quorate_guest::{JobState, SessionId};
use quorate_sim::End;

const SECOND: u64 = 1_000_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum State {
    Open(JobState),
    Done,
    Cancelled,
}

const WAITING: State = State::Open(JobState::Waiting);
const PAUSING: State = State::Open(JobState::Pausing);
const RUNNING: State = State::Open(JobState::Running);
const FAILED: State = State::Open(JobState::Failed);

#[derive(Debug, Clone)]
pub(crate) struct Job {
    pub(crate) capability: usize,
    pub(crate) lease: u64,
    pub(crate) state: State,
    pub(crate) worker: Option<SessionId>,
    pub(crate) attempt: u32,
    pub(crate) attempts_left: u32,
    /// End of the lease or pause, in microseconds.
    due: Option<u64>,
}

#[derive(Debug, Clone)]
pub(crate) struct Worker {
    pub(crate) capabilities: Vec<usize>,
    pub(crate) slots: usize,
    /// Jobs that the worker lost since its last report.
    pub(crate) lost: usize,
    /// Time at which it last got or left a job.
    since: u64,
}

#[derive(Debug, Default)]
pub(crate) struct Model {
    /// Job `n` is at index `n - 1`.
    pub(crate) jobs: Vec<Job>,
    /// Workers that the queue knows. If a session ends without a call of the module, its worker
    /// remains.
    pub(crate) workers: BTreeMap<SessionId, Worker>,
    /// All assignments: worker, job and attempt.
    pub(crate) assigned: Vec<(SessionId, u64, u32)>,
    pub(crate) leases_expired: u64,
    pub(crate) now: u64,
}

impl Model {
    pub(crate) fn submit(&mut self, capability: usize, attempts: u32, lease_seconds: u32) {
        self.jobs.push(Job {
            capability,
            lease: u64::from(lease_seconds) * SECOND,
            state: WAITING,
            worker: None,
            attempt: 0,
            attempts_left: attempts,
            due: None,
        });
        self.assign_waiting_jobs();
    }

    pub(crate) fn add_worker(
        &mut self,
        session: SessionId,
        capabilities: Vec<usize>,
        slots: usize,
    ) {
        if !capabilities.is_empty() {
            let worker = Worker { capabilities, slots, lost: 0, since: self.now };
            self.workers.insert(session, worker);
        }
        self.assign_waiting_jobs();
    }

    pub(crate) fn remove_worker(&mut self, session: SessionId, end: End) {
        self.workers.remove(&session);
        for at in self.held_by(session) {
            self.jobs[at].attempts_left += u32::from(end == End::ClosedByClient);
            self.end_attempt(at, None);
        }
        self.assign_waiting_jobs();
    }

    pub(crate) fn renew(&mut self, at: usize) {
        self.jobs[at].due = Some(self.now + self.jobs[at].lease);
    }

    pub(crate) fn done(&mut self, at: usize) {
        self.release(at, true);
        self.jobs[at].state = State::Done;
        self.assign_waiting_jobs();
    }

    pub(crate) fn failed(&mut self, at: usize) {
        self.release(at, true);
        let seconds = 2_u64.pow(self.jobs[at].attempt - 1).min(60);
        self.end_attempt(at, Some(self.now + seconds * SECOND));
        self.assign_waiting_jobs();
    }

    /// Returns false if the job was not open.
    pub(crate) fn cancel(&mut self, at: usize) -> bool {
        let is_open = matches!(self.jobs[at].state, State::Open(_));
        if is_open {
            self.release(at, true);
            self.jobs[at].state = State::Cancelled;
            self.assign_waiting_jobs();
        }
        is_open
    }

    /// Advances time. Each timer is an operation of its own, which takes one microsecond.
    pub(crate) fn advance(&mut self, until: u64) {
        while let Some((due, at)) = self
            .jobs
            .iter()
            .enumerate()
            .filter_map(|(at, job)| Some((job.due?, at)))
            .min()
            .filter(|(due, _)| *due <= until)
        {
            self.now = due.max(self.now + 1);
            if self.jobs[at].state == RUNNING {
                self.leases_expired += 1;
                let last = self.jobs[at].worker;
                self.release(at, false);
                self.end_attempt(at, None);
                // Its worker gets the job again only if no other one is free.
                self.assign_if_possible(at, last);
            } else {
                self.jobs[at].due = None;
                self.jobs[at].state = WAITING;
            }
            self.assign_waiting_jobs();
        }
        self.now = self.now.max(until);
    }

    pub(crate) fn count(&self, state: State) -> u64 {
        self.jobs.iter().filter(|job| job.state == state).count() as u64
    }

    /// Returns the indexes of the jobs that a session has.
    pub(crate) fn held_by(&self, session: SessionId) -> Vec<usize> {
        (0..self.jobs.len()).filter(|at| self.jobs[*at].worker == Some(session)).collect()
    }

    /// Takes a job away from its worker, if it has one.
    fn release(&mut self, at: usize, has_reported: bool) {
        let job = &mut self.jobs[at];
        job.due = None;
        let worker = job.worker.take().and_then(|session| self.workers.get_mut(&session));
        if let Some(worker) = worker {
            worker.since = self.now;
            worker.lost = if has_reported { 0 } else { worker.lost + 1 };
        }
    }

    /// Lets a job wait for the next attempt, at the end of a pause or at once.
    fn end_attempt(&mut self, at: usize, pause_end: Option<u64>) {
        let job = &mut self.jobs[at];
        job.worker = None;
        job.attempts_left -= 1;
        (job.state, job.due) = match (job.attempts_left, pause_end) {
            (0, _) => (FAILED, None),
            (_, Some(_)) => (PAUSING, pause_end),
            (_, None) => (WAITING, None),
        };
    }

    /// Gives waiting jobs, the oldest first, to the workers that can take them.
    fn assign_waiting_jobs(&mut self) {
        (0..self.jobs.len()).for_each(|at| self.assign_if_possible(at, None));
    }

    fn assign_if_possible(&mut self, at: usize, except: Option<SessionId>) {
        if self.jobs[at].state != WAITING {
            return;
        }
        let capability = self.jobs[at].capability;
        let free = |(session, worker): (&SessionId, &Worker)| {
            let held = self.held_by(*session).len();
            let is_free = worker.lost < 3 * worker.slots
                && held < worker.slots
                && worker.capabilities.contains(&capability)
                && Some(*session) != except;
            is_free.then_some((held, worker.since, *session))
        };
        if let Some((_, _, session)) = self.workers.iter().filter_map(free).min() {
            self.assign(at, session);
        }
    }

    fn assign(&mut self, at: usize, session: SessionId) {
        let job = &mut self.jobs[at];
        job.state = RUNNING;
        job.worker = Some(session);
        job.attempt += 1;
        job.due = Some(self.now + job.lease);
        self.assigned.push((session, at as u64 + 1, job.attempt));
        if let Some(worker) = self.workers.get_mut(&session) {
            worker.since = self.now;
        }
    }
}
