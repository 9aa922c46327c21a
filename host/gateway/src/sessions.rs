//! Sessions as the leader sees them: deadlines, connections, and requests on the way to clients.
//!
//! A *request* goes from the module to a client. It stays in the session's replicated *outbox* until the client
//! acknowledges it, and is *in flight* from when it is sent until that acknowledgement is applied. A session's
//! *generation* grows with each new connection.
//!
//! A session is *inherited* until its client continues it at this leader. The leader logs the time that such sessions
//! have left, so that they [expire even if the leader keeps changing](quorate_core::silent_sessions).

use std::collections::BTreeMap;
use std::time::Duration;

use quorate_core::query::{self, SessionSummary};
use quorate_core::records::OutboxEntry;
use quorate_core::silent_sessions::SilentSession;
use quorate_core::state::{Fault, StateView};
use quorate_protocol::limits::REQUESTS_IN_FLIGHT_MAX;
use quorate_protocol::{Generation, RequestId, SessionId};
use quorate_runtime::drive::Instant;

use super::client_socket::ConnectionId;

/// Maximum bytes of requests in flight to one client.
const REQUEST_BYTES_IN_FLIGHT_MAX: usize = 1 << 20;
/// Maximum number of requests in flight to one client.
///
/// A client may have only [`REQUESTS_IN_FLIGHT_MAX`] unacknowledged requests. But a request stays in flight a little
/// longer, until its acknowledgement has passed through the log. So this limit is higher, and sending need not wait for
/// the log.
const IN_FLIGHT_WITH_ACKNOWLEDGED_MAX: usize = 4 * REQUESTS_IN_FLIGHT_MAX;
/// Longest time between two searches for requests that must be sent again.
const RESEND_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// Time after the takeover at which the leader first logs the inherited sessions. Most live clients have returned by
/// then. The leader logs them again whenever its time in office has doubled, so a few entries save half of that time.
const FIRST_SILENCE_REPORT: Duration = Duration::from_millis(250);
/// Keeps that entry below 1 MiB. Further sessions get their turn when these have expired.
const SILENT_SESSIONS_MAX: usize = 30_000;

#[derive(Debug)]
pub(super) struct Sessions {
    by_id: BTreeMap<SessionId, LiveSession>,
    /// No session expires before this time. Most ticks need not look at every session.
    next_deadline: Instant,
    /// Time of the next search for requests that must be sent again.
    next_resend: Instant,
    taken_over_at: Instant,
    next_silence_report: Instant,
}

#[derive(Debug)]
pub(super) struct LiveSession {
    pub(super) timeout: Duration,
    pub(super) deadline: Instant,
    pub(super) generation: Generation,
    pub(super) connection: Option<ConnectionId>,
    /// True while the expiry of the session is proposed, and has no result yet.
    pub(super) is_expiring: bool,
    /// An administrator has closed the session, and its client is not told yet.
    pub(super) is_closed_by_administrator: bool,
    is_inherited: bool,
    outbox: OutboxCursor,
}

impl LiveSession {
    fn new(generation: Generation, timeout: Duration, now: Instant) -> Self {
        Self {
            timeout,
            deadline: now + timeout,
            generation,
            connection: None,
            is_expiring: false,
            is_closed_by_administrator: false,
            is_inherited: false,
            outbox: OutboxCursor::default(),
        }
    }

    /// Requests that are sent and not acknowledged.
    pub(super) fn requests_in_flight(&self) -> usize {
        self.outbox.in_flight.len()
    }
}

