//! [`TypedJobs`]: jobs whose protocol the library handles, so that a worker is just a function from the payload to the
//! result (specified in guest-sdk/src/work.rs).
//!
//! A *worker* is a client that does jobs. For example, it charges credit cards for the jobs `charges`:
//!
//! 1. The worker opens a session that asks for `charges` (`begin`).
//! 2. A command submits a job, and the library sends it to the worker (`send`). The job has a random idempotency key,
//!    the same in each attempt, with which the worker can avoid charging twice.
//! 3. The worker charges the card, and sends the outcome in a command, its *report* (`take_report`).
//! 4. The library deletes the job, and calls the author's `#[job_done]` function with the result (`complete`). If the
//!    last attempt has failed, it calls the `#[job_failed]` function instead.
//!
//! If the author's function fails, so does the report, and its outcome would be lost. So the worker repeats the report
//! with the flag `later`. The library then only stores the outcome, and a timer calls the function until it succeeds.

use std::any::{Any, TypeId};
use std::marker::PhantomData;
use std::ops::Deref;

use quorate_layout::calls::JOB_CALL;
use quorate_layout::jobs::{JOB, KEY, RESULT};
use quorate_layout::names::{
    CLIENT_CAPABILITY, CONFIRMS_CAPABILITY, SLOTS_CAPABILITY, WORKER_CAPABILITY,
};
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
use schemars::SchemaGenerator;
use serde::Deserialize;
#[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
use serde_json::Value;

use crate::codec::{Malformed, Raw, check_fields, check_numbers, from_json, to_json};
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::functions::Payload;
use crate::host::Level;
use crate::ids;
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::atomic::atomically;
use crate::store::correction::Correctable;
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::jobs::job_records::{JobRecords, Removal, Worker};
use crate::store::jobs::job_scheduler::{Delivery, JobScheduler};
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::stored::Stored;
use crate::store::session_hooks::check_listed;
use crate::store::{Collection, Job, Jobs, Map, handle};
use crate::work::{self, JobAttempt, JobError, JobReports, Outcome, Report};
use crate::{Json, log, wire};

/// Jobs with the payload `J`, whose worker is one function that returns `R`. They need
/// [`#[module]`](macro@crate::module), and must be among its `collections`.
///
/// The function with `#[job_done]` takes effect exactly once. If it fails, the result is kept, and it runs again later.
/// The rules for attempts, and the methods that read or migrate jobs, are those of [`Jobs`].
///
/// ```
/// # use quorate_guest::prelude::*;
/// const CHARGES: TypedJobs<u64, String> = TypedJobs::new("charges").worker("payments");
/// const RECEIPTS: Map<u64, String> = Map::new("receipts");
///
/// struct Shop;
///
/// #[module(collections(CHARGES, RECEIPTS))]
/// impl Shop {
///     #[command]
///     fn buy(cx: &mut Context<Self>, cents: u64) -> Result<u64> {
///         CHARGES.submit(cx, cents)
///     }
///
///     #[job_done(CHARGES)]
///     fn paid(cx: &mut Context<Self>, job: Job<u64>, receipt: String) -> Result<()> {
///         RECEIPTS.insert(cx, &job.id, &receipt)
///     }
/// }
///
/// let mut sim = quorate_sim::Sim::native::<Shop>();
/// sim.buy(250)?;
/// assert_eq!(sim.work_on(&CHARGES, |cents, _| Ok(format!("{cents} paid")))?, 1);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
pub struct TypedJobs<J, R = ()> {
    /// Methods such as `get`, `totals` and `assigned` come from this field, through `Deref`.
    pub(in crate::store) jobs: Jobs<J>,
    /// The name of the only client that may take the jobs. `None` allows any.
    worker: Option<&'static str>,
    attempts: u32,
    lease_seconds: u32,
    result: PhantomData<R>,
}

