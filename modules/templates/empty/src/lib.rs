//! A module that does nothing yet.

use quorate_guest::prelude::*;

/// The state machine. Keep its data in collections, such as `Map`, and list them in `collections`.
#[derive(Debug)]
pub struct StateMachine;

#[module(name = "empty", collections())]
impl StateMachine {
    /// Changes nothing.
    #[command]
    fn nothing(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    /// Returns the time of the cluster.
    #[query]
    fn now(cx: &ReadContext) -> Result<Timestamp> {
        Ok(cx.time())
    }
}
