//! Compares the stored data of all nodes, one range of keys after another.
//!
//! The leader proposes a check of a range. Each node computes the digest of that range in its `state.redb`,
//! asks the other voters for theirs, and decides by itself whether its data is right.
//!
//! A node whose digest differs from that of a majority stops. If digests differ and none has a majority, the check is
//! *undecided*, and no node serves clients until a majority agrees on that range, even after a restart.
//!
//! The digests are not in the log, because each describes one node's disk. To be comparable, all digests must
//! cover the data exactly as it was at the log entry of the check. A node may never have had that data on disk, for
//! example because it has skipped the entry by installing a snapshot. Its digest is then *lost*.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::state::Fault;
use quorate_gateway::GatewayHandle;
use quorate_raft::machine::consistency_checks::{
    ConsistencyChecks, ConsistencyStatus, Digest, KeyRange, Verdict, judge,
};
use quorate_raft::membership::Voters;
use quorate_raft::network::peer_client::ask_digest;
use quorate_raft::types::NodeId;
use quorate_storage::disk::Disk;
use quorate_storage::log::LogStore;
use serde::{Deserialize, Serialize};

use crate::context::NodeContext;
use crate::data_dir::{self, DISPUTED_FILE, findings};

/// Pause before voters that had no digest yet are asked again.
const ASK_PAUSE: Duration = Duration::from_secs(2);
/// Pause between the last digest and the next check while nodes differ and no majority agrees. It is longer than
/// [`ASK_PAUSE`], so that each node compares the digests first.
const UNDECIDED_PAUSE: Duration = Duration::from_secs(3);
/// A voter that takes longer for its digest, as with a hung disk, no longer holds up the next check of a dispute.
const DIGEST_WAIT_MAX: Duration = Duration::from_secs(300);

pub(crate) struct ConsistencyChecker {
    pub(crate) node: NodeContext,
    pub(crate) gateway: GatewayHandle,
}

/// The result of comparing digests.
enum Comparison {
    Decided,
    /// Digests are missing, or they differ without a majority. `compare_digests` compares again after `ASK_PAUSE`.
    AskAgain,
    /// The node has other data than a majority, and has failed.
    Different,
}

/// The finding in [`DISPUTED_FILE`].
#[derive(Serialize, Deserialize)]
struct Dispute {
    index: u64,
    range: KeyRange,
}

/// Keeps the node from serving if an earlier process has left a check undecided.
pub(crate) fn resume_dispute(
    disk: &dyn Disk,
    log: &LogStore,
    checks: &ConsistencyChecks,
) -> io::Result<()> {
    if let Some(Dispute { index, range }) = findings::load(disk, log, DISPUTED_FILE)? {
        checks.dispute(index, range);
    }
    Ok(())
}

impl ConsistencyChecker {
    pub(crate) async fn run(self) {
        tokio::join!(self.propose_checks(), self.compute_digests(), self.compare_digests());
    }

    /// Proposes checks at the configured interval while this node leads.
    async fn propose_checks(&self) {
        let interval = self.node.settings.tuning.consistency_check_interval;
        if interval.is_zero() {
            return;
        }
        loop {
            self.wait_for_next_check(interval).await;
            let voters = self.node.consensus.status().voters.all().len();
            // A single voter has nobody to compare with, but must end a dispute from before it was alone.
            let is_useful =
                voters >= 2 || self.node.apply_status.consistency_checks().forbids_serving();
            if !self.node.consensus.leadership().is_leader || !is_useful {
                continue;
            }
            let (start, end) = match self.next_range().await {
                Ok(range) => range,
                Err(fault) => return self.node.failure.set(fault),
            };
            self.propose(Operation::ConsistencyCheck { start, end }).await;
        }
    }

    /// Proposes through the gateway, which puts the current time into the entry. So the replicated time of an idle
    /// cluster does not stand still. If the gateway does not serve, as while nodes differ, proposes to Raft directly.
    async fn propose(&self, check: Operation) {
        if self.gateway.is_serving() {
            if let Err(error) = self.gateway.propose(check).await {
                tracing::debug!(%error, "a consistency check was not applied");
            }
        } else if let Err(error) = self.node.consensus.propose_operation(check).await {
            tracing::debug!(%error, "a consistency check was not applied");
        }
    }

