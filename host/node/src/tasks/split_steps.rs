//! Proposes the operations of a split that must happen even if `quorate service split` has died.
//!
//! A *freeze* makes commands wait, and the leader ends it at its deadline. After a split has switched or was undone,
//! the leader also *tidies*: it moves or deletes the copied data, in small steps.

use std::future::pending;
use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::result::OperationResult;
use quorate_core::split::{self, Phase, Split, SplitAction, SplitOperation};
use quorate_core::state::Fault;
use quorate_gateway::GatewayHandle;

use crate::context::NodeContext;

/// Pause after an operation that was not applied.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Interval at which a freeze is compared with the replicated time.
const CLOCK_INTERVAL: Duration = Duration::from_millis(100);

/// Does the work of each phase while this node leads. An earlier leader may have begun that work.
pub(crate) async fn propose_steps(node: NodeContext, gateway: GatewayHandle) {
    let mut splits = node.apply_status.watch_splits();
    let mut leadership = node.consensus.watch_leadership();
    loop {
        let is_leader = leadership.borrow_and_update().is_leader;
        let has_split = splits.borrow_and_update().running.is_some();
        let changed = tokio::select! {
            biased;
            changed = splits.changed() => changed,
            changed = leadership.changed() => changed,
            fault = work_until_fault(&node, &gateway), if is_leader && has_split => {
                return node.consensus.fail(fault);
            }
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Proposes the operation of the present phase again and again. Returns only if the state cannot be read. The
/// caller drops this future when the phase changes, so with nothing to propose, it just stays `pending`.
async fn work_until_fault(node: &NodeContext, gateway: &GatewayHandle) -> Fault {
    let current = split::current(&*node.state.view());
    let split = match current {
        Ok(Some(split)) => split,
        Ok(None) => return pending().await,
        Err(fault) => return fault,
    };
    let action = match split.phase {
        Phase::Frozen | Phase::Sealed => match wait_for_deadline(node, &split).await {
            Ok(()) => SplitAction::Expire { attempt: split.attempt },
            Err(fault) => return fault,
        },
        // These are the phases after a switch, and after an undo.
        Phase::Settling | Phase::Discarding => SplitAction::Tidy,
        // Only the CLI moves these two phases on. `Ready` must never expire, because another partition may have
        // switched already.
        Phase::Copying | Phase::Ready => return pending().await,
    };
    let operation = SplitOperation { id: split.plan.id, action };
    loop {
        let began = node.driver.now();
        let pause = match gateway.propose(Operation::Split(operation.clone())).await {
            // Pause for as long as the operation took, so that commands get half of the time.
            Ok(proposed) if proposed.result == OperationResult::Done => node.driver.now() - began,
            _ => RETRY_PAUSE,
        };
        node.driver.sleep(pause).await;
    }
}

/// Waits for the end of a freeze, without trusting this node's wall clock.
///
/// The deadline is in replicated time, the timestamp of the last log entry. That time stands still while there are no
/// entries. So this computes the time that is left, and counts it down on the monotonic clock. If a newer entry shows
/// that less time is left, the countdown continues from there.
async fn wait_for_deadline(node: &NodeContext, split: &Split) -> Result<(), Fault> {
    let mut time_left = Duration::MAX;
    loop {
        let replicated_us = query::meta(&*node.state.view())?.time_us;
        let left_at_last_entry_us = split.thaws_us.saturating_sub(replicated_us);
        time_left = time_left.min(Duration::from_micros(left_at_last_entry_us));
        if time_left.is_zero() {
            return Ok(());
        }
        let began = node.driver.now();
        node.driver.sleep(time_left.min(CLOCK_INTERVAL)).await;
        time_left = time_left.saturating_sub(node.driver.now() - began);
    }
}
