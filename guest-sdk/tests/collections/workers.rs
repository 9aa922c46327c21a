//! Jobs that fail for good, work that is too large for one operation, and sessions across upgrades and rollbacks.
//!
//! A *worker* is a session with the *capability* that the jobs need: its client has opened it with `do=v1`. It must
//! report on a job within the *lease* of 60 s. After a reported failure, the job waits for a *backoff*, at first 1 s.
//!
//! An *operation* is one run of the module, such as for a command or a timer. Its work is limited, so the library
//! leaves the rest of a large task to timers.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

const JOBS: Jobs<String> = Jobs::new("jobs");
const OTHER_JOBS: Jobs<String> = Jobs::new("other-jobs");
const SESSIONS: Sessions = Sessions::new("sessions");
const LOCKS: SessionMap<u32, String> = SessionMap::new("locks");
const TOPICS: Topics<u32> = Topics::new("topics");
/// Errors of the failed jobs, by id.
const FAILURES: Map<u64, String> = Map::new("failures");
/// Counts the calls of `session_created`.
const CREATED: Sequence = Sequence::new("created");

/// Long enough for the timers that continue large work.
const MOMENT: Duration = Duration::from_millis(1);
/// The capabilities of a worker that takes up to 32 jobs at a time.
const WORKER: &[(&str, &str)] = &[("do", "v1"), ("work-slots", "32")];

/// An earlier version of the module `Queue`. It has no collections.
struct Before;

#[module(name = "queue")]
impl Before {
    #[command]
    fn nothing(_: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}

struct Queue;

#[module(
    name = "queue",
    collections(JOBS, OTHER_JOBS, SESSIONS, LOCKS, TOPICS, FAILURES, CREATED),
    request = Job<String>
)]
impl Queue {
    #[command]
    fn submit(cx: &mut Context<Self>, payload: String, attempts_left: u32) -> Result<u64> {
        JOBS.submit(cx, Job { attempts_left, ..Job::new("do=v1", payload) })
    }

    #[command]
    fn fail(cx: &mut Context<Self>, job: u64) -> Result<bool> {
        Ok(JOBS.fail(cx, job, "no luck").is_ok())
    }

    // Gives the caller's session a subscription to `key`, and a lock on it whose value has this many bytes.
    #[command]
    fn lock(cx: &mut Context<Self>, key: u32, bytes: usize) -> Result<bool> {
        let session = cx.require_session()?;
        TOPICS.subscribe(cx, session, &key)?;
        LOCKS.insert(cx, session, &key, &"x".repeat(bytes))
    }

    #[query]
    fn jobs(cx: &ReadContext) -> Result<Vec<(JobState, u32)>> {
        JOBS.after(cx, 0).map(|job| job.map(|job| (job.state, job.attempts_left))).collect()
    }

    #[query]
    fn failures(cx: &ReadContext) -> Result<Vec<(u64, String)>> {
        FAILURES.iter(cx).collect()
    }

    #[query]
    fn locks(cx: &ReadContext) -> Result<usize> {
        Ok(LOCKS.iter(cx).count())
    }

    /// Returns the number of sessions with the capability `do`, and of the calls of `session_created`.
    #[query]
    fn workers(cx: &ReadContext) -> Result<(usize, u64)> {
        Ok((SESSIONS.with(cx, "do").count(), CREATED.last(cx)?))
    }

    #[session_created]
    fn created(cx: &mut Context<Self>, _: SessionId, capabilities: &Capabilities) -> Result<()> {
        CREATED.next(cx)?;
        if capabilities.contains_key("stranger") {
            return Err(Error::new(1, "no strangers"));
        }
        Ok(())
    }

    #[job_failed(OTHER_JOBS)]
    fn other_failed(_: &mut Context<Self>) -> Result<()> {
        panic!("the job belongs to another collection");
    }

