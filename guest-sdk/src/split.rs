//! The module's part in a *split*, which doubles the partitions of a running service (docs/internals/module-abi.md,
//! "Splits").
//!
//! The running partition, the *source*, is divided into two *halves*. One stays in its cluster, and the other moves to
//! a new one. The host builds both from nothing, but it cannot read the data. So it makes three calls:
//!
//! 1. Can this module be split, and which keys does no half need? ([`check`])
//! 2. Which half gets each of these stored entries and timers? ([`sides`])
//! 3. *Adopt* these entries: write them to a half through their collections, so that indexes and totals arise
//!    there. ([`adoption`])
//!
//! The answers follow from the [`Owner`] that the author has declared for each collection. Commands run meanwhile, so
//! the host brings an entry again whenever it has changed.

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

const AS_IN_ABI: &str = "the host encodes the calls of a split as the ABI says";

/// Answers a call of a split. Only a module with strict keys contains the code for that.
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

pub(crate) fn no_owner(text: impl Into<String>) -> Error {
    Error::reserved(Error::NO_OWNER, text)
}
