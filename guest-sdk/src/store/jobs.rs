//! Jobs that clients do for a module.

use std::fmt;
use std::marker::PhantomData;
use std::ops::{Bound, RangeBounds};
use std::time::Duration;

use schemars::JsonSchema;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};

use crate::codec::{Codec, Json, Malformed, Raw, from_json, to_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::Level;
use crate::log;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId, Timestamp};
use crate::store::atomic::atomically;
use crate::store::budget::Budget;
use crate::store::collection::check_listed;
use crate::store::migration::each_entry;
use crate::store::range::Bounds;
use crate::store::stored::Stored;
use crate::store::{Collection, Item, Map, Name, Timers, sealed};

/// Jobs for clients, such as mails to send: `const MAILS: Jobs<Mail> = Jobs::new("mails")`.
///
/// A module has no network, so it lets clients call other services. A *worker* is a client whose
/// session has the capability that a job needs. It receives the [`Job`] as a request. It reports the end
/// with a command of your module, which calls [`Jobs::finish`] or [`Jobs::fail`].
///
/// - A job has one worker at a time, and only this worker can finish it.
/// - If the session of the worker ends, another worker gets the job. The same happens if the worker does
///   not report in time. [`Jobs::renew`] gives it more time.
/// - After [`Jobs::fail`], the job is tried again, after 1 s, then 2 s, 4 s and so on up to a minute.
/// - After its last attempt, the job has failed, and [`Module::job_failed`] is called.
///   [`Jobs::failed_after`] lists these jobs.
///
/// So a job may run more than once, although it is finished only once.
///
/// A worker gets one job at a time, or as many as its capability `work-slots` says, up to 32. The next
/// job goes to the worker with the fewest jobs. A worker that reports nothing gets no more jobs after it has
/// lost three for each of its slots.
///
/// List the jobs in [`Module::COLLECTIONS`]. If your module also sends other requests, make an
/// enum of them, and implement `From<Job<...>>` for it.
///
/// ```
/// # use quorate_guest::prelude::*;
/// # use quorate_sim::Sim;
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// struct Mail {
///     to: String,
///     text: String,
/// }
///
/// const MAILS: Jobs<Mail> = Jobs::new("mails");
///
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// enum Command {
///     SignUp { address: String },
///     /// A worker has sent a mail.
///     Done { job: u64 },
///     /// A worker could not send a mail.
///     Failed { job: u64, error: String },
/// }
///
/// struct Club;
///
/// impl Module for Club {
///     const COLLECTIONS: Collections<Self> = &[&MAILS];
///     type Request = Job<Mail>;
///     // ...
/// #     const STATE_VERSION: u32 = 1;
/// #     type Codec = Json;
/// #     type Command = Command;
/// #     type Response = ();
/// #     type Query = ();
/// #     type Answer = u64;
///     fn command(cx: &mut Context<Self>, command: Command) -> Result<()> {
///         match command {
///             Command::SignUp { address } => {
///                 let mail = Mail { to: address, text: "Welcome!".to_owned() };
///                 MAILS.submit(cx, Job::new("mailer=v1", mail)).map(drop)
///             }
///             Command::Done { job } => MAILS.finish(cx, job).map(drop),
///             Command::Failed { job, error } => MAILS.fail(cx, job, &error),
///         }
///     }
/// #     fn query(cx: &ReadContext, _: ()) -> Result<u64> { Ok(MAILS.totals(cx)?.running) }
/// }
///
/// # export_module!(Club, name: "club");
/// let mut sim = Sim::native::<Club>();
/// let client = sim.session(&[]);
/// let worker = sim.session(&[("mailer", "v1")]);
/// sim.call(client, Command::SignUp { address: "ann@example.org".to_owned() })?;
/// let job = &sim.requests(worker)[0];
/// assert_eq!(job.payload.to, "ann@example.org");
/// sim.call(worker, Command::Done { job: job.id })?;
/// # assert_eq!(sim.query(())?, 0);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
pub struct Jobs<J> {
    name: &'static str,
    types: PhantomData<J>,
}

