//! `quorate cluster hash`: compares the data of all nodes at one log index, while the cluster runs.

use std::collections::BTreeSet;

use futures::future::join_all;
use quorate_admin_api::{ConsistencyCheckStatus, ConsistencyOutcome, ErrorCode, HashAt};
use quorate_protocol::v2::Member;
use serde::Serialize;
use tokio::time::Instant;

use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Waits for nodes that are behind, up to --timeout. Exit code 5 if two nodes differ, or if a node does
not answer.

Examples:
  quorate cluster hash
  quorate cluster hash --timeout 1m";

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct HashComparison {
    index: String,
    equal: bool,
    nodes: Vec<NodeHash>,
}

#[derive(Debug, Serialize)]
#[serde(remote = "Self", rename_all = "kebab-case")]
pub(crate) struct NodeHash {
    node_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    hash: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    error: Option<String>,
    /// Result of the node's newest consistency check, if the nodes did not agree.
    #[serde(skip_serializing_if = "Option::is_none")]
    consistency_check: Option<ConsistencyCheckStatus>,
}

pub(crate) async fn run(options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let members = discover(options, deadline).await?.topology.members;
    let mut comparison = compare_hashes(&members, deadline).await?;
    comparison.add_consistency_checks(&members, deadline).await;
    print_result(&comparison, HashComparison::text, options)?;
    comparison.verdict()
}

/// Compares the hashes at the newest index that any node has applied. Nodes keep only recent
/// hashes: if a node has forgotten this index, compares again at a newer one.
async fn compare_hashes(members: &[Member], deadline: Instant) -> Result<HashComparison> {
    loop {
        let newest = members.iter().map(|member| get_hash(member, None, deadline));
        let newest = join_all(newest).await;
        let indexes = newest.iter().filter_map(|hash| Some(hash.as_ref().ok()?.index));
        let Some(index) = indexes.max() else {
            let errors = members.iter().zip(&newest).filter_map(|(member, hash)| {
                Some(format!("\n  node {}: {}", member.node, hash.as_ref().err()?))
            });
            let text = format!("no node returns its hash{}", errors.collect::<String>());
            return Err(CliError::new(Exit::UNHEALTHY, Slug::HashIncomplete, text));
        };
        let hashes = members.iter().map(|member| get_hash(member, Some(index), deadline));
        let hashes = join_all(hashes).await;
        let is_forgotten = hashes.iter().any(|hash| match hash {
            Err(RequestError::Refused(_, error)) => {
                error.known_code() == Some(ErrorCode::HashForgotten)
            }
            _ => false,
        });
        if !is_forgotten || Instant::now() >= deadline {
            return Ok(HashComparison::new(index, members, hashes));
        }
    }
}

async fn get_hash(
    member: &Member,
    index: Option<u64>,
    deadline: Instant,
) -> Result<HashAt, RequestError> {
    AdminClient::new(&member.admin, deadline).hash(index).await
}

impl HashComparison {
    fn new(index: u64, members: &[Member], hashes: Vec<Result<HashAt, RequestError>>) -> Self {
        let nodes = members.iter().zip(hashes).map(|(member, hash)| {
            let (hash, error) = match hash {
                Ok(hash) => (Some(hash.hash), None),
                Err(error) => (None, Some(error.to_string())),
            };
            NodeHash { node_id: member.node.to_string(), hash, error, consistency_check: None }
        });
        let nodes: Vec<NodeHash> = nodes.collect();
        let hashes: BTreeSet<_> = nodes.iter().map(|node| &node.hash).collect();
        let equal = hashes.len() == 1 && nodes.iter().all(|node| node.hash.is_some());
        Self { index: index.to_string(), equal, nodes }
    }

    /// Adds the results of the consistency checks. The hashes cover the entries that the nodes
    /// applied, the consistency checks cover the data on their disks.
    async fn add_consistency_checks(&mut self, members: &[Member], deadline: Instant) {
        let statuses = members
            .iter()
            .map(async |member| AdminClient::new(&member.admin, deadline).status().await);
        for (node, status) in self.nodes.iter_mut().zip(join_all(statuses).await) {
            let status = status.ok();
            // The nodes of a seat share their address.
            if let Some(other) = status.as_ref().filter(|it| it.node_id.to_string() != node.node_id)
            {
                node.error = Some(format!("node {} answers at its address", other.node_id));
                (node.hash, self.equal) = (None, false);
                continue;
            }
            let check = status.and_then(|status| status.consistency_check);
            node.consistency_check =
                check.filter(|check| check.outcome != ConsistencyOutcome::Agrees);
        }
        self.equal &= self.nodes.iter().all(|node| node.consistency_check.is_none());
    }

    /// Describes the nodes whose data on disk differs, one per line.
    fn failed_checks(&self) -> Vec<String> {
        let lines = self.nodes.iter().filter_map(|node| {
            let ConsistencyCheckStatus { index, outcome } = node.consistency_check.as_ref()?;
            let result = match outcome {
                ConsistencyOutcome::Differs => "has other data on disk than a majority",
                _ => "found different data on disk, and no majority with equal data,",
            };
            Some(format!("node {} {result} at entry {index}", node.node_id))
        });
        lines.collect()
    }

    fn text(&self) -> String {
        let mut text = format!("index {}\n", self.index);
        for NodeHash { node_id, hash, .. } in &self.nodes {
            text += &format!("node {node_id}  {}\n", hash.as_deref().unwrap_or("-"));
        }
        for line in self.failed_checks() {
            text += &format!("{line}\n");
        }
        if self.equal {
            text += "all equal\n";
        }
        text
    }

    fn verdict(&self) -> Result {
        let unhealthy =
            |slug, text, hint: &str| Err(CliError::new(Exit::UNHEALTHY, slug, text).hint(hint));
        let hashes: BTreeSet<_> = self.nodes.iter().filter_map(|node| node.hash.as_ref()).collect();
        if hashes.len() > 1 {
            return unhealthy(
                Slug::StateHashMismatch,
                format!("the nodes have different data at index {}", self.index),
                "keep the data of all nodes, and see `quorate explain state-hash-mismatch`",
            );
        }
        let failed = self.failed_checks();
        if !failed.is_empty() {
            return unhealthy(
                Slug::StateHashMismatch,
                format!("the nodes have different data on disk\n  {}", failed.join("\n  ")),
                "see `quorate explain state-hash-mismatch`",
            );
        }
        let errors = self.nodes.iter().filter_map(|node| {
            Some(format!("\n  node {}: {}", node.node_id, node.error.as_ref()?))
        });
        let errors: String = errors.collect();
        if errors.is_empty() {
            return Ok(Exit::OK);
        }
        unhealthy(
            Slug::HashIncomplete,
            format!("some nodes do not return their hash{errors}"),
            "start the missing nodes; if a node is behind, use a longer --timeout",
        )
    }
}

#[cfg(test)]
mod hash_test;
