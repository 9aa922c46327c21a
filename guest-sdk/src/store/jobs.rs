//! [`Jobs`]: a queue of work that clients do for a module. This is the author's API. The rules are in
//! `job_scheduler.rs`, and the stored form is in `job_records.rs`.

pub(crate) mod cron;
pub(super) mod job;
pub(super) mod job_records;
pub(super) mod job_scheduler;
pub(crate) mod schedules;
pub(crate) mod typed_jobs;

use quorate_layout::jobs::{FAILED, JOB};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::codec::Json;
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::module::{Module, Timer};
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::split::Owner;
#[cfg(doc)]
use crate::store::Map;
use crate::store::atomic::atomically;
use crate::store::correction::Correctable;
use crate::store::declaration::Declaration;
use crate::store::division::Division;
use crate::store::jobs::job_records::{JobRecords, Removal, Worker, ids_after};
use crate::store::jobs::job_scheduler::{CAPABILITY_BYTES_MAX, Delivery, JobScheduler};
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::each_entry;
use crate::store::migration::stored::Stored;
use crate::store::session_hooks::check_listed;
use crate::store::{Collection, FailedJob, Job, JobTotals, handle};

/// Jobs for clients, such as mails to send: `const MAILS: Jobs<Mail> = Jobs::new("mails")`. With
/// [`TypedJobs`](crate::TypedJobs), the library takes the reports of the workers for you.
///
/// A module has no network, so it lets clients call other services. A client opens its session with *capabilities*,
/// which are names with values, such as `mailer=v1`. A *worker* is a client whose session has the capability that a job
/// needs. It receives the [`Job`] as a request. It reports the end with a command of your module, which calls
/// [`Jobs::finish`] or [`Jobs::fail`].
///
/// - A job has one worker at a time, and only this worker can finish it.
/// - If the session of the worker ends, another worker gets the job. The same happens if the worker does
///   not report within the job's *lease*. [`Jobs::renew`] gives it more time.
/// - After [`Jobs::fail`], the job is tried again, after 1 s, then 2 s, 4 s and so on up to a minute.
/// - After its last attempt, the job has failed, and [`Module::job_failed`] is called.
///   [`Jobs::failed_after`] lists these jobs. Each stays until it is cancelled, or an operator retries or discards it.
///
/// So a job may run more than once, although it is finished only once.
///
/// A worker gets one job at a time, or as many as its capability `work-slots` says, up to 32. These are its *slots*.
/// The next job goes to the worker with the fewest jobs. A worker *loses* a job if it does not report in time. Once it
/// has lost three for each of its slots, without a report in between, it gets no more.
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
/// struct Club;
///
/// #[module(collections(MAILS), request = Job<Mail>)]
/// impl Club {
///     #[command]
///     fn sign_up(cx: &mut Context<Self>, address: String) -> Result<()> {
///         let mail = Mail { to: address, text: "Welcome!".to_owned() };
///         MAILS.submit(cx, Job::new("mailer=v1", mail)).map(drop)
///     }
///
///     /// A worker has sent a mail.
///     #[command]
///     fn done(cx: &mut Context<Self>, job: u64) -> Result<()> {
///         MAILS.finish(cx, job).map(drop)
///     }
///
///     /// A worker could not send a mail.
///     #[command]
///     fn failed(cx: &mut Context<Self>, job: u64, error: String) -> Result<()> {
///         MAILS.fail(cx, job, &error)
///     }
/// }
///
/// let mut sim = Sim::native::<Club>();
/// let worker = sim.session(&[("mailer", "v1")]);
/// sim.sign_up("ann@example.org")?;
/// let job = &sim.requests(worker)[0];
/// assert_eq!(job.payload.to, "ann@example.org");
/// sim.by(worker).done(job.id)?;
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
///
/// # Running workers
///
/// The module does not learn whether a job has reached its worker, so an attempt counts as soon as the job is sent.
/// A worker that has crashed keeps its session until the timeout, and may get further jobs meanwhile. These jobs wait
/// until their lease or the session ends, so choose a short lease if they must not wait long.
///
/// `quorate work --capability bank=v1 --exec ./pay` is a ready-made worker, which runs `./pay` for each job. It needs a
/// module with JSON payloads, and the commands `done`, `failed` and `renew` with the parameters of the example below.
/// The parameter `result` gets the output of the program, as a string.
///
/// Every client can claim any capability. To allow only one client, check the capability `quorate.client`, which only
/// a secure cluster sets:
///
/// ```
/// use quorate_guest::prelude::*;
///
/// #[derive(Serialize, Deserialize, JsonSchema)]
/// pub struct Payout {
///     pub account: String,
///     pub amount: u64,
/// }
///
/// const PAYOUTS: Jobs<Payout> = Jobs::new("payouts");
///
/// pub struct Bank;
///
/// #[module(collections(PAYOUTS), request = Job<Payout>)]
/// impl Bank {
///     #[command]
///     fn pay(cx: &mut Context<Self>, account: String, amount: u64) -> Result<u64> {
///         PAYOUTS.submit(cx, Job::new("bank=v1", Payout { account, amount }))
///     }
///
///     #[command]
///     fn done(cx: &mut Context<Self>, job: u64, result: String) -> Result<()> {
///         let payout = PAYOUTS.finish(cx, job)?.payload;
///         log!(cx, Level::Info, "paid {} to {}: {result}", payout.amount, payout.account);
///         Ok(())
///     }
///
///     #[command]
///     fn failed(cx: &mut Context<Self>, job: u64, error: String) -> Result<()> {
///         PAYOUTS.fail(cx, job, &error)
///     }
///
///     #[command]
///     fn renew(cx: &mut Context<Self>, job: u64) -> Result<()> {
///         PAYOUTS.renew(cx, job)
///     }
///
///     #[job_failed(PAYOUTS)]
///     fn warn(cx: &mut Context<Self>, job: Job<Payout>) -> Result<()> {
///         log!(cx, Level::Warn, "{} was not paid", job.payload.account);
///         Ok(())
///     }
///
///     #[session_created]
///     fn check_worker(_: &mut Context<Self>, _: SessionId, capabilities: &Capabilities) -> Result<()> {
///         let client = capabilities.get("quorate.client").map(String::as_str);
///         if capabilities.contains_key("bank") && client != Some("payer") {
///             return Err(Error::new(1, "only the client payer may pay out"));
///         }
///         Ok(())
///     }
/// }
///
/// let mut sim = quorate_sim::Sim::native::<Bank>();
/// assert!(sim.try_session(&[("bank", "v1")]).is_err());
/// let worker = sim.session(&[("bank", "v1"), ("quorate.client", "payer")]);
/// sim.pay("ann", 20).unwrap();
/// let job = sim.requests(worker).remove(0);
/// sim.by(worker).done(job.id, "booked").unwrap();
/// ```
///
/// If the `#[job_failed]` function returns an error, the job's last attempt does not end. If the worker has reported
/// the failure, [`Jobs::fail`] returns that error. If its lease or session has ended, the cluster calls the function
/// again until it succeeds.
///
/// To change to `TypedJobs`, keep the name and the payload, and deploy. The stored jobs then go to the new workers.
/// `TypedJobs` stores an idempotency key for each job that it sends. While such a job exists, you cannot change back.
pub struct Jobs<J> {
    pub(super) records: JobRecords<J>,
    /// Tells a split to which partition a job belongs. See [`Jobs::owned_by`].
    pub(super) owner: Option<fn(&J) -> Owner>,
}

