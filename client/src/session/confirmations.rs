//! Matches the cluster's answers with the times of their questions, for the [deadline](crate::SessionDeadline).

use std::{collections::BTreeMap, time::Duration};

use quorate_layout::names::WORKER_CAPABILITY;
use quorate_protocol::Capabilities;
use tokio::time::Instant;

use crate::session_deadline::{ClockReading, Confirmation};

/// The client leaves a node after this many unanswered keep-alives.
const UNANSWERED_MAX: usize = 2;
/// A worker's session expires this long after the node has lost its connection, which the client may not notice.
const WORKER_RETURN_TIME: Duration = Duration::from_secs(4);

/// Returns the shortest time after a keep-alive at which a session can expire. A resumed session may be that of a worker,
/// unless the program repeats its capabilities.
pub(super) fn certain_lifetime(
    timeout: Duration,
    capabilities: &Capabilities,
    is_resumed: bool,
) -> Duration {
    let may_be_worker =
        capabilities.0.contains_key(WORKER_CAPABILITY) || (is_resumed && capabilities.0.is_empty());
    if may_be_worker { timeout.min(WORKER_RETURN_TIME) } else { timeout }
}

#[derive(Debug, Default)]
pub(super) struct Confirmations {
    session_requested: Option<ClockReading>,
    /// The unanswered keep-alives of this connection, by their timestamps.
    keep_alives: BTreeMap<i64, ClockReading>,
    newest: Option<Confirmation>,
}

impl Confirmations {
    pub(super) fn newest(&self) -> Option<Confirmation> {
        self.newest
    }

    pub(super) fn session_requested(&mut self, now: Instant) {
        self.session_requested = Some(ClockReading::new(now));
        self.keep_alives.clear();
    }

    pub(super) fn session_granted(&mut self, timeout: Duration) {
        self.newest = self.session_requested.map(|asked| Confirmation { asked, timeout });
    }

    pub(super) fn keep_alive_sent(&mut self, now: Instant, timestamp: i64) {
        self.keep_alives.insert(timestamp, ClockReading::new(now));
        if self.keep_alives.len() > UNANSWERED_MAX {
            self.keep_alives.pop_first();
        }
    }

    pub(super) fn keep_alive_answered(&mut self, timestamp: i64) {
        if let Some(asked) = self.keep_alives.remove(&timestamp)
            && let Some(newest) = &mut self.newest
        {
            newest.asked = asked;
        }
    }
}
