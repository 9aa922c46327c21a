//! Connections of clients, and quotas for their pending requests. A request is *pending* from its arrival until it has
//! its result.
//!
//! The commands of a session must run in order. So after a command was refused, its connection refuses all later ones,
//! until the client has sent that command again. Clients of the older version 1 of the protocol get no such order.

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_protocol::v2::Revision;
use quorate_protocol::{Generation, Nonce, RequestId, SessionId, Version, limits};
use quorate_runtime::drive::Instant;

use super::acting_for::ActingFor;
use super::client_socket::{Caller, ConnectionId};
use super::links::LinkCredit;

/// A connection without a session is closed after this much silence.
const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

/// The number by which a client recognises the response to its command.
#[derive(Debug, Clone, Copy)]
pub(super) enum CommandId {
    /// Request id of a command in a session.
    InSession(RequestId),
    /// Correlation number of a command with an idempotency key. The connection keeps no order among such commands.
    Keyed(u64),
}

#[derive(Debug)]
pub(super) struct Connections {
    by_id: BTreeMap<ConnectionId, Connection>,
    /// The pending commands of all connections: those that are queued, or proposed and not applied yet. A proposed one
    /// still counts after its connection has closed.
    commands: PendingUsage,
    queries: PendingUsage,
    /// The pending commands of all connections together. Beyond this, commands are still admitted, but only within
    /// [`PendingQuota::CONNECTION_UNDER_LOAD`].
    all_commands: PendingQuota,
    /// The waiting queries of all connections together. Further ones are rejected as overloaded.
    all_queries: PendingQuota,
    /// Time of the next search for idle connections.
    next_sweep: Instant,
}

impl Connections {
    pub(super) fn new(pending_bytes_max: usize, now: Instant) -> Self {
        Self {
            by_id: BTreeMap::new(),
            commands: PendingUsage::default(),
            queries: PendingUsage::default(),
            all_commands: PendingQuota { count: 256 << 10, bytes: pending_bytes_max },
            all_queries: PendingQuota { count: 64 << 10, bytes: pending_bytes_max / 2 },
            next_sweep: now,
        }
    }

    pub(super) fn insert(
        &mut self,
        id: ConnectionId,
        remote: String,
        caller: Option<Caller>,
        now: Instant,
    ) {
        self.by_id.insert(id, Connection::new(remote, caller, now));
    }

    pub(super) fn remove(&mut self, id: ConnectionId) -> Option<Connection> {
        self.by_id.remove(&id)
    }

    pub(super) fn get(&self, id: ConnectionId) -> Option<&Connection> {
        self.by_id.get(&id)
    }