impl<J> Jobs<J> {
    /// Creates a handle for the jobs with this name. Every collection of a module needs its own name.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        Self { records: JobRecords::plain(Declaration::new(name)), owner: None }
    }

    /// Returns the number of jobs in each state, and of finished ones.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn totals(&self, cx: &ReadContext<'_>) -> Result<JobTotals> {
        self.records.totals(cx)
    }

    /// Lets operators retry a failed job although `#[job_failed]` has run for it. Use this only if that function does
    /// not make up for the failure, as a refund would.
    ///
    /// A module without `#[module]` needs this for any retry, because the library cannot see whether it implements
    /// [`Module::job_failed`].
    #[must_use]
    pub const fn allow_retry(mut self) -> Self {
        self.records.allows_retry = true;
        self
    }

    /// Returns the name of the jobs. The code of `#[module]` calls this.
    #[doc(hidden)]
    pub const fn __name(&self) -> &'static str {
        self.records.name.0
    }

    /// Forbids operators to retry or discard a failed job.
    #[must_use]
    pub const fn without_edits(mut self) -> Self {
        self.records.declaration.allows_edits = false;
        self
    }

    pub(super) fn scheduler<'s, 'a, M: Module>(
        &'s self,
        cx: &'s mut Context<'a, M>,
    ) -> JobScheduler<'s, 'a, J, M, Self> {
        JobScheduler { records: &self.records, delivery: self, cx }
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
        let name = self.records.name;
        let prefix = name.key(&JOB);
        each_entry(cx, name, |cx, stored, value| {
            // The collection also stores workers, totals and indexes, which have no payload.
            if !stored.starts_with(&prefix) {
                return Ok(());
            }
            let old = name.decode_value::<Job<W>, Json>(value)?;
            let new = name.encode_value::<_, Json>(&Job {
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
            cx.store_mut().put(stored, &new)
        })
    }

    /// Returns a job, or `None` if it never existed, was finished or was cancelled.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn get(&self, cx: &ReadContext<'_>, id: u64) -> Result<Option<Job<J>>> {
        self.records.job(cx, id)
    }

    /// Returns the job for [`Module::job_failed`], or `None` if it belongs to another collection.
    ///
    /// # Errors
    /// [`Error::MALFORMED_STATE`].
    pub fn failed(&self, cx: &ReadContext<'_>, job: FailedJob) -> Result<Option<Job<J>>> {
        if job.collection != self.records.name.0 {
            return Ok(None);
        }
        self.get(cx, job.id)
    }

    /// Returns the jobs with larger ids than `id`, in order. They include the failed ones.
    pub fn after<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        id: u64,
    ) -> impl Iterator<Item = Result<Job<J>>> + use<'a, J> {
        let jobs = self.records.jobs().range(cx, ids_after(JOB, id));
        jobs.map(|entry| entry.map(|(_, job)| job))
    }

    /// Returns the jobs with larger ids than `id` whose last attempt failed.
    ///
    /// To try one again, cancel it, and submit a new job with its payload.
    pub fn failed_after<'a>(
        &self,
        cx: &'a ReadContext<'_>,
        id: u64,
    ) -> impl Iterator<Item = Result<Job<J>>> + use<'a, J> {
        let jobs = self.records.jobs();
        let ids = self.records.failed_ids().keys(cx, ids_after(FAILED, id));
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
        check_listed::<M>(self.records.name.0);
        if !job.capability.contains('=') || job.capability.len() > CAPABILITY_BYTES_MAX {
            let text = format!(
                "a job needs a capability such as resize=v1, of at most {CAPABILITY_BYTES_MAX} bytes"
            );
            return Err(Error::reserved(Error::INVALID_CAPABILITY, text));
        }
        let id = self.totals(cx)?.submitted + 1;
        job.id = id;
        job.lease_seconds = job.lease_seconds.max(1);
        // The module may handle an error and go on, so a failure must leave no writes behind.
        atomically(cx, |cx| self.scheduler(cx).assign_or_wait(job))?;
        Ok(id)
    }

    /// Ends a job that the calling session has done, and returns it.
    ///
    /// # Errors
    /// [`Error::NOT_ASSIGNED`] if the job is not, or no longer, assigned to the session;
    /// [`Error::NO_SESSION`].
    pub fn finish<M: Module<Request: From<Job<J>>>>(
        &self,
        cx: &mut Context<'_, M>,
        id: u64,
    ) -> Result<Job<J>> {
        let job = self.assigned(cx, id)?;
        atomically(cx, |cx| self.scheduler(cx).delete(&job, Removal::Finished))?;
        Ok(job)
    }

    /// Tries a job again after a backoff, because the calling session could not do it. After the last attempt, this
    /// calls [`Module::job_failed`], whose changes to statics you must not rely on.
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
        // One command may report the failures of several jobs, and so run `job_failed` for each.
        cx.isolated(|cx| {
            let job = self.assigned(cx, id)?;
            atomically(cx, |cx| self.scheduler(cx).fail(session, job, error))
        })
    }

    /// Gives the calling session more time for a job: its lease, the time in which it must report, starts again.
    ///
    /// # Errors
    /// As [`Jobs::finish`].
    pub fn renew<M: Module>(&self, cx: &mut Context<'_, M>, id: u64) -> Result<()> {
        let job = self.assigned(cx, id)?;
        self.scheduler(cx).start_timer(&job);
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
        let Some(job) = self.get(cx, id)? else { return Ok(None) };
        atomically(cx, |cx| self.scheduler(cx).delete(&job, Removal::Cancelled))?;
        Ok(Some(job))
    }

    /// Returns a job of the calling session.
    pub(super) fn assigned(&self, cx: &ReadContext<'_>, id: u64) -> Result<Job<J>> {
        let session = cx.require_session()?;
        self.get(cx, id)?.filter(|job| job.worker == Some(session)).ok_or_else(|| {
            let text = format!("this session does not have job {id}, perhaps not any more");
            Error::reserved(Error::NOT_ASSIGNED, text)
        })
    }
}