/// A job of [`Jobs`], as the module and the workers see it.
///
/// To change the attempts or the lease of a new job:
///
/// ```
/// # use quorate_guest::Job;
/// let job = Job { attempts_left: 3, lease_seconds: 600, ..Job::new("resize=v1", "cat.png") };
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub struct Job<J> {
    /// The jobs of a collection are numbered 1, 2, 3 and so on. 0 until the job is submitted.
    pub id: u64,
    /// The capability that a worker needs, with its value: `resize=v1`.
    pub capability: String,
    /// Description of the job.
    pub payload: J,
    /// State of the job.
    pub state: JobState,
    /// The worker that has the job now.
    pub worker: Option<SessionId>,
    /// Number of the last attempt, from 1. 0 if there was none.
    pub attempt: u32,
    /// Number of attempts that may still fail, including the current one. 10 for a new job.
    pub attempts_left: u32,
    /// The worker loses the job if it reports nothing for so many seconds. 60 for a new job.
    pub lease_seconds: u32,
    /// Reason why the last attempt failed.
    pub error: Option<String>,
}

/// Names a job whose last attempt has failed. [`Jobs::failed`] returns the job.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedJob {
    collection: &'static str,
    id: u64,
}

/// State of a [`Job`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub enum JobState {
    /// The job waits for a worker.
    Waiting,
    /// An attempt failed, and the job is tried again after a pause.
    Pausing,
    /// A worker has the job.
    Running,
    /// The last attempt failed.
    Failed,
}

/// Numbers of jobs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
pub struct JobTotals {
    /// Number of all jobs since the start, which is also the id of the last one.
    pub submitted: u64,
    /// Number of jobs in the state [`JobState::Waiting`].
    pub waiting: u64,
    /// Number of jobs in the state [`JobState::Pausing`].
    pub pausing: u64,
    /// Number of jobs in the state [`JobState::Running`].
    pub running: u64,
    /// Number of jobs in the state [`JobState::Failed`].
    pub failed: u64,
    /// Number of jobs that workers have finished.
    pub finished: u64,
}

/// Maximum size of a new job in JSON.
const JOB_BYTES_MAX: usize = 128 << 10;
/// An operation moves jobs to or from a worker until they reach this size. A timer moves the rest.
const MOVED_AT_ONCE: Budget = Budget::new(64 << 10);
/// Prefix of the timer that gives a worker more jobs. The collection and the session follow.
const ASSIGN_TIMER: &[u8] = b"\0assign\0";
/// Flag in the id of a timer: it restarts the leases and pauses of the jobs after that id. No job has such
/// an id, so older releases ignore the timer.
const RESTART: u64 = 1 << 63;
/// Limits of one such timer.
const RESTARTED_JOBS: u32 = 500;
const RESTARTED_BYTES: usize = 256 << 10;
/// Maximum length of an error text, in bytes. The rest is cut off.
const ERROR_BYTES_MAX: usize = 1024;
/// Maximum length of a capability with its value, in bytes.
const CAPABILITY_BYTES_MAX: usize = 256;
/// Maximum number of failed jobs that are kept. The oldest ones are deleted first.
const FAILED_MAX: u64 = 10_000;
/// Maximum pause before a failed job is tried again, in seconds.
const PAUSE_SECONDS_MAX: u64 = 60;
/// Name of the capability with the number of jobs that a worker takes at a time.
const SLOTS_CAPABILITY: &str = "work-slots";
/// Maximum number of jobs that a worker takes at a time.
const SLOTS_MAX: usize = 32;
/// Number of lost jobs for each slot, after which a worker without a report gets no more. A short
/// interruption loses only one for each slot.
const LOST_PER_SLOT_MAX: u32 = 3;

// First fields of the keys.
/// The key of a job, with its id.
const JOB: u8 = 0;
/// A waiting job, with its capability and id.
const WAITING: u8 = 1;
/// A failed job, with its id.
const FAILED: u8 = 2;
/// A worker, with its session.
const WORKER: u8 = 3;
/// A worker that can take another job, with one of its capabilities.
const FREE: u8 = 4;