    // Records the failure. Then the payload "refuse" makes this function fail, and "again" replaces the job.
    #[job_failed(JOBS)]
    fn failed(cx: &mut Context<Self>, job: Job<String>) -> Result<()> {
        assert!(!FAILURES.contains(cx, &job.id)?, "a job fails only once");
        FAILURES.insert(cx, &job.id, &job.error.unwrap())?;
        match job.payload.as_str() {
            "refuse" => {
                // The error must undo this removal too.
                FAILURES.remove_range::<_, u64>(cx, .., 9)?;
                Err(Error::new(2, "not now"))
            }
            "again" => {
                JOBS.cancel(cx, job.id)?;
                Self::submit(cx, "next".to_owned(), 1).map(drop)
            }
            _ => Ok(()),
        }
    }
}

#[test]
fn module_learns_of_each_way_in_which_a_job_fails_for_good() {
    let mut sim = Sim::native::<Queue>();
    let worker = sim.session(WORKER);
    // The worker reports that both attempts at job 1 have failed.
    sim.submit("", 2).unwrap();
    sim.by(worker).fail(1).unwrap();
    assert_eq!(sim.failures(), Ok(vec![]), "an attempt is left");
    // After the backoff, the worker gets the second attempt.
    sim.advance(Duration::from_secs(1));
    sim.by(worker).fail(1).unwrap();
    // The lease of job 2 expires.
    sim.submit("", 1).unwrap();
    sim.advance(Duration::from_secs(60));
    // The worker's session ends while it has job 3.
    sim.submit("", 1).unwrap();
    sim.expire(worker);
    let errors =
        ["no luck", "the worker did not report in time", "the session of the worker has ended"];
    assert_eq!(sim.failures(), Ok((1..).zip(errors.map(String::from)).collect()));
    assert_eq!(sim.failed_hooks(), []);
}

#[test]
fn module_can_replace_a_failed_job_or_refuse_the_failure() {
    let mut sim = Sim::native::<Queue>();
    let worker = sim.session(&[("do", "v1")]);
    // The function `failed` replaces job 1 with job 2, which has the payload "next".
    sim.submit("again", 1).unwrap();
    sim.by(worker).fail(1).unwrap();
    // `requests` lists all requests that the worker has got so far. The first one was job 1.
    assert_eq!(sim.requests(worker)[1].payload, "next");
    sim.by(worker).fail(2).unwrap();
    // For job 3, that function returns an error. The command handles it, and nothing must have changed.
    sim.submit("refuse", 1).unwrap();
    let before = sim.state();
    assert_eq!(sim.by(worker).fail(3), Ok(false));
    assert_eq!(sim.state(), before);
}

#[test]
fn large_jobs_move_one_by_one() {
    let mut sim = Sim::native::<Queue>();
    for _ in 0..6 {
        sim.submit("x".repeat(100_000), 5).unwrap();
    }
    // This limits the requests that one operation sends. Two jobs together exceed it, so each needs its own operation.
    sim.set_limits(|limits| limits.module.effect_bytes_max = 150_000);
    let first = sim.session(WORKER);
    assert_eq!(sim.requests(first).len(), 1);
    sim.advance(MOMENT);
    assert_eq!(sim.requests(first).len(), 6);

    // A worker that closes its session passes its jobs on, and they lose no attempt. If it expires, each job loses one.
    let second = sim.session(WORKER);
    sim.close(first);
    sim.advance(MOMENT);
    assert_eq!(sim.requests(second).len(), 6);
    assert_eq!(sim.jobs().unwrap(), [(JobState::Running, 5); 6], "no attempt counts");
    sim.expire(second);
    sim.advance(MOMENT);
    assert_eq!(sim.jobs().unwrap(), [(JobState::Waiting, 4); 6]);
    assert_eq!(sim.failed_hooks(), []);
    // In the stored keys of jobs, the byte 3 marks the record of a worker.
    let workers_prefix = b"jobs\0\x03";
    assert!(!sim.state().keys().any(|key| key.starts_with(workers_prefix)), "no worker is left");
}

