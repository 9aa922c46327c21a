//! Takeover: the steps of a new leader before it serves clients.
//!
//! 1. Do a ReadIndex in the new term. After it, the leader has applied everything that was acknowledged before.
//! 2. If the *core level*, the version of the replicated behaviour, is below the minimum for serving, raise it.
//! 3. In a new cluster, complete *genesis*: the first entries, with the limits and the first module.
//! 4. If the data was restored from a different cluster, end that cluster's sessions and its split.
//! 5. Load the sessions.

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::time::Duration;

use futures::future::BoxFuture;
use quorate_core::entry::Operation;
use quorate_core::records::{FeatureLevels, MembershipPlan, PlannedMember};
use quorate_core::seat::{self, NOBODY, RESERVATION_TIME};
use quorate_core::split::SplitAction;
use quorate_core::state::{Fault, StateView};
use quorate_core::{levels, query, split};

use super::GatewayDeps;
use super::leader_state::LoadedState;
use crate::genesis;

/// Pause before the next attempt.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Maximum number of sessions that one log entry ends.
const EXPIRIES_PER_ENTRY: usize = 256;
/// The time for an entry that should not set the replicated clock. That clock never goes back, so it ignores a 0, and
/// advances by only a microsecond.
const NO_TIME: u64 = 0;

/// Asks the members of the cluster which levels they support.
pub trait MemberLevels: Debug + Send + Sync {
    /// Returns the core level with which a new leader may begin, which is at least [`levels::COMMON`]. Returns `None`
    /// if a member is too old for that, or too few have answered.
    fn shared_core_level(&self) -> BoxFuture<'_, Option<u32>>;
}

/// The result of a takeover, with the term in which it began.
pub(super) struct Takeover {
    pub(super) term: u64,
    pub(super) result: Result<LoadedState, TakeoverError>,
}

#[derive(Debug)]
pub(super) enum TakeoverError {
    /// No quorum has confirmed that this node leads, or the members lack the level. Try again while it leads.
    NotConfirmed,
    /// Genesis is impossible with the configuration of this node.
    Genesis,
    /// The state of this node cannot be read.
    Fault(Fault),
}

/// Makes one attempt. If no quorum has confirmed it, pauses before it returns, because the caller retries at once.
pub(super) async fn take_over(deps: GatewayDeps, term: u64) -> Takeover {
    let result = attempt(&deps).await;
    if let Err(TakeoverError::NotConfirmed) = result {
        deps.driver.sleep(RETRY_PAUSE).await;
    }
    Takeover { term, result }
}

async fn attempt(deps: &GatewayDeps) -> Result<LoadedState, TakeoverError> {
    let confirmed = deps.consensus.read_index().await;
    confirmed.map_err(|_| TakeoverError::NotConfirmed)?;
    raise_first_level(deps).await?;
    let genesis = genesis::complete(&deps.driver, &deps.consensus, &deps.state, &deps.genesis);
    genesis.await.map_err(|error| match error {
        genesis::Error::Lost => TakeoverError::NotConfirmed,
        error => {
            tracing::error!(%error, "genesis failed; correct the table [genesis]");
            TakeoverError::Genesis
        }
    })?;
    leave_old_cluster(deps).await?;
    LoadedState::load(&*deps.state.view()).map_err(TakeoverError::Fault)
}

/// Raises the core level if it is below [`levels::COMMON`], the minimum for serving clients. This happens in a new
/// cluster, and with the data of an older release.
///
/// A background task does all later upgrades. Here, they would make each takeover wait for members that do not answer.
async fn raise_first_level(deps: &GatewayDeps) -> Result<(), TakeoverError> {
    let current = query::levels(&*deps.state.view()).map_err(TakeoverError::Fault)?;
    if current.core < levels::COMMON {
        let core = deps.member_levels.shared_core_level().await;
        let core = core.ok_or(TakeoverError::NotConfirmed)?;
        let raise = Operation::RaiseLevels(FeatureLevels { core, ..current });
        let proposed = deps.consensus.propose_operation(raise).await;
        proposed.map_err(|_| TakeoverError::NotConfirmed)?;
    }
    Ok(())
}

/// If the data comes from a different cluster (`host/node/src/repair/new_cluster.rs`), leaves its splits and ends all
/// sessions. Then makes this node the only planned member. If this is interrupted, the next leader continues.
async fn leave_old_cluster(deps: &GatewayDeps) -> Result<(), TakeoverError> {
    while let Some(operations) = next_operations(deps).map_err(TakeoverError::Fault)? {
        let proposed = deps.consensus.propose_operations(NO_TIME, operations).await;
        proposed.map_err(|_| TakeoverError::NotConfirmed)?;
    }
    Ok(())
}

/// Returns the next entry of [`leave_old_cluster`], or `None` if the data belongs to this cluster.
fn next_operations(deps: &GatewayDeps) -> Result<Option<Vec<Operation>>, Fault> {
    let view = deps.state.view();
    let cluster = deps.local_node.cluster();
    let Some(old) = query::membership_plan(&*view)?.filter(|plan| plan.cluster != cluster) else {
        return Ok(None);
    };
    if let Some(operation) = leave_splits(&*view)? {
        return Ok(Some(vec![operation]));
    }
    // `core` limits the work of one entry, and may refuse some of these expiries. Their sessions then still exist, so
    // the next call finds them again.
    let sessions = query::sessions(&*view, None, EXPIRIES_PER_ENTRY, usize::MAX)?.sessions;
    if sessions.is_empty() {
        return Ok(Some(vec![Operation::SetMembershipPlan(first_own_plan(deps, &old))]));
    }
    let expiries = sessions.into_iter().map(|(session, _, progress)| {
        let generation = progress.generation;
        Operation::ExpireSession { session, generation }
    });
    Ok(Some(expiries.collect()))
}

/// Returns the next operation of [`split::restored`].
fn leave_splits(state: &dyn StateView) -> Result<Option<Operation>, Fault> {
    let Some(operation) = split::restored::next_operation(&split::status(state)?) else {
        return Ok(None);
    };
    if operation.action == SplitAction::Cancel {
        tracing::warn!("undoing the unfinished split of the old cluster");
    } else {
        tracing::warn!("dropping the addresses of a split; `quorate service announce` sets them");
    }
    Ok(Some(Operation::Split(operation)))
}

/// Returns the plan that replaces the `old` one of another cluster. This node is its only member, but the plan already
/// reserves the seats of the other nodes, so that the new cluster never looks complete without them. A *seat* is a
/// stable position in the cluster, such as "pod 2", that a new node can take.
fn first_own_plan(deps: &GatewayDeps, old: &MembershipPlan) -> MembershipPlan {
    let node = deps.local_node.name().node;
    let mut plan = MembershipPlan {
        version: old.version + 1,
        cluster: deps.local_node.cluster(),
        next_node: old.next_node.max(node + 1),
        members: BTreeMap::from([(node, PlannedMember::FOUNDER)]),
    };
    // Each reservation expires after `RESERVATION_TIME`. `NOBODY` says that the seat's new node replaces no member.
    let until_us = deps.driver.wall_us() + RESERVATION_TIME.as_micros() as u64;
    for other_seat in &deps.options.seats_to_open {
        seat::reserve(&mut plan, *other_seat, NOBODY, until_us);
    }
    plan
}