    /// Waits for `interval`. While no majority agrees, no node serves clients, so this waits only until the last check
    /// is compared. A check that came sooner would replace that one, and slow nodes would never end the dispute.
    async fn wait_for_next_check(&self, interval: Duration) {
        let mut status = self.node.apply_status.consistency_checks().status();
        let undecided = async {
            // An error means that the node has ended.
            let _ = status
                .wait_for(|status| matches!(status, ConsistencyStatus::Undecided { .. }))
                .await;
        };
        tokio::select! {
            biased;
            () = undecided => {}
            () = self.node.driver.sleep(interval) => return,
        }
        tokio::select! {
            () = self.wait_for_digests() => {}
            () = self.node.driver.sleep(DIGEST_WAIT_MAX) => {}
        }
        self.node.driver.sleep(UNDECIDED_PAUSE).await;
    }

    /// Waits while this node, or a voter that answers, still computes its digest for the newest check.
    async fn wait_for_digests(&self) {
        while let Some(index) = self.node.apply_status.consistency_checks().newest() {
            let mut digests = BTreeMap::new();
            let voters = self.node.consensus.status().voters;
            self.ask_voters(index, &voters, &mut digests).await;
            digests.insert(self.node.id(), self.node.apply_status.digest(index));
            if digests.values().all(|digest| *digest != Digest::Unknown) {
                return;
            }
            self.node.driver.sleep(ASK_PAUSE).await;
        }
    }

    /// Returns the range after the last checked one. While no majority agrees, returns the first part of the disputed
    /// one, so that voters that were missing can decide.
    async fn next_range(&self) -> Result<KeyRange, Fault> {
        let disputed = self.node.apply_status.consistency_checks().disputed();
        let state = self.node.state.clone();
        let bytes = self.node.settings.tuning.consistency_check_bytes;
        let find = move || {
            let (start, limit) = match disputed {
                Some(range) => range,
                None => (query::consistency_check_end(&*state.view())?, Vec::new()),
            };
            let end = state.end_of_range(&start, bytes)?;
            // An empty key is the end of all keys.
            let end = [end, limit].into_iter().filter(|key| !key.is_empty()).min();
            Ok((start, end.unwrap_or_default()))
        };
        self.node.driver.blocking(find).await
    }

    /// Computes this node's digest for each check.
    async fn compute_digests(&self) {
        let checks = self.node.apply_status.consistency_checks();
        loop {
            let pending = checks.next().await;
            // Wait until the data is flushed up to the check's entry. `settle` then records this node's result.
            let Ok(flushed) = pending.flushed.await else {
                checks.settle(pending.index, Digest::Lost);
                continue;
            };
            let (start, end) = pending.range;
            let digest = self.node.driver.blocking(move || flushed.digest(&start, &end)).await;
            match digest {
                Ok(digest) => checks.settle(pending.index, Digest::Of(digest)),
                Err(fault) => return self.node.failure.set(fault),
            }
        }
    }

    /// Compares the newest digest with those of the other voters, until the result is clear or
    /// there is a newer digest.
    async fn compare_digests(&self) {
        let mut settled = self.node.apply_status.consistency_checks().settled();
        // The replay of the log at the start may have produced a digest already. Compare that one too.
        settled.mark_changed();
        // The index of the check that is being compared, and the digests that are known for it so far.
        let mut open_check = None;
        loop {
            tokio::select! {
                changed = settled.changed() => {
                    if changed.is_err() {
                        return;
                    }
                    let newest = *settled.borrow_and_update();
                    open_check = newest.map(|index| (index, BTreeMap::new()));
                }
                () = self.node.driver.sleep(ASK_PAUSE), if open_check.is_some() => {}
            }
            let Some((index, digests)) = &mut open_check else { continue };
            match self.compare(*index, digests).await {
                Comparison::Decided => open_check = None,
                Comparison::AskAgain => {}
                Comparison::Different => return,
            }
        }
    }