/// [`TypedJobs`] without their type parameters, for the entry points of a module.
pub trait JobsInterface<M: Module> {
    /// Handles a worker's report.
    fn take_report(&self, cx: &mut Context<'_, M>, json: &[u8]) -> Result<()>;

    /// Returns the schemas of the payload, which a worker receives, and of the result, which it sends.
    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    fn schemas(&self, received: &mut SchemaGenerator, sent: &mut SchemaGenerator)
    -> (Value, Value);
}

/// A job and its result, on their way to the function with `#[job_done]`.
#[derive(Debug)]
pub struct DoneJob {
    collection: &'static str,
    /// A `(Job<J>, R)`, until the [`TypedJobs`] with the name `collection` take it out.
    values: Option<Box<dyn Any>>,
}

/// A request to a worker or its report, without the wrapper `{"quorate.jobs.NAME":..}`, the *tag*.
pub(crate) struct Untagged<'a, M: Module> {
    /// The jobs that the tag names.
    pub(crate) jobs: &'static dyn JobsInterface<M>,
    pub(crate) content: &'a [u8],
}

/// Removes the tag from a command or request. Returns `None` unless it belongs to typed jobs of this module.
pub(crate) fn untag<M: Module>(message: &[u8]) -> Option<Untagged<'_, M>> {
    if !message.starts_with(JOB_CALL) {
        return None;
    }
    for collection in M::COLLECTIONS {
        if let Some(jobs) = collection.typed_jobs()
            && let Some(content) = work::content(collection.name(), message)
        {
            return Some(Untagged { jobs, content });
        }
    }
    None
}

impl<J, R> TypedJobs<J, R> {
    /// Creates a handle for the jobs with this name. Every collection of a module needs its own name.
    ///
    /// # Panics
    /// Unless the name has 1 to 64 of `a-z`, `0-9` and `-`. In a `const`, this is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        // Skip all allowed characters. A `const fn` cannot use an iterator.
        let mut rest = name.as_bytes();
        while let [b'a'..=b'z' | b'0'..=b'9' | b'-', tail @ ..] = rest {
            rest = tail;
        }
        assert!(rest.is_empty(), "name the jobs like \"welcome-mails\"");
        let jobs = Jobs { records: JobRecords::typed(Declaration::new(name)), owner: None };
        Self { jobs, worker: None, attempts: 10, lease_seconds: 60, result: PhantomData }
    }

    /// Names the only client that gets the jobs, on a cluster with identities. By default, any client does.
    #[must_use]
    pub const fn worker(mut self, client: &'static str) -> Self {
        self.worker = Some(client);
        self
    }

    /// Sets the number of attempts of new jobs, 10 by default.
    #[must_use]
    pub const fn attempts(mut self, attempts: u32) -> Self {
        self.attempts = attempts;
        self
    }

    /// Sets the *lease*: the time after which a silent worker loses a job, 60 s by default.
    #[must_use]
    pub const fn lease_seconds(mut self, seconds: u32) -> Self {
        self.lease_seconds = seconds;
        self
    }

    /// Lets operators retry a failed job although `#[job_failed]` has run for it. Use this only if that function does
    /// not make up for the failure, as a refund would.
    #[must_use]
    pub const fn allow_retry(mut self) -> Self {
        self.jobs.records.allows_retry = true;
        self
    }

    /// Returns the name of the jobs. The code of `#[module]` calls this.
    #[doc(hidden)]
    pub const fn __name(&self) -> &'static str {
        self.jobs.records.name.0
    }

    /// Forbids operators to retry or discard a failed job.
    #[must_use]
    pub const fn without_edits(mut self) -> Self {
        self.jobs.records.declaration.allows_edits = false;
        self
    }

    /// Returns the idempotency key that workers get with a job, unless the job was finished or cancelled.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn key(&self, cx: &ReadContext<'_>, id: u64) -> Result<Option<String>> {
        self.keys().get(cx, &(KEY, id))
    }

    /// Returns the name of the jobs, and that of their worker.
    #[doc(hidden)]
    pub fn __names(&self) -> (&'static str, Option<&'static str>) {
        (self.__name(), self.worker)
    }

    /// The idempotency key of each job, under `(KEY, id)`.
    fn keys(&self) -> Map<(u8, u64), String, Raw> {
        Map::declared(self.jobs.records.declaration)
    }

    /// The results that the `#[job_done]` function has not taken yet, under `(RESULT, id)`.
    fn results(&self) -> Map<(u8, u64), R> {
        Map::declared(self.jobs.records.declaration)
    }

    /// Returns the idempotency key of a job, and generates it if there is none. A job that an earlier
    /// version submitted to plain [`Jobs`] gets its key only when it is sent.
    fn ensure_key<M: Module>(&self, cx: &mut Context<'_, M>, id: u64) -> Result<String> {
        if let Some(key) = self.key(cx, id)? {
            return Ok(key);
        }
        let mut random = [0; 16];
        cx.random().fill(&mut random);
        // `complete` must generate ids for the same partition as this command. So with the feature `strict-keys`,
        // `stamped` records a hash of the command's partition key in the last two digits.
        let key = ids::stamped(cx, format!("{:032x}", u128::from_be_bytes(random)));
        self.keys().insert(cx, &(KEY, id), &key)?;
        Ok(key)
    }

    pub(in crate::store) fn scheduler<'s, 'a, M: Module>(
        &'s self,
        cx: &'s mut Context<'a, M>,
    ) -> JobScheduler<'s, 'a, J, M, Self> {
        JobScheduler { records: &self.jobs.records, delivery: self, cx }
    }
}

