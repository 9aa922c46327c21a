//! A simple model of the work queue. `steps.rs` runs random steps on it and on the real module, and compares them.
//!
//! Times are in microseconds. `at` is the index of a job in [`Model::jobs`]. A capability is an index into
//! `CAPABILITIES` of `steps.rs`. A worker can take a job only if it has the job's capability.
//!
//! A job is *waiting* until a worker gets it. It is then *running* for a limited time, its *lease*, within which the
//! worker must report. If the worker reports a failure, the job is *pausing* for a backoff, and then waits again. If
//! the lease or the worker's session ends, it waits again at once. Without attempts left, it has *failed* instead. In
//! these four states, the job is *open*. Otherwise it is done or cancelled.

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
    /// Time after which a worker that does not report loses the job.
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
    /// Number of jobs that the worker can have at once.
    pub(crate) slots: usize,
    /// Number of its leases that have expired since its last report.
    pub(crate) lost: usize,
    /// False if its session has ended without a call of the module. Such a worker gets no jobs.
    pub(crate) is_live: bool,
    /// Time at which the worker last got or left a job, or else the time at which it was added.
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
        // A session without capabilities is not a worker.
        if !capabilities.is_empty() {
            let worker = Worker { capabilities, slots, lost: 0, is_live: true, since: self.now };
            self.workers.insert(session, worker);
        }
        self.assign_waiting_jobs();
    }

    pub(crate) fn remove_worker(&mut self, session: SessionId, end: End) {
        self.workers.remove(&session);
        for at in self.held_by(session) {
            // If the client has closed its session, the attempt does not count. So add the one that `end_attempt`
            // takes.
            if end == End::ClosedByClient {
                self.jobs[at].attempts_left += 1;
            }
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
        // The pause is 1 s, 2 s, 4 s and so on, up to a minute.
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
        while let Some((due, at)) = self.first_timer().filter(|(due, _)| *due <= until) {
            self.now = due.max(self.now + 1);
            if self.jobs[at].state == RUNNING {
                self.expire_lease(at);
            } else {
                // The pause after a failure has ended.
                self.jobs[at].due = None;
                self.jobs[at].state = WAITING;
            }
            self.assign_waiting_jobs();
        }
        self.now = self.now.max(until);
    }

    /// Returns the time at which the next lease or pause ends, and the index of its job.
    fn first_timer(&self) -> Option<(u64, usize)> {
        self.jobs.iter().enumerate().filter_map(|(at, job)| Some((job.due?, at))).min()
    }

    fn expire_lease(&mut self, at: usize) {
        self.leases_expired += 1;
        let last_worker = self.jobs[at].worker;
        self.release(at, false);
        self.end_attempt(at, None);
        // Try the other workers first. If none is free, `assign_waiting_jobs` may choose the last worker again.
        self.assign_if_possible(at, last_worker);
    }

    pub(crate) fn count(&self, state: State) -> u64 {
        self.jobs.iter().filter(|job| job.state == state).count() as u64
    }

    /// Returns the indexes of the jobs that a session has.
    pub(crate) fn held_by(&self, session: SessionId) -> Vec<usize> {
        (0..self.jobs.len()).filter(|at| self.jobs[*at].worker == Some(session)).collect()
    }

    /// Takes a job away from its worker, if it has one. `has_reported` is false if the lease has expired, which counts
    /// as a lost job of the worker. A report or a cancellation resets that count.
    fn release(&mut self, at: usize, has_reported: bool) {
        let job = &mut self.jobs[at];
        job.due = None;
        let worker = job.worker.take().and_then(|session| self.workers.get_mut(&session));
        if let Some(worker) = worker {
            worker.since = self.now;
            worker.lost = if has_reported { 0 } else { worker.lost + 1 };
        }
    }

    /// Uses up an attempt. The job fails if that was the last one. Otherwise it waits for a worker, at once or after
    /// `pause_end`.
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

    /// Gives a waiting job to the worker with the fewest jobs, and among equals to the one that has waited longest.
    /// A worker that has lost three jobs for each slot gets no more.
    fn assign_if_possible(&mut self, at: usize, except: Option<SessionId>) {
        if self.jobs[at].state != WAITING {
            return;
        }
        let capability = self.jobs[at].capability;
        let free = |(session, worker): (&SessionId, &Worker)| {
            let held = self.held_by(*session).len();
            let is_free = worker.is_live
                && worker.lost < 3 * worker.slots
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