/// Key of a free worker, ordered by the number of its jobs and [`Worker::since`]. The first one gets the
/// next job.
type FreeKey = ((u8, String), (u32, Timestamp), SessionId);

/// A session with capabilities.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Worker {
    session: SessionId,
    capabilities: Vec<String>,
    slots: usize,
    /// Ids of the jobs that the worker has.
    jobs: Vec<u64>,
    /// Time at which the worker last got or left a job.
    since: Timestamp,
    /// Number of jobs that the worker has lost since its last report.
    lost: u32,
}

impl<J> Job<J> {
    /// Creates a job for workers with a capability, such as `resize=v1`.
    pub fn new(capability: impl Into<String>, payload: J) -> Self {
        Self {
            id: 0,
            capability: capability.into(),
            payload,
            state: JobState::Waiting,
            worker: None,
            attempt: 0,
            attempts_left: 10,
            lease_seconds: 60,
            error: None,
        }
    }

    /// Returns the pause after the current attempt.
    fn pause(&self) -> Duration {
        let doublings = self.attempt.saturating_sub(1).min(16);
        Duration::from_secs((1 << doublings).min(PAUSE_SECONDS_MAX))
    }

    fn lease(&self) -> Duration {
        Duration::from_secs(self.lease_seconds.into())
    }
}

impl JobTotals {
    fn of(&mut self, state: JobState) -> &mut u64 {
        match state {
            JobState::Waiting => &mut self.waiting,
            JobState::Pausing => &mut self.pausing,
            JobState::Running => &mut self.running,
            JobState::Failed => &mut self.failed,
        }
    }
}

/// Codec of the totals, which change with every job: a `u64` for each number.
struct Numbers;

impl Codec<JobTotals> for Numbers {
    fn encode(totals: &JobTotals) -> Result<Vec<u8>> {
        let JobTotals { submitted, waiting, pausing, running, failed, finished } = *totals;
        let numbers = [submitted, waiting, pausing, running, failed, finished];
        Ok(numbers.map(u64::to_be_bytes).concat())
    }

    fn decode(bytes: &[u8]) -> Result<JobTotals, Malformed> {
        let numbers = bytes.as_chunks().0.iter().map(|number| u64::from_be_bytes(*number));
        match numbers.collect::<Vec<_>>()[..] {
            [submitted, waiting, pausing, running, failed, finished] => {
                Ok(JobTotals { submitted, waiting, pausing, running, failed, finished })
            }
            _ => Err(Malformed::new("expected six numbers")),
        }
    }
}

impl Worker {
    fn is_free(&self) -> bool {
        self.jobs.len() < self.slots && self.lost < self.lost_max()
    }

    fn lost_max(&self) -> u32 {
        LOST_PER_SLOT_MAX * self.slots as u32
    }

    fn leave(&mut self, job: u64, now: Timestamp) {
        self.jobs.retain(|other| *other != job);
        self.since = now;
    }

    /// Returns the keys of a free worker. Empty if the worker is not free.
    fn free_keys(&self) -> impl Iterator<Item = FreeKey> {
        let order = (self.jobs.len() as u32, self.since);
        let capabilities = self.capabilities.iter().filter(|_| self.is_free());
        capabilities.map(move |capability| ((FREE, capability.clone()), order, self.session))
    }
}

