//! The work that the gateway does at each tick of its clock.
//!
//! Every node closes idle connections, tells clients about changes of the leader or the members, and looks at the free
//! disk space. The leader also expires sessions and idempotency keys, fires the timers of the module, and resends the
//! module's requests that clients have not acknowledged. The steps of a module's background work are timers too, but
//! they also fire between two ticks.
//!
//! No session expires while the leader has no majority. Such a leader may have been replaced, so it does not answer
//! keep-alives, and must not count that time against the clients.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::query::DueTimer;
use quorate_runtime::drive::Instant;

use super::batcher::{INTERNAL_MAX, QueuedOperation, Requester, TIMERS_MAX};
use super::leader::Leader;
use super::reads::PendingRead;
use super::{Gateway, Role};

/// Interval at which the gateway looks for deadlines and timers.
pub(super) const TICK: Duration = Duration::from_millis(100);

impl Gateway {
    pub(super) fn tick(&mut self) {
        let now = self.deps.driver.now();
        let late = now.saturating_duration_since(self.next_tick);
        self.next_tick = now + TICK;
        for id in self.clients.connections.idle(now) {
            tracing::debug!(id = id.number(), "closed an idle connection without a session");
            self.deps.client_socket.close(id);
        }
        self.announce_topology();
        // The data must not grow if this disk is nearly full, or if the nodes with room on their disks do not form a
        // quorum.
        self.lacks_space =
            self.deps.reserve.is_low() || self.deps.consensus.lacks_quorum_with_room();
        // With very little room, propose only one operation at a time, because the flush of a larger entry might not
        // fit on the disk.
        self.batcher.is_serial = self.deps.reserve.is_tight();
        if let Some(mut leader) = self.leader() {
            leader.tick(now, late);
        }
    }

    /// Returns the time at which the next step of the module's [background work](crate::background_pace) may begin.
    pub(super) fn background_pause_end(&self) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else { return None };
        leader.timers.background.paused_until
    }

    /// Fires the next step of a module's background work without waiting for the tick.
    pub(super) fn continue_background_work(&mut self) {
        if self.background_pause_end().is_some_and(|end| self.deps.driver.now() >= end)
            && let Some(mut leader) = self.leader()
        {
            leader.state.timers.background.paused_until = None;
            leader.fire_timers();
        }
    }
}

impl Leader<'_> {
    /// `late` is the delay of this tick, for example because the process was paused.
    fn tick(&mut self, now: Instant, late: Duration) {
        // A session must not expire because this node could not take its keep-alives.
        if !self.hears_quorum() {
            // Without a quorum, the leader ignores keep-alives. None of the time since the last tick counts.
            self.state.sessions.postpone(TICK + late);
        } else if late > TICK {
            // The node has stalled. The time of the stall does not count.
            self.state.sessions.postpone(late);
        }
        // The replicated time follows the wall clocks of a quorum.
        self.state.clock.adjust(now, self.deps.quorum_clocks_us());
        if self.batcher.has_internal_room()
            && !self.state.is_confirming_expiry
            && self.state.sessions.has_overdue(now)
        {
            // A deposed leader must not expire sessions. So a ReadIndex comes first, and then `expire_sessions`.
            self.state.is_confirming_expiry = true;
            self.reads.push(PendingRead::Expiry);
        }
        self.fire_timers();
        self.expire_keys(now);
        self.resend_requests();
    }

    /// Proposes the expiry of overdue sessions, after a quorum has confirmed that this node leads.
    pub(super) fn expire_sessions(&mut self) {
        self.state.is_confirming_expiry = false;
        // `INTERNAL_MAX` is the limit of the batcher's queue for the leader's own operations. Further sessions expire
        // later.
        let overdue = self.state.sessions.start_expiry(self.deps.driver.now(), INTERNAL_MAX);
        for (session, generation) in overdue {
            let operation = Operation::ExpireSession { session, generation };
            self.batcher.push_internal(operation, Requester::Expiry { session });
        }
    }

    /// Proposes an operation for each timer of the module that is due.
    pub(super) fn fire_timers(&mut self) {
        let now = self.deps.driver.now();
        let now_us = self.state.clock.now_us(now);
        if !self.batcher.has_room_for_timers() || !self.state.timers.are_due(now_us) {
            return;
        }
        let view = self.deps.state.view();
        let has_space = !self.lacks_space;
        let timers =
            match self.state.timers.start_firing(&*view, now, now_us, TIMERS_MAX, has_space) {
                Ok(timers) => timers,
                Err(fault) => return self.deps.consensus.fail(fault),
            };
        for DueTimer { due_us, name } in timers {
            let requester = Requester::Timer { due_us, name: name.clone() };
            let operation = Operation::FireTimer { name, due_us };
            self.batcher.push_timer(QueuedOperation { operation, requester });
        }
    }

    /// Sends requests again that clients have not acknowledged.
    fn resend_requests(&mut self) {
        let interval = self.deps.options.request_retry_interval;
        let now = self.deps.driver.now();
        for session in self.state.sessions.restart_requests(now, interval) {
            self.send_requests(session);
        }
    }
}
