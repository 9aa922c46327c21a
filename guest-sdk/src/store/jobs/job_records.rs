//! Reads and writes the stored records of one collection of jobs. `job_scheduler.rs` decides what to change, and
//! `protocol/layout/src/jobs.rs` specifies the records.

use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};

use quorate_layout::jobs::{Counters, FAILED, FREE, JOB, KEY, RESULT, WAITING, WORKER};
use quorate_layout::names::WORKER_CAPABILITY;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::codec::{Codec, Json, Malformed, Raw, to_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::ids;
use crate::module::Module;
use crate::session::{SessionId, Timestamp};
use crate::store::declaration::Declaration;
use crate::store::migration::byte_limit::ByteLimit;
use crate::store::{Item, Job, JobState, JobTotals, Map, Name};

/// Maximum size of a new job in JSON.
const JOB_BYTES_MAX: usize = 128 << 10;
/// Keeps jobs away from a worker that hangs. A worker *loses* a job if it does not report in time. One that runs two
/// jobs at a time has two *slots*, and so gets no more jobs after it has lost six in a row.
const LOST_PER_SLOT_MAX: u32 = 3;

/// The key of a [`FREE`] record: `((FREE, capability), (number of jobs, since), session)`, with `since` from the
/// [`Worker`]. So the first worker with a capability is the least busy one, and gets the next job.
type FreeKey = ((u8, String), (u32, Timestamp), SessionId);

/// The key of a [`WAITING`] record: `((WAITING, capability), id)`.
type WaitingKey = ((u8, String), u64);

/// The reason why a job is deleted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::store) enum Removal {
    Finished,
    Cancelled,
}

/// The oldest job that waits for a worker.
pub(super) struct WaitingJob {
    pub(super) id: u64,
    /// The stored key of its [`WAITING`] record.
    pub(super) index_key: Vec<u8>,
}

/// A session that takes jobs.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(in crate::store) struct Worker {
    pub(super) session: SessionId,
    pub(super) capabilities: Vec<String>,
    /// Maximum number of jobs at a time.
    pub(super) slots: usize,
    /// Ids of the jobs that the worker has.
    pub(super) jobs: Vec<u64>,
    /// Time at which the worker last got or left a job.
    pub(super) since: Timestamp,
    /// Number of jobs that the worker has lost since its last report.
    pub(super) lost: u32,
    /// The ids in `jobs` that are only *offered*: the worker has not confirmed yet that it has got them. `None` for a
    /// worker that begins its jobs without confirming them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) offers: Option<Vec<u64>>,
}

impl JobTotals {
    /// Returns the counter for the jobs in this state.
    fn counter(&mut self, state: JobState) -> &mut u64 {
        match state {
            JobState::Waiting => &mut self.waiting,
            JobState::Pausing => &mut self.pausing,
            JobState::Running => &mut self.running,
            JobState::Failed => &mut self.failed,
        }
    }
}

/// Stores the totals as [`Counters`].
struct Numbers;

impl Codec<JobTotals> for Numbers {
    fn encode(totals: &JobTotals) -> Result<Vec<u8>> {
        let JobTotals { submitted, waiting, pausing, running, failed, finished } = *totals;
        Ok(Counters { submitted, waiting, pausing, running, failed, finished }.encode())
    }

    fn decode(bytes: &[u8]) -> Result<JobTotals, Malformed> {
        let Counters { submitted, waiting, pausing, running, failed, finished } =
            Counters::decode(bytes).ok_or_else(|| Malformed::new("expected six numbers"))?;
        Ok(JobTotals { submitted, waiting, pausing, running, failed, finished })
    }
}

impl Worker {
    /// Returns true if the worker may get another job.
    pub(super) fn is_free(&self) -> bool {
        self.jobs.len() < self.slots && self.lost < self.lost_max()
    }

    /// Returns the value of `lost` at which the worker gets no more jobs.
    pub(super) fn lost_max(&self) -> u32 {
        LOST_PER_SLOT_MAX * self.slots as u32
    }

    /// Removes a job from this worker.
    pub(super) fn leave(&mut self, job: u64, now: Timestamp) {
        self.jobs.retain(|other| *other != job);
        self.take_offer(job);
        self.since = now;
    }

    /// Removes a job from the offers. Returns false if it was not among them.
    pub(super) fn take_offer(&mut self, job: u64) -> bool {
        let Some(offers) = &mut self.offers else { return false };
        let Some(position) = offers.iter().position(|other| *other == job) else { return false };
        offers.remove(position);
        true
    }

