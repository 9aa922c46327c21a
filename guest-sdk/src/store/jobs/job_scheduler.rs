//! Gives jobs to workers, and takes them back. A *worker* is a client session that runs jobs outside the cluster. The
//! collections `Jobs` and `TypedJobs` both use this scheduler.
//!
//! Suppose that a module submits a job to resize an image. The job has at most one timer, and one of these states:
//!
//! 1. `Waiting`, until a worker has a free *slot*. A worker with four slots runs up to four jobs at a time.
//! 2. `Running` at that worker. The timer is the *lease*: the time in which the worker must *report* the result with a
//!    command. After a success, the job is deleted. If the lease expires or the worker's session ends, the job is
//!    assigned again at once.
//! 3. `Pausing`, if the worker has reported a failure. The timer is the backoff, after which the job is assigned again.
//! 4. `Failed`, once no attempt is left. The module is told, and the job stays until somebody retries or deletes it.
//!
//! A worker that stays silent is probably dead. Its field `lost` counts the leases that have expired since its last
//! report. At `lost_max`, three times the number of its slots, the worker gets no more jobs.
//!
//! A dead worker should not use up a job's attempts either. So a worker may ask to get each job as an *offer*, and the
//! attempt counts only once the worker *confirms* it. After 5 s without a confirmation, the job is assigned again.

use std::time::Duration;

use quorate_layout::jobs::{FAILED, JOB};
use quorate_layout::names::{ASSIGN_TIMER, SLOTS_CAPABILITY};
use serde::Serialize;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::codec::from_json;
use crate::context::Context;
use crate::error::{Error, Result};
use crate::host::Level;
use crate::isolation::keep_fields;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::cursor::Bounds;
use crate::store::jobs::job_records::{JobRecords, Removal, Worker, ids_after};
use crate::store::migration::byte_limit::ByteLimit;
use crate::store::{FailedJob, Job, JobState, Timers};
use crate::work::{ERROR_BYTES_MAX, SLOTS_MAX};
use crate::{ids, log};

/// Limits the total size of the jobs that one command or timer gives to a worker, or takes from it. A later timer moves
/// the rest.
const MOVED_AT_ONCE: ByteLimit = ByteLimit::new(64 << 10);
/// Marks the timer that restarts the timers of all jobs after a deployment, one batch at a time. The key of a timer is
/// usually the id of a job. The key `RESTART_FLAG | id` instead means: restart the next batch of jobs after `id`.
/// Older releases take that key for the id of a job, find no such job, and ignore the timer.
const RESTART_FLAG: u64 = 1 << 63;
/// Maximum number and total size of the jobs that one such timer handles.
const RESTARTED_JOBS: u32 = 500;
const RESTARTED_BYTES: usize = 256 << 10;
/// Maximum length in bytes of a *capability* such as `resize=v1`, by which a worker names a kind of job that it can do.
pub(super) const CAPABILITY_BYTES_MAX: usize = 256;
/// Maximum backoff before a failed job is tried again, in seconds.
const BACKOFF_SECONDS_MAX: u64 = 60;
/// Time in which a worker must confirm an offer.
const OFFER_TIME: Duration = Duration::from_secs(5);

/// When a job is tried again, after an attempt has failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Retry {
    AtOnce,
    AfterBackoff,
}

/// The result of taking a job from a worker whose session has ended.
struct TakenJob {
    /// The limit for the remaining jobs.
    limit: ByteLimit,
    was_offer: bool,
}

keep_fields!(TakenJob { limit, was_offer });

/// Sends a job to its worker. `Jobs` and `TypedJobs` use different formats.
pub(in crate::store) trait Delivery<J, M: Module> {
    fn send(&self, cx: &mut Context<'_, M>, worker: &Worker, job: Job<J>) -> Result<()>;
}

/// Works on one collection, during one operation.
pub(in crate::store) struct JobScheduler<'s, 'a, J, M: Module, D> {
    pub(in crate::store) records: &'s JobRecords<J>,
    pub(super) delivery: &'s D,
    pub(in crate::store) cx: &'s mut Context<'a, M>,
}

impl<J, M: Module, D> JobScheduler<'_, '_, J, M, D> {
    /// Starts the lease of a running job, or the backoff after a failed attempt. A lease keeps running while the
    /// cluster has no leader.
    pub(super) fn start_timer<P>(&mut self, job: &Job<P>) {
        let seconds = match job.state {
            JobState::Running => job.lease_seconds.into(),
            JobState::Pausing => {
                // 1 s, 2 s, 4 s and so on. The limit of 16 keeps the shift from overflowing.
                let doublings = job.attempt.saturating_sub(1).min(16);
                BACKOFF_SECONDS_MAX.min(1 << doublings)
            }
            JobState::Waiting | JobState::Failed => return,
        };
        self.set_timer(job.id, Duration::from_secs(seconds));
    }

