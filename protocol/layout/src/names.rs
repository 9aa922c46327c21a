//! The reserved names of collections, timers and capabilities.

/// Begins each reserved name of a collection, function or capability.
pub const RESERVED_PREFIX: &str = "quorate.";

// Collections.

/// Has the [`Place`](crate::place::Place) of the cluster.
pub const PLACE: &str = "quorate.place";
/// Exists while a cluster without a place is unused, and so may still take any place.
pub const UNUSED: &str = "quorate.unused";
/// Exists in each partition that a split has produced. The host stores it.
pub const HALVED: &str = "quorate.halved";
/// Leads from the id of a row to the partition to which a split has moved that row.
pub const MOVED: &str = "quorate.moved";
/// Has a sender's [`Pair`](crate::messages::Pair) for each receiver.
pub const PAIRS: &str = "quorate.pairs";
/// Has the waiting messages, each as a [`Queued`](crate::pairs::Queued).
pub const QUEUE: &str = "quorate.queue";
/// Has a receiver's [`Receipt`](crate::messages::Receipt) for each sender.
pub const INBOX: &str = "quorate.inbox";
/// Has the [`TableRecord`](crate::tables::TableRecord) of each table with row versions or background work.
pub const TABLES: &str = "quorate.tables";
/// Has the counts and sums of indexes.
pub const TOTALS: &str = "quorate.totals";
/// Notes the values that several rows have in a staged unique index.
pub const DUPLICATES: &str = "quorate.duplicates";
/// Has the ends of each feed, and finds its events by their keys.
pub const FEEDS: &str = "quorate.feeds";
/// Takes the place of a table's name in the description of the indexes, where the host calls an index valid.
pub const VALID_INDEX: &str = "quorate.valid";

// Prefixes of the keys of timers. The key of an author's timer never begins with a zero byte.

/// Converts rows and fills indexes. The name of the table follows. The leader runs one such timer at a time, and none
/// if a disk is almost full.
pub const BACKGROUND_TIMER: &[u8] = b"\0background\0";
/// Compares the indexes of a table with its rows. Only the libraries up to 0.1.4 set this timer.
pub const REPAIR_TIMER: &[u8] = b"\0repair\0";
/// Gives a worker more jobs. The collection and the session follow.
pub const ASSIGN_TIMER: &[u8] = b"\0assign\0";
/// Removes the remaining entries of an ended session.
pub const SESSION_END_TIMER: &[u8] = b"\0session-end\0";
/// Trims the old events of a feed. The name of the feed follows.
pub const TRIM_TIMER: &[u8] = b"\0trim\0";
/// Runs a schedule. Its name, a space and the due minute follow.
pub const SCHEDULE_PREFIX: &str = "quorate:schedule ";

// Capabilities of sessions.

/// The name of the client that created the session, if it has proven its identity. Only a node sets this.
pub const CLIENT_CAPABILITY: &str = "quorate.client";
/// The [`ExpectedPlace`](crate::place::ExpectedPlace). A cluster with a different place refuses the session.
pub const PLACE_CAPABILITY: &str = "quorate.place";
/// Marks a worker, and names the typed jobs that it takes.
pub const WORKER_CAPABILITY: &str = "work-on";
/// The number of jobs that a worker takes at a time.
pub const SLOTS_CAPABILITY: &str = "work-slots";
/// Marks a worker that confirms each job before it begins. Any value counts.
pub const CONFIRMS_CAPABILITY: &str = "work-confirms";

// Keys that have no value.

/// A live query reads this key to tell the node that its answer depends on the time.
pub const TIME_KEY: &[u8] = b"quorate.time\0";
/// A rule reads this key to make its later reads see the state before the step (sim/src/machine/rules.rs).
pub const BEFORE_STEP_KEY: &[u8] = b"quorate.before\0";
/// The same for the state after the step.
pub const AFTER_STEP_KEY: &[u8] = b"quorate.after\0";