impl Sessions {
    /// Gives each session that an earlier leader has found `silent` the time that it had left.
    ///
    /// Any other session gets its full timeout, and `lease` in addition. The old leader may not know of the election yet,
    /// and may answer keep-alives for that long.
    pub(super) fn new(
        sessions: Vec<(SessionId, SessionSummary)>,
        silent: &[SilentSession],
        lease: Duration,
        now: Instant,
    ) -> Self {
        let mut by_id = BTreeMap::new();
        for (session, summary) in sessions {
            let timeout = Duration::from_millis(summary.timeout_ms.into());
            let live = LiveSession::new(summary.generation, timeout, now + lease);
            by_id.insert(session, LiveSession { is_inherited: true, ..live });
        }
        for silent in silent {
            if let Some(live) = by_id.get_mut(&silent.session)
                && live.generation == silent.generation
            {
                live.deadline = now + Duration::from_millis(silent.remaining_ms);
            }
        }
        Self {
            by_id,
            next_deadline: now,
            next_resend: now,
            taken_over_at: now,
            next_silence_report: now + FIRST_SILENCE_REPORT,
        }
    }

    /// Returns the inherited sessions if it is time to log them, and otherwise none.
    ///
    /// Call this right after [`Self::postpone`]. A later postponement then only makes up for time that passes later, so
    /// no client is ever promised more than the logged time.
    pub(super) fn due_silence_report(&mut self, now: Instant) -> Vec<SilentSession> {
        if now < self.next_silence_report {
            return Vec::new();
        }
        self.next_silence_report = now + now.saturating_duration_since(self.taken_over_at);
        let mut silent = Vec::new();
        for (session, live) in self.iter().filter(|(_, live)| live.is_inherited) {
            let remaining = live.deadline.saturating_duration_since(now);
            let remaining_ms = remaining.as_nanos().div_ceil(1_000_000) as u64;
            silent.push(SilentSession { session, generation: live.generation, remaining_ms });
        }
        silent.sort_by_key(|silent| silent.remaining_ms);
        silent.truncate(SILENT_SESSIONS_MAX);
        silent
    }

    pub(super) fn len(&self) -> usize {
        self.by_id.len()
    }

    pub(super) fn get(&self, session: SessionId) -> Option<&LiveSession> {
        self.by_id.get(&session)
    }

