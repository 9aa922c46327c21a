//! Limits the threads for the queries that this node runs without the gateway: stale ones, and those of visitors.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use quorate_gateway::module_queries::Asker;
use quorate_gateway::monitor::FunctionId;
use quorate_gateway::thread_shares::ThreadShare;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::payloads::RequestError;
use crate::room::{AnsweredBy, CallRoom};

#[derive(Debug)]
pub(crate) struct QueryThreads {
    pool: usize,
    shares: Mutex<BTreeMap<ThreadShare, Weak<Semaphore>>>,
}

impl QueryThreads {
    pub(crate) fn new(pool: usize) -> Self {
        Self { pool, shares: Mutex::default() }
    }

    /// Waits until a query may run. The query holds no thread while it waits for room.
    pub(crate) async fn wait_for_thread_and_room(
        &self,
        asker: &Asker,
        function: FunctionId,
        room: &mut CallRoom<'_>,
    ) -> Result<Vec<OwnedSemaphorePermit>, RequestError> {
        if !room.is_needed() {
            let permits = self.wait_for_thread(asker, function).await;
            // The queries that have run meanwhile may have had large answers.
            if !room.is_needed() {
                return Ok(permits);
            }
        }
        room.reserve(AnsweredBy::ThisNode).await.map_err(RequestError::Refused)?;
        Ok(self.wait_for_thread(asker, function).await)
    }

    /// A flood waits at its narrowest share, so it does not stand in the queues of other callers.
    async fn wait_for_thread(
        &self,
        asker: &Asker,
        function: FunctionId,
    ) -> Vec<OwnedSemaphorePermit> {
        let mut permits = Vec::new();
        for share in ThreadShare::all_of(asker, function) {
            let permit = self.semaphore_of(share).acquire_owned().await;
            permits.push(permit.expect("the semaphores are never closed"));
        }
        permits
    }

    fn semaphore_of(&self, share: ThreadShare) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(&share).and_then(Weak::upgrade).unwrap_or_else(|| {
            shares.retain(|_, semaphore| semaphore.strong_count() > 0);
            let semaphore = Arc::new(Semaphore::new(share.threads_of(self.pool)));
            shares.insert(share, Arc::downgrade(&semaphore));
            semaphore
        })
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use quorate_core::function::{FunctionKind, FunctionName};

    use super::*;

    fn start(
        threads: &QueryThreads,
        user: u32,
        function: u32,
    ) -> Option<Vec<OwnedSemaphorePermit>> {
        let function =
            FunctionId::of(&FunctionName::new(FunctionKind::Query, &function.to_string()));
        threads.wait_for_thread(&Asker::User(user.to_string().into()), function).now_or_never()
    }

    #[test]
    fn flood_of_one_caller_leaves_a_thread_for_the_same_function_of_another() {
        let threads = QueryThreads::new(8);
        let running: Vec<_> = (0..100).filter_map(|call| start(&threads, 0, call / 10)).collect();
        assert_eq!(running.len(), 7);
        assert!(start(&threads, 1, 0).is_some());
    }

    #[test]
    fn flood_of_one_function_leaves_a_thread_for_another_function_of_the_same_caller() {
        let threads = QueryThreads::new(4);
        let running: Vec<_> = (0..100).filter_map(|call| start(&threads, call / 10, 0)).collect();
        assert_eq!(running.len(), 3);
        assert!(start(&threads, 0, 1).is_some());
    }
}
