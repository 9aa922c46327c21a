//! Turns batches of operations into log entries, and submits them to Raft.

use quorate_core::entry::Entry;
use quorate_raft::Proposal;
use quorate_runtime::metrics::Stage;

use super::batcher::{Batch, Requester};
use super::entry_results::CompletedEntry;
use super::{Gateway, Role};

impl Gateway {
    /// Proposes queued operations, unless a deployment has paused proposals (`hold.rs`), the memtable is full, or
    /// enough entries are in flight. For each entry, `self.entries` gets a future that ends with its result.
    pub(super) async fn propose(&mut self) {
        while let Role::Leader(leader) = &self.role
            && !self.holds.is_held()
            && !self.deps.state.is_at_capacity()
            // While disks are nearly full, the entry tells `core` to refuse commands that would make the data larger.
            && let Some(batch) = self.batcher.next_entry(self.lacks_space)
        {
            self.deps.metrics.proposals_pending.inc();
            let term = leader.term;
            let time_us = leader.clock.now_us(self.deps.driver.now());
            // Each operation has a *requester*, such as a client, who waits for its result.
            let Batch { operations, requesters, turns, .. } = batch;
            let entry = Entry { time_us, seed: self.deps.driver.random(), operations };
            let proposal = self.encode(&entry, &requesters);
            let submitted_at = self.deps.driver.now();
            let function_metrics = self.deps.function_metrics.clone();
            let state = self.deps.state.clone();
            match self.deps.consensus.submit(proposal).await {
                Ok(applied) => self.entries.push_back(Box::pin(async move {
                    let result = applied.await;
                    if let Ok(applied) = &result {
                        function_metrics.count_commands(&state, &entry.operations, applied).await;
                    }
                    CompletedEntry { term, submitted_at, requesters, turns, result }
                })),
                // Raft has not taken the entry. Tell its requesters, and propose nothing more for now.
                Err(error) => {
                    let result = Err(error);
                    return self.entry_completed(CompletedEntry {
                        term,
                        submitted_at,
                        requesters,
                        turns,
                        result,
                    });
                }
            }
        }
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
