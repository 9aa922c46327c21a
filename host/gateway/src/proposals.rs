//! Turns batches of operations into log entries, and submits them to Raft.

use quorate_core::entry::{Entry, Operation};
use quorate_raft::Proposal;
use quorate_runtime::metrics::Stage;

use super::batcher::{Batch, EntryRules, Requester};
use super::entry_results::CompletedEntry;
use super::{Gateway, Role};

impl Gateway {
    /// Proposes queued operations, unless a deployment has paused proposals (`hold.rs`), the memtable is full, or
    /// enough entries are in flight. For each entry, `self.entries` gets a future that ends with its result.
    pub(super) async fn propose(&mut self) {
        while let Some(batch) = self.next_batch()
            && let Role::Leader(leader) = &mut self.role
        {
            self.deps.metrics.proposals_pending.inc();
            let term = leader.term;
            let active = leader.functions.module;
            // Each operation has a *requester*, such as a client, who waits for its result.
            let Batch { operations, requesters, origins, load } = batch;
            let duration_us = operations.iter().map(Operation::duration_us).sum();
            let time_us = leader.clock.time_for_entry(self.deps.driver.now(), duration_us);
            let entry = Entry { time_us, seed: self.deps.driver.random(), operations };
            let proposal = self.encode(&entry, &requesters);
            let submitted_at = self.deps.driver.now();
            let monitor = self.deps.monitor.clone();
            let state = self.deps.state.clone();
            match self.deps.consensus.submit(proposal).await {
                Ok(applied) => self.entries.push_back(Box::pin(async move {
                    let result = applied.await;
                    if let Ok(applied) = &result {
                        // After an activation, this also loads the names of the new module for `entry_completed`.
                        let functions = match applied.module_times.module {
                            Some(module) => monitor.functions.load_on_thread(&state, module).await,
                            None => monitor.functions.known(active),
                        };
                        monitor.record_entry(&functions, &entry.operations, &origins, applied);
                    }
                    monitor.trace_entry(active, &entry.operations, &origins, submitted_at, &result);
                    CompletedEntry { term, submitted_at, requesters, load, result }
                })),
                // Raft has not taken the entry. Tell its requesters, and propose nothing more for now.
                Err(error) => {
                    let result = Err(error);
                    monitor.trace_entry(active, &entry.operations, &origins, submitted_at, &result);
                    return self.entry_completed(CompletedEntry {
                        term,
                        submitted_at,
                        requesters,
                        load,
                        result,
                    });
                }
            }
        }
    }

    fn next_batch(&mut self) -> Option<Batch> {
        let Role::Leader(leader) = &self.role else { return None };
        if self.holds.is_held() || self.deps.state.is_at_capacity() {
            return None;
        }
        self.batcher.next_entry(&EntryRules {
            now: self.deps.driver.now(),
            refuses_growth: self.lacks_space,
            is_paused: &|operation| leader.is_paused(operation),
            response_sizes: self.deps.answer_budget.sizes(),
            has_room: &|id, bytes| self.clients.has_room_for_response(id, bytes),
        })
    }

    /// Encodes an entry. Records in the metrics how long that takes, and how long its oldest command has waited.
    fn encode(&self, entry: &Entry, requesters: &[Requester]) -> Proposal {
        let metrics = &self.deps.metrics;
        let began = self.deps.driver.now();
        let arrivals = requesters.iter().filter_map(|requester| match requester {
            Requester::Command { arrived_at, .. } => Some(*arrived_at),
            _ => None,
        });
        if let Some(first) = arrivals.min() {
            metrics.stage(Stage::BatchWait, began.saturating_duration_since(first));
        }
        let proposal = Proposal::new(entry);
        let took = self.deps.driver.now().saturating_duration_since(began);
        metrics.stage(Stage::Encode, took);
        proposal
    }
}