    fn set_timer(&mut self, id: u64, delay: Duration) {
        let due = self.cx.time().after(delay);
        self.timers().replace(self.cx, &id, due, b"");
    }

    /// The timers for leases, offers and backoffs. Their key is the id of the job.
    pub(super) fn timers(&self) -> Timers<u64> {
        Timers::declared(self.records.declaration)
    }

    fn assign_timer_prefix(&self) -> Vec<u8> {
        [ASSIGN_TIMER, &self.records.name.prefix()].concat()
    }

    /// Returns the worker of an [`ASSIGN_TIMER`] of this collection, and `None` for any other timer.
    fn session_of_assign_timer(&self, timer: &Timer<'_>) -> Option<SessionId> {
        let session = timer.key.strip_prefix(&*self.assign_timer_prefix())?;
        session.try_into().ok().map(SessionId::from_bytes)
    }

    /// Restarts all timers after a deployment. They may have fired in a version of the module without
    /// this collection, and their jobs would then be stuck.
    pub(super) fn activate(&mut self) -> Result<()> {
        let totals = self.records.totals(self.cx)?;
        if totals.running + totals.pausing > 0 {
            // Begin after the id 0, that is, with the first job.
            self.set_restart_timer(0);
        }
        Ok(())
    }

    /// Sets a timer that calls [`Self::restart_timers`] at once, in another operation.
    fn set_restart_timer(&mut self, after: u64) {
        self.set_timer(RESTART_FLAG | after, Duration::ZERO);
    }

    /// Restarts the timers of a batch of jobs after the id `after`, and sets a timer for the next batch.
    fn restart_timers(&mut self, after: u64) -> Result<()> {
        let name = self.records.name;
        let bounds = Bounds::of(name, &ids_after(JOB, after));
        let mut last = None;
        for (_, value) in bounds.first(self.cx.store(), RESTARTED_JOBS, RESTARTED_BYTES)? {
            // The payload is not needed, so it is not decoded.
            let job: Job<IgnoredAny> =
                from_json(&value).map_err(|error| Error::malformed_state(name.0, &error))?;
            self.start_timer(&job);
            last = Some(job.id);
        }
        if let Some(last) = last {
            self.set_restart_timer(last);
        }
        Ok(())
    }
}

impl<J: Serialize + DeserializeOwned, M: Module, D: Delivery<J, M>> JobScheduler<'_, '_, J, M, D> {
    /// Gives a job to the free worker with the fewest jobs. If there is none, the job waits.
    pub(super) fn assign_or_wait(&mut self, mut job: Job<J>) -> Result<()> {
        // If the job was just taken from a worker, `job.worker` still names that worker, and `free_worker` skips it.
        let next = self.records.free_worker(self.cx, &job)?;
        job.worker = None;
        match next {
            Some(session) => self.update_worker(session, |this, worker| this.assign(worker, job)),
            None => self.records.save(self.cx, &mut job, JobState::Waiting),
        }
    }

    /// Gives a failed job one more attempt. The job keeps its id and its idempotency key.
    pub(in crate::store) fn retry_failed(&mut self, mut job: Job<J>) -> Result<()> {
        let name = self.records.name.0;
        if self.records.forbids_retries::<M>() {
            let text = format!(
                "`job_failed` may have made up for the failure of this job of {name}, as with a refund. Submit a new \
                 job, or declare the jobs with `.allow_retry()` if another attempt is safe"
            );
            return Err(Error::reserved(Error::FORBIDDEN, text));
        }
        self.records.failed_ids().remove(self.cx, &(FAILED, job.id))?;
        job.attempts_left = 1;
        self.assign_or_wait(job)
    }

    /// Begins the attempt at a job that was offered to the worker `session`.
    pub(super) fn confirm(&mut self, session: SessionId, job: &Job<J>) -> Result<()> {
        self.update_worker(session, |this, worker| {
            if !worker.take_offer(job.id) {
                let text = format!("job {} has already begun", job.id);
                return Err(Error::reserved(Error::NOT_ASSIGNED, text));
            }
            this.start_timer(job);
            Ok(())
        })
    }

