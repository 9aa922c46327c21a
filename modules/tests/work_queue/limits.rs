//! Limits of the queue.
//!
//! `support.rs` has the `Rig`. `rig.worker(2)` adds a worker with two slots, which can have two jobs at once.
//! `rig.error` sends a command that must fail, and returns its error code.
//!
//! A *capability*, such as `resize=v1`, is a name and a value that a job needs and a worker's session offers.

use std::time::Duration;

use quorate_guest::Error;
use quorate_module_work_queue::{Query, RESULT_BYTES_MAX, WorkQueue, code};

use super::support::{RESIZE, Rig, Start, WASM, done, submission};

quorate_sim::native_and_wasm!(
    WorkQueue,
    WASM,
    [
        capability_needs_a_value,
        size_of_jobs_and_results_in_json_is_limited,
        error_is_cut,
        slots_are_a_number_up_to_32,
        #[ignore = "soak"]
        largest_jobs_of_a_worker_are_all_reassigned,
        jobs_are_listed_in_pieces,
    ]
);

/// Returns a payload just below the limit of 128 KiB for a job. In JSON, a zero byte takes six bytes.
fn large_payload() -> String {
    "\0".repeat(128_000 / 6)
}

fn capability_needs_a_value(start: Start) {
    let mut rig = Rig::new(start);
    // A capability has at most 256 bytes, including `resize=`.
    for capability in ["", "resize", &format!("resize={}", "v".repeat(250))] {
        let refused = submission(capability, "");
        assert_eq!(rig.error(rig.client, &refused), Error::INVALID_CAPABILITY, "{capability}");
    }
    rig.submit_for(&format!("resize={}", "v".repeat(249)), "");
    assert_eq!(rig.totals().submitted, 1);
}

fn size_of_jobs_and_results_in_json_is_limited(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit(&large_payload());
    let refused = submission("resize=v1", &"\0".repeat((128 << 10) / 6));
    assert_eq!(rig.error(rig.client, &refused), Error::VALUE_TOO_LARGE);
    assert_eq!(rig.totals().submitted, 1);
    // JSON adds two quotes.
    let refused = done(job, &"x".repeat(RESULT_BYTES_MAX - 1));
    assert_eq!(rig.error(a, &refused), code::RESULT_TOO_LARGE);
    rig.call(a, &done(job, &"x".repeat(RESULT_BYTES_MAX - 2)));
}

fn error_is_cut(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(1);
    let job = rig.submit("");
    let error = "€".repeat(600);
    rig.call(a, &quorate_module_work_queue::Command::Failed { job, error });
    // The queue keeps 1,024 bytes. Each `€` has three, so 341 of them fit.
    assert_eq!(rig.job(job).error.unwrap(), "€".repeat(341));
}

fn slots_are_a_number_up_to_32(start: Start) {
    // A worker gets at most 32 slots, and one slot if its `work-slots` is not a valid number.
    for (slots, expected) in [("0", 0), ("2", 2), ("33", 32), ("many", 1), ("", 1), ("-1", 1)] {
        let mut rig = Rig::new(start);
        rig.sim.session(&[RESIZE, ("work-slots", slots)]);
        for _ in 0..33 {
            rig.submit("");
        }
        assert_eq!(rig.totals().running, expected, "{slots:?}");
    }
}

fn largest_jobs_of_a_worker_are_all_reassigned(start: Start) {
    let mut rig = Rig::new(start);
    let a = rig.worker(32);
    for _ in 0..32 {
        rig.submit(&large_payload());
    }
    // One operation moves only the first of these large jobs. Timers move the others a moment later.
    let moment = Duration::from_millis(1);
    let b = rig.worker(32);
    rig.sim.expire(a);
    rig.sim.advance(moment);
    assert_eq!(rig.requests(b).len(), 32);
    // Without a worker, all jobs wait. The next worker gets them all.
    rig.sim.expire(b);
    rig.sim.advance(moment);
    assert_eq!(rig.totals().waiting, 32);
    rig.worker(32);
    rig.sim.advance(moment);
    assert_eq!(rig.totals().running, 32);
    assert_eq!(rig.sim.failed_hooks(), []);
}

fn jobs_are_listed_in_pieces(start: Start) {
    let mut rig = Rig::new(start);
    for _ in 0..3 {
        rig.submit(&"x".repeat(120_000));
    }
    // A list ends after 256 KiB.
    assert_eq!(rig.list(Query::Jobs { after: 0 }), [1, 2]);
    assert_eq!(rig.list(Query::Jobs { after: 2 }), [3]);
    assert!(rig.list(Query::Jobs { after: 3 }).is_empty());
}
