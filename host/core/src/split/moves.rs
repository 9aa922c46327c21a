//! The order of the operations of a split. This file has no I/O: the CLI and the simulator read the status of each
//! cluster, ask [`next_moves`] what to do, do it, and read again. Before this loop, they start the split: each
//! running cluster becomes a *source*, and gets a new, empty cluster as its *target*.
//!
//! A *step* copies some keys of a source. Those for its target go into a *parcel*, which is then carried there.
//!
//! To finish a split, all sources *freeze*: their commands wait while the last changes are copied. Each freeze is a
//! numbered *attempt*. It ends with the *switch* to the new partitions, or with a *thaw*, which resumes commands.
//!
//! Either all clusters switch, or none does. As in a two-phase commit, one cluster decides. This is the source of
//! partition 1, the *first source*:
//!
//! - It switches only when all clusters are ready in its attempt. The others switch only after it.
//! - It is also the first to abandon an attempt, whether by a new attempt, a thaw or a cancellation. After that it can
//!   no longer switch in the old attempt, so it is safe for the others to abandon that attempt too.
//!
//! A status may be out of date, and several operators may work at once. That is harmless, because each action names the
//! attempt or the parcel that it expects. A parcel is named by its hash, the *digest*.

use super::{Phase, Role, Split, SplitAction, SplitId, SplitStatus};

/// The two clusters into which one partition is split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Halves {
    pub source: SplitStatus,
    pub target: SplitStatus,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Goal {
    /// Copy until at most one step is left at each source. Commands do not wait.
    CatchUp,
    /// Switch all clusters. A source that is frozen for this thaws by itself after `milliseconds`.
    Finish { milliseconds: u32 },
    /// Let commands run again, and keep what has been copied.
    Thaw,
    /// Cancel the split.
    Undo,
}

/// An action for the caller. `half` selects a source together with its target: it is an index into the list of
/// [`Halves`], so 0 stands for partition 1 and its target. `role` then selects one of these two clusters.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Move {
    Propose {
        half: usize,
        role: Role,
        action: SplitAction,
    },
    /// Read the source's parcel, and let the target take it.
    Carry {
        half: usize,
    },
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Next {
    /// At least one move. They are independent of each other.
    Moves(Vec<Move>),
    /// All sources are frozen, and the relay has to carry their last messages.
    WaitForMessages,
    /// The goal is reached. If the first source has switched, this means that all clusters have.
    Reached,
    /// A source has thawed, because the deadline of the attempt has passed.
    Expired,
    /// The split cannot be undone, because the first source has switched.
    TooLate,
    /// A cluster does not have the split, or discards it. The clusters are not read at the same instant, so believe
    /// this only after reading the same statuses twice.
    Lost,
    /// A source and its target do not fit together. Believe this only after reading the same statuses twice.
    Diverged { half: usize },
}

/// Returns the next thing to do for the split `id`. `halves` is in the order of the partitions. `keys` is the number of
/// keys that one step may copy.
pub fn next_moves(id: SplitId, halves: &[Halves], goal: Goal, keys: u32) -> Next {
    let Some(first) = halves.first() else { return Next::Lost };
    // A cluster lists a split in `past` once it has switched.
    if let Some(switched) = first.source.past.iter().find(|past| past.plan.id == id) {
        if goal == Goal::Undo {
            return Next::TooLate;
        }
        return switch_the_others(id, halves, switched.attempt);
    }
    if goal == Goal::Undo {
        return undo(id, halves);
    }
    if goal == Goal::Thaw {
        return thaw(id, halves);
    }
    let Some(pairs) = running_pairs(id, halves) else { return Next::Lost };
    if let Some(next) = carry_parcels(&pairs) {
        return next;
    }
    match goal {
        Goal::Finish { milliseconds } => finish(&pairs, milliseconds, keys),
        _ => catch_up(&pairs, keys),
    }
}

/// The index of partition 1 in the list of [`Halves`].
const FIRST: usize = 0;

fn propose(half: usize, role: Role, action: SplitAction) -> Move {
    Move::Propose { half, role, action }
}

fn at_first_source(action: SplitAction) -> Next {
    Next::Moves(vec![propose(FIRST, Role::Source, action)])
}

fn moves_or_reached(moves: Vec<Move>) -> Next {
    if moves.is_empty() { Next::Reached } else { Next::Moves(moves) }
}

/// Returns the cluster's split if it has this id, and has been neither switched nor cancelled.
fn running(status: &SplitStatus, id: SplitId) -> Option<&Split> {
    status.of_split(id).filter(|split| !split.is_tidying())
}

/// Returns a move for each cluster with this split for which `action_for` has an action.
fn at_all_clusters(
    id: SplitId,
    halves: &[Halves],
    action_for: impl Fn(&Split) -> Option<SplitAction>,
) -> Vec<Move> {
    let mut moves = Vec::new();
    for (half, Halves { source, target }) in halves.iter().enumerate() {
        for split in [source, target].into_iter().filter_map(|status| running(status, id)) {
            moves.extend(action_for(split).map(|action| propose(half, split.role, action)));
        }
    }
    moves
}