    /// Resumes giving jobs to a worker that was too late to confirm an offer (see `end_lease`), and is now ready.
    pub(super) fn resume(&mut self, session: SessionId) -> Result<()> {
        self.update_worker(session, |this, worker| {
            worker.lost = 0;
            this.assign_waiting(worker)
        })
    }

    /// Ends an attempt that the worker `session` has reported as failed.
    pub(super) fn fail(&mut self, session: SessionId, job: Job<J>, error: &str) -> Result<()> {
        let id = job.id;
        let failed = self.end_attempt(job, error, Retry::AfterBackoff)?;
        self.release(session, id)?;
        self.tell_module(failed)
    }

    /// Pauses a job whose outcome the module could not take yet, and frees its worker `session`.
    ///
    /// For example, the worker has resized the image, but the author's `#[job_done]` function has failed. The caller
    /// has stored the result, so that no worker runs the job again. When the job's timer fires, `TypedJobs::timer`
    /// passes the result to that function again. If `#[job_failed]` has failed instead, [`Self::timer`] repeats it.
    pub(super) fn postpone(
        &mut self,
        session: SessionId,
        mut job: Job<J>,
        error: &str,
    ) -> Result<()> {
        job.error = Some(shortened(error));
        job.worker = None;
        self.records.save(self.cx, &mut job, JobState::Pausing)?;
        self.start_timer(&job);
        self.release(session, job.id)
    }

    /// Deletes a job and its timer. If a worker has the job, this worker gets a waiting job instead.
    pub(in crate::store) fn delete(&mut self, job: &Job<J>, removal: Removal) -> Result<()> {
        self.records.delete(self.cx, job, removal)?;
        if matches!(job.state, JobState::Pausing | JobState::Running) {
            self.timers().cancel(self.cx, &job.id);
        }
        if let Some(session) = job.worker {
            self.release(session, job.id)?;
        }
        Ok(())
    }

    /// Adds a session as a worker, and gives it waiting jobs. Returns false if it already is one, or has no capability.
    /// `confirms` is true if the worker wants its jobs as offers.
    ///
    /// `capabilities` has the names and values with which the client has opened the session. One of them may give the
    /// number of slots. Each of the others becomes a capability of the worker, such as `resize=v1`.
    pub(super) fn begin(
        &mut self,
        session: SessionId,
        capabilities: &Capabilities,
        confirms: bool,
    ) -> Result<bool> {
        let slots = capabilities.get(SLOTS_CAPABILITY).and_then(|slots| slots.parse().ok());
        let capabilities: Vec<String> = capabilities
            .iter()
            .filter(|(name, _)| *name != SLOTS_CAPABILITY)
            .map(|(name, value)| format!("{name}={value}"))
            .filter(|capability| capability.len() <= CAPABILITY_BYTES_MAX)
            .collect();
        if capabilities.is_empty() || self.records.has_worker(self.cx, session)? {
            return Ok(false);
        }
        let mut worker = Worker {
            session,
            capabilities,
            slots: slots.unwrap_or(1).min(SLOTS_MAX),
            jobs: Vec::new(),
            since: self.cx.time(),
            lost: 0,
            offers: if confirms { Some(Vec::new()) } else { None },
        };
        self.assign_waiting(&mut worker)?;
        self.records.replace_worker(self.cx, None, Some(&worker))?;
        Ok(true)
    }

    /// Takes the jobs away from a session that has ended. Returns true once the worker has no jobs left. Otherwise a
    /// timer of `session_hooks.rs` calls this again.
    ///
    /// The gateway ends the session of a worker for `TypedJobs` 4 s after its connection has closed. If the worker's
    /// machine vanishes, no connection closes, so its jobs wait for the end of their lease.
    pub(super) fn end(&mut self, session: SessionId, reason: SessionEnd) -> Result<bool> {
        let Some(mut worker) = self.records.worker(self.cx, session)? else { return Ok(true) };
        // Remove the worker first, so that it does not get the jobs that are passed on below.
        self.records.replace_worker(self.cx, Some(&worker), None)?;
        // The oldest job gets the next free worker.
        worker.jobs.sort_unstable();
        let mut limit = MOVED_AT_ONCE;
        while !worker.jobs.is_empty() {
            if limit.is_reached() {
                // Store the worker with its remaining jobs, for the next call. Without slots, it gets no new ones.
                worker.slots = 0;
                self.records.replace_worker(self.cx, None, Some(&worker))?;
                return Ok(false);
            }
            let id = worker.jobs.remove(0);
            let Self { records, delivery, .. } = *self;
            let taken = self.cx.isolated(|cx| {
                JobScheduler { records, delivery, cx }.take_from_ended(&worker, id, reason, limit)
            })?;
            limit = taken.limit;
            if taken.was_offer {
                worker.take_offer(id);
            }
        }
        Ok(true)
    }