    pub(super) fn get_mut(&mut self, session: SessionId) -> Option<&mut LiveSession> {
        self.by_id.get_mut(&session)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (SessionId, &LiveSession)> {
        self.by_id.iter().map(|(session, live)| (*session, live))
    }

    pub(super) fn remove(&mut self, session: SessionId) -> Option<LiveSession> {
        self.by_id.remove(&session)
    }

    /// Binds a session to the connection that created or continued it. `connection` is `None` if
    /// the client has disconnected meanwhile. Returns the connection that served the session
    /// before.
    pub(super) fn bind(
        &mut self,
        session: SessionId,
        generation: Generation,
        timeout: Duration,
        connection: Option<ConnectionId>,
        now: Instant,
    ) -> Option<ConnectionId> {
        debug_assert!(
            self.by_id.get(&session).is_none_or(|live| live.generation < generation),
            "each new connection of a session gets a higher generation"
        );
        self.next_deadline = self.next_deadline.min(now + timeout);
        let bound = LiveSession { connection, ..LiveSession::new(generation, timeout, now) };
        self.by_id.insert(session, bound)?.connection
    }

    /// Unbinds a session from a connection, if it is still bound to it. The deadline stays.
    pub(super) fn unbind(&mut self, session: SessionId, connection: ConnectionId) {
        if let Some(live) = self.by_id.get_mut(&session)
            && live.connection == Some(connection)
        {
            live.connection = None;
            live.outbox = OutboxCursor::default();
        }
    }

    /// Makes a session expire at `deadline` at the latest. Does nothing if it has moved to a different connection.
    pub(super) fn shorten(
        &mut self,
        session: SessionId,
        connection: ConnectionId,
        deadline: Instant,
    ) {
        if let Some(live) = self.by_id.get_mut(&session)
            && live.connection == Some(connection)
        {
            live.deadline = live.deadline.min(deadline);
            self.next_deadline = self.next_deadline.min(deadline);
        }
    }

    /// Gives a session its full timeout again. Returns false if the session is unknown, if its expiry has been
    /// proposed, or if it is bound to a different connection.
    pub(super) fn keep_alive(
        &mut self,
        session: SessionId,
        connection: ConnectionId,
        now: Instant,
    ) -> bool {
        let Some(live) = self.by_id.get_mut(&session) else {
            return false;
        };
        if live.is_expiring || live.connection != Some(connection) {
            return false;
        }
        live.deadline = now + live.timeout;
        true
    }

    /// Postpones all deadlines by a time in which the leader did not listen to clients. Time before the takeover is left
    /// out, because the deadlines were counted from then.
    pub(super) fn postpone(&mut self, by: Duration, now: Instant) {
        let by = by.min(now.saturating_duration_since(self.taken_over_at));
        self.next_deadline += by;
        self.by_id.values_mut().for_each(|session| session.deadline += by);
    }

    pub(super) fn has_overdue(&mut self, now: Instant) -> bool {
        !self.overdue(now, 1).is_empty()
    }

    /// Marks at most `count` overdue sessions as expiring, and returns them. The caller proposes their expiry.
    pub(super) fn start_expiry(
        &mut self,
        now: Instant,
        count: usize,
    ) -> Vec<(SessionId, Generation)> {
        let overdue = self.overdue(now, count);
        for (session, _) in &overdue {
            if let Some(live) = self.by_id.get_mut(session) {
                live.is_expiring = true;
            }
        }
        overdue
    }

    /// Notes that the proposed expiry was applied or has failed. If the session still exists, it can expire again.
    pub(super) fn expiry_ended(&mut self, session: SessionId) {
        if let Some(live) = self.by_id.get_mut(&session) {
            live.is_expiring = false;
            self.next_deadline = self.next_deadline.min(live.deadline);
        }
    }

    /// Returns at most `count` sessions that have passed their deadline. Also updates `next_deadline`.
    fn overdue(&mut self, now: Instant, count: usize) -> Vec<(SessionId, Generation)> {
        let mut overdue = Vec::new();
        if now < self.next_deadline {
            return overdue;
        }
        // An upper bound, which the loop lowers to the earliest deadline.
        self.next_deadline = now + Duration::from_secs(60);
        for (session, live) in self.by_id.iter().filter(|(_, live)| !live.is_expiring) {
            if live.deadline <= now && overdue.len() < count {
                overdue.push((*session, live.generation));
            }
            self.next_deadline = self.next_deadline.min(live.deadline);
        }
        overdue
    }

    /// Returns the connection of a session if its client may get further requests.
    pub(super) fn ready_for_requests(&self, session: SessionId) -> Option<ConnectionId> {
        let live = self.by_id.get(&session)?;
        live.connection.filter(|_| live.outbox.has_room())
    }

    /// Returns the first request in the outbox of a session that was not sent over its current connection.
    pub(super) fn next_request(
        &self,
        session: SessionId,
        state: &dyn StateView,
    ) -> Result<Option<(RequestId, OutboxEntry)>, Fault> {
        let next = match self.by_id.get(&session).and_then(|live| live.outbox.next) {
            Some(next) => next,
            None => match query::session(state, session)? {
                Some((_, progress)) => progress.first_unacknowledged(),
                None => return Ok(None),
            },
        };
        Ok(query::outbox_entry(state, session, next)?.map(|entry| (next, entry)))
    }

    pub(super) fn request_sent(
        &mut self,
        session: SessionId,
        request: RequestId,
        bytes: usize,
        now: Instant,
    ) {
        if let Some(live) = self.by_id.get_mut(&session) {
            live.outbox.sent(request, bytes, now);
        }
    }

    /// Returns true if an acknowledgement must go into the log, and then counts it as being on its way there.
    pub(super) fn admit_acknowledgement(
        &mut self,
        session: SessionId,
        connection: ConnectionId,
        up_to: RequestId,
    ) -> bool {
        let Some(live) = self.by_id.get_mut(&session) else { return false };
        if live.connection != Some(connection) {
            return false;
        }
        live.outbox.admit_acknowledgement(up_to)
    }

    /// Notes that an acknowledgement was applied. Returns the number of requests in flight that it covers.
    pub(super) fn acknowledged(
        &mut self,
        session: SessionId,
        up_to: RequestId,
        now: Instant,
    ) -> usize {
        let Some(live) = self.by_id.get_mut(&session) else { return 0 };
        live.outbox.acknowledged(up_to, now)
    }

    /// Notes that an acknowledgement did not take effect. Its client repeats it.
    pub(super) fn acknowledgement_lost(&mut self, session: SessionId) {
        if let Some(live) = self.by_id.get_mut(&session) {
            live.outbox.acknowledging = None;
        }
    }

    /// Rewinds the outbox of each session whose client has acknowledged nothing for `interval`, or a little longer.
    /// Returns these sessions, so that the caller sends their requests again.
    pub(super) fn restart_requests(&mut self, now: Instant, interval: Duration) -> Vec<SessionId> {
        if now < self.next_resend {
            return Vec::new();
        }
        self.next_resend = now + (interval / 4).min(RESEND_INTERVAL_MAX);
        let mut restarted = Vec::new();
        for (session, live) in &mut self.by_id {
            // Add up to a quarter of the interval, so that not all clients answer at the same time. The last byte of
            // the session's id serves as a random number.
            let random_fraction = f64::from(session.0[15]) / 256.0;
            let jitter = interval.mul_f64(random_fraction / 4.0);
            if live.outbox.waiting_since.is_some_and(|since| since + interval + jitter <= now) {
                live.outbox = OutboxCursor::default();
                restarted.push(*session);
            }
        }
        restarted
    }
}

/// Position in the outbox of a session: requests up to here were sent over the current connection.
#[derive(Debug, Default)]
struct OutboxCursor {
    /// The next request to send. `None` means the first one that is not acknowledged.
    next: Option<RequestId>,
    /// Size in bytes of each request that is sent and not acknowledged.
    in_flight: BTreeMap<RequestId, usize>,
    /// Time since which the client has acknowledged nothing, while requests are in flight.
    waiting_since: Option<Instant>,
    /// The highest acknowledgement that is on its way through the log.
    acknowledging: Option<RequestId>,
}

impl OutboxCursor {
    /// Returns true if another request may be sent now.
    fn has_room(&self) -> bool {
        // A request stays in flight until its acknowledgement is applied, but the client is done with it earlier.
        let at_client = self
            .in_flight
            .keys()
            .filter(|request| self.acknowledging.is_none_or(|up_to| **request > up_to));
        at_client.count() < REQUESTS_IN_FLIGHT_MAX
            && self.in_flight.len() < IN_FLIGHT_WITH_ACKNOWLEDGED_MAX
            && self.in_flight.values().sum::<usize>() < REQUEST_BYTES_IN_FLIGHT_MAX
    }