impl<J: Payload, R: Payload> TypedJobs<J, R> {
    /// Adds a job, and returns its id. A free worker gets the job at once.
    ///
    /// # Errors
    /// [`Error::VALUE_TOO_LARGE`] if the job has more than 128 KiB in JSON.
    pub fn submit<M: Module>(&self, cx: &mut Context<'_, M>, payload: J) -> Result<u64> {
        const { assert!(M::__DEFINITION.is_some(), "`TypedJobs` need `#[module]`") };
        check_listed::<M>(self.__name());
        let id = self.totals(cx)?.submitted + 1;
        let job = Job {
            id,
            attempts_left: self.attempts,
            lease_seconds: self.lease_seconds.max(1),
            ..Job::new(self.jobs.records.typed_capability(), payload)
        };
        atomically(cx, |cx| self.scheduler(cx).assign_or_wait(job))?;
        // Generate the key now, and not at the first attempt. Otherwise a cluster that is restored from a backup of
        // this moment would send the job with a different key.
        self.ensure_key(cx, id)?;
        Ok(id)
    }

    /// Deletes a job in any state, and returns it. A worker that has the job can no longer finish it.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn cancel<M: Module>(&self, cx: &mut Context<'_, M>, id: u64) -> Result<Option<Job<J>>> {
        let Some(job) = self.get(cx, id)? else { return Ok(None) };
        atomically(cx, |cx| self.scheduler(cx).delete(&job, Removal::Cancelled))?;
        Ok(Some(job))
    }

    /// Takes the job and its result out of `done`, if they belong to these jobs. The code of `#[module]` calls this.
    #[doc(hidden)]
    pub fn __done(&self, done: &mut DoneJob) -> Option<(Job<J>, R)> {
        if done.collection != self.__name() {
            return None;
        }
        let values = done.values.take()?;
        values.downcast().ok().map(|values| *values)
    }

    /// For workers in the client and the simulator: decodes a request. Returns `None` if it is not an attempt at one of
    /// these jobs. The inner error means that the payload is not a `J`.
    #[doc(hidden)]
    pub fn __attempt(&self, request: &[u8]) -> Option<(JobAttempt, Result<J, JobError>)> {
        #[derive(Deserialize)]
        struct Content<J> {
            payload: J,
        }
        let json = work::content(self.__name(), request)?;
        let payload = from_json(json).map(|Content { payload }| payload);
        let attempt: JobAttempt = from_json(json).ok()?;
        Some((attempt, payload.map_err(JobError::from)))
    }

    /// For the same workers: returns the reports that end an attempt.
    #[doc(hidden)]
    pub fn __reports(&self, job: u64, result: Result<R, JobError>) -> JobReports {
        // `JobReports` takes a list, because other workers try several forms of a result. This result has only one.
        let encode = |result| Ok(vec![serde_json::from_slice(&to_json(&result)?)?]);
        JobReports::new(self.__name(), job, result.and_then(encode))
    }

    /// Deletes a finished job, and calls the function with `#[job_done]`.
    fn complete<M: Module>(&self, cx: &mut Context<'_, M>, job: Job<J>, result: R) -> Result<()> {
        // New ids in that function must belong to the same partition as those of the command that submitted the job.
        // Read the hash that `ensure_key` has recorded for this purpose, before it is deleted with the job.
        let key_hash = self.jobs.records.stamped_hash(cx, job.id)?;
        self.scheduler(cx).delete(&job, Removal::Finished)?;
        let values: Box<dyn Any> = Box::new((job, result));
        let done = DoneJob { collection: self.__name(), values: Some(values) };
        ids::with_key(cx, key_hash, |cx| M::__job_done(cx, done))
    }

    /// Handles the report that the worker `session` has done a job.
    fn take_result<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        job: Job<J>,
        report: &Report,
    ) -> Result<()> {
        // A worker that runs a program or calls a webhook may send a result although `R` is `()`. Ignore that result.
        let wants_result = TypeId::of::<R>() != TypeId::of::<()>();
        let json = match &report.result {
            Some(json) if wants_result => json.get(),
            _ => "null",
        };
        let result = read_result::<R>(json.as_bytes())
            .map_err(|malformed| Error::malformed_payload("result", &malformed))?;
        if !report.later {
            return self.complete(cx, job, result);
        }

        // The function with `#[job_done]` has failed before. Keep the result for the job's timer.
        let id = report.job;
        let error = &report.error;
        let name = self.__name();
        self.results().insert(cx, &(RESULT, id), &result)?;
        log!(
            cx,
            Level::Error,
            "{name}: the result of job {id} waits until the module takes it: {error}"
        );
        self.scheduler(cx).postpone(session, job, error)
    }

    /// Handles the report that an attempt of the worker `session` has failed.
    fn take_failure<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        mut job: Job<J>,
        report: &Report,
    ) -> Result<()> {
        // The worker says that trying again is pointless, so make this attempt the last one.
        if report.outcome == Outcome::GivenUp {
            job.attempts_left = 1;
        }
        if !report.later {
            return self.scheduler(cx).fail(session, job, &report.error);
        }
        // The worker's first report was refused, for example because the `#[job_failed]` function has failed. So only
        // count the attempt now. If none is left, the job's timer calls that function (`JobScheduler::timer`).
        job.attempts_left = job.attempts_left.saturating_sub(1);
        self.scheduler(cx).postpone(session, job, &report.error)
    }
}