#[test]
fn large_entries_of_a_session_end_in_several_operations() {
    let mut sim = Sim::native::<Queue>();
    let ann = sim.session(&[]);
    for key in 0..6 {
        sim.by(ann).lock(key, 1_000_000).unwrap();
    }
    sim.expire(ann);
    // One operation removes locks until it has read 4 MiB, which takes five of the six. A timer removes the last one.
    let stores_locks = |sim: &Sim<Queue>| sim.state().keys().any(|key| key.starts_with(b"locks\0"));
    assert!(stores_locks(&sim));
    assert_eq!(sim.locks(), Ok(0));
    sim.advance(MOMENT);
    assert!(!stores_locks(&sim));
}

#[test]
fn worker_that_is_older_than_the_collection_gets_jobs_if_the_module_accepts_it() {
    let mut sim = Sim::native::<Before>();
    let stranger = sim.session(&[("do", "v1"), ("stranger", "")]);
    let worker = sim.session(WORKER);
    // The activation checks each existing session with `session_created`. A refused session stays, without jobs.
    let mut sim = sim.upgrade_to::<Queue>(b"").unwrap();
    assert!(sim.has_session(stranger));
    assert_eq!(sim.workers(), Ok((2, 0)), "the changes of the check are dropped");
    sim.submit("mail", 1).unwrap();
    assert_eq!(sim.requests(worker)[0].payload, "mail");
    sim.submit("letter", 1).unwrap();
    assert!(sim.requests(stranger).is_empty());
}

#[test]
fn sessions_that_ended_during_a_rollback_are_removed() {
    let mut sim = Sim::native::<Before>().upgrade_to::<Queue>(b"").unwrap();
    // Each of five workers gets a lock, a subscription and a job. Four of them expire while `Before` is active.
    let sessions = [(); 5].map(|()| sim.session(WORKER));
    for (key, session) in (0..).zip(sessions) {
        sim.by(session).lock(key, 0).unwrap();
        sim.submit("", 1).unwrap();
    }
    let mut sim = sim.upgrade_to::<Before>(b"").unwrap();
    for gone in [0, 1, 3, 4] {
        sim.expire(sessions[gone]);
    }
    let mut sim = sim.upgrade_to::<Queue>(b"").unwrap();
    assert_eq!((sim.locks(), sim.workers().unwrap().0), (Ok(1), 1));
    // The one remaining subscription has two keys: it is stored by its topic, and by its session.
    assert_eq!(sim.state().keys().filter(|key| key.starts_with(b"topics\0")).count(), 2);
    // The remaining worker has its own job, and has taken over the four jobs of the others.
    assert_eq!(sim.requests(sessions[2]).len(), 5);
}

#[test]
fn jobs_continue_although_another_version_got_their_timers() {
    let mut sim = Sim::native::<Before>().upgrade_to::<Queue>(b"").unwrap();
    let worker = sim.session(WORKER);
    // When `Queue` is deployed again, it restarts the timers of its jobs. One operation does this for only 256 KiB of
    // jobs, so these large jobs need several operations.
    for _ in 0..3 {
        sim.submit("x".repeat(130_000), 1).unwrap();
    }
    // This job fails once, so it is in its backoff when the version changes.
    let pausing = sim.submit("", 2).unwrap();
    sim.by(worker).fail(pausing).unwrap();
    let mut sim = sim.upgrade_to::<Before>(b"").unwrap();
    // All timers fire in `Before`, which ignores them.
    sim.advance(Duration::from_secs(3600));
    let mut sim = sim.upgrade_to::<Queue>(b"").unwrap();
    // This is enough for the restarted backoff of 1 s, and then for a lease of 60 s.
    sim.advance(Duration::from_secs(62));
    assert_eq!(sim.jobs().unwrap(), [(JobState::Failed, 0); 4]);
}