/// Switches the remaining clusters, once the first source has switched in `attempt`.
///
/// A target switches only after its source. Otherwise it could change keys for which the source still answers queries.
///
/// A cluster that was restored from a backup may be ready in an earlier attempt. It must not switch, because it lacks
/// the commands that have run between the two attempts.
fn switch_the_others(id: SplitId, halves: &[Halves], attempt: u32) -> Next {
    let mut moves = Vec::new();
    let mut problem = None;
    for (half, Halves { source, target }) in halves.iter().enumerate() {
        let status = if source.has_switched(id) { target } else { source };
        if status.has_switched(id) {
            continue;
        }
        match running(status, id) {
            Some(split) if split.phase == Phase::Ready && split.attempt == attempt => {
                moves.push(propose(half, split.role, SplitAction::Switch { attempt }));
            }
            Some(_) => problem = Some(Next::Diverged { half }),
            None => problem = Some(Next::Lost),
        }
    }
    // A cluster that cannot switch must not keep the commands of the others waiting.
    match problem {
        Some(problem) if moves.is_empty() => problem,
        _ => moves_or_reached(moves),
    }
}

/// Cancels the split at the first source, and then at all other clusters.
fn undo(id: SplitId, halves: &[Halves]) -> Next {
    if running(&halves[FIRST].source, id).is_some() {
        return at_first_source(SplitAction::Cancel);
    }
    moves_or_reached(at_all_clusters(id, halves, |_| Some(SplitAction::Cancel)))
}

/// Thaws the first source, and then each cluster that is still in the same attempt or an older one.
///
/// A cluster that no longer has the split is skipped, because the commands of the others must not keep waiting.
fn thaw(id: SplitId, halves: &[Halves]) -> Next {
    let Some(first) = running(&halves[FIRST].source, id) else { return Next::Lost };
    if first.is_in_attempt() {
        return at_first_source(SplitAction::Thaw { attempt: first.attempt });
    }
    moves_or_reached(at_all_clusters(id, halves, |split| {
        let is_given_up = split.is_in_attempt() && split.attempt <= first.attempt;
        if is_given_up { Some(SplitAction::Thaw { attempt: split.attempt }) } else { None }
    }))
}

/// A source and its target, while both have the split.
struct Pair<'a> {
    half: usize,
    source: &'a Split,
    target: &'a Split,
    source_status: &'a SplitStatus,
}

impl Pair<'_> {
    fn at_source(&self, action: SplitAction) -> Move {
        propose(self.half, Role::Source, action)
    }

    /// Lets the source make its next parcel. `carried` shows the source that the target has taken the previous one.
    fn step(&self, keys: u32) -> Move {
        self.at_source(SplitAction::Step { carried: self.target.digest, keys })
    }

    fn is_ready(&self, attempt: u32) -> bool {
        let is_ready = |split: &Split| split.phase == Phase::Ready && split.attempt == attempt;
        is_ready(self.source) && is_ready(self.target)
    }
}

/// Returns `None` if the split is not running in one of the clusters.
fn running_pairs(id: SplitId, halves: &[Halves]) -> Option<Vec<Pair<'_>>> {
    let mut pairs = Vec::new();
    for (half, Halves { source, target }) in halves.iter().enumerate() {
        pairs.push(Pair {
            half,
            source: running(source, id)?,
            target: running(target, id)?,
            source_status: source,
        });
    }
    Some(pairs)
}