    /// Compares the digests for the check at `index`. `digests` has those that are known already.
    async fn compare(&self, index: u64, digests: &mut BTreeMap<NodeId, Digest>) -> Comparison {
        let own = self.node.apply_status.digest(index);
        digests.insert(self.node.id(), own);
        let voters = self.node.consensus.status().voters;
        self.ask_voters(index, &voters, digests).await;
        let checks = self.node.apply_status.consistency_checks();
        match judge(&voters, digests, own) {
            // `right` is the digest of a majority. A lost digest does not show that this node's data is wrong.
            Verdict::Right(right) if own != Digest::Of(right) && own != Digest::Lost => {
                self.fail(index).await;
                Comparison::Different
            }
            // Nor does it show that the data is right.
            Verdict::Right(_) if own == Digest::Lost && checks.forbids_serving() => {
                Comparison::Decided
            }
            Verdict::Right(_) => {
                if checks.confirm(index) {
                    self.forget_dispute().await;
                }
                Comparison::Decided
            }
            // All known digests are equal, but too few for a majority. With `is_complete`, all voters have answered,
            // and the missing digests are lost, so asking again would not help.
            Verdict::Consistent { is_complete } => {
                // After nodes differed, only a majority can show that this node is right.
                if !checks.forbids_serving() {
                    checks.conclude(ConsistencyStatus::Agrees { index });
                }
                if is_complete { Comparison::Decided } else { Comparison::AskAgain }
            }
            Verdict::Undecided => {
                tracing::error!(
                    index,
                    "the stored data of the nodes differs, and no majority has the same data: no \
                     node serves clients until a majority agrees"
                );
                // The default of a forgotten range has all keys.
                let range = checks.range(index).unwrap_or_default();
                if let Some(range) = checks.dispute(index, range) {
                    let NodeContext { driver, disk, log, .. } = &self.node;
                    let dispute = Dispute { index, range };
                    findings::save(driver, disk, log, DISPUTED_FILE, dispute).await;
                }
                Comparison::AskAgain
            }
        }
    }

    async fn forget_dispute(&self) {
        let disk = Arc::clone(&self.node.disk);
        // If the file stays, the next process only repeats the check.
        if let Err(error) = self.node.driver.blocking(move || disk.remove(DISPUTED_FILE)).await {
            tracing::warn!(%error, "cannot remove the file {DISPUTED_FILE}");
        }
    }

    /// Asks the voters whose digests are unknown.
    async fn ask_voters(
        &self,
        index: u64,
        voters: &Voters,
        digests: &mut BTreeMap<NodeId, Digest>,
    ) {
        let NodeContext { local_node, transport, .. } = &self.node;
        let is_unknown = |node: &NodeId| {
            *node != self.node.id() && matches!(digests.get(node), None | Some(Digest::Unknown))
        };
        let mut members = self.node.consensus.members();
        members.retain(|node, _| voters.contains(*node) && is_unknown(node));
        let answers = members.iter().map(async |(node, member)| {
            (*node, ask_digest(local_node, &**transport, *node, member, index).await)
        });
        for (node, answer) in join_all(answers).await {
            match answer {
                Ok(digest) => drop(digests.insert(node, digest)),
                Err(error) => tracing::debug!(node, index, %error, "did not send its digest"),
            }
        }
    }

    /// Fails the node because its data is wrong. The marker file keeps it from starting again.
    async fn fail(&self, index: u64) {
        self.node.metrics.state_hash_mismatch.inc();
        let checks = self.node.apply_status.consistency_checks();
        checks.conclude(ConsistencyStatus::Differs { index });
        let disk = Arc::clone(&self.node.disk);
        let marked = self.node.driver.blocking(move || data_dir::mark_different(&*disk, index));
        if let Err(error) = marked.await {
            tracing::error!(%error, "cannot mark that the data of this node is wrong");
        }
        self.node.failure.set(data_dir::difference(index));
    }
}
