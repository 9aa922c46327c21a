//! Functions that an operator has paused.
//!
//! `core` stores the list, but cannot tell which function a payload calls. So the leader enforces it: it fires no
//! paused timer, and puts [`Operation::RefuseAsPaused`](crate::entry::Operation::RefuseAsPaused) before each paused
//! command. Such a command still goes through the log, because it may be a repeat, which must get its stored response.

use crate::codec::{list_records, struct_records};
use crate::function::FunctionName;
use crate::keys;
use crate::records::read;
use crate::state::{Fault, StateView};

/// Code of the application error for the call of a paused function.
pub use quorate_layout::codes::PAUSED;
/// Payload of that error. It enters the hash of the state, so it never changes.
pub const PAUSED_MESSAGE: &str = "an operator has paused this function";

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Pause {
    pub function: FunctionName,
    /// Empty if the cluster does not authenticate operators.
    pub operator: String,
    /// Replicated time, in microseconds since the Unix epoch.
    pub since_us: u64,
}

/// All pauses, oldest first.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Pauses(pub Vec<Pause>);

struct_records! {
    Pause { function, operator, since_us }
    Pauses { 0 }
}
list_records!(Pause);

impl Pauses {
    pub fn read(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(read(state, keys::PAUSES)?.unwrap_or_default())
    }

    pub fn contains(&self, function: &FunctionName) -> bool {
        self.0.iter().any(|pause| pause.function == *function)
    }
}