    /// Returns the keys of the worker's [`FREE`] records: one for each capability, or none if the
    /// worker is not free.
    fn free_keys(&self) -> impl Iterator<Item = FreeKey> {
        let order = (self.jobs.len() as u32, self.since);
        let capabilities: &[String] = if self.is_free() { &self.capabilities } else { &[] };
        capabilities.iter().map(move |capability| ((FREE, capability.clone()), order, self.session))
    }
}

/// The access to the records of one collection, whose jobs have the payload `J`.
pub(in crate::store) struct JobRecords<J> {
    pub(in crate::store) name: Name,
    pub(in crate::store) declaration: Declaration,
    /// True for typed jobs. A worker takes such a job even if an earlier version of the module has submitted it with a
    /// different capability.
    is_typed: bool,
    /// True if operators may retry a job whose failure the module has handled.
    pub(super) allows_retry: bool,
    types: PhantomData<J>,
}

impl<J> JobRecords<J> {
    /// Creates the records of `Jobs`.
    pub(super) const fn plain(declaration: Declaration) -> Self {
        Self {
            name: declaration.name,
            declaration,
            is_typed: false,
            allows_retry: false,
            types: PhantomData,
        }
    }

    /// Creates the records of `TypedJobs`.
    pub(super) const fn typed(declaration: Declaration) -> Self {
        Self {
            name: declaration.name,
            declaration,
            is_typed: true,
            allows_retry: false,
            types: PhantomData,
        }
    }

    /// A `#[job_failed]` function may have made up for the failure, as with a refund, so its jobs must allow a retry.
    pub(super) fn forbids_retries<M: Module>(&self) -> bool {
        let may_be_handled =
            M::__JOBS_WITH_FAILURE_HOOK.is_none_or(|names| names.contains(&self.name.0));
        may_be_handled && !self.allows_retry
    }

    /// Returns a number that selects the same partition as the partition key of the command that submitted a typed job.
    /// If a command for the customer ann has submitted the job, the module needs this number when the job ends, to
    /// generate ids in ann's partition.
    ///
    /// The number is stored as a *stamp*: it is the last two digits of the job's idempotency key. Returns `None` unless
    /// the module can have partitions, and has the feature `strict-keys`.
    pub(super) fn stamped_hash<M: Module>(
        &self,
        cx: &Context<'_, M>,
        id: u64,
    ) -> Result<Option<u32>> {
        if const { !ids::follow_keys::<M>() } {
            return Ok(None);
        }
        let key = cx.store().get(&self.name.key(&(KEY, id)))?;
        Ok(key.and_then(|key| ids::hash_in_stamp(&String::from_utf8_lossy(&key))))
    }

    /// Returns the capability of all workers of typed jobs, such as `work-on=charges`.
    pub(super) fn typed_capability(&self) -> String {
        format!("{WORKER_CAPABILITY}={}", self.name.0)
    }

    /// Deletes the records with the data of a job. The caller updates the totals and the indexes.
    fn remove_job<M: Module>(&self, cx: &mut Context<'_, M>, id: u64) -> Result<()> {
        let kinds: &[u8] = if self.is_typed { &[JOB, KEY, RESULT] } else { &[JOB] };
        kinds.iter().try_for_each(|kind| cx.store_mut().delete(&self.name.key(&(*kind, id))))
    }

    pub(super) fn totals(&self, cx: &ReadContext<'_>) -> Result<JobTotals> {
        Ok(self.stored_totals().get(cx)?.unwrap_or_default())
    }

    pub(super) fn workers_prefix(&self) -> Vec<u8> {
        self.name.key(&WORKER)
    }

    // Each of the following functions returns a `Map` or `Item` for one kind of record. They all have the name of this
    // collection, and do not collide, because the byte for the kind keeps their keys apart.

    fn stored_totals(&self) -> Item<JobTotals, Numbers> {
        Item::declared(self.declaration)
    }

    pub(super) fn jobs(&self) -> Map<(u8, u64), Job<J>> {
        Map::declared(self.declaration)
    }

    fn waiting(&self) -> Map<WaitingKey, (), Raw> {
        Map::declared(self.declaration)
    }

    pub(super) fn failed_ids(&self) -> Map<(u8, u64), (), Raw> {
        Map::declared(self.declaration)
    }

    fn workers(&self) -> Map<(u8, SessionId), Worker> {
        Map::declared(self.declaration)
    }

    fn free(&self) -> Map<FreeKey, (), Raw> {
        Map::declared(self.declaration)
    }
}