impl<J> Jobs<J> {
    /// Creates a handle for the jobs with this name. Every collection of a module needs its own name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    pub const fn new(name: &'static str) -> Self {
        Name::new(name);
        Self { name, types: PhantomData }
    }

    /// Returns the number of jobs in each state, and of finished ones.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn totals(&self, cx: &ReadContext<'_>) -> Result<JobTotals> {
        Ok(self.stored_totals().get(cx)?.unwrap_or_default())
    }

    const fn stored_totals(&self) -> Item<JobTotals, Numbers> {
        Item::new(self.name)
    }

    const fn jobs(&self) -> Map<(u8, u64), Job<J>> {
        Map::new(self.name)
    }

    const fn waiting(&self) -> Map<((u8, String), u64), (), Raw> {
        Map::new(self.name)
    }

    const fn failed_ids(&self) -> Map<(u8, u64), (), Raw> {
        Map::new(self.name)
    }

    const fn workers(&self) -> Map<(u8, SessionId), Worker> {
        Map::new(self.name)
    }

    const fn free(&self) -> Map<FreeKey, (), Raw> {
        Map::new(self.name)
    }

    /// Timers for leases and pauses.
    const fn timers(&self) -> Timers<u64> {
        Timers::new(self.name)
    }

    fn assign_timer_prefix(&self) -> Vec<u8> {
        [ASSIGN_TIMER, &Name(self.name).prefix()].concat()
    }

    /// Sets the timers of the next jobs after the id `after` again. A version of the module without this
    /// collection may have got the timers, and the jobs would then never continue.
    fn restart_timers<M: Module>(&self, cx: &mut Context<'_, M>, after: u64) -> Result<()> {
        let (name, now) = (Name(self.name), cx.time());
        let bounds = Bounds::of(name, &ids_after(JOB, after));
        let mut last = None;
        for (_, value) in bounds.first(cx.store(), RESTARTED_JOBS, RESTARTED_BYTES)? {
            let job: Job<IgnoredAny> =
                from_json(&value).map_err(|error| Error::malformed_state(self.name, &error))?;
            match job.state {
                JobState::Running => self.timers().set(cx, &job.id, now.after(job.lease())),
                JobState::Pausing => self.timers().set(cx, &job.id, now.after(job.pause())),
                JobState::Waiting | JobState::Failed => {}
            }
            last = Some(job.id);
        }
        if let Some(last) = last {
            self.timers().set(cx, &(RESTART | last), now);
        }
        Ok(())
    }
}

impl<J: Serialize + DeserializeOwned> Jobs<J> {
    /// Converts the payloads that another version of the module stored as type `W`. The rules of
    /// [`Map::migrate`] apply. A worker that has a job already keeps the old payload.
    ///
    /// # Errors
    /// As [`Map::migrate`].
    pub fn migrate<M: Module, W: Serialize + DeserializeOwned>(
        &self,
        cx: &mut Context<'_, M>,
        mut convert: impl FnMut(W) -> J,
    ) -> Result<()> {
        let name = Name(self.name);
        let prefix = name.key(&JOB);
        each_entry(cx, name, |cx, stored, value, budget| {
            if !stored.starts_with(&prefix) {
                return Ok(());
            }
            let old = name.decode_value::<Job<W>, Json>(value)?;
            let new = to_json(&Job {
                id: old.id,
                capability: old.capability,
                payload: convert(old.payload),
                state: old.state,
                worker: old.worker,
                attempt: old.attempt,
                attempts_left: old.attempts_left,
                lease_seconds: old.lease_seconds,
                error: old.error,
            })?;
            budget.spend(new.len());
            cx.store_mut().put(stored, &new)
        })
    }

