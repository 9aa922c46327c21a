//! Brings the members of the Raft group in line with the membership plan.
//!
//! The *plan* is a replicated record of the wanted members, and operators change only the plan. The leader then takes
//! one step after another. Each step leaves a working cluster, so the next leader can continue after any of them.
//!
//! A new node joins in a *seat*, a stable position that the leader opens for it (`seats.rs`). The seat closes if no node
//! takes it in time.
//!
//! # Invariants
//!
//! - An id is never used again, not even for the same host with another data directory.
//! - The leader changes the voters only if those present at a roll call are a majority before and after the change.
//! - A removed node keeps its vote until the membership without it is committed.
//! - The random id of a data directory lives only in its log. So a node that has lost its log is another node.
//! - A node gets a vote only if it has the data, and supports the levels of the cluster.
//! - A seat gets its next id only after its node has been silent for at least 30 s (`host/node/src/tasks/members/seats.rs`).
//! - Only files without a cluster, a vote or an entry are ever removed automatically.

mod next_step;
mod notes;
pub(crate) mod seats;
mod silence;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use quorate_core::entry::Operation;
use quorate_core::records::MembershipPlan;
use quorate_core::result::OperationResult;
pub(crate) use quorate_core::seat::NOBODY;
use quorate_core::seat::RESERVATION_TIME;
use quorate_core::state::Fault;
use quorate_core::{levels, query};
use quorate_raft::membership::{Membership, MembershipChange, MembershipError, Voters};
use quorate_raft::network::acknowledged::Acknowledged;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::types::{Member, NodeId};
use quorate_raft::{NotConfirmed, ProposeError};
use tokio::sync::watch;

use super::leadership;
use super::level_upgrade::{LevelError, check_supported};
use super::roll_call::roll_call;
use crate::context::NodeContext;
use next_step::{Seen, Step, next_step};

/// Pause between two steps.
const PAUSE: Duration = Duration::from_millis(500);