/// Returns a move for each pair that needs it, or `None` if no pair does.
fn moves_where(
    pairs: &[Pair<'_>],
    is_needed: impl Fn(&Pair<'_>) -> bool,
    move_for: impl Fn(&Pair<'_>) -> Move,
) -> Option<Next> {
    let moves: Vec<Move> = pairs.iter().filter(|pair| is_needed(pair)).map(move_for).collect();
    if moves.is_empty() { None } else { Some(Next::Moves(moves)) }
}

/// Carries a parcel to each target that lacks one. Returns `None` if no target does.
///
/// A source makes its next parcel only after the target has taken the last one. So a target is at most one behind.
fn carry_parcels(pairs: &[Pair<'_>]) -> Option<Next> {
    let is_behind = |pair: &Pair<'_>| pair.target.parcels + 1 == pair.source.parcels;
    for pair in pairs {
        if pair.target.digest != pair.source.digest && !is_behind(pair) {
            return Some(Next::Diverged { half: pair.half });
        }
    }
    moves_where(pairs, is_behind, |pair| Move::Carry { half: pair.half })
}

/// Copies until each source has completed its *pass*, the initial copy of all keys, and one more step can take the keys
/// that have changed since.
fn catch_up(pairs: &[Pair<'_>], keys: u32) -> Next {
    let has_much_left =
        |pair: &Pair<'_>| !pair.source.is_pass_complete || pair.source_status.changed_keys > keys;
    moves_where(pairs, has_much_left, |pair| pair.step(keys)).unwrap_or(Next::Reached)
}

/// Returns the moves of the first stage that is not complete. A stage returns `None` once all clusters have passed it.
/// The first stage completes the initial copy of all keys, before any command has to wait.
fn finish(pairs: &[Pair<'_>], milliseconds: u32, keys: u32) -> Next {
    let attempt = pairs[FIRST].source.attempt;
    moves_where(pairs, |pair| !pair.source.is_pass_complete, |pair| pair.step(keys))
        .or_else(|| freeze(pairs, milliseconds))
        .or_else(|| wait_for_messages(pairs, milliseconds))
        .or_else(|| seal(pairs, attempt))
        .or_else(|| copy_last_changes(pairs, keys))
        .or_else(|| make_sources_ready(pairs, attempt))
        .or_else(|| make_targets_ready(pairs, attempt))
        .unwrap_or_else(|| switch_first_source(pairs, attempt))
}

fn begin_attempt(pairs: &[Pair<'_>], milliseconds: u32) -> Next {
    let attempt = pairs[FIRST].source.attempt.saturating_add(1);
    at_first_source(SplitAction::Freeze { attempt, milliseconds })
}

/// Freezes the first source in a new attempt, and then the other sources in the same attempt.
fn freeze(pairs: &[Pair<'_>], milliseconds: u32) -> Option<Next> {
    let first = pairs[FIRST].source;
    if first.phase == Phase::Copying {
        return Some(begin_attempt(pairs, milliseconds));
    }
    let attempt = first.attempt;
    let join = |pair: &Pair<'_>| pair.at_source(SplitAction::Freeze { attempt, milliseconds });
    if let Some(next) = moves_where(pairs, |pair| pair.source.attempt < attempt, join) {
        return Some(next);
    }
    // The first source begins every attempt, so no other source can have a later one.
    if let Some(ahead) = pairs.iter().find(|pair| pair.source.attempt > attempt) {
        return Some(Next::Diverged { half: ahead.half });
    }
    // All sources have joined this attempt. So one that is copying again has thawed since.
    let has_thawed = pairs.iter().any(|pair| pair.source.phase == Phase::Copying);
    if has_thawed { Some(Next::Expired) } else { None }
}

/// Waits until the relay, the process that delivers messages between clusters, has emptied the queues of all sources.
fn wait_for_messages(pairs: &[Pair<'_>], milliseconds: u32) -> Option<Next> {
    if !pairs.iter().any(|pair| pair.source_status.has_waiting_messages) {
        return None;
    }
    if pairs.iter().all(|pair| pair.source.phase == Phase::Frozen) {
        return Some(Next::WaitForMessages);
    }
    // Some source is sealed already, and so refuses the relay's commands. A new attempt takes it back to `Frozen`.
    Some(begin_attempt(pairs, milliseconds))
}

/// Closes the sources to the relay, and ends their sessions. One `Seal` ends only some sessions, so it is repeated.
fn seal(pairs: &[Pair<'_>], attempt: u32) -> Option<Next> {
    let is_open =
        |pair: &Pair<'_>| pair.source.phase == Phase::Frozen || pair.source_status.sessions > 0;
    moves_where(pairs, is_open, |pair| pair.at_source(SplitAction::Seal { attempt }))
}

fn copy_last_changes(pairs: &[Pair<'_>], keys: u32) -> Option<Next> {
    moves_where(pairs, |pair| pair.source_status.changed_keys > 0, |pair| pair.step(keys))
}

fn make_sources_ready(pairs: &[Pair<'_>], attempt: u32) -> Option<Next> {
    let confirm = |pair: &Pair<'_>| {
        pair.at_source(SplitAction::Ready { attempt, carried: pair.target.digest })
    };
    moves_where(pairs, |pair| pair.source.phase == Phase::Sealed, confirm)
}

/// A target is never frozen. It gets the number of the attempt only when it becomes ready.
fn make_targets_ready(pairs: &[Pair<'_>], attempt: u32) -> Option<Next> {
    let confirm = |pair: &Pair<'_>| {
        let ready = SplitAction::Ready { attempt, carried: pair.source.digest };
        propose(pair.half, Role::Target, ready)
    };
    moves_where(pairs, |pair| pair.target.attempt < attempt, confirm)
}

fn switch_first_source(pairs: &[Pair<'_>], attempt: u32) -> Next {
    match pairs.iter().find(|pair| !pair.is_ready(attempt)) {
        Some(pair) => Next::Diverged { half: pair.half },
        None => at_first_source(SplitAction::Switch { attempt }),
    }
}
