//! Assignment of jobs to workers.
//!
//! `support.rs` has the `Rig`. Its jobs have ids from 1, need the capability `resize=v1`, and have three attempts.
//! Their *lease* is 60 seconds: a worker that reports nothing for this long *loses* the job.
//!
//! `rig.worker(2)` adds a worker with two slots, each for one job. `rig.pass(60)` advances the time by 60 seconds.
//! `rig.requests` returns `(job, attempt)` for each assignment, and `rig.state` is `(state, attempt, worker)`.
//!
//! A *capability* is a name and a value with which a session says what it can do. The capability `work-slots` sets the
//! number of its slots.

use quorate_guest::{Job, JobState};
use quorate_module_work_queue::{Command, WorkQueue};
use quorate_sim::End;

use super::support::{RESIZE, Rig, Start, WASM};

quorate_sim::native_and_wasm!(
    WorkQueue,
    WASM,
    [
        job_goes_to_a_worker_with_its_capability,
        the_least_loaded_worker_is_next_and_of_equals_the_one_that_waited_longest,
        jobs_wait_for_a_free_slot_in_order,
        worker_gets_the_oldest_job_of_all_its_capabilities,
        jobs_of_an_ended_session_go_to_another_worker_or_wait,
        jobs_of_a_session_closed_as_too_slow_go_to_another_worker,
        job_with_an_expired_lease_goes_to_another_worker,
        renewed_lease_begins_again,
        worker_that_loses_three_jobs_in_a_row_gets_no_more,
        interruption_does_not_lock_out_a_worker,
        lost_session_delays_its_jobs_by_one_lease,
        failed_job_is_tried_again_after_a_pause,
        number_of_attempts_is_limited,
    ]
);

fn job_goes_to_a_worker_with_its_capability(start: Start) {
    let mut rig = Rig::new(start);
    let other_value = rig.sim.session(&[("resize", "v2")]);
    let other_name = rig.sim.session(&[("crop", "v1")]);
    // This session has two capabilities, of which only the second fits the job.
    let both = rig.sim.session(&[("crop", "v2"), ("resize", "v1")]);
    let job = rig.submit("a.png");
    assert_eq!(rig.requests(other_value), []);
    assert_eq!(rig.requests(other_name), []);
    let expected = Job {
        id: job,
        state: JobState::Running,
        worker: Some(both),
        attempt: 1,
        attempts_left: 3,
        ..Job::new("resize=v1", "a.png".to_owned())
    };
    assert_eq!(rig.sim.requests(both), std::slice::from_ref(&expected));
    assert_eq!(rig.job(job), expected);
}

fn the_least_loaded_worker_is_next_and_of_equals_the_one_that_waited_longest(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(3);
    let b = rig.worker(3);
    let c = rig.worker(2);
    let jobs: Vec<_> = (0..6).map(|n| rig.submit(&n.to_string())).collect();
    assert_eq!(rig.requests(a), [(1, 1), (4, 1)]);
    assert_eq!(rig.requests(b), [(2, 1), (5, 1)]);
    assert_eq!(rig.requests(c), [(3, 1), (6, 1)]);
    rig.done(b, jobs[1]);
    rig.submit("to b, which has fewer");
    assert_eq!(rig.requests(b).last(), Some(&(7, 1)));
    rig.submit("to a, since c is full");
    assert_eq!(rig.requests(a).last(), Some(&(8, 1)));
}

fn jobs_wait_for_a_free_slot_in_order(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let jobs: Vec<_> = (0..3).map(|n| rig.submit(&n.to_string())).collect();
    assert_eq!(rig.requests(a), [(1, 1)]);
    assert_eq!(rig.totals().waiting, 2);
    rig.done(a, jobs[0]);
    assert_eq!(rig.requests(a), [(1, 1), (2, 1)]);
    let b = rig.worker(2);
    assert_eq!(rig.requests(b), [(3, 1)]);
    assert_eq!(rig.totals().waiting, 0);
}

fn worker_gets_the_oldest_job_of_all_its_capabilities(start: Start) {
    let mut rig = Rig::new(start);
    rig.submit_for("crop=v1", "");
    rig.submit("");
    rig.submit_for("crop=v1", "");
    let worker = rig.sim.session(&[RESIZE, ("crop", "v1"), ("work-slots", "2")]);
    assert_eq!(rig.requests(worker), [(1, 1), (2, 1)]);
}

fn jobs_of_an_ended_session_go_to_another_worker_or_wait(start: Start) {
    for end in [End::Expired, End::ClosedByClient] {
        let mut rig = Rig::new(start);
        let a = rig.worker(2);
        let first = rig.submit("1");
        let second = rig.submit("2");
        let b = rig.worker(1);
        rig.sim.end(a, end);
        assert_eq!(rig.requests(b), [(1, 2)]);
        assert_eq!(rig.state(first), (JobState::Running, 2, Some(b)));
        assert_eq!(rig.state(second), (JobState::Waiting, 1, None));
        // If the client closes its session, the attempt does not count.
        let attempts_left = if end == End::ClosedByClient { 3 } else { 2 };
        assert_eq!(rig.job(second).attempts_left, attempts_left);
    }
}

