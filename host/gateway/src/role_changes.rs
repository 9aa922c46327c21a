//! Changes of the gateway's role: follower, taking over, and leader.
//!
//! A newly elected leader first runs a *takeover* (`takeover.rs`), and serves clients only after it.

use quorate_protocol::Version;
use quorate_raft::{Leadership, ProposeError};

use super::leader_state::LeaderState;
use super::takeover::{Takeover, TakeoverError, take_over};
use super::{Gateway, Role};

impl Gateway {
    /// Follows Raft's leadership: steps down if this node no longer leads in the same term, tells clients who leads,
    /// and begins a takeover if this node was elected.
    pub(super) fn leadership_changed(&mut self) {
        let mut leadership = self.deps.consensus.leadership();
        // A consistency check compares the data of the nodes. If it has found that this node's data differs from the
        // majority's, or that no majority has equal data, act as if there were no leader.
        if self.deps.apply_status.consistency_checks().forbids_serving() {
            leadership.is_leader = false;
            leadership.leader = None;
        }
        let has_lost_leadership =
            !leadership.is_leader || leadership.term != self.clients.leadership.term;
        if leadership.leader.is_some() && leadership.leader != self.last_leader {
            self.last_leader = leadership.leader;
            self.deps.metrics.leader_changes_seen.inc();
        }
        self.clients.leadership = leadership;
        if has_lost_leadership && !matches!(self.role, Role::Follower) {
            self.step_down();
        }
        self.announce_topology();
        if self.clients.leadership.is_leader && matches!(self.role, Role::Follower) {
            self.role = Role::TakingOver;
            // A takeover of an older term may still run. In that case, `takeover_completed` starts the new one.
            if self.takeover.is_empty() {
                self.start_takeover();
            }
        }
    }

    fn start_takeover(&mut self) {
        let takeover = take_over(self.deps.clone(), self.clients.leadership.term);
        self.takeover.push(Box::pin(takeover));
    }

    /// Begins to serve as the leader. Starts another takeover if this one is from an older term, or if no majority has
    /// confirmed that this node leads.
    pub(super) fn takeover_completed(&mut self, takeover: Takeover) {
        // This node may have stepped down while the takeover ran.
        if !matches!(self.role, Role::TakingOver) {
            return;
        }
        if takeover.term != self.clients.leadership.term {
            return self.start_takeover();
        }
        let loaded = match takeover.result {
            Ok(loaded) => loaded,
            Err(TakeoverError::NotConfirmed) => return self.start_takeover(),
            // The first entries of a new cluster could not be written. Another attempt would fail too, and put the
            // whole module into the log again. A leader with a different configuration may succeed.
            Err(TakeoverError::Genesis) => return,
            Err(TakeoverError::Fault(fault)) => return self.deps.consensus.fail(fault),
        };
        debug_assert!(
            self.deps.state.applied().is_some_and(|applied| applied.term >= takeover.term),
            "a new leader serves only after it has applied everything from before its term"
        );
        let now = self.deps.driver.now();
        let functions = &self.deps.monitor.functions;
        let lease = self.deps.options.quorum_age_max;
        let mut leader = LeaderState::new(takeover.term, loaded, functions, lease, now);
        // Adjust the leader's clock to those of a majority before the first query. Otherwise queries could see time go
        // back.
        self.deps.adjust_clock(&mut leader.clock, now);
        tracing::info!(
            term = leader.term,
            sessions = leader.sessions.len(),
            "serves as the leader"
        );
        self.clients.follow_revocations();
        self.role = Role::Leader(Box::new(leader));
        self.is_serving.send_replace(true);
    }

    /// Answers everything that waits, and redirects all clients.
    fn step_down(&mut self) {
        let Leadership { term, leader, .. } = self.clients.leadership;
        tracing::info!(term, leader, "no longer serves as the leader");
        self.role = Role::Follower;
        self.is_serving.send_replace(false);
        // A deployment may be holding back all proposals (`hold.rs`). Such a hold ends with the leadership.
        self.holds.end();
        for requester in self.batcher.clear() {
            self.clients.refuse(requester, &ProposeError::NotLeader);
        }
        for read in self.reads.clear() {
            self.clients.refuse_read(read);
        }
        self.clients.redirect_all(self.clients.leader());
    }

    /// Tells all clients the leader and the members, if they have changed. Version 1 of the protocol has no message for
    /// that.
    pub(super) fn announce_topology(&mut self) {
        let topology = self.clients.topology();
        if topology == self.announced {
            return;
        }
        self.announced = topology;
        for (id, connection) in self.clients.connections.iter() {
            if connection.version == Some(Version::V2) {
                self.clients.send_topology(id);
            }
        }
    }
}
