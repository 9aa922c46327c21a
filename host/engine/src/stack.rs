//! Ensures that a call has enough native stack.
//!
//! wasmtime limits the stack of a module without looking at the size of the thread's stack. On a
//! small stack, a recursive module would reach the guard page, which kills the process. So a call
//! without enough stack runs on a new thread, which takes tens of microseconds.

use std::panic;
use std::thread;

use quorate_core::module::{Export, Trap};
use quorate_core::state::Fault;

use crate::config;

/// Runs `call` with at least [`config::CALL_STACK_BYTES`] of free stack. Passes on panics.
///
/// # Errors
/// A [`Fault`] if the system cannot start a thread.
pub(crate) fn with_enough_stack<T: Send>(call: impl FnOnce() -> T + Send) -> Result<T, Fault> {
    if stacker::remaining_stack().is_some_and(|left| left >= config::CALL_STACK_BYTES) {
        return Ok(call());
    }
    thread::scope(|scope| {
        let thread = thread::Builder::new()
            .name("guest-call".into())
            .stack_size(config::THREAD_STACK_BYTES)
            .spawn_scoped(scope, call)
            .map_err(|error| Fault::new(format!("start a thread for a module: {error}")))?;
        Ok(thread.join().unwrap_or_else(|panic| panic::resume_unwind(panic)))
    })
}

/// Decides the outcome of a call that has used up the native stack. Normally, the counter that `recursion.rs` adds to
/// a module stops a recursion earlier, and at the same depth on all nodes.
///
/// # Errors
/// A [`Fault`] if the result would be replicated, because the call may succeed on a different CPU or release.
pub(crate) fn native_overflow(export: Export, is_in_log_entry: bool) -> Result<Trap, Fault> {
    match export {
        Export::Query | Export::UserQuery | Export::CheckData | Export::PayloadFromJson => {
            Ok(Trap::StackOverflow)
        }
        Export::PayloadToJson if !is_in_log_entry => Ok(Trap::StackOverflow),
        Export::PayloadToJson
        | Export::Init
        | Export::Apply
        | Export::UserCommand
        | Export::Migrate
        | Export::MigrateDown
        | Export::Prepare => Err(Fault::of_operation(
            "the module's recursion has used up the native stack; with a different CPU or release, \
             it may not",
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Makes a call from a thread with this stack. Returns the free stack of that thread, and true if the call ran on
    /// it.
    fn on_thread(stack_bytes: usize) -> (Option<usize>, bool) {
        thread::Builder::new()
            .stack_size(stack_bytes)
            .spawn(|| {
                let own = thread::current().id();
                let ran_on = with_enough_stack(|| thread::current().id()).expect("a thread");
                (stacker::remaining_stack(), ran_on == own)
            })
            .expect("a thread")
            .join()
            .expect("no panic")
    }

    #[test]
    #[cfg(target_os = "linux")]
    fn large_stack_runs_the_call_on_the_same_thread() {
        let (left, is_own) = on_thread(config::THREAD_STACK_BYTES);
        let left = left.expect("known on Linux");
        assert!(left.abs_diff(config::THREAD_STACK_BYTES) <= 1 << 20, "{left}");
        assert!(is_own);
    }

    #[test]
    fn small_stack_runs_the_call_on_a_new_thread() {
        let (_, is_own) = on_thread(256 << 10);
        assert!(!is_own);
    }
}
