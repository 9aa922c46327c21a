//! Reads the jobs of a collection by their state, without a scan of all jobs. A job is *waiting* for a worker,
//! *running* at one, *pausing* between two attempts, or *failed* after its last attempt.

use std::collections::BTreeMap;

use quorate_admin_api::{Excerpt, JobCounts, JobInfo, JobPage, JobSelection, JobStage, rfc3339};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::records::{self, SessionProfile, Timer};
use quorate_core::state::{Fault, Order, StateView, key_after};
use quorate_layout::jobs::{Counters, FAILED, JOB, JobSummary, WAITING, WORKER, WorkerSummary};
use quorate_layout::key::stored_key;
use quorate_layout::names::{
    CLIENT_CAPABILITY, PLACE_CAPABILITY, SLOTS_CAPABILITY, WORKER_CAPABILITY,
};
use quorate_protocol::SessionId;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::application::state_key;
use crate::pages::{PageRequest, Span, past};
use crate::{Application, ReadError};

const PAYLOAD_CHARS_MAX: usize = 2000;
/// The search for the oldest waiting job reads one key for each capability, but at most this many.
const CAPABILITIES_MAX: usize = 1000;
/// The count of workers reads at most this many records.
const WORKERS_MAX: usize = 1000;

/// The numbers of a collection of jobs that take only a few reads, however many jobs it has.
#[derive(Debug)]
pub struct JobBacklog {
    pub counters: Counters,
    /// No *open* job, which is one that waits, runs or pauses, has a smaller id. `None` if no job is open.
    pub oldest_open_id: Option<u64>,
}

impl JobBacklog {
    pub fn read(state: &dyn StateView, name: &str) -> Result<Self, Fault> {
        let counters = read_counters(state, name)?;
        // The id 0 stands for a job that was not found, and so may be as old as any.
        let mut candidates = Vec::new();
        if counters.waiting > 0 {
            candidates.push(oldest_waiting_id(state, name)?.unwrap_or(0));
        }
        if counters.running > 0 || counters.pausing > 0 {
            // Each of these jobs has a timer, whose key ends with its id.
            let timer = first_key(state, &Span::with_prefix(timer_key(name, &[])))?;
            let id = timer.and_then(|key| id_at_end(&key));
            candidates.push(id.filter(|id| *id <= counters.submitted).unwrap_or(0));
        }
        Ok(Self { counters, oldest_open_id: candidates.into_iter().min() })
    }
}

/// Compares the first waiting job of each capability. Returns `None` if there are too many capabilities.
fn oldest_waiting_id(state: &dyn StateView, name: &str) -> Result<Option<u64>, Fault> {
    let mut rest = Span::with_prefix(state_key(name, &[WAITING]));
    let mut ids = Vec::new();
    while ids.len() <= CAPABILITIES_MAX {
        let Some(key) = first_key(state, &rest)? else { return Ok(ids.into_iter().min()) };
        let Some((capability, id)) = key.split_last_chunk() else { break };
        ids.push(u64::from_be_bytes(*id));
        rest.start = past(capability);
    }
    Ok(None)
}

fn first_key(state: &dyn StateView, span: &Span) -> Result<Option<Vec<u8>>, Fault> {
    Ok(span.first(state, Order::Ascending)?.map(|found| found.key))
}

/// Reads the counters that the library keeps under the collection's prefix alone.
fn read_counters(state: &dyn StateView, name: &str) -> Result<Counters, Fault> {
    let Some(stored) = state.get(&state_key(name, &[]))? else { return Ok(Counters::default()) };
    Counters::decode(&stored)
        .ok_or_else(|| Fault::new(format!("the totals of the jobs {name} are not six numbers")))
}

