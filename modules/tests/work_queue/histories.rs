//! Compares the queue with a simple model, in random *histories*: lists of steps, such as submitting
//! a job or letting time pass. A `World` (`steps.rs`) runs each step on both the queue and the model.
//!
//! The model keeps jobs and workers in simple lists. After every step, responses, requests and
//! totals of the queue must be those of the model.

use proptest::collection::vec;
use proptest::prelude::*;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::{Config, TestRunner};

use super::steps::{Coverage, Step, World, step};
use quorate_module_work_queue::WorkQueue;
use quorate_sim::Sim;

#[test]
#[ignore = "soak"]
fn queue_behaves_like_the_model() {
    compare(200, Sim::native::<WorkQueue>);
}

/// Runs fewer histories, because it mainly tests the engine, which has its own tests.
#[test]
#[ignore = "soak"]
fn queue_in_webassembly_behaves_like_the_model() {
    compare(20, || {
        Sim::wasm(concat!(env!("CARGO_MANIFEST_DIR"), "/../prebuilt/work-queue.wasm")).unwrap()
    });
}

/// Runs `cases` random histories, each in a new simulation.
fn compare(cases: u32, start: fn() -> Sim<WorkQueue>) {
    let mut config = Config::with_cases(cases);
    // Do not store failing histories in files. Write a normal test for them instead.
    config.failure_persistence = None;
    let mut runner = TestRunner::new(config);
    let histories = vec(step(), 1..120);
    let outcome = runner.run(&histories, |history| {
        let mut world = World::new(start());
        for step in &history {
            world.run(step);
        }
        world.finish_all_jobs();
        Ok(())
    });
    if let Err(failure) = outcome {
        panic!("{failure}");
    }
}

/// The comparison is useful only if the histories cover all outcomes, such as a failed job or an expired lease.
/// [`Coverage`] counts them.
#[test]
#[ignore = "soak"]
fn random_histories_cover_all_outcomes() {
    let mut runner = TestRunner::deterministic();
    // These histories all have the greatest length that `compare` uses.
    let histories = vec(step(), 119..120);
    let mut coverage = Coverage::default();
    for _ in 0..60 {
        let history: Vec<Step> = histories.new_tree(&mut runner).unwrap().current();
        let mut world = World::new(Sim::native::<WorkQueue>());
        for step in &history {
            world.run(step);
        }
        coverage.add(&world.coverage());
    }
    assert!(coverage.is_complete(), "{coverage:?}");
}