    /// Passes on one job of a worker whose session has ended, or lets the job fail.
    fn take_from_ended(
        &mut self,
        worker: &Worker,
        id: u64,
        reason: SessionEnd,
        mut limit: ByteLimit,
    ) -> Result<TakenJob> {
        let job = self.records.load(self.cx, id, &mut limit)?;
        // Leave a job alone that no longer belongs to this worker.
        let Some(job) = job.filter(|job| job.worker == Some(worker.session)) else {
            return Ok(TakenJob { limit, was_offer: false });
        };
        let was_offer = worker.offers.as_ref().is_some_and(|offers| offers.contains(&id));
        if was_offer {
            self.withdraw(job)?;
        } else {
            self.end_attempt_with_session(job, reason)?;
        }
        Ok(TakenJob { limit, was_offer })
    }

    /// Ends the attempt at a job because the session of its worker has ended.
    fn end_attempt_with_session(&mut self, mut job: Job<J>, reason: SessionEnd) -> Result<()> {
        if reason == SessionEnd::ClosedByClient {
            // The worker gave the job back on purpose. Add the attempt that `end_attempt` takes away.
            job.attempts_left = job.attempts_left.saturating_add(1);
        }
        let failed = self.end_attempt(job, "the session of the worker has ended", Retry::AtOnce)?;
        self.tell_module(failed)
    }

    /// Handles the end of a lease or a backoff, or continues the work of an earlier operation. Returns false if the
    /// timer belongs to another collection.
    pub(super) fn timer(&mut self, timer: &Timer<'_>) -> Result<bool> {
        if let Some(session) = self.session_of_assign_timer(timer) {
            self.update_worker(session, Self::assign_waiting)?;
            return Ok(true);
        }
        let Some(key) = self.timers().fired(self.cx, timer)? else { return Ok(false) };
        let is_restart = key & RESTART_FLAG != 0;
        let id = key & !RESTART_FLAG;
        if is_restart {
            self.restart_timers(id)?;
        } else {
            self.job_timer_fired(id)?;
        }
        Ok(true)
    }

    /// Handles the end of a job's lease, offer or backoff.
    fn job_timer_fired(&mut self, id: u64) -> Result<()> {
        let Some(mut job) = self.records.job(self.cx, id)? else { return Ok(()) };
        match (job.state, job.worker) {
            (JobState::Running, Some(session)) => self.end_lease(session, job),
            // The last attempt has failed, and `postpone` has left it to this timer to tell the module.
            (JobState::Pausing, _) if job.attempts_left == 0 => {
                self.records.save(self.cx, &mut job, JobState::Failed)?;
                self.tell_module(Some(FailedJob { collection: self.records.name.0, id }))
            }
            // The backoff is over. A job that pauses with a stored result does not get here (see `postpone`).
            (JobState::Pausing, _) => self.assign_or_wait(job),
            _ => Ok(()),
        }
    }

    /// Gives a job to a worker, and sends the request.
    fn assign(&mut self, worker: &mut Worker, mut job: Job<J>) -> Result<()> {
        worker.jobs.push(job.id);
        worker.since = self.cx.time();
        job.worker = Some(worker.session);
        // `withdraw` undoes this for an offer that is never confirmed.
        job.attempt += 1;
        self.records.save(self.cx, &mut job, JobState::Running)?;
        match &mut worker.offers {
            Some(offers) => {
                offers.push(job.id);
                self.set_timer(job.id, OFFER_TIME);
            }
            None => self.start_timer(&job),
        }
        self.delivery.send(self.cx, worker, job)
    }

    /// Takes back an offer that was not confirmed, and passes the job on. The attempt does not count.
    fn withdraw(&mut self, mut job: Job<J>) -> Result<()> {
        self.timers().cancel(self.cx, &job.id);
        job.attempt -= 1;
        self.assign_or_wait(job)
    }

