//! A session does not expire before its timeout has passed since the last answered keep-alive. The
//! time in which the leader was paused does not count.
//!
//! [`Sessions`] notices when a session disappears from the state of a node, and computes its *silence*: the time that
//! counts towards the timeout. [`check_expiry`] then judges that silence.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use quorate_client::protocol::SessionId;
use tokio::time::Instant;

use super::CheckResult;
use crate::simulation::cluster::SESSION_TIMEOUT;

#[derive(Default)]
pub struct Sessions {
    /// The id of the client of each open session.
    open: BTreeMap<SessionId, u64>,
    /// Has `(node, session)` if that session was in the state of that node at the last observation.
    present: BTreeSet<(u64, SessionId)>,
    pauses: Vec<NodePause>,
}

struct NodePause {
    node: u64,
    start: Instant,
    /// `None` while the pause lasts.
    end: Option<Instant>,
}

impl Sessions {
    /// Adds the new session of a client. The previous session is not checked any more.
    pub fn opened(&mut self, client: u64, session: SessionId) {
        self.open.retain(|_, owner| *owner != client);
        self.open.insert(session, client);
    }

    /// Returns the open sessions with their clients.
    pub fn open(&self) -> BTreeMap<SessionId, u64> {
        self.open.clone()
    }

    pub fn node_paused(&mut self, id: u64) {
        self.pauses.push(NodePause { node: id, start: Instant::now(), end: None });
    }

    pub fn node_resumed(&mut self, id: u64) {
        for pause in self.pauses.iter_mut().filter(|pause| pause.node == id) {
            pause.end.get_or_insert_with(Instant::now);
        }
    }

    /// Returns the time since the last keep-alive, without the pauses of the leader.
    pub fn silence(&self, last_keep_alive: Instant, leader: Option<u64>) -> Duration {
        let now = Instant::now();
        let pauses = self.pauses.iter().filter(|pause| Some(pause.node) == leader);
        let overlaps = pauses.map(|pause| {
            let start = pause.start.max(last_keep_alive);
            pause.end.unwrap_or(now).saturating_duration_since(start)
        });
        let paused: Duration = overlaps.sum();
        now.duration_since(last_keep_alive).saturating_sub(paused)
    }

    /// Forgets the sessions of a node, because the node may restart with an older state.
    pub fn node_ended(&mut self, id: u64) {
        self.present.retain(|(node, _)| *node != id);
        self.node_resumed(id);
    }

    /// Records whether the state of node `id` has the session. Returns true if the session has ended, and this node is
    /// the first to show that.
    pub fn observe(&mut self, id: u64, session: SessionId, is_known: bool) -> bool {
        if is_known {
            self.present.insert((id, session));
            return false;
        }
        let had_session = self.present.remove(&(id, session));
        if !had_session {
            // The node may be behind, and not have the session yet.
            return false;
        }
        // The first node that loses the session removes it from `open`, so later nodes return false.
        self.open.remove(&session).is_some()
    }
}

/// A session may expire this much too early, because the leader does not notice a short pause. Its gateway has a tick
/// every 100 ms, and postpones the deadlines of sessions only if a tick is more than 100 ms late.
const TOLERANCE: Duration = Duration::from_millis(100);

/// Checks that a session has not expired before its timeout. `silence` is `None` if no keep-alive was answered.
pub fn check_expiry(client: u64, silence: Option<Duration>) -> CheckResult {
    match silence {
        Some(silence) if silence + TOLERANCE < SESSION_TIMEOUT => Err(format!(
            "sessions: the session of client {client} expired {silence:?} after a keep-alive"
        )),
        _ => Ok(()),
    }
}
