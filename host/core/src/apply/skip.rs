//! Operations that an operator has skipped, because nodes panic when they apply them.
//!
//! Usually only the module is skipped. Its calls then end with the trap `skipped`, and `core` still
//! records the operation: the client gets this trap as the response, and does not send the command
//! again. If `core` itself panics, the whole operation must be skipped.
//!
//! A skip cannot be a log entry: it would come after the operation that panics, so no node would reach it. Instead, the
//! operator gives the same skips to every node.

use std::any::Any;

use super::hash::EntryHash;
use crate::module::Trap;
use crate::records::NotActivated;
use crate::result::Response;
use crate::state::{Fault, Poison};

/// An operation to skip.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Skip {
    /// Position of the operation in its entry, from 0.
    pub position: u32,
    pub scope: SkipScope,
}

/// Part of an operation that is skipped.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[repr(u8)]
pub enum SkipScope {
    /// Calls of the module.
    Module = 1,
    /// The whole operation. If it is a command, its request id stays unused, and the session cannot
    /// send other commands.
    Operation = 2,
}

impl SkipScope {
    pub fn from_code(code: u8) -> Option<Self> {
        [Self::Module, Self::Operation].into_iter().find(|scope| *scope as u8 == code)
    }
}

pub(super) fn scope(skips: &[Skip], position: u32) -> Option<SkipScope> {
    skips.iter().find(|skip| skip.position == position).map(|skip| skip.scope)
}

/// Checks that the skips are in order, and that the entry has these operations.
pub(super) fn check(skips: &[Skip], index: u64, operations: usize) -> Result<(), Fault> {
    let outside = |skip: &&Skip| skip.position as usize >= operations;
    if let Some(Skip { position, .. }) = skips.iter().find(outside) {
        return Err(Fault::new(format!(
            "cannot skip {index}:{position}: the entry has {operations} operations"
        )));
    }
    if !skips.is_sorted_by(|a, b| a.position < b.position) {
        let text = format!("cannot skip operations of entry {index}: they are not in order");
        return Err(Fault::new(text));
    }
    Ok(())
}

/// Returns the failure of an operation that needs the module, such as an activation, if the module is skipped.
pub(super) fn not_activated() -> NotActivated {
    NotActivated::Failed(Response::Trapped(Trap::Skipped))
}

/// Adds the skips to the *rolling hash*, which each node computes over all applied entries. Nodes compare this hash, so
/// they notice if they were given different skips.
pub(super) fn hash(skips: &[Skip], entry: &mut EntryHash) {
    for skip in skips {
        entry.bytes(b"skip");
        entry.bytes(&skip.position.to_be_bytes());
        entry.bytes(&[skip.scope as u8]);
    }
}

/// Turns a caught panic into the fault that stops the node. `poison` names the operation, so that an operator can skip
/// it.
pub(super) fn fault_of_panic(poison: Poison, panic: &(dyn Any + Send)) -> Fault {
    let text = panic.downcast_ref::<&str>().copied();
    let text = text.or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    let text = text.unwrap_or("no text");
    fault_at(poison, &format!("panicked: {text}"))
}

/// Returns a fault that names the operation. `ending` completes its message, as in `panicked: no text`.
pub(super) fn fault_at(poison: Poison, ending: &str) -> Fault {
    let message = format!("applying {poison} (entry:operation) {ending}");
    Fault { poison: Some(poison), ..Fault::of_operation(message) }
}