    /// Gives waiting jobs to a worker, oldest first, until it has no free slot.
    fn assign_waiting(&mut self, worker: &mut Worker) -> Result<()> {
        let mut limit = MOVED_AT_ONCE;
        while worker.is_free()
            && let Some(waiting) = self.records.oldest_waiting(self.cx, &worker.capabilities)?
            && self.cx.is_live(worker.session)
        {
            if limit.is_reached() {
                // Continue in another operation.
                let key = [&*self.assign_timer_prefix(), &worker.session.to_bytes()].concat();
                let now = self.cx.time();
                self.cx.set_timer(key, now, b"");
                break;
            }
            self.cx.store_mut().delete(&waiting.index_key)?;
            if let Some(job) = self.records.load(self.cx, waiting.id, &mut limit)? {
                self.assign(worker, job)?;
            }
        }
        Ok(())
    }

    /// Takes a job away from a worker that has reported, and gives the worker others.
    fn release(&mut self, session: SessionId, id: u64) -> Result<()> {
        self.update_worker(session, |this, worker| {
            worker.leave(id, this.cx.time());
            worker.lost = 0;
            this.assign_waiting(worker)
        })
    }

    /// Takes a job away from a worker that is too late: it has not confirmed the offer, or has not reported before the
    /// end of the lease.
    fn end_lease(&mut self, session: SessionId, job: Job<J>) -> Result<()> {
        let was_offer = self.take_from_late_worker(session, job.id)?;
        if was_offer {
            return self.withdraw(job);
        }
        let failed = self.end_attempt(job, "the worker did not report in time", Retry::AtOnce)?;
        self.update_worker(session, Self::assign_waiting)?;
        self.tell_module(failed)
    }

    /// Removes the job `id` from a worker that is too late, and raises the worker's `lost`. Returns true if the job was
    /// an offer that the worker has not confirmed.
    fn take_from_late_worker(&mut self, session: SessionId, id: u64) -> Result<bool> {
        let mut was_offer = false;
        self.update_worker(session, |Self { records, cx, .. }, worker| {
            was_offer = worker.take_offer(id);
            worker.leave(id, cx.time());
            if was_offer {
                // The worker may be dead, so give it no more jobs. A report or `resume` resets the count.
                worker.lost = worker.lost_max();
                return Ok(());
            }
            worker.lost += 1;
            if worker.lost == worker.lost_max() {
                let name = records.name.0;
                log!(
                    cx,
                    Level::Warn,
                    "{name}: session {session} reports nothing, and gets no more jobs"
                );
            }
            Ok(())
        })?;
        Ok(was_offer)
    }

    /// Counts a failed attempt, and schedules the next one. Returns the job if no attempt is left. The
    /// caller must pass the result to [`Self::tell_module`].
    fn end_attempt(
        &mut self,
        mut job: Job<J>,
        error: &str,
        retry: Retry,
    ) -> Result<Option<FailedJob>> {
        self.timers().cancel(self.cx, &job.id);
        job.error = Some(shortened(error));
        job.attempts_left = job.attempts_left.saturating_sub(1);
        if job.attempts_left == 0 {
            job.worker = None;
            self.records.save(self.cx, &mut job, JobState::Failed)?;
            return Ok(Some(FailedJob { collection: self.records.name.0, id: job.id }));
        }
        match retry {
            Retry::AtOnce => self.assign_or_wait(job)?,
            Retry::AfterBackoff => {
                job.worker = None;
                self.records.save(self.cx, &mut job, JobState::Pausing)?;
                self.start_timer(&job);
            }
        }
        Ok(None)
    }

    /// Calls [`Module::job_failed`] if a job has failed. That function may use this collection, so the caller must
    /// first store each worker that it has changed. If the same call can run another handler, the caller must also be
    /// [isolated](Context::isolated).
    fn tell_module(&mut self, failed: Option<FailedJob>) -> Result<()> {
        let Some(failed) = failed else { return Ok(()) };
        // The job remembers the hash of the partition key of the command that submitted it. Run `job_failed` with that
        // hash, so that any ids which it generates belong to the same partition (`ids.rs`).
        let key_hash = self.records.stamped_hash(self.cx, failed.id)?;
        ids::with_key(self.cx, key_hash, |cx| M::job_failed(cx, failed))
    }

    /// Changes a worker, unless its session has ended.
    fn update_worker(
        &mut self,
        session: SessionId,
        change: impl FnOnce(&mut Self, &mut Worker) -> Result<()>,
    ) -> Result<()> {
        let Some(old) = self.records.worker(self.cx, session)? else { return Ok(()) };
        let mut new = old.clone();
        change(self, &mut new)?;
        self.records.replace_worker(self.cx, Some(&old), Some(&new))
    }
}

fn shortened(error: &str) -> String {
    error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned()
}