impl<J, R> Deref for TypedJobs<J, R> {
    type Target = Jobs<J>;

    fn deref(&self) -> &Jobs<J> {
        &self.jobs
    }
}

impl<J: Payload, R, M: Module> Delivery<J, M> for TypedJobs<J, R> {
    fn send(&self, cx: &mut Context<'_, M>, worker: &Worker, job: Job<J>) -> Result<()> {
        let Job { id, attempt, lease_seconds, .. } = &job;
        let key = self.ensure_key(cx, *id)?;
        // A worker can ask to confirm each job before it begins. It then gets the job as an *offer*, and the attempt
        // counts only once the worker reports `Begun`.
        let offer = if worker.offers.is_some() { r#""offer":true,"# } else { "" };
        let head = format!(
            r#"{{"id":{id},"key":"{key}","attempt":{attempt},"lease-seconds":{lease_seconds},{offer}"payload":"#
        );
        let json = [head.as_bytes(), &to_json(&job.payload)?, b"}"].concat();
        let request = work::tagged(self.__name(), &json);
        cx.host().emit(&wire::request_effect(&[worker.session], &request));
        Ok(())
    }
}

impl<J: Payload, R: Payload, M: Module> JobsInterface<M> for TypedJobs<J, R> {
    fn take_report(&self, cx: &mut Context<'_, M>, json: &[u8]) -> Result<()> {
        let report: Report =
            from_json(json).map_err(|malformed| Error::malformed_payload("report", &malformed))?;
        let session = cx.require_session()?;
        // A worker that was too slow to confirm an offered job asks for jobs again with `Ready`. This is the only
        // report that is not about a job.
        if report.outcome == Outcome::Ready {
            return self.scheduler(cx).resume(session);
        }
        let job = self.assigned(cx, report.job)?;
        match report.outcome {
            Outcome::Ready => unreachable!("this report is not about a job"),
            Outcome::Begun => self.scheduler(cx).confirm(session, &job),
            // The worker is still busy, so its lease starts again.
            Outcome::Running => {
                self.scheduler(cx).start_timer(&job);
                Ok(())
            }
            Outcome::Done => self.take_result(cx, session, job, &report),
            Outcome::Failed | Outcome::GivenUp => self.take_failure(cx, session, job, &report),
        }
    }

