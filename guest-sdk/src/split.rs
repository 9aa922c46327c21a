//! The module's part in a *split*, which doubles the partitions of a running service.
//!
//! Suppose that a partition of a shop has the orders of Ann and Bob. A split divides it into two *halves*: Ann's orders
//! stay in this cluster, and Bob's move to a new one. The author has declared that the customer is the [`Owner`] of an
//! order, so the hash of the customer selects the half. The host builds both halves from nothing, but it cannot decode
//! an order. So it makes three calls, whose bytes `host/core/src/split/calls.rs` specifies:
//!
//! 1. Can this module be split, and which keys does no half need? ([`check`])
//! 2. Which half gets each of these stored entries and timers? ([`sides`])
//! 3. *Adopt* these entries: write them to a half through their collections, so that indexes and totals arise
//!    there. ([`adoption`])
//!
//! Commands run meanwhile, so the host sends an entry again whenever it has changed.
//!
//! # Where the data goes
//!
//! These rules hold for Rust and TypeScript. Only the half of the owner, such as Bob's, gets:
//!
//! - His rows, with their bytes unchanged. The split fails if an owner's hash selects neither half.
//! - His jobs, which it adds to its queue's counters. A running job becomes a waiting one. A job's idempotency key and
//!   its stored result travel with it, each after its length as a u32, which is 0 if the job has none.
//! - His timers. The module only chooses the half, and the host copies the timer.
//!
//! A row or job that is sent again replaces its earlier copy. Rows arrive in any order, so an old copy may collide with
//! a newer row in a unique index. The half tolerates this while it is being built.
//!
//! Both halves get:
//!
//! - Data that the author has declared as *shared*, such as a price list. Each half builds the indexes itself.
//! - Each *summed item*: a single stored number, such as the revenue of all orders. It begins at 0 in each half, and
//!   the rows of that half add to it.
//! - The counters for ids (`Sequence`), unchanged.
//! - The counters of each job queue. Both halves take the number of submitted jobs, because the next id follows from
//!   it. Only the staying half takes the number of finished jobs, so that none counts twice.
//! - The timers of schedules and jobs. A half ignores the timer of a job that it lacks.
//!
//! Only the staying half gets:
//!
//! - Feeds, data that the author has declared to stay, and *dropped* collections, which the module no longer uses.
//! - The library's timers whose key begins with a zero byte. They continue work for a session, such as removing its
//!   entries after it has ended, and the moving half begins without sessions.
//!
//! No half gets a copy of indexes, of the bodies of waiting messages, or of collections whose entries end with their
//! sessions. Of a job queue, only the jobs and counters are sent, and not its other records, such as its workers.
//! `split/parts.rs` says which half gets each of the library's own records, which are named `quorate.*`.
//!
//! # When a module cannot be split
//!
//! The first call fails in these cases:
//!
//! - The module lacks the feature `strict-keys`, which keeps a new id in the partition of the call that creates it.
//! - A collection lacks an owner.
//! - A part of the module changes its meaning on several partitions, and the author has not allowed that in
//!   `per_partition(..)`. For example, a unique index is then unique only within each partition.
//! - No collection adds to a summed item, or a collection adds to an item that is not summed.
//! - The data has a collection that is neither declared nor dropped.
//! - A table still converts rows or fills an index in the background. The code is then `WORK_PENDING` (`0xffff0013`).

mod adoption;
mod check;
pub(crate) mod chosen_numbers;
pub(crate) mod forwards;
mod mistaken_ids;
mod note;
pub(crate) mod owner;
mod parts;
pub(crate) mod placement;
mod sides;
mod sums;

pub use owner::Owner;

use crate::context::Context;
use crate::error::{Error, Result};
use crate::ids;
use crate::module::Module;
use crate::wire::SplitCall;

/// The message of a panic for an input that cannot be decoded.
const AS_IN_ABI: &str = "the host encodes the calls of a split as the ABI says";

/// Answers a call of a split.
pub(crate) fn answer<M: Module>(cx: &mut Context<'_, M>, call: SplitCall<'_>) -> Result<Vec<u8>> {
    // Both conditions are constants, so the compiler leaves the code for splits out of a module that fails one.
    // The first one holds for a module without partition keys or messages.
    if const { M::__MESSAGING.is_none() } {
        return Err(cannot_split("no function of the module has a partition key"));
    }
    if const { !ids::follow_keys::<M>() } {
        return Err(cannot_split("the module lacks the feature `strict-keys` of quorate-guest"));
    }
    match call {
        SplitCall::Describe => check::describe::<M>(cx),
        SplitCall::FindOwners { payload } => sides::find::<M>(cx, payload),
        SplitCall::Adopt { payload } => adoption::adopt(cx, payload).map(|()| Vec::new()),
    }
}

/// Returns the error for any reason why the module or its data cannot be split.
pub(crate) fn cannot_split(text: impl Into<String>) -> Error {
    Error::reserved(Error::NO_OWNER, text)
}
