//! The module's part in a *split*, which doubles the partitions of a running service.
//!
//! The running partition, the *source*, is divided into two *halves*. One stays in its cluster, and the other moves to
//! a new one. The host builds both from nothing, but it cannot read the data. So it makes three calls:
//!
//! 1. Can this module be split, and which keys does no half need? ([`check`])
//! 2. Which half gets each of these stored entries and timers? ([`sides`])
//! 3. *Adopt* these entries: write them to a half through their collections, so that indexes and totals arise
//!    there. ([`adoption`])
//!
//! The answers follow from the [`Owner`] that the author has declared for each collection: the partition key with which
//! its data goes. Data can instead be *shared*, so that both halves get a copy, or be declared to stay. A *summed* item
//! is a number that each half adds up from its own rows. Commands run meanwhile, so the host brings an entry again
//! whenever it has changed.
//!
//! `host/core/src/split/calls.rs` specifies the bytes of these calls, and `split/note.rs` the *note*, in which the
//! second call tells the third what it has found out about a row.
//!
//! # When a module cannot be split
//!
//! The first call fails in these cases:
//!
//! - The module lacks the feature `strict-keys`, or a collection lacks an owner.
//! - A part of the module changes its meaning on several partitions, and the author has not confirmed that
//!   (`per_partition.rs`). For example, a unique index is then unique only within each partition.
//! - No collection adds to a summed item, or a collection adds to an item that is not summed.
//! - The data has a collection that is neither declared nor dropped.
//! - A table still converts rows or fills an index in the background. The code is then `WORK_PENDING` (`0xffff0013`).
//!
//! # Where the data goes
//!
//! Names that begin with `quorate.` are the library's own records, which `split/parts.rs` explains.
//!
//! No half gets indexes, the bodies of waiting messages, collections that end with their sessions, or the auxiliary
//! records of jobs (the kinds 1 to 6 in `store/job_records.rs`). The same holds for `quorate.totals`,
//! `quorate.duplicates`, `quorate.queue`, `quorate.place`, `quorate.unused` and `quorate.halved`.
//!
//! The half of the owner gets:
//!
//! - A row. Its bytes are stored as they are, and its index entries, totals and amounts of summed items are added.
//!   Unique indexes are not checked, because the order of arrival could show false duplicates. An owner that belongs to
//!   neither half is an error.
//! - A job. It replaces the stored job, and is counted. A running job becomes a waiting one. Its note has its
//!   idempotency key and its stored result, each with a length u32, and empty if absent.
//! - A timer of the author. The host itself copies all timers.
//!
//! Both halves get:
//!
//! - Sequences, shared data, `quorate.tables` and `quorate.moved`, as they are. A shared table builds its indexes.
//! - A summed item. A half that lacks the item stores 0.
//! - The totals of jobs. Both halves take `submitted`, because the id of the next job follows from it. Only the staying
//!   half takes `finished`, so that no finished job counts twice.
//! - The timers of schedules and jobs. A half ignores the timer of a job that it lacks.
//!
//! Only the staying half gets the data that is declared to stay, dropped collections, `quorate.pairs`, `quorate.inbox`,
//! and the library's timers whose key begins with a zero byte. These timers continue work for a session, such as
//! removing its entries after it has ended, and the moving half begins without sessions.

mod adoption;
mod check;
pub(crate) mod forwards;
mod note;
pub(crate) mod owner;
mod parts;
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

/// Answers a call of a split. Both conditions are constants, so only a module that passes them contains the code.
pub(crate) fn answer<M: Module>(cx: &mut Context<'_, M>, call: SplitCall<'_>) -> Result<Vec<u8>> {
    if const { M::__MESSAGING.is_none() } {
        return Err(no_owner("no function of the module has a partition key"));
    }
    if const { !ids::follow_keys::<M>() } {
        return Err(no_owner("the module lacks the feature `strict-keys` of quorate-guest"));
    }
    match call {
        SplitCall::Describe => check::describe::<M>(cx),
        SplitCall::FindOwners { payload } => sides::find::<M>(cx, payload),
        SplitCall::Adopt { payload } => adoption::adopt(cx, payload).map(|()| Vec::new()),
    }
}

/// Returns the error for any reason why the module or its data cannot be split.
pub(crate) fn no_owner(text: impl Into<String>) -> Error {
    Error::reserved(Error::NO_OWNER, text)
}
