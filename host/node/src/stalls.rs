//! Judges a node by its progress. Heartbeats only show contact, and go on while a thread, a file or a link is stuck.
//!
//! A node is *stalled* if work waits at one of its parts, and that part has not moved for a while. There is one rule
//! for all parts: **a stalled leader gives way if a majority of the other voters says that it would do better.** If
//! commands wait, these voters must be much quicker. A costly command or a slow disk on all nodes delays them just as
//! long, so it starts no election. If no command waits, they must be able to elect a successor at once.
//!
//! A leader that no majority answers cannot tell whose fault that is. It falls silent until one does, because the
//! others may still hear its heartbeats, and would elect no successor. That does not count as giving way.
//!
//! A node that compiles a module or receives a snapshot reports that [`Activity`] instead, until it has not moved for
//! much longer. Its clients wait all the same. So the rule above acts on a *holdup*: a stall, or an activity that has
//! not moved for as long.
//!
//! - `parts.rs` lists the parts, and reads their counters.
//! - `large_packets.rs` is the task that looks at the one part without a counter: the network towards the leader.
//! - `rule.rs` has the rule, without I/O.
//! - `watch.rs` is the task that measures the waits, and keeps an ill node out of elections.
//! - `give_way.rs` is the task that asks the other voters, and lets them elect a new leader.
//!
//! # Invariants
//!
//! - The tasks only read memory and call other nodes, so no stalled file or thread can hold them up.
//! - Waits are counted in rounds of the watch. The time for which the whole process is paused does not count.
//! - Only an answer counts against a leader. The silence of a voter never does.
//! - A stall never ends a node, because its data is not in doubt, and the part may move again.

mod give_way;
mod large_packets;
mod parts;
mod rule;
mod voters;
mod watch;

use std::sync::atomic::AtomicBool;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_raft::network::giving_way::Fitness;
use quorate_runtime::drive::Instant;
use tokio::sync::watch::Sender;

use crate::context::NodeContext;
pub(crate) use give_way::give_way_when_stalled;
pub(crate) use large_packets::probe_large_packets;
pub(crate) use parts::Activity;
pub(crate) use rule::Stall;
pub(crate) use watch::watch_progress;

/// A node avoids leading for this long after it has given way. As a follower, it cannot tell whether the links that
/// have stalled it are repaired.
const AVOIDANCE_TIME: Duration = Duration::from_secs(600);

/// The findings of the tasks, for the rest of the node.
#[derive(Debug, Default)]
pub(crate) struct Stalls {
    current: Mutex<Option<Stall>>,
    holdup: Mutex<Option<Stall>>,
    /// The stall because of which this node has last given way, and the time of that.
    gave_way: Mutex<Option<(Stall, Instant)>>,
    /// This leader gets only the small packets of most other voters.
    misses_large_packets: AtomicBool,
    pub(crate) fitness: Sender<Fitness>,
}

impl Stalls {
    pub(crate) fn current(&self) -> Option<Stall> {
        *self.current.lock()
    }

    /// Returns the stall, or an activity that has not moved for as long.
    pub(crate) fn holdup(&self) -> Option<Stall> {
        *self.holdup.lock()
    }

    /// Returns the stall because of which this node has given way, as long as it avoids leading for that reason.
    pub(crate) fn gave_way(&self, now: Instant) -> Option<Stall> {
        let (stall, at) = (*self.gave_way.lock())?;
        if now < at + AVOIDANCE_TIME { Some(stall) } else { None }
    }

    /// Lets a node that has given way lead again, unless it is still stalled.
    pub(crate) fn forget_giving_way(&self) {
        *self.gave_way.lock() = None;
    }
}

/// Returns the activity of this node right now, unless it has become a stall.
pub(crate) fn activity(node: &NodeContext) -> Option<Activity> {
    let stalled_part = node.stalls.current().map(|stall| stall.part);
    Activity::of(&node.apply_status).filter(|activity| stalled_part != Some(activity.part()))
}