    pub(super) fn get_mut(&mut self, id: ConnectionId) -> Option<&mut Connection> {
        self.by_id.get_mut(&id)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (ConnectionId, &Connection)> {
        self.by_id.iter().map(|(id, connection)| (*id, connection))
    }

    /// Counts a command as pending and returns true, unless a quota is used up.
    pub(super) fn admit_command(
        &mut self,
        id: ConnectionId,
        command: CommandId,
        bytes: usize,
    ) -> bool {
        let quota = if self.commands.has_room(bytes, self.all_commands) {
            PendingQuota::CONNECTION
        } else {
            PendingQuota::CONNECTION_UNDER_LOAD
        };
        let connection = self.by_id.get_mut(&id);
        let is_admitted =
            connection.is_some_and(|connection| connection.admit_command(command, bytes, quota));
        if is_admitted {
            self.commands.add(bytes);
        }
        is_admitted
    }

    /// Releases the quota of a command that is no longer pending.
    pub(super) fn command_done(&mut self, id: ConnectionId, bytes: usize) {
        self.commands.remove(bytes);
        if let Some(connection) = self.by_id.get_mut(&id) {
            connection.commands.remove(bytes);
        }
    }

    pub(super) fn has_pending_commands(&self) -> bool {
        self.commands.count > 0
    }

    /// Refuses later commands of a session until `command` arrives again.
    pub(super) fn refuse_from(&mut self, id: ConnectionId, command: CommandId) {
        if let CommandId::InSession(request) = command
            && let Some(connection) = self.by_id.get_mut(&id)
        {
            connection.refuse_from(request);
        }
    }

    /// Counts a query as pending and returns true, unless a quota is used up.
    pub(super) fn admit_query(&mut self, id: ConnectionId, bytes: usize) -> bool {
        let Some(connection) = self.by_id.get_mut(&id) else { return false };
        let has_room = self.queries.has_room(bytes, self.all_queries)
            && connection.queries.has_room(bytes, PendingQuota::CONNECTION);
        if !has_room {
            return false;
        }
        connection.queries.add(bytes);
        self.queries.add(bytes);
        true
    }

    /// Releases the quota of a query that was answered.
    pub(super) fn query_done(&mut self, id: ConnectionId, bytes: usize) {
        self.queries.remove(bytes);
        if let Some(connection) = self.by_id.get_mut(&id) {
            connection.queries.remove(bytes);
        }
    }

    /// Returns connections that have been silent for [`IDLE_TIME_MAX`], and have no session. Searches only every few
    /// seconds.
    pub(super) fn idle(&mut self, now: Instant) -> Vec<ConnectionId> {
        if now < self.next_sweep {
            return Vec::new();
        }
        self.next_sweep = now + IDLE_TIME_MAX / 8;
        // The clock may have run for less than the idle time.
        let Some(since) = now.checked_sub(IDLE_TIME_MAX) else {
            return Vec::new();
        };
        let idle = self.iter().filter(|(id, connection)| {
            // The other channels of the carrier need this one.
            let is_link_channel =
                matches!(id, ConnectionId::Channel { .. }) && connection.link.is_some();
            !is_link_channel && connection.is_idle_since(since)
        });
        idle.map(|(id, _)| id).collect()
    }
}

#[derive(Debug)]
pub(super) struct Connection {
    /// The client's address.
    pub(super) remote: String,
    /// `None` if the client is not authenticated.
    pub(super) caller: Option<Caller>,
    /// Client for which a node of the cluster uses this connection.
    pub(super) acts_for: ActingFor,
    /// Time of the last message, or at which the connection was opened.
    pub(super) heard_at: Instant,
    /// The version of the protocol: 2, or 1 for older clients. `None` until the first message arrives.
    pub(super) version: Option<Version>,
    /// The additions to version 2 that the client knows.
    pub(super) revision: Revision,
    pub(super) binding: Option<SessionBinding>,
    /// Set while a request to create or continue a session is pending. It is the request's *nonce*, the number that the
    /// answer must repeat.
    pub(super) opening: Option<Nonce>,
    /// True while the client's request to close its session is pending.
    pub(super) is_closing: bool,
    /// Set once a node has made this connection a part of its link.
    pub(super) link: Option<LinkCredit>,
    commands: PendingUsage,
    queries: PendingUsage,
    /// The first command that was refused. Version 2 keeps commands in order, so later ones are
    /// refused until this one arrives again.
    refused_from: Option<RequestId>,
}

/// The session that a connection serves.
#[derive(Debug, Clone, Copy)]
pub(super) struct SessionBinding {
    pub(super) session: SessionId,
    /// Grows with each new connection of the session.
    pub(super) generation: Generation,
}

impl Connection {
    fn new(remote: String, caller: Option<Caller>, now: Instant) -> Self {
        Self {
            remote,
            caller,
            acts_for: ActingFor::default(),
            heard_at: now,
            version: None,
            revision: Revision::FIRST,
            binding: None,
            opening: None,
            is_closing: false,
            link: None,
            commands: PendingUsage::default(),
            queries: PendingUsage::default(),
            refused_from: None,
        }
    }

    pub(super) fn pending_commands(&self) -> usize {
        self.commands.count
    }

    pub(super) fn pending_queries(&self) -> usize {
        self.queries.count
    }

    /// Returns true if the client has no session, waits for nothing, and was silent since `since`.
    fn is_idle_since(&self, since: Instant) -> bool {
        let is_waiting = self.opening.is_some() || self.commands.count + self.queries.count > 0;
        self.binding.is_none() && !is_waiting && self.heard_at <= since
    }

    /// Notes that the client has the outcome of every command before `lowest_pending`. It will repeat none of them, so
    /// a refused one among them no longer blocks later commands.
    pub(super) fn has_outcomes_before(&mut self, lowest_pending: RequestId) {
        self.refused_from = self.refused_from.filter(|first| *first >= lowest_pending);
    }

    /// Counts a command as pending and returns true, unless it exceeds `quota`, or must wait for `refused_from`.
    fn admit_command(&mut self, command: CommandId, bytes: usize, quota: PendingQuota) -> bool {
        match command {
            CommandId::InSession(request) => self.admit_in_session(request, bytes, quota),
            CommandId::Keyed(_) => self.commands.try_add(bytes, quota),
        }
    }

