//! `/v1/hash/disks`: compares the stored data of all members on request, one range at a time.
//!
//! The leader proposes an ordinary consistency check (`tasks/consistency_checker.rs`), and collects the digests. So a
//! node that finds damage, or differs from the majority, also stops by itself.
//!
//! A request names its range by the entry of the previous check, because a viewer must not see keys.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use futures::future::join_all;
use quorate_admin_api::{DiskComparison, ErrorCode};
use quorate_core::entry::Operation;
use quorate_gateway::ProposalRefused;
use quorate_raft::machine::consistency_checks::{Digest, KeyRange};
use quorate_raft::network::peer_client::ask_digest;
use quorate_raft::types::{Member, NodeId};
use quorate_runtime::drive::Instant;
use serde::Deserialize;

use super::error::{HttpError, Reply};
use super::request::{Params, wait_time};
use super::state::Admin;
use crate::context::NodeContext;
use crate::raft_group::RaftGroup;

pub(super) const PATH: &str = "/v1/hash/disks";

/// Pause before a member is asked again for its digest.
const ASK_PAUSE: Duration = Duration::from_millis(20);
/// A member counts as down once its calls have failed for this long.
const SILENCE_MAX: Duration = Duration::from_secs(2);
/// Pause before a check is repeated.
const REPEAT_PAUSE: Duration = Duration::from_millis(200);

#[derive(Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub(super) struct DiskParams {
    after: Option<u64>,
    wait_ms: u64,
}

/// The reason why a member has no digest for a check.
#[derive(Clone, thiserror::Error, Debug)]
enum NoDigest {
    /// The member was flushing other data when it applied the check, so another check may succeed.
    #[error("it was too busy writing")]
    Lost,
    #[error("it has not read its data in time")]
    Late,
    #[error("it does not answer the leader: {0}")]
    Silent(String),
}

pub(super) async fn compare(
    admin: Admin,
    Params(params): Params<DiskParams>,
) -> Reply<DiskComparison> {
    Ok(Json(admin.group()?.compare_disks(params.after, wait_time(params.wait_ms)).await?))
}

impl RaftGroup {
    /// Compares the range that follows the check at the entry `after`. Begins with the first key if this node does not
    /// know such a check, so that no key is left out.
    pub async fn compare_disks(
        &self,
        after: Option<u64>,
        time_max: Duration,
    ) -> Result<DiskComparison, HttpError> {
        if !self.gateway().is_serving() {
            return Err(self.consensus().not_leader().into());
        }
        let node = &self.node;
        let deadline = node.driver.now() + time_max;
        let range = range_after(node, after).await?;
        let mut comparison = DiskComparison {
            is_last: range.1.is_empty(),
            leader: node.id(),
            ..DiskComparison::default()
        };
        let mut uncompared = self.consensus().members();
        loop {
            comparison.index = self.propose_check(range.clone()).await?;
            let missing = compare_check(node, &mut comparison, &uncompared, deadline).await;
            uncompared.retain(|id, _| missing.contains_key(id));
            let may_repeat = comparison.different.is_empty()
                && missing.values().all(|why| matches!(why, NoDigest::Lost))
                && node.driver.now() + REPEAT_PAUSE < deadline;
            if missing.is_empty() || !may_repeat {
                for (id, why) in missing {
                    comparison.unread.insert(id.to_string(), why.to_string());
                }
                return Ok(comparison);
            }
            node.driver.sleep(REPEAT_PAUSE).await;
        }
    }

    /// Returns the index of the check's entry.
    async fn propose_check(&self, (start, end): KeyRange) -> Result<u64, HttpError> {
        match self.gateway().propose(Operation::ConsistencyCheck { start, end }).await {
            Ok(proposed) => Ok(proposed.index),
            Err(busy @ ProposalRefused::Busy) => Err(HttpError::unavailable(ErrorCode::Busy, busy)),
            Err(ProposalRefused::NotLeader | ProposalRefused::Unknown) => {
                Err(self.consensus().not_leader().into())
            }
        }
    }
}

async fn range_after(node: &NodeContext, after: Option<u64>) -> Result<KeyRange, HttpError> {
    let previous = after.and_then(|index| node.apply_status.consistency_checks().range(index));
    let (_, start) = previous.unwrap_or_default();
    let state = node.state.clone();
    let bytes = node.settings.tuning.consistency_check_bytes;
    let find = move || state.end_of_range(&start, bytes).map(|end| (start, end));
    Ok(node.driver.blocking(find).await?)
}

/// Adds those of `members` to `comparison` that differ from this node. Returns those that could not be compared.
async fn compare_check(
    node: &NodeContext,
    comparison: &mut DiskComparison,
    members: &BTreeMap<NodeId, Member>,
    deadline: Instant,
) -> BTreeMap<NodeId, NoDigest> {
    let index = comparison.index;
    let own = digest_of(node, None, index, deadline).await;
    let mut requests = Vec::new();
    for (id, member) in members {
        let peer = if *id == node.id() { None } else { Some((*id, member)) };
        requests.push(digest_of(node, peer, index, deadline));
    }
    let digests = join_all(requests).await;
    let mut missing = BTreeMap::new();
    for (id, digest) in members.keys().zip(digests) {
        match (digest, own.clone()) {
            (Ok(digest), Ok(own)) if digest == own => {}
            (Ok(_), Ok(_)) => comparison.different.push(id.to_string()),
            (Err(why), _) | (_, Err(why)) => {
                missing.insert(*id, why);
            }
        }
    }
    missing
}

/// Waits for the digest of a peer, or with `None` for that of this node.
async fn digest_of(
    node: &NodeContext,
    peer: Option<(NodeId, &Member)>,
    index: u64,
    deadline: Instant,
) -> Result<[u8; 32], NoDigest> {
    let NodeContext { driver, local_node, transport, apply_status, .. } = node;
    let mut heard_at = driver.now();
    loop {
        let time_left = deadline.saturating_duration_since(driver.now());
        let answer = match peer {
            None => Ok(apply_status.digest(index)),
            Some((id, member)) => tokio::select! {
                answer = ask_digest(local_node, &**transport, id, member, index) => answer,
                () = driver.sleep(time_left) => return Err(NoDigest::Late),
            },
        };
        match answer {
            Ok(Digest::Of(digest)) => return Ok(digest),
            Ok(Digest::Lost) => return Err(NoDigest::Lost),
            Ok(Digest::Unknown) => heard_at = driver.now(),
            Err(error) if driver.now() >= heard_at + SILENCE_MAX => {
                return Err(NoDigest::Silent(error.to_string()));
            }
            Err(_) => {}
        }
        if driver.now() >= deadline {
            return Err(NoDigest::Late);
        }
        driver.sleep(ASK_PAUSE).await;
    }
}
