//! Reports of workers, and how long the queue keeps results and failed jobs.
//!
//! `support.rs` has the `Rig`. Its jobs have ids from 1, three attempts and a lease of 60 seconds.
//! `rig.worker(2)` adds a worker with two slots, and `rig.pass(60)` advances the time by 60 seconds.
//! `rig.requests` returns `(job, attempt)` for each assignment, and `rig.state` is `(state, attempt, worker)`.

use quorate_guest::{Error, JobState};
use quorate_module_work_queue::{
    Command, JobResult, JobStatus, Query, RESULTS_MAX, Response, WorkQueue,
};

use super::support::{Rig, Start, WASM, done};

quorate_sim::native_and_wasm!(
    WorkQueue,
    WASM,
    [
        result_of_the_worker_is_stored,
        only_the_worker_of_a_job_can_report,
        cancelled_job_is_not_assigned_again,
        failed_jobs_are_listed_until_they_are_cancelled,
        #[ignore = "soak"]
        oldest_results_are_deleted_beyond_a_number,
        #[ignore = "soak"]
        all_failed_jobs_are_kept,
    ]
);

fn result_of_the_worker_is_stored(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    rig.done(a, job);
    let result = JobResult { job, attempt: 1, result: "result of 1".to_owned() };
    assert_eq!(rig.status(job), JobStatus::Done(result));
    assert_eq!(rig.totals().finished, 1);
    assert_eq!(rig.error(a, &done(job, "another result")), Error::NOT_ASSIGNED);
    assert_eq!(rig.totals().finished, 1);
}

fn only_the_worker_of_a_job_can_report(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    let b = rig.worker(1);
    // The lease of `a` expires, so the second attempt goes to `b`.
    rig.pass(60);
    assert_eq!(rig.state(job), (JobState::Running, 2, Some(b)));
    for other in [a, rig.client] {
        let error = "late".to_owned();
        for report in [done(job, "late"), Command::Failed { job, error }, Command::Renew { job }] {
            assert_eq!(rig.error(other, &report), Error::NOT_ASSIGNED);
        }
    }
    assert_eq!(rig.error(b, &done(job + 1, "never submitted")), Error::NOT_ASSIGNED);
    assert_eq!(rig.state(job), (JobState::Running, 2, Some(b)));
    rig.done(b, job);
}

fn cancelled_job_is_not_assigned_again(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let running = rig.submit("1");
    let waiting = rig.submit("2");
    let next = rig.submit("3");
    for job in [waiting, running] {
        let cancel = Command::Cancel { job };
        assert_eq!(rig.call(rig.client, &cancel), Response::Cancelled(true));
        assert_eq!(rig.call(rig.client, &cancel), Response::Cancelled(false));
        assert_eq!(rig.status(job), JobStatus::Unknown);
    }
    // The worker has a free slot again.
    assert_eq!(rig.state(next), (JobState::Running, 1, Some(a)));
    assert_eq!(rig.error(a, &done(running, "")), Error::NOT_ASSIGNED);
    // A job that is cancelled during the backoff after a failure gets no second attempt either.
    rig.failed(a, next);
    assert_eq!(rig.call(rig.client, &Command::Cancel { job: next }), Response::Cancelled(true));
    rig.pass(3600);
    // Jobs 1 and 3 were each sent once. Job 2 was cancelled while it waited.
    assert_eq!(rig.requests(a), [(1, 1), (3, 1)]);
}

fn failed_jobs_are_listed_until_they_are_cancelled(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(3);
    let jobs = ["1", "2", "3"].map(|payload| rig.submit(payload));
    // Two of the jobs use up their three attempts. Four seconds are longer than the backoff between them.
    for _ in 0..3 {
        rig.failed(a, jobs[0]);
        rig.failed(a, jobs[2]);
        rig.pass(4);
    }
    assert_eq!(rig.list(Query::Jobs { after: 0 }), jobs);
    assert_eq!(rig.list(Query::Failed { after: 0 }), [jobs[0], jobs[2]]);
    assert_eq!(rig.list(Query::Failed { after: jobs[0] }), [jobs[2]]);
    rig.call(rig.client, &Command::Cancel { job: jobs[0] });
    assert_eq!(rig.list(Query::Failed { after: 0 }), [jobs[2]]);
}

fn oldest_results_are_deleted_beyond_a_number(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let mut last = 0;
    // The queue keeps `RESULTS_MAX` results, so those of the first three jobs are deleted.
    for _ in 0..RESULTS_MAX + 3 {
        last = rig.submit("");
        rig.done(a, last);
        // Acknowledge the request that has brought the job, because the cluster closes a session with too many
        // unacknowledged ones. There is one request for each job, so its number is the id of the job.
        rig.sim.acknowledge(a, last).unwrap();
    }
    assert_eq!(rig.status(3), JobStatus::Unknown);
    for kept in [4, last] {
        assert!(matches!(rig.status(kept), JobStatus::Done(_)));
    }
    // The deleted results have left nothing in the table or its index. A key begins with the name of its collection.
    let state = rig.sim.state();
    for collection in ["results\0", "results-by-job\0"] {
        let stored = state.keys().filter(|key| key.starts_with(collection.as_bytes()));
        assert_eq!(stored.count() as u64, RESULTS_MAX, "{collection}");
    }
}

fn all_failed_jobs_are_kept(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    for job in 1..=10_003 {
        let submit = Command::Submit {
            capability: "resize=v1".to_owned(),
            payload: String::new(),
            attempts: 1,
            lease_seconds: 60,
        };
        rig.call(rig.client, &submit);
        rig.failed(a, job);
        rig.sim.acknowledge(a, job).unwrap();
    }
    assert_eq!(rig.totals().failed, 10_003);
    assert_eq!(rig.job(1).state, JobState::Failed);
}
