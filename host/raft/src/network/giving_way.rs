//! The means by which a stalled leader *gives way*. `host/node/src/stalls.rs` decides when it does.
//!
//! A transfer of leadership would not do, because no follower may have the leader's newest entries. So the leader falls
//! *silent*: it sends no appends and no heartbeats, and the others elect a new leader as after a power loss. This
//! needs no write to a disk, and nothing from the followers that an older release lacks. If nobody is elected, the
//! leader ends its silence, and goes on in the same term.

use std::time::Duration;

use openraft::errors::{RPCError, Unreachable};
use quorate_runtime::drive::Instant;
use tokio::sync::watch;

use super::peer_client::Rpc;

/// A follower counts as receiving for this long after the last bytes.
const RECEIVING_TIME: Duration = Duration::from_secs(5);

/// This node's judgement of itself, which it passes on to the other nodes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Fitness {
    /// The longest time for which work has recently waited at this node without moving. Includes work that still waits.
    pub longest_wait: Duration,
    /// The node is stalled, or has recently given way. So it should not lead.
    pub is_ill: bool,
    /// The node is quick enough for a short election, and reaches a majority without the leader.
    pub can_elect: bool,
}

/// The term in which this node is silent, if there is one. Clones share it.
#[derive(Debug, Clone, Default)]
pub struct Silence(watch::Sender<Option<u64>>);

#[derive(Debug, thiserror::Error)]
#[error("this leader gives way, and sends nothing")]
struct IsSilent;

impl Silence {
    pub fn begin(&self, term: u64) {
        self.0.send_replace(Some(term));
    }

    pub fn end(&self) {
        self.0.send_replace(None);
    }

    /// Fails while the leader of `term` must send nothing.
    pub(super) fn check(&self, term: u64) -> Rpc<()> {
        if *self.0.borrow() == Some(term) {
            return Err(RPCError::Unreachable(Unreachable::new(&IsSilent)));
        }
        Ok(())
    }

    /// Waits until the leader of `term` must send nothing. Cancel-safe.
    pub(super) async fn wait(self, term: u64) {
        // The sender cannot be gone: `self` owns it.
        let _ = self.0.subscribe().wait_for(|silent| *silent == Some(term)).await;
    }
}

/// The last time at which this follower got a piece of a large append or of a snapshot. Clones share it.
///
/// Such a transfer can take long on a slow link. The leader sees no progress meanwhile, but is not stalled.
#[derive(Debug, Clone, Default)]
pub(super) struct LastPiece(watch::Sender<Option<Instant>>);

impl LastPiece {
    pub(super) fn record(&self, now: Instant) {
        self.0.send_replace(Some(now));
    }

    pub(super) fn is_recent(&self, now: Instant) -> bool {
        self.0.borrow().is_some_and(|last| now < last + RECEIVING_TIME)
    }
}