/// The reason why the leader has not changed the members. A later attempt may succeed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum MembersError {
    #[error("the members of the cluster are being changed")]
    Changing,
    #[error("no other node became the leader in time")]
    NoSuccessor,
    #[error("too few voters answer, and have all committed entries")]
    VotersAbsent,
    #[error("cluster.name is {name:?} on the leader")]
    OtherClusterName { name: String },
    #[error("the seat is not open. `quorate cluster seat open {seat}` admits this node")]
    SeatClosed { seat: u64 },
    #[error("node {node} is replaced when it has been silent for {} s", silence.as_secs())]
    SeatOccupied { node: NodeId, silence: Duration },
    #[error(transparent)]
    Levels(#[from] LevelError),
    #[error(transparent)]
    NotConfirmed(#[from] NotConfirmed),
    #[error(transparent)]
    Plan(#[from] ProposeError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(transparent)]
    Fault(#[from] Fault),
}

/// Changes the members of the cluster while this node leads. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Members {
    pub(crate) node: NodeContext,
    /// The addresses that members have announced. They may be newer than those in the membership.
    pub(crate) announced: AnnouncedAddresses,
    /// The part of the log that each member has acknowledged.
    pub(crate) acknowledged: Acknowledged,
    /// The commit index of this leader one [`PAUSE`] ago. A learner that has reached it counts as caught up. `None`
    /// unless this node leads, and has committed an entry in its term.
    pub(crate) committed_earlier: Arc<Mutex<Option<u64>>>,
    /// Finds the members that have stopped answering.
    pub(crate) silence: silence::SilenceTracker,
    /// True while an operator does not want this node to lead.
    pub(crate) is_drained: Arc<watch::Sender<bool>>,
}

impl Members {
    pub(crate) async fn run(self) {
        loop {
            let before_pause = self.node.consensus.status();
            self.node.driver.sleep(PAUSE).await;
            *self.committed_earlier() =
                if before_pause.has_committed { before_pause.committed_index } else { None };
            self.silence.update(&self.node);
            if self.node.consensus.leadership().is_leader
                && let Err(fault) = self.take_step().await
            {
                return self.node.failure.set(fault);
            }
        }
    }

    fn committed_earlier(&self) -> MutexGuard<'_, Option<u64>> {
        self.committed_earlier.lock()
    }

    async fn take_step(&self) -> Result<(), Fault> {
        // A step must follow the newest plan, which needs a ReadIndex. Usually there is nothing to do, so look first
        // without one. After the ReadIndex, choose the step again.
        if self.next_step()?.is_none() || self.node.consensus.read_index().await.is_err() {
            return Ok(());
        }
        let Some((membership, step)) = self.next_step()? else {
            return Ok(());
        };
        tracing::info!("changing the members of the cluster: {step}");
        let taken = match step {
            Step::ChangeMembership(change) => self.change_membership(&membership, change).await,
            Step::ChangePlan(plan) => match self.propose(plan).await {
                // It does no harm if another change came first, because the next step starts from that plan.
                Ok(_) => Ok(()),
                Err(error) => Err(error.into()),
            },
            Step::TransferLeadership(successors) => {
                let ready = leadership::wait_for_successors(&self.node, &successors).await;
                self.transfer_to(&ready).await
            }
        };
        if let Err(reason) = taken {
            tracing::warn!(%reason, "the members were not changed; this will be tried again");
        }
        Ok(())
    }

    /// Changes Raft's membership. New voters must support the cluster's *feature levels*: the versions of replicated
    /// behaviour, which the cluster raises once all its members support a newer one.
    async fn change_membership(
        &self,
        membership: &Membership,
        change: MembershipChange,
    ) -> Result<(), MembersError> {
        debug_assert!(membership.is_committed, "one change of the members follows the other");
        if let MembershipChange::RemoveLearners(nodes) = &change {
            debug_assert!(
                nodes.is_disjoint(&membership.voters.all()),
                "a removed node keeps its vote until the membership without it is committed"
            );
        }
        if let MembershipChange::SetVoters(voters) = &change {
            let mut new_voters = membership.members.clone();
            new_voters
                .retain(|node, _| voters.contains(node) && !membership.voters.contains(*node));
            check_supported(&self.node, &self.announced, &new_voters).await?;
            let old_and_new = Voters::new(vec![membership.voters.newest(), voters.clone()]);
            let are_majority =
                |present: &BTreeSet<NodeId>| old_and_new.is_quorum(|node| present.contains(node));
            if !are_majority(&roll_call(&self.node, are_majority).await) {
                return Err(MembersError::VotersAbsent);
            }
        }
        Ok(self.node.consensus.change_membership(membership, change).await?)
    }

    /// Returns the next step, together with the membership that it is based on.
    fn next_step(&self) -> Result<Option<(Membership, Step)>, Fault> {
        let membership = self.node.consensus.membership();
        // Raft allows only one change of the membership at a time.
        if !membership.is_committed {
            return Ok(None);
        }
        // New addresses come before the plan, except in the middle of a change of the voters (joint consensus).
        let moved = self.moved(&membership);
        if !membership.voters.is_joint() && !moved.is_empty() {
            let step = Step::ChangeMembership(MembershipChange::SetMembers(moved));
            return Ok(Some((membership, step)));
        }
        let view = self.node.state.view();
        let Some(plan) = query::membership_plan(&*view)? else {
            // Write the first plan, with the current members. A cluster at an older feature level cannot store one, so
            // wait until the gateway has raised the level.
            let knows_plan = query::levels(&*view)?.core >= levels::COMMON;
            if !knows_plan {
                return Ok(None);
            }
            let cluster = self.node.local_node.cluster();
            let first_plan = MembershipPlan::first(cluster, membership.members.keys());
            return Ok(Some((membership, Step::ChangePlan(first_plan))));
        };
        // A restored cluster begins with the plan of its origin. Wait until the gateway has replaced that plan.
        if plan.cluster != self.node.local_node.cluster() {
            return Ok(None);
        }
        let step = next_step(&self.seen(&plan, &membership));
        Ok(step.map(|step| (membership, step)))
    }

    /// Returns the members that have announced different addresses from those in the membership.
    fn moved(&self, membership: &Membership) -> BTreeMap<NodeId, Member> {
        let now = self.node.driver.now();
        let mut moved = BTreeMap::new();
        for (node, member) in &membership.members {
            if let Some(announced) = self.announced.recent(*node, member, now)
                && announced != *member
            {
                moved.insert(*node, announced);
            }
        }
        moved
    }

    /// Returns the cluster as this leader sees it.
    pub(crate) fn seen<'a>(
        &self,
        plan: &'a MembershipPlan,
        membership: &'a Membership,
    ) -> Seen<'a> {
        let status = self.node.consensus.status();
        let own = self.node.id();
        let behind = status.replicated.keys().map(|node| (*node, status.missing_entries(*node)));
        // A member has caught up if it has every entry that was committed one pause ago. `replicated` has the last
        // entry of each member. While that commit index is unknown, nobody counts as caught up.
        let target = *self.committed_earlier();
        let caught_up =
            status.replicated.iter().filter(|(_, last)| target.is_some() && **last >= target);
        Seen {
            own,
            caught_up: caught_up.map(|(node, _)| *node).collect(),
            plan,
            voters: &membership.voters,
            members: &membership.members,
            answering: status.answering.iter().copied().chain([own]).collect(),
            silent: self.silence.silent_members(&self.node, self.node.settings.tuning.seat_silence),
            behind: behind.collect(),
            now_us: self.passed_us(),
        }
    }

    /// Returns the known wall clocks of the voters in ascending order. The list is empty unless the clocks of a
    /// majority are known.
    fn clocks_us(&self) -> Vec<u64> {
        let clocks = self.node.consensus.quorum_clocks_us(self.node.driver.wall_us());
        let mut clocks = clocks.unwrap_or_default();
        clocks.sort_unstable();
        clocks
    }

    /// Returns a time that has passed by the wall clocks of most voters: their lower median. Open seats close by this
    /// time, so that one fast clock cannot end them early. Returns 0 if too few clocks are known, and then nothing
    /// expires.
    fn passed_us(&self) -> u64 {
        let clocks = self.clocks_us();
        let lower_median = clocks.len().saturating_sub(1) / 2;
        clocks.get(lower_median).copied().unwrap_or(0)
    }

    /// Returns the time at which a seat closes, if it is opened now. One slow clock does not make
    /// this time earlier.
    pub(crate) fn reservation_expiry_us(&self) -> u64 {
        let clocks = self.clocks_us();
        let upper_median = clocks.len() / 2;
        let median_us = clocks.get(upper_median).copied();
        let start_us = median_us.unwrap_or_else(|| self.node.driver.wall_us());
        start_us + RESERVATION_TIME.as_micros() as u64
    }

    /// Transfers leadership to one of the `successors`, and waits until it leads.
    pub(crate) async fn transfer_to(
        &self,
        successors: &BTreeSet<NodeId>,
    ) -> Result<(), MembersError> {
        let time_max = leadership::transfer_time(&self.node);
        let may_lead = |node| successors.contains(&node);
        if leadership::transfer(&self.node, time_max, may_lead).await {
            Ok(())
        } else {
            Err(MembersError::NoSuccessor)
        }
    }

    /// Proposes a change of the current plan. Returns false if another change came first.
    pub(crate) async fn propose(&self, plan: MembershipPlan) -> Result<bool, ProposeError> {
        debug_assert!(plan.members.keys().all(|id| *id < plan.next_node), "an id is used once");
        let operation = Operation::SetMembershipPlan(plan);
        let applied = self.node.consensus.propose_operation(operation).await?;
        Ok(applied.results.first() == Some(&OperationResult::Done))
    }
}