fn jobs_of_a_session_closed_as_too_slow_go_to_another_worker(start: Start) {
    let mut rig = Rig::new(start);
    // The cluster closes a session that has more unacknowledged requests than this.
    rig.sim.set_limits(|limits| limits.outbox_requests_max = 2);
    let a = rig.worker(3);
    let first = rig.submit("1");
    let second = rig.submit("2");
    let b = rig.worker(1);
    rig.submit("keeps b busy");
    // This job is the third request to `a`, which has acknowledged none. So the cluster closes its session.
    let fourth = rig.submit("is one too many for a");
    assert!(!rig.sim.has_session(a));
    assert_eq!(rig.sim.failed_hooks(), []);
    for job in [first, second, fourth] {
        assert_eq!(rig.state(job).0, JobState::Waiting);
        assert_eq!(rig.job(job).attempts_left, 2);
    }
    assert_eq!(rig.requests(b), [(3, 1)]);
}

fn job_with_an_expired_lease_goes_to_another_worker(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(2);
    let job = rig.submit("");
    let b = rig.worker(2);
    rig.pass(59);
    assert_eq!(rig.state(job), (JobState::Running, 1, Some(a)));
    rig.pass(1);
    assert_eq!(rig.state(job), (JobState::Running, 2, Some(b)));
    assert_eq!(rig.requests(b), [(1, 2)]);
    assert_eq!(rig.job(job).error.as_deref(), Some("the worker did not report in time"));
}

fn renewed_lease_begins_again(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    for _ in 0..5 {
        rig.pass(59);
        rig.call(a, &Command::Renew { job });
    }
    assert_eq!(rig.state(job), (JobState::Running, 1, Some(a)));
    // Now the lease expires. There is no other worker, so `a` gets the job again.
    rig.pass(60);
    assert_eq!(rig.state(job), (JobState::Running, 2, Some(a)));
}

fn worker_that_loses_three_jobs_in_a_row_gets_no_more(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let first = rig.submit("");
    // The worker loses the job twice, and gets it back each time.
    for _ in 0..2 {
        rig.pass(60);
    }
    assert_eq!(rig.state(first), (JobState::Running, 3, Some(a)));
    // A report shows that the worker is alive, so the count of its lost jobs returns to 0.
    rig.done(a, first);
    // The worker loses the next job three times, which also uses up the job's three attempts.
    let second = rig.submit("");
    for _ in 0..3 {
        rig.pass(60);
    }
    assert_eq!(rig.state(second).0, JobState::Failed);
    // After three losses in a row, the next job waits for another worker, although `a` has a free slot.
    let third = rig.submit("");
    assert_eq!(rig.totals().waiting, 1);
    let b = rig.worker(1);
    assert_eq!(rig.state(third), (JobState::Running, 1, Some(b)));
}

/// A short outage makes a worker lose all its jobs at once. So the limit is three lost jobs for each slot.
fn interruption_does_not_lock_out_a_worker(start: Start) {
    let mut rig = Rig::new(start);
    let worker = rig.worker(4);
    let jobs = [(); 4].map(|()| rig.submit(""));
    rig.pass(60);
    for job in jobs {
        assert_eq!(rig.state(job), (JobState::Running, 2, Some(worker)));
    }
}

/// With `End::Lost`, the cluster ends a session without calling the module. Only the leases can free its jobs.
fn lost_session_delays_its_jobs_by_one_lease(start: Start) {
    let mut rig = Rig::new(start);
    let gone = rig.worker(2);
    let jobs = [rig.submit("in its hand"), rig.submit("in its other hand")];
    rig.sim.end(gone, End::Lost);
    let here = rig.worker(4);
    rig.pass(60);
    for job in jobs {
        assert_eq!(rig.state(job), (JobState::Running, 2, Some(here)));
    }
}

fn failed_job_is_tried_again_after_a_pause(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    rig.failed(a, job);
    assert_eq!(rig.state(job), (JobState::Pausing, 1, None));
    assert_eq!(rig.job(job).error.as_deref(), Some("no luck"));
    rig.pass(1);
    assert_eq!(rig.state(job), (JobState::Running, 2, Some(a)));
    // The second pause lasts two seconds.
    rig.failed(a, job);
    rig.pass(1);
    assert_eq!(rig.state(job).0, JobState::Pausing);
    rig.pass(1);
    assert_eq!(rig.state(job), (JobState::Running, 3, Some(a)));
}

fn number_of_attempts_is_limited(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    // The first attempt fails, the lease of the second expires, and the third ends with the session.
    rig.failed(a, job);
    rig.pass(1);
    rig.pass(60);
    assert_eq!(rig.state(job), (JobState::Running, 3, Some(a)));
    assert_eq!(rig.job(job).attempts_left, 1);
    rig.sim.expire(a);
    let failed = rig.job(job);
    assert_eq!((failed.state, failed.attempts_left), (JobState::Failed, 0));
    assert_eq!(failed.error.as_deref(), Some("the session of the worker has ended"));
    // The job stays failed, however long it waits.
    rig.pass(3600);
    assert_eq!(rig.totals().failed, 1);
}
