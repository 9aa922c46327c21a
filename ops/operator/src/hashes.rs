//! Compares the data of all nodes while the cluster runs, for `quorate cluster hash`.
//!
//! There are two kinds of evidence. Each node keeps a *hash* of its state after each recent log entry, which covers
//! what the node has applied. *Consistency checks* cover the data on the disks. The nodes run them in the background,
//! and this comparison has the leader run a whole round of them.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_admin_api::{ConsistencyCheckStatus, ConsistencyOutcome, ErrorCode, HashAt, Status};
use quorate_protocol::v2::Member;
use serde::Serialize;
use tokio::time::Instant;

use crate::{
    AdminClient, CliError, Cluster, ErrorKind, RequestError, Result, Slug, UnconfirmedPolicy,
};

type HashAnswer = Result<HashAt, RequestError>;

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct HashComparison {
    /// The log index at which the hashes were compared.
    pub index: String,
    /// True if all nodes have returned the same hash, and have read the same data from their disks.
    pub equal: bool,
    pub nodes: Vec<NodeHash>,
    /// A sentence for each node whose stored data differs from the leader's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    different_disks: Vec<String>,
    /// The reasons why some stored data was not compared.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unread_disks: Vec<String>,
}

/// The answer of one node: a hash or an error.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub struct NodeHash {
    pub node_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Result of the node's newest consistency check, if the nodes did not agree.
    #[serde(skip_serializing_if = "Option::is_none")]
    consistency_check: Option<ConsistencyCheckStatus>,
}

impl Cluster {
    /// Compares the hashes of all members at one log index, and then all their stored data. The timeout is for each
    /// step, such as waiting for a node that is behind.
    ///
    /// # Errors
    /// If no node returns a hash. For all other failures, see [`HashComparison::verdict`].
    pub async fn compare_hashes(&self) -> Result<HashComparison> {
        let deadline = self.deadline();
        let members = self.discover(deadline).await?.topology.members;
        let mut comparison = self.compare_at_newest_index(&members, deadline).await?;
        let requests =
            members.iter().map(async |member| self.node(&member.admin, deadline).status().await);
        comparison.add_consistency_checks(join_all(requests).await);
        if comparison.equal {
            if let Err(error) = Box::pin(self.compare_disks(&mut comparison)).await {
                comparison.unread_disks.push(error.message());
            }
            comparison.equal =
                comparison.different_disks.is_empty() && comparison.unread_disks.is_empty();
        }
        Ok(comparison)
    }

    /// Goes through the stored data, and stops at the first range that differs, or that a node has not read.
    async fn compare_disks(&self, comparison: &mut HashComparison) -> Result<()> {
        let mut leader = self.leader(self.deadline());
        let mut after = None;
        loop {
            leader.deadline.allow(self.timeout());
            let compare = async |node: AdminClient| node.compare_disks(after).await;
            let range = leader.request(UnconfirmedPolicy::Retry, compare).await?;
            for node in &range.different {
                comparison.different_disks.push(format!(
                    "node {node} has different data on disk from node {} at entry {}",
                    range.leader, range.index
                ));
            }
            for (node, why) in &range.unread {
                comparison.unread_disks.push(format!("node {node}: {why}"));
            }
            if range.is_last || !range.different.is_empty() || !range.unread.is_empty() {
                return Ok(());
            }
            after = Some(range.index);
        }
    }

    /// Compares the hashes at the newest index that any node has applied. Nodes keep only recent hashes, so this
    /// starts again with a newer index if a node has already forgotten the chosen one.
    async fn compare_at_newest_index(
        &self,
        members: &[Member],
        deadline: Instant,
    ) -> Result<HashComparison> {
        loop {
            let newest = self.hashes_at(None, members, deadline).await;
            let Some(index) = newest.iter().flatten().map(|hash| hash.index).max() else {
                return Err(no_hash(members, &newest));
            };
            let answers = self.hashes_at(Some(index), members, deadline).await;
            if !answers.iter().any(is_forgotten) || Instant::now() >= deadline {
                return Ok(HashComparison::new(index, members, answers));
            }
        }
    }

    /// Asks all members at once. Without an index, each one returns its newest hash.
    async fn hashes_at(
        &self,
        index: Option<u64>,
        members: &[Member],
        deadline: Instant,
    ) -> Vec<HashAnswer> {
        let requests =
            members.iter().map(async |member| self.node(&member.admin, deadline).hash(index).await);
        join_all(requests).await
    }
}

