//! The format of a history. The tests include this file too, so both sides have the same types.

use serde::{Deserialize, Serialize};

/// A call of a client, and its answer.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct Call {
    /// The name of a number that begins at 0. Each object is checked alone.
    pub object: String,
    pub effect: Effect,
    /// The start of the call, on any clock that all clients share.
    pub invoked: i64,
    /// The end of the call. With `None`, the outcome is unknown, so the call may take effect at any later time, or
    /// never.
    pub returned: Option<i64>,
    /// `None` if the client has got no number.
    pub answer: Option<u64>,
}

/// An addition answers with the new value of the object, and all other effects with the previous value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effect {
    Read,
    Add(u64),
    Put(u64),
    Swap { expected: u64, new: u64 },
}

/// The result for one object.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    Linearizable,
    NotLinearizable,
    /// The time was up, or no call has returned.
    Undecided,
}