    fn sent(&mut self, request: RequestId, bytes: usize, now: Instant) {
        self.in_flight.insert(request, bytes);
        self.next = Some(RequestId(request.0 + 1));
        self.waiting_since.get_or_insert(now);
    }

    /// Admits an acknowledgement only if it covers a request in flight that no earlier one covers.
    /// So there are never more acknowledgements in the log than requests in flight.
    fn admit_acknowledgement(&mut self, up_to: RequestId) -> bool {
        let (Some((first, _)), Some((last, _))) =
            (self.in_flight.first_key_value(), self.in_flight.last_key_value())
        else {
            return false;
        };
        let covers_a_request = up_to >= *first;
        // An earlier acknowledgement that reaches `last` already covers all requests.
        let covers_more =
            self.acknowledging.is_none_or(|earlier| earlier < up_to && earlier < *last);
        if !covers_a_request || !covers_more {
            return false;
        }
        self.acknowledging = Some(up_to);
        true
    }

    /// Forgets the requests that an applied acknowledgement covers, and returns their number.
    fn acknowledged(&mut self, up_to: RequestId, now: Instant) -> usize {
        let before = self.in_flight.len();
        self.in_flight.retain(|request, _| *request > up_to);
        let acknowledged = before - self.in_flight.len();
        if acknowledged == 0 {
            return 0;
        }
        if self.acknowledging.is_some_and(|earlier| earlier <= up_to) {
            self.acknowledging = None;
        }
        // The acknowledgement can cover more than this cursor has sent, because the cursor starts again after a
        // reconnection or a rewind. Then skip ahead to the first request that is not acknowledged.
        if self.next.is_some_and(|next| next <= up_to) {
            self.next = None;
        }
        self.waiting_since = if self.in_flight.is_empty() { None } else { Some(now) };
        acknowledged
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SESSION: SessionId = SessionId([1; 16]);
    const CONNECTION: ConnectionId = ConnectionId::Socket(1);
    const TIMEOUT: Duration = Duration::from_secs(10);
    const LEASE: Duration = Duration::from_secs(1);

    fn now() -> Instant {
        quorate_runtime::drive::Driver::simulation(0, 0).now()
    }

    fn sessions(now: Instant) -> Sessions {
        let mut sessions = Sessions::new(Vec::new(), &[], LEASE, now);
        sessions.bind(SESSION, Generation(1), TIMEOUT, Some(CONNECTION), now);
        sessions
    }

    #[test]
    fn a_silent_session_expires_and_a_keep_alive_prevents_it() {
        let start = now();
        let mut sessions = sessions(start);
        assert!(!sessions.has_overdue(start + TIMEOUT / 2));
        assert!(sessions.keep_alive(SESSION, CONNECTION, start + TIMEOUT / 2));
        assert!(!sessions.has_overdue(start + TIMEOUT));
        assert_eq!(sessions.start_expiry(start + 2 * TIMEOUT, 1), [(SESSION, Generation(1))]);
        // While its expiry is proposed, the session takes no keep-alive, and does not count as overdue. If the proposal
        // fails, it is overdue again.
        assert!(!sessions.keep_alive(SESSION, CONNECTION, start + 2 * TIMEOUT));
        assert!(!sessions.has_overdue(start + 2 * TIMEOUT));
        sessions.expiry_ended(SESSION);
        assert!(sessions.has_overdue(start + 2 * TIMEOUT));
    }

    /// Returns the sessions of a new leader that finds `SESSION` with this generation.
    fn take_over(generation: u64, silent: &[SilentSession], now: Instant) -> Sessions {
        let summary = SessionSummary { timeout_ms: 10_000, generation: Generation(generation) };
        Sessions::new(vec![(SESSION, summary)], silent, LEASE, now)
    }

    #[test]
    fn next_leader_goes_on_counting_unless_the_client_has_returned() {
        let start = now();
        let later = start + Duration::from_secs(4);
        let silent = take_over(1, &[], start).due_silence_report(later);
        let deadline = |generation| take_over(generation, &silent, later).by_id[&SESSION].deadline;
        assert_eq!(deadline(1), start + LEASE + TIMEOUT);
        assert_eq!(deadline(2), later + LEASE + TIMEOUT);
    }

    #[test]
    fn stall_before_the_takeover_postpones_nothing() {
        let start = now();
        let mut sessions = take_over(1, &[], start);
        let in_office = Duration::from_millis(50);
        sessions.postpone(Duration::from_secs(5), start + in_office);
        assert_eq!(sessions.by_id[&SESSION].deadline, start + LEASE + TIMEOUT + in_office);
    }

    #[test]
    fn only_inherited_sessions_are_logged_and_ever_more_rarely() {
        let start = now();
        let mut sessions = take_over(1, &[], start);
        let at = |milliseconds| start + Duration::from_millis(milliseconds);
        let ticks = (100..3000).step_by(100);
        let reports = ticks.filter(|tick| !sessions.due_silence_report(at(*tick)).is_empty());
        assert_eq!(Vec::from_iter(reports), [300, 600, 1200, 2400]);
        sessions.bind(SESSION, Generation(2), TIMEOUT, Some(CONNECTION), at(3000));
        assert!(sessions.due_silence_report(at(5000)).is_empty());
    }

    #[test]
    fn a_newer_connection_takes_the_session() {
        let now = now();
        let mut sessions = sessions(now);
        let newer = ConnectionId::Socket(2);
        let earlier = sessions.bind(SESSION, Generation(2), TIMEOUT, Some(newer), now);
        assert_eq!(earlier, Some(CONNECTION));
        sessions.unbind(SESSION, CONNECTION);
        assert!(!sessions.keep_alive(SESSION, CONNECTION, now));
        assert!(sessions.keep_alive(SESSION, newer, now));
    }

    /// Sends requests of 1 byte while there is room. Returns their number.
    fn fill(outbox: &mut OutboxCursor, now: Instant) -> u64 {
        let first = outbox.next.map_or(1, |next| next.0);
        let mut next = first;
        while outbox.has_room() {
            outbox.sent(RequestId(next), 1, now);
            next += 1;
        }
        next - first
    }

    #[test]
    fn ten_requests_are_in_flight_at_most() {
        let now = now();
        let mut outbox = OutboxCursor::default();
        assert_eq!(fill(&mut outbox, now), 10);
        // This makes room for four requests. The other six stay in flight.
        outbox.acknowledged(RequestId(4), now);
        assert_eq!(outbox.next, Some(RequestId(11)));
        assert_eq!(fill(&mut outbox, now), 4);
    }

    #[test]
    fn acknowledgement_opens_the_window_before_it_is_applied() {
        let now = now();
        let mut outbox = OutboxCursor::default();
        // The client may have 10 requests at a time. Four times as many may be in flight until the log catches up.
        for last in [10, 20, 30, 40] {
            assert_eq!(fill(&mut outbox, now), 10);
            assert!(outbox.admit_acknowledgement(RequestId(last)));
        }
        assert!(!outbox.has_room(), "the log must catch up");
        // With three of the 40 applied, there is room for three more.
        outbox.acknowledged(RequestId(3), now);
        assert_eq!(fill(&mut outbox, now), 3);
    }

    #[test]
    fn a_mebibyte_of_requests_is_in_flight_at_most() {
        let now = now();
        let mut outbox = OutboxCursor::default();
        outbox.sent(RequestId(1), REQUEST_BYTES_IN_FLIGHT_MAX, now);
        assert!(!outbox.has_room());
        outbox.acknowledged(RequestId(1), now);
        assert_eq!(outbox.waiting_since, None);
        assert!(outbox.has_room());
    }

    #[test]
    fn the_log_gets_no_more_acknowledgements_than_requests_are_in_flight() {
        let now = now();
        let mut outbox = OutboxCursor::default();
        assert!(!outbox.admit_acknowledgement(RequestId(u64::MAX)));
        (3..=5).for_each(|id| outbox.sent(RequestId(id), 1, now));
        // Only the acknowledgements 3, 4 and 5 each cover a further request.
        let admitted = (0..100).filter(|id| outbox.admit_acknowledgement(RequestId(*id)));
        assert_eq!(admitted.count(), 3);
        assert_eq!(outbox.acknowledged(RequestId(5), now), 3);
    }

    #[test]
    fn a_lost_acknowledgement_is_admitted_again() {
        let now = now();
        let mut sessions = sessions(now);
        sessions.by_id.values_mut().for_each(|live| live.outbox.sent(RequestId(1), 1, now));
        assert!(sessions.admit_acknowledgement(SESSION, CONNECTION, RequestId(1)));
        assert!(!sessions.admit_acknowledgement(SESSION, CONNECTION, RequestId(1)));
        sessions.acknowledgement_lost(SESSION);
        assert!(sessions.admit_acknowledgement(SESSION, CONNECTION, RequestId(1)));
    }
}