    #[cfg(any(feature = "schema", not(target_arch = "wasm32")))]
    fn schemas(
        &self,
        received: &mut SchemaGenerator,
        sent: &mut SchemaGenerator,
    ) -> (Value, Value) {
        (received.subschema_for::<J>().to_value(), sent.subschema_for::<R>().to_value())
    }
}

/// Decodes a worker's result. Fails if that would round a number, or drop a field.
fn read_result<R: Payload>(json: &[u8]) -> Result<R, Malformed> {
    let result = from_json(json)?;
    check_numbers(json, &result)?;
    check_fields(json, &result)?;
    Ok(result)
}

handle!(TypedJobs<J, R>, |this| this.jobs.records.declaration);

impl<J: Payload, R: Payload, M: Module> Collection<M> for TypedJobs<J, R> {
    fn name(&self) -> &'static str {
        self.__name()
    }

    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        Correctable::<M>::if_allowed(self)
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_jobs(&self.jobs)
    }

    fn stored(&self) -> Vec<Stored> {
        let stored = Stored::new::<u64, Job<J>, Json>(self.__name(), "jobs").with_rows(JOB);
        vec![stored.forbidding_retries(self.jobs.records.forbids_retries::<M>())]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        match self.jobs.records.name.strip(key)?.first() {
            Some(&KEY) => self.keys().check_entry(key, value),
            Some(&RESULT) => self.results().check_entry(key, value),
            _ => self.jobs.records.check_entry(key, value),
        }
    }

    fn activate(&self, cx: &mut Context<'_, M>, _: &PreviousIndexes) -> Result<()> {
        self.scheduler(cx).activate()
    }

    fn sessions_prefix(&self) -> Option<Vec<u8>> {
        Some(self.jobs.records.workers_prefix())
    }

    /// Adds a new session as a worker, if it asks for these jobs. A client opens its session with *capabilities*, which
    /// are names with values. For example, `work-on=charges` (`WORKER_CAPABILITY`) asks for the jobs `charges`.
    fn begin(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<bool> {
        let name = self.__name();
        if capabilities.get(WORKER_CAPABILITY).is_none_or(|wanted| wanted != name) {
            return Ok(false);
        }
        if let (Some(worker), Some(client)) = (self.worker, capabilities.get(CLIENT_CAPABILITY))
            && worker != client
        {
            let text = format!("only the client {worker} may work on {name}");
            return Err(Error::reserved(Error::FORBIDDEN, text));
        }
        // The scheduler matches jobs against each capability that it gets. Typed jobs need only `WORKER_CAPABILITY`, and the
        // number of jobs that the worker takes at a time.
        let mut relevant = capabilities.clone();
        relevant.retain(|key, _| key == WORKER_CAPABILITY || key == SLOTS_CAPABILITY);
        let confirms = capabilities.contains_key(CONFIRMS_CAPABILITY);
        self.scheduler(cx).begin(session, &relevant, confirms)
    }

    fn end(&self, cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) -> Result<bool> {
        self.scheduler(cx).end(session, reason)
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        let timers = self.scheduler(cx).timers();
        // A job with a kept result is not tried again. Its timer passes the result to the module.
        if let Some(id) = timers.fired(cx, timer)?
            && let Some(result) = self.results().get(cx, &(RESULT, id))?
            && let Some(job) = self.get(cx, id)?
        {
            self.complete(cx, job, result)?;
            return Ok(true);
        }
        // The scheduler handles all other timers, and calls `fired` a second time. That is harmless: `fired` sets only
        // a repeating timer again, and the timers of jobs do not repeat.
        self.scheduler(cx).timer(timer)
    }

    fn typed_jobs(&self) -> Option<&dyn JobsInterface<M>> {
        Some(self)
    }
}