    /// Returns a job, or `None` if it never existed, was finished or was cancelled.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn get(&self, cx: &ReadContext<'_>, id: u64) -> Result<Option<Job<J>>> {
        self.jobs().get(cx, &(JOB, id))
    }

    /// Returns the job for [`Module::job_failed`], or `None` if it belongs to another collection.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn failed(&self, cx: &ReadContext<'_>, job: FailedJob) -> Result<Option<Job<J>>> {
        if job.collection != self.name {
            return Ok(None);
        }
        self.get(cx, job.id)
    }

    /// Returns a job that is to be moved, and counts its size.
    fn load(&self, cx: &ReadContext<'_>, id: u64, budget: &mut Budget) -> Result<Option<Job<J>>> {
        let name = Name(self.name);
        let stored = cx.store().get(&name.key(&(JOB, id)))?;
        budget.spend(stored.as_ref().map_or(0, Vec::len));
        stored.map(|stored| name.decode_value::<Job<J>, Json>(&stored)).transpose()
    }

    /// Returns the jobs with larger ids than `id`, in order. They include the failed ones.
    pub fn after<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        id: u64,
    ) -> impl Iterator<Item = Result<Job<J>>> + use<'a, J> {
        let jobs = self.jobs().range(cx, ids_after(JOB, id));
        jobs.map(|entry| entry.map(|(_, job)| job))
    }

    /// Returns the jobs with larger ids than `id` whose last attempt failed. The newest 10 000 are kept.
    ///
    /// To try one again, cancel it, and submit a new job with its payload.
    pub fn failed_after<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        id: u64,
    ) -> impl Iterator<Item = Result<Job<J>>> + use<'a, J> {
        let jobs = self.jobs();
        let ids = self.failed_ids().keys(cx, ids_after(FAILED, id));
        ids.filter_map(move |key| key.and_then(|(_, id)| jobs.get(cx, &(JOB, id))).transpose())
    }

    /// Adds a job, and returns its id. A free worker gets the job at once.
    ///
    /// # Errors
    /// [`Error::VALUE_TOO_LARGE`] if the job has more than 128 KiB in JSON;
    /// [`Error::INVALID_CAPABILITY`].
    pub fn submit<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        mut job: Job<J>,
    ) -> Result<u64> {
        check_listed::<M>(self.name);
        if !job.capability.contains('=') || job.capability.len() > CAPABILITY_BYTES_MAX {
            let text = format!(
                "a job needs a capability such as resize=v1, of at most {CAPABILITY_BYTES_MAX} bytes"
            );
            return Err(Error::reserved(Error::INVALID_CAPABILITY, text));
        }
        let id = self.totals(cx)?.submitted + 1;
        job.id = id;
        job.lease_seconds = job.lease_seconds.max(1);
        atomically(cx, |cx| self.assign_or_wait(cx, job))?;
        Ok(id)
    }

    /// Ends a job that the calling session has done, and returns it.
    ///
    /// # Errors
    /// [`Error::NOT_ASSIGNED`] if the session does not have the job, perhaps not any more;
    /// [`Error::NO_SESSION`].
    pub fn finish<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        id: u64,
    ) -> Result<Job<J>> {
        let job = self.assigned(cx, id)?;
        atomically(cx, |cx| self.delete(cx, &job, true))?;
        Ok(job)
    }

    /// Tries a job again after a pause, because the calling session could not do it.
    ///
    /// # Errors
    /// As [`Jobs::finish`]; the error of [`Module::job_failed`].
    pub fn fail<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        id: u64,
        error: &str,
    ) -> Result<()> {
        let session = cx.require_session()?;
        let job = self.assigned(cx, id)?;
        let pause = job.pause();
        atomically(cx, |cx| {
            let failed = self.end_attempt(cx, job, error, Some(pause))?;
            self.release(cx, session, id)?;
            self.report(cx, failed)
        })
    }

    /// Starts the lease of a job again, because the calling session is still busy with it.
    ///
    /// # Errors
    /// As [`Jobs::finish`].
    pub fn renew<M: Module>(&self, cx: &mut Context<'_, M>, id: u64) -> Result<()> {
        let job = self.assigned(cx, id)?;
        self.start_lease(cx, &job);
        Ok(())
    }

    /// Deletes a job in any state, and returns it. A worker that has the job can no longer finish it.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn cancel<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        id: u64,
    ) -> Result<Option<Job<J>>> {
        let job = self.get(cx, id)?;
        job.iter().try_for_each(|job| atomically(cx, |cx| self.delete(cx, job, false)))?;
        Ok(job)
    }

    /// Returns a job of the calling session.
    fn assigned(&self, cx: &ReadContext<'_>, id: u64) -> Result<Job<J>> {
        let session = cx.require_session()?;
        self.get(cx, id)?.filter(|job| job.worker == Some(session)).ok_or_else(|| {
            let text = format!("this session does not have job {id}, perhaps not any more");
            Error::reserved(Error::NOT_ASSIGNED, text)
        })
    }

    /// Gives a job to the free worker with the fewest jobs. If there is none, the job waits.
    fn assign_or_wait<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        mut job: Job<J>,
    ) -> Result<()> {
        // The worker that has just lost the job does not get it again at once.
        let last = job.worker.take();
        let free = self.free().prefix(cx, &(FREE, job.capability.clone()));
        let mut sessions = free.map(|entry| entry.map(|((_, _, session), ())| session));
        let next =
            sessions.find(|next| !matches!(next, Ok(next) if last == Some(*next))).transpose()?;
        if let Some(session) = next {
            return self.update_worker(cx, session, |cx, worker| self.assign(cx, worker, job));
        }
        self.waiting().insert(cx, &((WAITING, job.capability.clone()), job.id), &())?;
        self.save(cx, &mut job, JobState::Waiting)
    }

    /// Gives a job to a worker, and sends the request.
    fn assign<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        worker: &mut Worker,
        mut job: Job<J>,
    ) -> Result<()> {
        worker.jobs.push(job.id);
        worker.since = cx.time();
        job.worker = Some(worker.session);
        job.attempt += 1;
        self.save(cx, &mut job, JobState::Running)?;
        self.start_lease(cx, &job);
        cx.send(worker.session, &job.into())
    }

    /// Gives waiting jobs to a worker, oldest first, until it has no free slot.
    fn assign_waiting<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        worker: &mut Worker,
    ) -> Result<()> {
        let mut budget = MOVED_AT_ONCE;
        while worker.is_free() {
            let mut oldest = None;
            for capability in &worker.capabilities {
                let waiting = self.waiting().prefix(cx, &(WAITING, capability.clone())).next();
                if let Some((key, ())) = waiting.transpose()? {
                    oldest = oldest.filter(|(_, id)| *id < key.1).or(Some(key));
                }
            }
            let Some(key) = oldest else {
                break;
            };
            if budget.is_spent() {
                let (prefix, now) = (self.assign_timer_prefix(), cx.time());
                cx.set_timer([&*prefix, &worker.session.to_bytes()].concat(), now, b"");
                break;
            }
            self.waiting().remove(cx, &key)?;
            if let Some(job) = self.load(cx, key.1, &mut budget)? {
                self.assign(cx, worker, job)?;
            }
        }
        Ok(())
    }

    /// Takes a job away from a worker that has reported, and gives the worker others.
    fn release<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        id: u64,
    ) -> Result<()> {
        self.update_worker(cx, session, |cx, worker| {
            worker.leave(id, cx.time());
            worker.lost = 0;
            self.assign_waiting(cx, worker)
        })
    }

    /// Takes a job away from a worker that has not reported in time.
    fn end_lease<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        job: Job<J>,
    ) -> Result<()> {
        self.update_worker(cx, session, |cx, worker| {
            worker.leave(job.id, cx.time());
            worker.lost += 1;
            if worker.lost == worker.lost_max() {
                let name = self.name;
                log!(
                    cx,
                    Level::Warn,
                    "{name}: session {session} reports nothing, and gets no more jobs"
                );
            }
            Ok(())
        })?;
        let failed = self.end_attempt(cx, job, "the worker did not report in time", None)?;
        self.update_worker(cx, session, |cx, worker| self.assign_waiting(cx, worker))?;
        self.report(cx, failed)
    }

    /// Handles an attempt that came to nothing. Without a pause, the job is tried again at once.
    /// [`Jobs::report`] must get the result.
    fn end_attempt<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        mut job: Job<J>,
        error: &str,
        pause: Option<Duration>,
    ) -> Result<Option<FailedJob>> {
        self.timers().cancel(cx, &job.id);
        job.error = Some(error[..error.floor_char_boundary(ERROR_BYTES_MAX)].to_owned());
        job.attempts_left = job.attempts_left.saturating_sub(1);
        if job.attempts_left == 0 {
            job.worker = None;
            self.failed_ids().insert(cx, &(FAILED, job.id), &())?;
            self.save(cx, &mut job, JobState::Failed)?;
            return Ok(Some(FailedJob { collection: self.name, id: job.id }));
        }
        let Some(pause) = pause else {
            return self.assign_or_wait(cx, job).map(|()| None);
        };
        job.worker = None;
        let due = cx.time().after(pause);
        self.timers().set(cx, &job.id, due);
        self.save(cx, &mut job, JobState::Pausing).map(|()| None)
    }

    /// Calls the module for a failed job. The module may use this collection, so all workers must be
    /// stored before.
    fn report<M: Module>(&self, cx: &mut Context<'_, M>, failed: Option<FailedJob>) -> Result<()> {
        let Some(failed) = failed else {
            return Ok(());
        };
        M::job_failed(cx, failed)?;
        self.delete_oldest_failed(cx)
    }

    fn delete_oldest_failed<M: Module>(&self, cx: &mut Context<'_, M>) -> Result<()> {
        let mut totals = self.totals(cx)?;
        if totals.failed <= FAILED_MAX {
            return Ok(());
        }
        let oldest = self.failed_ids().keys(cx, ids_after(FAILED, 0)).next().transpose()?;
        let Some((_, id)) = oldest else {
            return Ok(());
        };
        totals.failed -= 1;
        self.stored_totals().set(cx, &totals)?;
        self.failed_ids().remove(cx, &(FAILED, id))?;
        self.jobs().remove(cx, &(JOB, id))
    }

    fn delete<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        job: &Job<J>,
        is_finished: bool,
    ) -> Result<()> {
        let mut totals = self.totals(cx)?;
        *totals.of(job.state) -= 1;
        totals.finished += u64::from(is_finished);
        self.stored_totals().set(cx, &totals)?;
        self.jobs().remove(cx, &(JOB, job.id))?;
        match job.state {
            JobState::Waiting => {
                self.waiting().remove(cx, &((WAITING, job.capability.clone()), job.id))?;
            }
            JobState::Failed => self.failed_ids().remove(cx, &(FAILED, job.id))?,
            JobState::Pausing | JobState::Running => self.timers().cancel(cx, &job.id),
        }
        job.worker.map_or(Ok(()), |session| self.release(cx, session, job.id))
    }

    /// Stores a job in a new state.
    fn save<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        job: &mut Job<J>,
        state: JobState,
    ) -> Result<()> {
        let mut totals = self.totals(cx)?;
        let is_new = job.id > totals.submitted;
        if is_new {
            totals.submitted = job.id;
        } else {
            *totals.of(job.state) -= 1;
        }
        *totals.of(state) += 1;
        self.stored_totals().set(cx, &totals)?;
        job.state = state;
        let value =
            if is_new { Name(self.name).encode_value::<_, Json>(&*job)?.0 } else { to_json(job)? };
        if is_new && value.len() > JOB_BYTES_MAX {
            let text =
                format!("a job of {} bytes, at most {JOB_BYTES_MAX} are stored", value.len());
            return Err(Error::reserved(Error::VALUE_TOO_LARGE, text));
        }
        cx.store_mut().put(&Name(self.name).key(&(JOB, job.id)), &value)
    }

    fn start_lease<M: Module>(&self, cx: &mut Context<'_, M>, job: &Job<J>) {
        let due = cx.time().after(job.lease());
        self.timers().set(cx, &job.id, due);
    }

    /// Changes a worker, unless its session has ended.
    fn update_worker<'a, M: Module>(
        &self,
        cx: &mut Context<'a, M>,
        session: SessionId,
        change: impl FnOnce(&mut Context<'a, M>, &mut Worker) -> Result<()>,
    ) -> Result<()> {
        let Some(old) = self.workers().get(cx, &(WORKER, session))? else {
            return Ok(());
        };
        let mut new = old.clone();
        change(cx, &mut new)?;
        self.replace_worker(cx, Some(&old), Some(&new))
    }

    fn replace_worker<M: Module>(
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
}

