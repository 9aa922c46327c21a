//! Tests of the module, in the simulator.
//!
//! `#[module]` generates the trait `WorkQueueCalls`, with a method for each command and query.
//! `sim.by(session)` calls in a session. `sim.requests(session)` has what the module sent to it.

use std::time::Duration;

use quorate_module_work_queue_template::{JobStatus, RESULT_TIME, WorkQueue, WorkQueueCalls};
use quorate_sim::{Failure, Search, Sim};

#[test]
fn failed_job_is_tried_again_and_its_result_is_kept_for_a_while() -> Result<(), Failure> {
    let mut sim = Sim::native::<WorkQueue>();
    let worker = sim.session(&[("resize", "v1")]);
    let attempts = 2;
    let job = sim.submit("resize=v1", "cat.png", attempts)?;
    sim.by(worker).failed(job, "out of memory")?;
    // After a backoff of one second, the worker gets the job again, as its second request.
    sim.advance(Duration::from_secs(1));
    assert_eq!(sim.requests(worker)[1].attempt, 2);
    sim.by(worker).done(job, "small-cat.png")?;
    assert_eq!(sim.job(job)?, JobStatus::Done("small-cat.png".to_owned()));
    sim.advance(RESULT_TIME);
    assert_eq!(sim.job(job)?, JobStatus::Unknown);
    Ok(())
}

#[test]
fn job_waits_for_a_worker_until_it_is_cancelled() -> Result<(), Failure> {
    let mut sim = Sim::native::<WorkQueue>();
    let attempts = 1;
    let job = sim.submit("resize=v1", "cat.png", attempts)?;
    assert_eq!(sim.totals()?.waiting, 1);
    assert!(sim.cancel(job)?);
    assert_eq!(sim.totals()?.waiting, 0);
    Ok(())
}

#[test]
fn search_finds_no_bug() {
    // Takes random steps, and fails if one breaks an invariant, panics, or makes a hook fail.
    let report = Search::new(&Sim::native::<WorkQueue>()).run();
    // If a function needs special values, offer them with `Search::values`.
    assert_eq!(report.never_succeeded, []);
}