impl<J: Serialize + DeserializeOwned> JobRecords<J> {
    pub(in crate::store) fn job(&self, cx: &ReadContext<'_>, id: u64) -> Result<Option<Job<J>>> {
        self.jobs().get(cx, &(JOB, id))
    }

    /// As [`Self::job`], and also counts the job's size against `limit`.
    pub(super) fn load(
        &self,
        cx: &ReadContext<'_>,
        id: u64,
        limit: &mut ByteLimit,
    ) -> Result<Option<Job<J>>> {
        let stored = cx.store().get(&self.name.key(&(JOB, id)))?;
        limit.count(stored.as_ref().map_or(0, Vec::len));
        stored.map(|stored| self.name.decode_value::<Job<J>, Json>(&stored)).transpose()
    }

    /// Moves a job from `job.state` to `state`: stores it, updates the totals, and adds its [`WAITING`] or [`FAILED`]
    /// record. If the old state had such a record, the caller must delete it.
    pub(super) fn save<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        job: &mut Job<J>,
        state: JobState,
    ) -> Result<()> {
        let mut totals = self.totals(cx)?;
        // Jobs are numbered from 1, so `submitted` is also the largest id so far.
        let is_new = job.id > totals.submitted;
        if is_new {
            totals.submitted = job.id;
        } else {
            *totals.counter(job.state) -= 1;
        }
        *totals.counter(state) += 1;
        self.stored_totals().set(cx, &totals)?;
        job.state = state;
        let value = if is_new { self.encode_new(job)? } else { to_json(job)? };
        cx.store_mut().put(&self.name.key(&(JOB, job.id)), &value)?;
        if let Some(key) = self.index_key(job) {
            cx.store_mut().put(&key, &[])?;
        }
        Ok(())
    }

    /// In a split: adds a job to one half, and counts it. `value` is the encoded job.
    pub(in crate::store) fn adopt<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        job: &Job<J>,
        value: &[u8],
    ) -> Result<()> {
        let mut totals = self.totals(cx)?;
        *totals.counter(job.state) += 1;
        self.stored_totals().set(cx, &totals)?;
        cx.store_mut().put(&self.name.key(&(JOB, job.id)), value)?;
        if let Some(key) = self.index_key(job) {
            cx.store_mut().put(&key, &[])?;
        }
        Ok(())
    }

    /// In a split: takes over the totals from before the split, which are encoded in `value`. Both halves continue
    /// after the last id. Only the half that stays in the old cluster keeps the number of finished jobs.
    pub(in crate::store) fn adopt_totals<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        value: &[u8],
        is_staying: bool,
    ) -> Result<()> {
        let source = self.name.decode_value::<JobTotals, Numbers>(value)?;
        let mut totals = self.totals(cx)?;
        totals.submitted = source.submitted;
        if is_staying {
            totals.finished = source.finished;
        }
        self.stored_totals().set(cx, &totals)
    }

    /// Encodes a job for the first time, and checks that it is small enough and can be read again.
    fn encode_new(&self, job: &Job<J>) -> Result<Vec<u8>> {
        let value = self.name.encode_value::<Job<J>, Json>(job)?;
        if value.len() > JOB_BYTES_MAX {
            let text =
                format!("a job of {} bytes, at most {JOB_BYTES_MAX} are stored", value.len());
            return Err(Error::reserved(Error::VALUE_TOO_LARGE, text));
        }
        Ok(value)
    }

    /// Deletes a job with its [`WAITING`] or [`FAILED`] record, and updates the totals.
    pub(in crate::store) fn delete<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        job: &Job<J>,
        removal: Removal,
    ) -> Result<()> {
        let mut totals = self.totals(cx)?;
        *totals.counter(job.state) -= 1;
        if removal == Removal::Finished {
            totals.finished += 1;
        }
        self.stored_totals().set(cx, &totals)?;
        self.remove_job(cx, job.id)?;
        if let Some(key) = self.index_key(job) {
            cx.store_mut().delete(&key)?;
        }
        Ok(())
    }

    /// Returns the oldest job that waits for one of these capabilities.
    pub(super) fn oldest_waiting(
        &self,
        cx: &ReadContext<'_>,
        capabilities: &[String],
    ) -> Result<Option<WaitingJob>> {
        let oldest = if self.is_typed {
            self.first_typed_key(cx, capabilities)?
        } else {
            self.oldest_plain_key(cx, capabilities)?
        };
        let Some(key @ (_, id)) = &oldest else { return Ok(None) };
        Ok(Some(WaitingJob { id: *id, index_key: self.name.key(key) }))
    }

    /// Compares the first waiting job of each capability, and returns the key with the smallest id.
    fn oldest_plain_key(
        &self,
        cx: &ReadContext<'_>,
        capabilities: &[String],
    ) -> Result<Option<WaitingKey>> {
        let mut oldest: Option<WaitingKey> = None;
        for capability in capabilities {
            let first = self.waiting().prefix(cx, &(WAITING, capability.clone())).next();
            let Some(((prefix, id), ())) = first.transpose()? else { continue };
            if oldest.as_ref().is_none_or(|(_, oldest_id)| id <= *oldest_id) {
                oldest = Some((prefix, id));
            }
        }
        Ok(oldest)
    }

    /// Returns the first waiting job, whichever capability it names, if `capabilities` are those of a typed worker.
    fn first_typed_key(
        &self,
        cx: &ReadContext<'_>,
        capabilities: &[String],
    ) -> Result<Option<WaitingKey>> {
        if !capabilities.contains(&self.typed_capability()) {
            return Ok(None);
        }
        // The range needs an end, because the keys of the next kind of record cannot be decoded as a `WaitingKey`.
        let start = ((WAITING, String::new()), 0_u64);
        let end = ((WAITING, String::from(char::MAX)), 0_u64);
        self.waiting().keys(cx, start..end).next().transpose()
    }

    /// Returns the free worker with the fewest jobs, among those with the job's capability. Skips `job.worker`, from
    /// which the job is being taken away.
    pub(super) fn free_worker(
        &self,
        cx: &ReadContext<'_>,
        job: &Job<J>,
    ) -> Result<Option<SessionId>> {
        let capability =
            if self.is_typed { self.typed_capability() } else { job.capability.clone() };
        for entry in self.free().prefix(cx, &(FREE, capability)) {
            let ((_, _, session), ()) = entry?;
            if job.worker != Some(session) && cx.is_live(session) {
                return Ok(Some(session));
            }
        }
        Ok(None)
    }

    pub(super) fn worker(
        &self,
        cx: &ReadContext<'_>,
        session: SessionId,
    ) -> Result<Option<Worker>> {
        self.workers().get(cx, &(WORKER, session))
    }

    pub(super) fn has_worker(&self, cx: &ReadContext<'_>, session: SessionId) -> Result<bool> {
        self.workers().contains(cx, &(WORKER, session))
    }

    /// Adds, changes or removes a worker, with its [`FREE`] records.
    pub(super) fn replace_worker<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        old: Option<&Worker>,
        new: Option<&Worker>,
    ) -> Result<()> {
        for key in old.into_iter().flat_map(Worker::free_keys) {
            self.free().remove(cx, &key)?;
        }
        for key in new.into_iter().flat_map(Worker::free_keys) {
            self.free().insert(cx, &key, &())?;
        }
        match (old, new) {
            (_, Some(new)) => self.workers().insert(cx, &(WORKER, new.session), new),
            (Some(old), None) => self.workers().remove(cx, &(WORKER, old.session)),
            (None, None) => Ok(()),
        }
    }

    /// Checks that a stored entry can be decoded. Returns `None` if it belongs to another collection. `TypedJobs`
    /// checks the kinds [`KEY`] and [`RESULT`] itself.
    pub(super) fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        match self.name.strip(key)?.first() {
            None => self.name.check_entry::<(), JobTotals, Numbers>(key, value),
            Some(&JOB) => self.jobs().check_entry(key, value),
            Some(&WAITING) => self.waiting().check_entry(key, value),
            Some(&FAILED) => self.failed_ids().check_entry(key, value),
            Some(&WORKER) => self.workers().check_entry(key, value),
            // Only `FREE` is left. Any other kind fails this check.
            Some(_) => self.free().check_entry(key, value),
        }
    }

    /// Returns the key of the job's [`WAITING`] or [`FAILED`] record, if its state has one.
    fn index_key(&self, job: &Job<J>) -> Option<Vec<u8>> {
        match job.state {
            JobState::Waiting => Some(self.name.key(&((WAITING, job.capability.clone()), job.id))),
            JobState::Failed => Some(self.name.key(&(FAILED, job.id))),
            JobState::Pausing | JobState::Running => None,
        }
    }
}

/// Returns the range of the records of one kind whose id is greater than `id`.
pub(super) fn ids_after(kind: u8, id: u64) -> impl RangeBounds<(u8, u64)> {
    (Bound::Excluded((kind, id)), Bound::Included((kind, u64::MAX)))
}