fn is_forgotten(answer: &HashAnswer) -> bool {
    answer.as_ref().is_err_and(|error| error.is_refused_with(ErrorCode::HashForgotten))
}

fn no_hash(members: &[Member], answers: &[HashAnswer]) -> CliError {
    let mut text = "no node returns its hash".to_owned();
    for (member, answer) in members.iter().zip(answers) {
        if let Err(error) = answer {
            text += &format!("\n  node {}: {error}", member.node);
        }
    }
    CliError::new(ErrorKind::Unhealthy, Slug::HashIncomplete, text)
}

impl HashComparison {
    /// `answers` has the same order as `members`.
    fn new(index: u64, members: &[Member], answers: Vec<HashAnswer>) -> Self {
        let nodes: Vec<NodeHash> = members
            .iter()
            .zip(answers)
            .map(|(member, answer)| NodeHash::new(member, answer))
            .collect();
        let all_have_answered = nodes.iter().all(|node| node.hash.is_some());
        let equal = all_have_answered && count_distinct_hashes(&nodes) == 1;
        Self {
            index: index.to_string(),
            equal,
            nodes,
            different_disks: Vec::new(),
            unread_disks: Vec::new(),
        }
    }

    /// Adds the failed consistency checks from the statuses, which have the same order as the nodes.
    fn add_consistency_checks(&mut self, statuses: Vec<Result<Status, RequestError>>) {
        for (node, status) in self.nodes.iter_mut().zip(statuses) {
            let Ok(status) = status else { continue };
            if status.node_id.to_string() != node.node_id {
                // A different node has taken over the address, so the hash is not this member's. For example, a host
                // has lost its data directory, and has joined again with a new id.
                node.hash = None;
                node.error = Some(format!("node {} answers at its address", status.node_id));
                self.equal = false;
            } else if let Some(check) = status.consistency_check
                && check.outcome != ConsistencyOutcome::Agrees
            {
                node.consistency_check = Some(check);
                self.equal = false;
            }
        }
    }

    /// Returns a line for each node whose consistency check has failed.
    pub fn failed_checks(&self) -> Vec<String> {
        let earlier = self.nodes.iter().filter_map(NodeHash::failed_check);
        earlier.chain(self.different_disks.iter().cloned()).collect()
    }

    /// Fails if two nodes differ, or if a node has not returned its hash or read its data.
    pub fn verdict(&self) -> Result<()> {
        if count_distinct_hashes(&self.nodes) > 1 {
            let text = format!("the nodes have different data at index {}", self.index);
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::StateHashMismatch, text).hint(
                "keep the data of all nodes, and see `quorate explain state-hash-mismatch`",
            ));
        }

        let failed = self.failed_checks();
        if !failed.is_empty() {
            let text = format!("the nodes have different data on disk\n  {}", failed.join("\n  "));
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::StateHashMismatch, text)
                .hint("see `quorate explain state-hash-mismatch`"));
        }

        if !self.unread_disks.is_empty() {
            let reasons = self.unread_disks.join("\n  ");
            let text = format!("the data on disk was not compared in full\n  {reasons}");
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::HashIncomplete, text)
                .hint("see `quorate explain hash-incomplete`"));
        }

        let mut errors = String::new();
        for node in &self.nodes {
            if let Some(error) = &node.error {
                errors += &format!("\n  node {}: {error}", node.node_id);
            }
        }
        if errors.is_empty() {
            return Ok(());
        }
        let text = format!("some nodes do not return their hash{errors}");
        Err(CliError::new(ErrorKind::Unhealthy, Slug::HashIncomplete, text)
            .hint("start the missing nodes; if a node is behind, use a longer --timeout"))
    }
}

fn count_distinct_hashes(nodes: &[NodeHash]) -> usize {
    let hashes: BTreeSet<&String> = nodes.iter().filter_map(|node| node.hash.as_ref()).collect();
    hashes.len()
}

impl NodeHash {
    fn new(member: &Member, answer: HashAnswer) -> Self {
        Self {
            node_id: member.node.to_string(),
            error: answer.as_ref().err().map(ToString::to_string),
            hash: answer.ok().map(|answer| answer.hash),
            consistency_check: None,
        }
    }

    fn failed_check(&self) -> Option<String> {
        let ConsistencyCheckStatus { index, outcome } = self.consistency_check.as_ref()?;
        let finding = match outcome {
            ConsistencyOutcome::Differs => "has different data on disk from the majority",
            _ => "found different data on disk, and no majority with equal data,",
        };
        Some(format!("node {} {finding} at entry {index}", self.node_id))
    }
}

#[cfg(test)]
mod hashes_test;
