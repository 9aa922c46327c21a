//! Limits the threads for stale queries, which this node runs without the gateway.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_gateway::monitor::FunctionId;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

const THREADS_MAX: usize = 8;
/// The calls of one query by one client, or by all users together, leave the other threads free.
const THREADS_PER_CALLER: usize = 4;

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct StaleCaller {
    pub(crate) label: String,
    pub(crate) function: Option<FunctionId>,
}

#[derive(Debug)]
pub(crate) struct StaleQueries {
    threads: Arc<Semaphore>,
    by_caller: Mutex<BTreeMap<StaleCaller, Weak<Semaphore>>>,
}

impl StaleQueries {
    pub(crate) fn new() -> Self {
        Self { threads: Arc::new(Semaphore::new(THREADS_MAX)), by_caller: Mutex::default() }
    }

    pub(crate) async fn wait_for_thread(&self, caller: StaleCaller) -> [OwnedSemaphorePermit; 2] {
        let of_caller = self.share_of(caller).acquire_owned().await;
        let of_node = Arc::clone(&self.threads).acquire_owned().await;
        [of_caller, of_node].map(|permit| permit.expect("the semaphores are never closed"))
    }

    fn share_of(&self, caller: StaleCaller) -> Arc<Semaphore> {
        let mut by_caller = self.by_caller.lock();
        by_caller.get(&caller).and_then(Weak::upgrade).unwrap_or_else(|| {
            by_caller.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(THREADS_PER_CALLER));
            by_caller.insert(caller, Arc::downgrade(&share));
            share
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn flood_of_one_client_leaves_a_thread_for_another() {
        let queries = StaleQueries::new();
        let ask = |label: &str| {
            queries
                .wait_for_thread(StaleCaller { label: label.to_owned(), function: None })
                .now_or_never()
        };
        let running: Vec<_> = (0..100).filter_map(|_| ask("reports")).collect();
        assert_eq!(running.len(), THREADS_PER_CALLER);
        assert!(ask("shop").is_some());
    }
}
