//! The work that the gateway does at each tick of its clock.
//!
//! Every node closes idle connections, tells clients about changes of the leader or the members, and looks at the free
//! disk space. The leader also expires sessions and idempotency keys, and resends the module's requests that clients
//! have not acknowledged. The module's timers fire when they are due, and a tick tries those again that could not.
//!
//! No session expires while the leader has no majority. Such a leader may have been replaced, so it does not answer
//! keep-alives, and must not count that time against the clients.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::{levels, query};
use quorate_runtime::drive::Instant;

use super::batcher::Requester;
use super::leader::Leader;
use super::reads::PendingRead;
use super::source::Source;
use super::timers::Firing;
use super::{Gateway, Role};

/// Interval at which the gateway looks for deadlines.
pub(super) const TICK: Duration = Duration::from_millis(100);

impl Gateway {
    pub(super) fn tick(&mut self) {
        let now = self.deps.driver.now();
        let late = now.saturating_duration_since(self.next_tick);
        self.next_tick = now + TICK;
        self.publish_progress();
        for id in self.clients.connections.idle(now) {
            tracing::debug!(id = id.number(), "closed an idle connection without a session");
            self.deps.client_socket.close(id);
        }
        self.deps.answer_budget.tick();
        self.queries.remove(|query| query.recipient.has_given_up());
        // A busy node may never get to the branch that does this sooner.
        self.send_waiting_requests();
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

    fn publish_progress(&self) {
        self.progress.send_modify(|progress| {
            progress.ticks += 1;
            progress.entries_wait_after =
                if self.entries.is_empty() { None } else { Some(self.entries_completed) };
            progress.queries_wait_after = self.queries.waits_after();
            progress.has_queued_queries = self.queries.has_queued();
        });
    }

    /// Returns the time at which the leader looks for timers: when the next is due, or when the pause of the module's
    /// [background work](crate::background_pace) ends.
    pub(super) fn next_look_for_timers(&self) -> Option<Instant> {
        let Role::Leader(leader) = &self.role else { return None };
        let now = self.deps.driver.now();
        let wait_us = leader.timers.next_look_us().saturating_sub(leader.clock.now_us(now));
        let look = now + Duration::from_micros(wait_us).min(TICK);
        Some(leader.timers.background.paused_until().map_or(look, |end| end.min(look)))
    }

    pub(super) fn look_for_timers(&mut self) {
        if self.next_look_for_timers().is_some_and(|time| self.deps.driver.now() >= time)
            && let Some(mut leader) = self.leader()
        {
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
            self.state.sessions.postpone(TICK + late, now);
        } else if late > TICK {
            // The node has stalled. The time of the stall does not count.
            self.state.sessions.postpone(late, now);
        }
        self.report_silent_sessions(now);
        // The replicated time follows the wall clocks of a quorum.
        self.deps.adjust_clock(&mut self.state.clock, now);
        if self.batcher.room_in(Source::AbandonedSessions) > 0
            && !self.state.is_confirming_expiry
            && self.state.sessions.has_overdue(now)
        {
            // A deposed leader must not expire sessions. So a ReadIndex comes first, and then `expire_sessions`.
            self.state.is_confirming_expiry = true;
            self.reads.push(PendingRead::Expiry);
        }
        if !self.state.functions.has_names {
            self.state.functions = self.deps.monitor.functions.known(self.state.functions.module);
        }
        self.fire_timers();
        self.expire_keys(now);
        self.resend_requests();
    }

    /// Logs the time that silent sessions have left, for the next leader.
    fn report_silent_sessions(&mut self, now: Instant) {
        if !self.batcher.has_internal_room() {
            return;
        }
        let silent = self.state.sessions.due_silence_report(now);
        if silent.is_empty() {
            return;
        }
        match query::levels(&*self.deps.state.view()) {
            Ok(current) if current.core >= levels::SILENT_SESSIONS => {
                let operation = Operation::SetSilentSessions(silent);
                self.batcher.push_internal(operation, Requester::Nobody, now);
            }
            Ok(_) => {}
            Err(fault) => self.deps.consensus.fail(fault),
        }
    }

    /// Proposes the expiry of overdue sessions, after a quorum has confirmed that this node leads.
    pub(super) fn expire_sessions(&mut self) {
        debug_assert!(self.state.is_confirming_expiry, "only a confirmed leader expires sessions");
        self.state.is_confirming_expiry = false;
        // Further sessions expire later.
        let room = self.batcher.room_in(Source::AbandonedSessions);
        let overdue = self.state.sessions.start_expiry(self.deps.driver.now(), room);
        for (session, generation) in overdue {
            let operation = Operation::ExpireSession { session, generation };
            self.push_for_module(
                Source::AbandonedSessions,
                operation,
                Requester::Expiry { session },
            );
        }
    }

    /// Proposes an operation for each timer of the module that is due.
    pub(super) fn fire_timers(&mut self) {
        let now = self.deps.driver.now();
        let timers = &mut self.state.timers;
        if self.clients.connections.has_pending_commands() {
            timers.background.yield_to_commands(now);
        }
        timers.background.end_pause_if_over(now);
        let started = timers.start_firing(&Firing {
            state: &*self.deps.state.view(),
            now,
            now_us: self.state.clock.now_us(now),
            has_space: !self.lacks_space,
            room_in: &|source| self.batcher.room_in(source),
        });
        let started = match started {
            Ok(started) => started,
            Err(fault) => return self.deps.consensus.fail(fault),
        };
        for (source, timer) in started {
            let operation = Operation::FireTimer { name: timer.name.clone(), due_us: timer.due_us };
            self.push_for_module(source, operation, Requester::Timer(timer));
        }
    }

    /// Takes the timers of the selected sources out of the batcher. They stay in the state.
    pub(super) fn withdraw_timers(&mut self, is_selected: impl Fn(Source) -> bool) {
        for queued in self.batcher.remove(is_selected) {
            if let Requester::Timer(timer) = queued.requester {
                self.state.timers.not_fired(&timer, self.deps.driver.now());
            }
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
