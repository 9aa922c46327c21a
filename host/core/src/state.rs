//! Read access to the replicated state ([`StateView`]), and the error that stops a node ([`Fault`]).

use std::fmt;
use std::sync::Arc;

use crate::idempotency::KeyFilters;

/// A value of the replicated state. Cheap to clone.
pub type Value = Arc<[u8]>;

/// A range of keys: `[start, end)`.
pub type KeyRange = (Vec<u8>, Vec<u8>);

/// A failure of this node, for example of its disk or memory. Stops the node, and is never an
/// answer to a client.
///
/// Other nodes may not have the same fault, so it must never influence replicated data.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fault {
    /// Description for the operator.
    pub message: String,
    /// The operation of the log that has caused the fault, for example by a panic. Every node with the same code and
    /// CPU fails at this operation, so trying again does not help.
    pub poison: Option<Poison>,
    /// Set if the node would fail the same way after a restart.
    pub needs_operator: bool,
    /// Set if the operation that is being applied has caused the fault. The code that fails, such as the engine, does
    /// not know the operation's position in the log. So it sets only this flag, and `apply.rs` then adds `poison`.
    pub is_caused_by_operation: bool,
}

/// Identifies an operation of the log that stops the nodes which apply it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Poison {
    /// Log index of the entry.
    pub index: u64,
    /// Position of the operation in its entry, from 0.
    pub position: u32,
    /// BLAKE3 hash of the entry, to check that all nodes mean the same one.
    pub entry: [u8; 32],
}

impl fmt::Display for Poison {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.index, self.position)
    }
}

impl Fault {
    pub fn new(message: impl Into<String>) -> Self {
        Self {
            message: message.into(),
            poison: None,
            needs_operator: false,
            is_caused_by_operation: false,
        }
    }

    /// Returns a fault that a restart does not solve.
    pub fn for_operator(message: impl Into<String>) -> Self {
        Self { needs_operator: true, ..Self::new(message) }
    }

    /// Returns a fault that an operator can solve by skipping the running operation.
    pub fn of_operation(message: impl Into<String>) -> Self {
        Self { is_caused_by_operation: true, ..Self::for_operator(message) }
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for Fault {}

/// Direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Ascending,
    Descending,
}

impl Order {
    pub(crate) fn is_before(self, a: &[u8], b: &[u8]) -> bool {
        match self {
            Self::Ascending => a < b,
            Self::Descending => a > b,
        }
    }
}

/// The callback of [`StateView::scan`] returns this to say whether it wants the next key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Visit {
    More,
    Stop,
}

/// The replicated state after one log entry: an ordered map of keys and values. A view never
/// changes, even if more entries are applied.
pub trait StateView: fmt::Debug + Send + Sync {
    /// # Errors
    /// If the disk fails, or if the value is damaged.
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault>;

    /// Calls `visit` for the keys in `[start, end)`, until it returns [`Visit::Stop`]. Without
    /// `end` the range has no upper bound.
    ///
    /// # Errors
    /// As [`StateView::get`].
    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault>;

    /// Returns the Bloom filters that speed up the lookup of idempotency keys.
    ///
    /// Views may share these filters only if all of these views come from applying the same log in order. A copy of the
    /// state on which a new module is tried out does not come from the log, so it returns `None`.
    fn key_filters(&self) -> Option<&KeyFilters> {
        None
    }
}

/// Returns true if the range has no key.
pub(crate) fn is_range_empty(state: &dyn StateView, (start, end): KeyRange) -> Result<bool, Fault> {
    let mut is_empty = true;
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, _| {
        is_empty = false;
        Visit::Stop
    })?;
    Ok(is_empty)
}

/// Returns the smallest key that is larger than `key`.
pub fn key_after(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