fn ids_after(kind: u8, id: u64) -> impl RangeBounds<(u8, u64)> {
    (Bound::Excluded((kind, id)), Bound::Included((kind, u64::MAX)))
}

impl<J> sealed::Sealed for Jobs<J> {}

impl<J, M> Collection<M> for Jobs<J>
where
    J: Serialize + DeserializeOwned,
    M: Module<Request: From<Job<J>>>,
{
    fn name(&self) -> &'static str {
        self.name
    }

    fn stored(&self) -> Vec<Stored> {
        vec![Stored::new::<u64, Job<J>, Json>(self.name, "jobs").with_rows(JOB)]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        match Name(self.name).strip(key)?.first() {
            None => Collection::<M>::check_entry(&self.stored_totals(), key, value),
            Some(&JOB) => self.jobs().check_entry(key, value),
            Some(&WAITING) => self.waiting().check_entry(key, value),
            Some(&FAILED) => self.failed_ids().check_entry(key, value),
            Some(&WORKER) => self.workers().check_entry(key, value),
            Some(_) => self.free().check_entry(key, value),
        }
    }

    fn activate(&self, cx: &mut Context<'_, M>, _: bool) -> Result<()> {
        let (totals, now) = (self.totals(cx)?, cx.time());
        if totals.running + totals.pausing > 0 {
            self.timers().set(cx, &RESTART, now);
        }
        Ok(())
    }

    fn sessions_prefix(&self) -> Option<Vec<u8>> {
        Some(Name(self.name).key(&WORKER))
    }

    fn begin(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<bool> {
        let slots = capabilities.get(SLOTS_CAPABILITY).and_then(|slots| slots.parse().ok());
        let capabilities: Vec<String> = capabilities
            .iter()
            .filter(|(name, _)| *name != SLOTS_CAPABILITY)
            .map(|(name, value)| format!("{name}={value}"))
            .filter(|capability| capability.len() <= CAPABILITY_BYTES_MAX)
            .collect();
        if capabilities.is_empty() || self.workers().contains(cx, &(WORKER, session))? {
            return Ok(false);
        }
        let mut worker = Worker {
            session,
            capabilities,
            slots: slots.unwrap_or(1).min(SLOTS_MAX),
            jobs: Vec::new(),
            since: cx.time(),
            lost: 0,
        };
        self.assign_waiting(cx, &mut worker)?;
        self.replace_worker(cx, None, Some(&worker))?;
        Ok(true)
    }

    fn end(&self, cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) -> Result<bool> {
        let Some(mut worker) = self.workers().get(cx, &(WORKER, session))? else {
            return Ok(true);
        };
        self.replace_worker(cx, Some(&worker), None)?;
        // The oldest job gets the next free worker.
        worker.jobs.sort_unstable();
        let mut budget = MOVED_AT_ONCE;
        while !worker.jobs.is_empty() {
            if budget.is_spent() {
                // Without slots, the worker only keeps the list of the other jobs.
                worker.slots = 0;
                self.replace_worker(cx, None, Some(&worker))?;
                return Ok(false);
            }
            let job = self.load(cx, worker.jobs.remove(0), &mut budget)?;
            let Some(mut job) = job.filter(|job| job.worker == Some(session)) else {
                continue;
            };
            if reason == SessionEnd::ClosedByClient {
                // The worker gave the job back on purpose, so this attempt does not count.
                job.attempts_left = job.attempts_left.saturating_add(1);
            }
            let failed = self.end_attempt(cx, job, "the session of the worker has ended", None)?;
            self.report(cx, failed)?;
        }
        Ok(true)
    }

    /// Handles the end of a lease or a pause, or continues the work of an earlier operation.
    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        let session = timer.key.strip_prefix(&*self.assign_timer_prefix());
        if let Some(session) = session.and_then(|id| id.try_into().ok()).map(SessionId::from_bytes)
        {
            self.update_worker(cx, session, |cx, worker| self.assign_waiting(cx, worker))?;
            return Ok(true);
        }
        let Some(id) = self.timers().fired(cx, timer)? else {
            return Ok(false);
        };
        if id & RESTART != 0 {
            self.restart_timers(cx, id & !RESTART)?;
            return Ok(true);
        }
        let Some(job) = self.get(cx, id)? else {
            return Ok(true);
        };
        match (job.state, job.worker) {
            (JobState::Running, Some(session)) => self.end_lease(cx, session, job)?,
            (JobState::Pausing, _) => self.assign_or_wait(cx, job)?,
            _ => {}
        }
        Ok(true)
    }
}

impl<J> fmt::Debug for Jobs<J> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Jobs").field(&self.name).finish()
    }
}