impl<J, M: Module<Request: From<Job<J>>>> Delivery<J, M> for Jobs<J> {
    fn send(&self, cx: &mut Context<'_, M>, worker: &Worker, job: Job<J>) -> Result<()> {
        cx.send(worker.session, &job.into())
    }
}

// Implements the traits that all handles of collections share. The second argument returns the handle's name and its
// location in the source.
handle!(Jobs<J>, |this| this.records.declaration);

impl<J, M> Collection<M> for Jobs<J>
where
    J: Serialize + DeserializeOwned,
    M: Module<Request: From<Job<J>>>,
{
    fn name(&self) -> &'static str {
        self.records.name.0
    }

    fn correctable(&self) -> Option<&dyn Correctable<M>> {
        Correctable::<M>::if_allowed(self)
    }

    fn division(&self) -> Division<'_, M> {
        Division::of_jobs(self)
    }

    fn stored(&self) -> Vec<Stored> {
        // These types describe only the entries whose key begins with `JOB`.
        let stored = Stored::new::<u64, Job<J>, Json>(self.records.name.0, "jobs").with_rows(JOB);
        vec![stored.forbidding_retries(self.records.forbids_retries::<M>())]
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.records.check_entry(key, value)
    }

    fn activate(&self, cx: &mut Context<'_, M>, _: &PreviousIndexes) -> Result<()> {
        self.scheduler(cx).activate()
    }

    fn sessions_prefix(&self) -> Option<Vec<u8>> {
        Some(self.records.workers_prefix())
    }

    fn begin(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<bool> {
        // Only workers of typed jobs can confirm a job before they begin it.
        let confirms = false;
        self.scheduler(cx).begin(session, capabilities, confirms)
    }

    fn end(&self, cx: &mut Context<'_, M>, session: SessionId, reason: SessionEnd) -> Result<bool> {
        self.scheduler(cx).end(session, reason)
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        self.scheduler(cx).timer(timer)
    }
}
