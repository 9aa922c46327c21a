//! The services that a check gets from its caller, because this crate has neither threads nor a clock.

use std::sync::OnceLock;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use quorate_core::state::Fault;

/// With several batches for each thread, the threads end at nearly the same time.
const BATCHES_PER_THREAD: usize = 4;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stage {
    /// The new module reads the rows, and the indexes are compared with them.
    Decoding,
    /// Both modules read the rows, and their results are compared.
    Comparing,
    /// The new module runs its invariants. This stage counts invariants instead of values.
    Invariants,
}

/// Follows a check, and lends it threads. By default, the check runs to its end on the calling thread.
pub trait Supervisor: Send + Sync {
    /// Announces a stage that reads this many values.
    fn begin(&self, _stage: Stage, _values: u64) {}

    /// Counts the values that were just read. Returns false to cut the check short.
    fn goes_on(&self, _values: u64) -> bool {
        true
    }

    fn threads(&self) -> usize {
        1
    }

    /// Runs `work` on each of the threads, and waits for all of them.
    fn run_on_threads(&self, work: &(dyn Fn() + Sync)) {
        work();
    }

    /// Runs `work`, and returns the time that it took. That is zero for a supervisor without a clock.
    fn time(&self, work: &mut dyn FnMut()) -> Duration {
        work();
        Duration::ZERO
    }

    /// Returns the message of the newest panic or exception of a module.
    fn last_panic(&self) -> Option<String>;
}

impl dyn Supervisor + '_ {
    /// Returns the number of batches that keep all threads busy.
    pub(crate) fn batches_at_once(&self) -> usize {
        self.threads() * BATCHES_PER_THREAD
    }

    /// Processes the batches in parallel. The results keep their order, so a verdict does not depend on the threads.
    pub(crate) fn map<B: Sync, R: Send + Sync>(
        &self,
        batches: &[B],
        process: impl Fn(&B) -> Result<R, Fault> + Sync,
    ) -> Result<Vec<R>, Fault> {
        if batches.len() <= 1 {
            return batches.iter().map(process).collect();
        }
        let results: Vec<_> = batches.iter().map(|_| OnceLock::new()).collect();
        let next = AtomicUsize::new(0);
        self.run_on_threads(&|| {
            loop {
                let position = next.fetch_add(1, Ordering::Relaxed);
                let Some(batch) = batches.get(position) else { return };
                results[position].get_or_init(|| process(batch));
            }
        });
        results
            .into_iter()
            .map(|result| result.into_inner().expect("a thread has taken each batch"))
            .collect()
    }
}