impl Application {
    /// Returns failed jobs with the newest first, and other jobs in the order of their list.
    pub fn jobs(&self, selection: &JobSelection) -> Result<JobPage, ReadError> {
        // The due time of a job comes from its timer.
        self.check_timers_are_readable()?;
        let name = selection.collection.as_str();
        let stage = selection.state;
        if self.find(name).is_none_or(|declared| declared.kind != "jobs") {
            return Err(ReadError::Invalid(format!("the module declares no jobs {name}")));
        }
        let list = Span::with_prefix(match stage {
            JobStage::Waiting => state_key(name, &[WAITING]),
            JobStage::Failed => state_key(name, &[FAILED]),
            JobStage::Running => state_key(name, &[WORKER]),
            JobStage::Pausing => timer_key(name, &[]),
        });
        let order = if stage == JobStage::Failed { Order::Descending } else { Order::Ascending };
        let request =
            PageRequest { after: selection.after.as_deref(), limit: selection.limit, order };
        let page = list.page(&*self.state, &request, |key, value| {
            let ids = match stage {
                JobStage::Running => decode::<WorkerSummary>(name, value)?.jobs,
                _ => id_at_end(key).into_iter().collect(),
            };
            let mut jobs = Vec::new();
            // The timers also lead to running jobs, so check the state of each job.
            for id in ids {
                jobs.extend(self.job(name, id)?.filter(|job| job.state == stage));
            }
            Ok(jobs)
        })?;
        Ok(JobPage { jobs: page.items, next: page.next })
    }

    pub(crate) fn job_counts(&self, name: &str) -> Result<JobCounts, Fault> {
        let Counters { waiting, pausing, running, failed, finished, .. } =
            read_counters(&*self.state, name)?;
        let mut counts =
            JobCounts { waiting, running, pausing, failed, finished, ..JobCounts::default() };
        // For plain jobs, the library records each session that has any capability, so a record proves nothing.
        let mut rest = Span::with_prefix(state_key(name, &[WORKER]));
        for _ in 0..WORKERS_MAX {
            let Some(record) = rest.first(&*self.state, Order::Ascending)? else { break };
            let has_job = !decode::<WorkerSummary>(name, &record.value)?.jobs.is_empty();
            let capabilities = self.capabilities_of_worker(&record.key)?;
            let named_jobs = capabilities.get(WORKER_CAPABILITY);
            if has_job || named_jobs.is_some_and(|jobs| jobs == name) {
                counts.workers += 1;
            } else if named_jobs.is_none() && capabilities.keys().any(|name| is_offer(name)) {
                counts.possible_workers += 1;
            }
            rest.start = key_after(&record.key);
        }
        Ok(counts)
    }

    /// The key of a worker's record ends with its session. A session that has ended has no capabilities.
    fn capabilities_of_worker(&self, key: &[u8]) -> Result<BTreeMap<String, String>, Fault> {
        let Some(session) = key.last_chunk() else { return Ok(BTreeMap::new()) };
        let profile: Option<SessionProfile> =
            records::read(&*self.state, &keys::profile(SessionId(*session)))?;
        Ok(profile.map(|profile| profile.capabilities).unwrap_or_default())
    }

    fn job(&self, name: &str, id: u64) -> Result<Option<JobInfo>, Fault> {
        let key = state_key(name, &[&[JOB][..], &id.to_be_bytes()].concat());
        let Some(value) = self.state.get(&key)? else { return Ok(None) };
        let job: JobSummary<JobStage> = decode(name, &value)?;
        let timer: Option<Timer> =
            records::read(&*self.state, &timer_key(name, &id.to_be_bytes()))?;
        let payload = job.payload.as_deref().map_or("null", RawValue::get);
        Ok(Some(JobInfo {
            id,
            state: job.state,
            attempt: job.attempt,
            attempts_left: job.attempts_left,
            capability: job.capability,
            worker: job.worker,
            error: job.error,
            due: timer.map(|timer| rfc3339(timer.due_us)),
            payload: Excerpt::new(payload, PAYLOAD_CHARS_MAX),
        }))
    }
}

/// Returns false for the capabilities that describe a session, and offer no work.
fn is_offer(capability: &str) -> bool {
    ![CLIENT_CAPABILITY, PLACE_CAPABILITY, SLOTS_CAPABILITY].contains(&capability)
}

fn id_at_end(key: &[u8]) -> Option<u64> {
    key.last_chunk().copied().map(u64::from_be_bytes)
}

/// Returns the key under which the state has the timer of a job. With an empty id, returns the prefix of these keys.
fn timer_key(name: &str, encoded_id: &[u8]) -> Vec<u8> {
    keys::timer(&TimerEvent::Module(&stored_key(name, encoded_id)).name())
}

fn decode<'a, T: Deserialize<'a>>(name: &str, json: &'a [u8]) -> Result<T, Fault> {
    serde_json::from_slice(json)
        .map_err(|error| Fault::new(format!("cannot read a record of the jobs {name}: {error}")))
}
