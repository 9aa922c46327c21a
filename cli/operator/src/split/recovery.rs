//! Ends the pause of a doubling, or undoes the doubling. A *doubling* is one split of every partition, and its *pause*
//! is the time in which commands wait.
//!
//! Partition 1 decides the outcome. Once it has switched to the new partitions, all clusters must switch. Until then,
//! they can all go on with the old partitions. So only partition 1 has to answer, and another cluster that is down does
//! not prolong the pause of the rest. A [`Member`] here is a whole cluster, not a node.
//!
//! This file also waits for the clusters to delete the data that a doubling has left ([`tidy_up`]).

use std::time::Duration;

use futures::future::{join_all, try_join_all};
use quorate_core::split::SplitAction;
use quorate_core::split::moves::{Goal, Next};
use tokio::time::{Instant, sleep};

use super::clusters::{Clusters, Doubling, check_answered};
use super::member::Member;
use super::{refused, unfinished};
use crate::{Progress, Result};

/// In each round, the clusters get their next *moves*: operations of the split, such as a cancellation. Thawing or
/// undoing needs at most three rounds. The limit is higher, because a move has no effect if it was chosen from an
/// outdated status.
const ROUNDS_MAX: usize = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A cluster *tidies* when it deletes the data that a split has left. It is stuck after this time without progress.
const TIDYING_STALL_MAX: Duration = Duration::from_secs(60);

/// Lets commands run again. If partition 1 has switched, all clusters switch. Otherwise the sources thaw.
///
/// # Errors
/// If commands may still wait.
pub(super) async fn release(clusters: &mut Clusters, doubling: Doubling) -> Result<()> {
    pursue(clusters, doubling, Goal::Thaw).await?;
    // The clusters in service are the sources, and after the switch also the targets.
    check_answered(clusters.in_service(doubling))?;
    // A split is *open* at a cluster until it has switched or was cancelled there.
    let unswitched =
        clusters.in_service(doubling).iter().find(|member| member.is_open(doubling.id));
    if clusters.has_switched(doubling)
        && let Some(member) = unswitched
    {
        return Err(
            member.name_error(unfinished("the cluster cannot switch, although partition 1 has"))
        );
    }
    if clusters.holds_commands(doubling) {
        return Err(unfinished("a partition is still frozen"));
    }
    Ok(())
}

/// Cancels the doubling at all clusters. They delete their copies in the background.
pub(super) async fn undo(clusters: &mut Clusters, doubling: Doubling) -> Result<()> {
    pursue(clusters, doubling, Goal::Undo).await?;
    if clusters.has_switched(doubling) {
        return Err(refused("it is too late to undo, because partition 1 has switched"));
    }
    // The list begins with the sources and targets of this doubling. Any further clusters take no part in it.
    let members = &clusters.members[..doubling.cluster_count()];
    check_answered(members)?;
    match members.iter().find(|member| member.is_open(doubling.id)) {
        Some(member) => Err(member.name_error(unfinished("the split is not cancelled yet"))),
        None => Ok(()),
    }
}

/// Makes the moves towards `goal` at each cluster that answers. Fails only if partition 1 does not answer.
async fn pursue(clusters: &mut Clusters, doubling: Doubling, goal: Goal) -> Result<()> {
    // Reading a cluster that is down takes the whole timeout, and commands may be waiting. So first act on the last
    // known statuses, and only then read them again. Clearing the failures gives each cluster another chance.
    for member in &mut clusters.members {
        member.failure = None;
    }
    make_possible_moves(clusters, doubling, goal).await?;
    clusters.read_where_possible(doubling.cluster_count()).await;
    make_possible_moves(clusters, doubling, goal).await
}

async fn make_possible_moves(
    clusters: &mut Clusters,
    doubling: Doubling,
    goal: Goal,
) -> Result<()> {
    // Thawing and undoing copy no keys, so any value will do.
    let keys_per_step = 1;
    for _ in 0..ROUNDS_MAX {
        clusters.first().check_answered()?;
        let Next::Moves(moves) = clusters.next(doubling, goal, keys_per_step) else { break };
        // The results can be ignored: a cluster that fails has its error in `failure`, and gets no further move.
        clusters.make_moves(doubling, &moves).await;
    }
    clusters.first().check_answered()
}

/// Completes an interrupted undo at the first `count` clusters. Then waits until they have deleted what earlier
/// doublings have left.
pub(super) async fn tidy_up(
    clusters: &mut Clusters,
    count: usize,
    progress: &dyn Progress,
) -> Result<()> {
    clusters.read_where_possible(count).await;
    let (first, others) = clusters.members[..count].split_at_mut(1);
    let first = &first[0];
    first.check_answered()?;
    join_all(others.iter_mut().map(|member| cancel_stray_split(member, first))).await;
    check_answered(others)?;

    progress.begin(0, "deleting the data that is no longer needed");
    try_join_all(clusters.members[..count].iter_mut().map(wait_until_tidy)).await?;
    progress.end();
    Ok(())
}

/// Cancels the open split of `member` if partition 1 (`first`) has cancelled it. An error is left in `member.failure`.
///
/// `first` must have been read after `member`, as `read_where_possible` does. Otherwise a split that has just begun
/// would look cancelled.
async fn cancel_stray_split(member: &mut Member, first: &Member) {
    let Some(id) = member.open_record().map(|record| record.plan.id) else { return };
    // The split began at partition 1. So if that no longer takes part, the split was cancelled there.
    if member.failure.is_none() && !first.takes_part_in(id) {
        let _ = member.propose(id, SplitAction::Cancel).await;
    }
}

async fn wait_until_tidy(member: &mut Member) -> Result<()> {
    let mut changed_at = Instant::now();
    while member.is_tidying() {
        let before = member.status.split.clone();
        sleep(POLL_INTERVAL).await;
        member.read().await?;
        if member.status.split != before {
            changed_at = Instant::now();
        } else if changed_at.elapsed() > TIDYING_STALL_MAX {
            let text =
                "commands run, but the cluster does not delete the data that it no longer needs";
            return Err(member.name_error(unfinished(text)));
        }
    }
    Ok(())
}