    fn admit_in_session(&mut self, request: RequestId, bytes: usize, quota: PendingQuota) -> bool {
        let is_ordered = self.version == Some(Version::V2);
        let follows_a_refusal = self.refused_from.is_some_and(|first| request > first);
        if is_ordered && follows_a_refusal {
            return false;
        }
        if self.commands.try_add(bytes, quota) {
            // The client has gone back to the refused command, if there was one.
            self.refused_from = None;
            return true;
        }
        if is_ordered {
            self.refuse_from(request);
        }
        false
    }

    fn refuse_from(&mut self, request: RequestId) {
        self.refused_from = Some(self.refused_from.map_or(request, |first| first.min(request)));
    }
}

/// Limits on requests that are not answered yet.
#[derive(Debug, Clone, Copy)]
struct PendingQuota {
    count: usize,
    bytes: usize,
}

impl PendingQuota {
    const CONNECTION: Self =
        Self { count: limits::SESSION_PENDING_MAX, bytes: limits::SESSION_PENDING_BYTES_MAX };
    /// Applies to each connection while [`Connections::all_commands`] is used up, so that a few
    /// busy clients cannot lock out the others.
    const CONNECTION_UNDER_LOAD: Self = Self { count: 16, bytes: 16 << 10 };
}

/// Requests that are not answered yet.
#[derive(Debug, Default)]
struct PendingUsage {
    count: usize,
    bytes: usize,
}

impl PendingUsage {
    fn has_room(&self, bytes: usize, quota: PendingQuota) -> bool {
        self.count < quota.count && self.bytes + bytes <= quota.bytes
    }

    /// Counts a request and returns true, unless it exceeds `quota`.
    fn try_add(&mut self, bytes: usize, quota: PendingQuota) -> bool {
        let has_room = self.has_room(bytes, quota);
        if has_room {
            self.add(bytes);
        }
        has_room
    }

    fn add(&mut self, bytes: usize) {
        self.count += 1;
        self.bytes += bytes;
    }

    fn remove(&mut self, bytes: usize) {
        self.count = self.count.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: ConnectionId = ConnectionId::Socket(1);
    /// A command of this size uses up the quota of its connection.
    const WHOLE_QUOTA: usize = PendingQuota::CONNECTION.bytes;

    fn connections(version: Version) -> Connections {
        let now = quorate_runtime::drive::Driver::simulation(0, 0).now();
        let mut connections = Connections::new(128 << 20, now);
        connections.insert(ID, String::new(), None, now);
        connections.get_mut(ID).unwrap().version = Some(version);
        connections
    }

    #[test]
    fn later_commands_wait_for_the_refused_one() {
        let mut connections = connections(Version::V2);
        assert!(connections.admit_command(ID, CommandId::InSession(RequestId(1)), WHOLE_QUOTA));
        assert!(!connections.admit_command(ID, CommandId::InSession(RequestId(2)), 10));
        connections.command_done(ID, WHOLE_QUOTA);
        // There is room again, but command 3 must wait for command 2.
        assert!(!connections.admit_command(ID, CommandId::InSession(RequestId(3)), 10));
        assert!(connections.admit_command(ID, CommandId::InSession(RequestId(2)), 10));
        assert!(connections.admit_command(ID, CommandId::InSession(RequestId(3)), 10));
    }

    #[test]
    fn version_1_commands_need_no_order() {
        let mut connections = connections(Version::V1);
        assert!(connections.admit_command(ID, CommandId::InSession(RequestId(1)), WHOLE_QUOTA));
        assert!(!connections.admit_command(ID, CommandId::InSession(RequestId(2)), 10));
        connections.command_done(ID, WHOLE_QUOTA);
        assert!(connections.admit_command(ID, CommandId::InSession(RequestId(3)), 10));
    }

    #[test]
    fn only_connections_without_a_session_are_idle() {
        let mut connections = connections(Version::V2);
        let late = connections.next_sweep + IDLE_TIME_MAX;
        assert_eq!(connections.idle(late), [ID]);
        let binding = SessionBinding { session: SessionId([1; 16]), generation: Generation(1) };
        connections.get_mut(ID).unwrap().binding = Some(binding);
        assert!(connections.idle(late + IDLE_TIME_MAX).is_empty());
    }
}
