//! Tests of connecting, reconnecting, and the end of a session.
//!
//! Each test plays the nodes for a [`TestSession`], which has no sockets and a simulated clock. The
//! session knows the endpoints `A` and `B`. `actions()` and `sent()` return what it has done since the
//! last call.
//!
//! - `session_nonce()` lets the client ask for the session, and returns the nonce that an answer must repeat.
//! - `grant(n)` grants the session, and says that the cluster has executed the commands up to id `n`.
//! - `with_sent_command()` returns a session that is connected to `A`, and has sent the command `a` with the id 1.
//! - `command(2, 1, ..)` is the message for command 2, while 1 is the smallest id without an outcome.
//!
//! A session has one connection at a time. When a node grants it to a new connection, which is a *takeover*, the node
//! closes the old one as `Superseded`. The session's *generation* counts the grants, so `test.generation += 1` imitates
//! a grant that this client has not seen. After a takeover by another process, the client gives the session up. But if
//! the cause may be one of its own earlier attempts, which has arrived late, it connects again.

use super::*;

/// The longest wait at a follower for a new leader: 1 s, with a jitter of up to 25 %.
const FOLLOWER_WAIT_MAX: Duration = Duration::from_millis(1250);
/// The longest delay before the client connects to a leader that a follower has announced.
const FOLLOW_DELAY_MAX: Duration = Duration::from_millis(100);
/// The timeout for opening a connection, in the first round through the endpoints.
const FIRST_OPEN_TIMEOUT: Duration = Duration::from_millis(500);
/// The generation at which an earlier process has left the session that a test resumes. Any number will do.
const EARLIER_GENERATION: u64 = 16;

#[test]
fn client_follows_the_named_leader() {
    let (mut test, _call) = TestSession::with_sent_command();
    test.answer(1, Outcome::NotLeader { leader: Some(member("tcp://c:1")) });
    assert_eq!(test.actions(), [SessionAction::Connect("tcp://c:1".into())]);
    let nonce = test.session_nonce();
    // An answer to an earlier request for the session is ignored.
    let different_nonce = Nonce::new(nonce.get() ^ 1).unwrap();
    test.reject(different_nonce, RejectReason::NotLeader);
    assert_eq!(test.actions(), []);
    // The real answer names no leader, so the client waits at this node. No leader is announced in time, and the client
    // tries the next node.
    test.reject(nonce, RejectReason::NotLeader);
    assert_eq!(test.actions(), []);
    test.advance(FOLLOWER_WAIT_MAX);
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    test.grant(0);
    assert_eq!(test.sent_ids(), [1]);
}

/// During an election, clients would otherwise keep reconnecting to all nodes.
#[test]
fn client_waits_at_a_follower_until_there_is_a_new_leader() {
    let mut test = TestSession::new();
    let _connect = test.connect();
    assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
    // `A` names `B` as the leader, but `B` cannot be reached. When `A` names it again, the client stays at `A`.
    let names_dead_leader = |nonce| ServerMessage::SessionRejected {
        nonce,
        reason: RejectReason::NotLeader,
        leader: Some(member(B)),
        message: String::new(),
    };
    let nonce = test.session_nonce();
    test.receive(names_dead_leader(nonce));
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    // Both endpoints have now failed once, so the client pauses before it returns to `A`.
    test.event(SessionEvent::ConnectionLost(None));
    test.advance(FIRST_BACKOFF_MAX);
    assert_eq!(test.actions(), [SessionAction::Disconnect, SessionAction::Connect(A.into())]);
    let nonce = test.session_nonce();
    test.receive(names_dead_leader(nonce));
    assert_eq!(test.actions(), []);

    // `A` announces a new leader, and the client follows it after a short delay.
    let announces_leader = |client: &str| ServerMessage::TopologyChanged {
        leader: Some(NodeId(2)),
        members: vec![member(client)],
    };
    test.receive(announces_leader("tcp://c:1"));
    assert_eq!(test.actions(), [SessionAction::Disconnect]);
    test.advance(FOLLOW_DELAY_MAX);
    assert_eq!(test.actions(), [SessionAction::Connect("tcp://c:1".into())]);
    // If the node itself becomes the leader, the client asks again over the same connection.
    let nonce = test.session_nonce();
    test.reject(nonce, RejectReason::NotLeader);
    test.receive(announces_leader("tcp://c:1"));
    assert_eq!(test.actions(), []);
    assert!(matches!(test.sent()[..], [ClientMessage::CreateSession { .. }]));
}

#[test]
fn refusal_of_a_killed_leader_causes_no_pause() {
    let mut test = TestSession::new();
    let _connect = test.connect();
    assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
    let nonce = test.session_nonce();
    let reason = RejectReason::NotLeader;
    let leader = Some(member(B));
    test.receive(ServerMessage::SessionRejected { nonce, reason, leader, message: String::new() });
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    let source = std::sync::Arc::new(std::io::Error::from(std::io::ErrorKind::ConnectionRefused));
    let refused = crate::TransportError { endpoint: B.into(), source };
    // The port of the named leader is closed. The client returns to `A` at once.
    test.event(SessionEvent::ConnectionLost(Some(refused)));
    assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
}

#[test]
fn client_pauses_after_all_endpoints_failed() {
    let mut test = TestSession::new();
    let mut connect = test.connect();
    assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
    // `A` fails at once, and `B` by a timeout. That ends the round.
    test.event(SessionEvent::ConnectionLost(None));
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    test.advance(FIRST_OPEN_TIMEOUT);
    assert_eq!(test.actions(), [SessionAction::Disconnect]);
    assert!(matches!(test.session.phase, SessionPhase::Pausing { .. }));
    test.advance(FIRST_BACKOFF_MAX);
    assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
    // The timeout for opening a connection doubles with each round, so it is now one second.
    test.advance(Duration::from_millis(999));
    assert_eq!(test.actions(), []);
    test.advance(Duration::from_millis(1));
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    // The call of `connect` fails at its deadline, with the error of the last attempt.
    test.advance(CALL_TIMEOUT);
    let last = AttemptError::NoAnswer { endpoint: B.into() };
    assert_eq!(connect.try_recv(), Ok(Err(ConnectError::TimedOut { last })));
}

/// Otherwise the session could expire while the client pauses, although there is a new leader.
#[test]
fn pauses_are_short_compared_to_the_session_timeout() {
    // A pause is at most a sixth of the session timeout, and at most 1 s. The jitter adds up to 25 %.
    for (timeout_ms, pause_max_ms) in [(30_000, 1_000), (3_000, 500)] {
        let mut test = TestSession::new();
        let _connect = test.connect();
        let nonce = test.session_nonce();
        test.receive(ServerMessage::SessionCreated {
            nonce,
            session: SESSION,
            secret: SECRET,
            generation: Generation(1),
            timeout_ms,
        });
        test.actions();
        let pause_max = Duration::from_millis(pause_max_ms).mul_f64(1.25);
        // In each round, both endpoints fail. The backoff grows, but never beyond `pause_max`.
        for _ in 0..10 {
            test.event(SessionEvent::ConnectionLost(None));
            assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
            test.event(SessionEvent::ConnectionLost(None));
            assert_eq!(test.actions(), [SessionAction::Disconnect]);
            test.advance(pause_max);
            assert_eq!(test.actions(), [SessionAction::Connect(A.into())]);
        }
    }
}

#[test]
fn session_is_created_again_with_the_same_key_and_a_new_nonce() {
    let mut test = TestSession::new();
    let _connect = test.connect();
    test.event(SessionEvent::ConnectionOpened);
    // The first request gets no answer. The second has the same creation key, so the cluster cannot create two
    // sessions.
    let first = test.sent();
    test.advance(ATTEMPT_TIMEOUT);
    test.event(SessionEvent::ConnectionOpened);
    let second = test.sent();
    let (
        [ClientMessage::CreateSession { nonce: first_nonce, creation_key: first_key, .. }],
        [ClientMessage::CreateSession { nonce: second_nonce, creation_key: second_key, .. }],
    ) = (&first[..], &second[..])
    else {
        panic!("{first:?} {second:?}")
    };
    assert_eq!(first_key, second_key);
    assert_ne!(first_nonce, second_nonce);
}

#[test]
fn takeover_by_another_process_ends_the_session() {
    let mut test = TestSession::connected();
    test.closed(SessionCloseReason::Superseded);
    assert_eq!(test.session.end(), Some(SessionEndReason::Superseded));
}

#[test]
fn takeover_by_a_late_attempt_of_this_client_does_not_end_the_session() {
    let mut test = TestSession::connected();
    test.event(SessionEvent::ConnectionLost(None));
    // This attempt gets no answer, so the client gives it up, and connects again after a pause.
    test.session_nonce();
    test.advance(ATTEMPT_TIMEOUT);
    test.advance(FIRST_BACKOFF_MAX);
    assert!(matches!(test.actions().last(), Some(SessionAction::Connect(_))));
    test.grant(0);
    // The first attempt reaches the node after all, and replaces the new connection.
    test.generation += 1;
    test.closed(SessionCloseReason::Superseded);
    assert_eq!(test.session.state(), ConnectionState::Connecting);
    // The client reconnects, and the generation of this grant has skipped one. So the client knows that its late
    // attempt has arrived, and that the next takeover must come from another process.
    test.advance(2 * FIRST_BACKOFF_MAX);
    test.grant(0);
    test.closed(SessionCloseReason::Superseded);
    assert_eq!(test.session.end(), Some(SessionEndReason::Superseded));
}

#[test]
fn late_attempt_to_resume_a_session_does_not_end_it() {
    let mut test = TestSession::resumed();
    let _connect = test.connect();
    // The first attempt gets no answer, and the second one succeeds.
    test.session_nonce();
    test.advance(ATTEMPT_TIMEOUT);
    test.generation = EARLIER_GENERATION;
    test.grant(41);
    // The unanswered first attempt reaches the node after all.
    test.generation += 1;
    test.closed(SessionCloseReason::Superseded);
    assert_eq!(test.session.state(), ConnectionState::Connecting);
}

#[test]
fn rejected_attempt_does_not_hide_a_takeover() {
    let mut test = TestSession::new();
    let _connect = test.connect();
    let nonce = test.session_nonce();
    test.reject(nonce, RejectReason::NotLeader);
    test.advance(FOLLOWER_WAIT_MAX);
    test.grant(0);
    // The first attempt was answered, so it cannot arrive late. This takeover must come from another process.
    test.closed(SessionCloseReason::Superseded);
    assert_eq!(test.session.end(), Some(SessionEndReason::Superseded));
}

#[test]
fn use_by_another_process_makes_outcomes_unknown() {
    let (mut test, mut call) = TestSession::with_sent_command();
    // Another process has used the session meanwhile, and the cluster has executed a command with id 1. The client
    // cannot tell whether that was its own command, or one of the other process.
    test.generation += 1;
    test.reconnect(B, 1);
    let lost = CallError::OutcomeLost { request_id: RequestId(1) };
    assert_eq!(call.try_recv(), Ok(Err(lost)));
    assert!(test.sent_ids().is_empty());
    let _next = test.call(b"b");
    assert_eq!(test.sent_ids(), [2]);
}

#[test]
fn refused_capabilities_end_the_session() {
    let mut test = TestSession::new();
    let mut connect = test.connect();
    let nonce = test.session_nonce();
    let reason = RejectReason::InvalidCapabilities;
    let message = "no workers".to_owned();
    let rejected =
        ServerMessage::SessionRejected { nonce, reason, leader: None, message: message.clone() };
    test.receive(rejected);
    let end = SessionEndReason::Refused { reason, message };
    assert_eq!(connect.try_recv(), Ok(Err(ConnectError::NoSession { end: end.clone() })));
    let error = CallError::SessionEnded { end, request_id: None };
    assert_eq!(test.call(b"a").try_recv(), Ok(Err(error)));
}

#[test]
fn end_of_the_session_tells_which_commands_were_sent() {
    for (reason, end) in [
        (SessionCloseReason::Expired, SessionEndReason::Expired),
        (SessionCloseReason::ClosedByAdministrator, SessionEndReason::ClosedByAdministrator),
    ] {
        let (mut test, mut sent) = TestSession::with_sent_command();
        let mut unsent = test.call(b"b");
        test.closed(reason);
        let error = |request_id| CallError::SessionEnded { end: end.clone(), request_id };
        let unknown = error(Some(RequestId(1)));
        let not_applied = error(None);
        assert!(unknown.is_outcome_unknown() && !not_applied.is_outcome_unknown());
        assert_eq!(sent.try_recv(), Ok(Err(unknown)));
        assert_eq!(unsent.try_recv(), Ok(Err(not_applied)));
        assert_eq!(test.session.state(), ConnectionState::Disconnected);
        assert_eq!(test.actions(), [SessionAction::Disconnect]);
    }
}

#[test]
fn client_leaves_a_silent_node_before_the_session_expires() {
    let mut test = TestSession::connected();
    let start = test.now;
    let mut timestamps = vec![];
    // Answer nothing, and collect the keep-alives until the client gives up on the node.
    while test.session.state() == ConnectionState::Connected && test.actions().is_empty() {
        test.advance_to_next_timer();
        for message in test.sent() {
            let ClientMessage::KeepAlive { timestamp } = message else { panic!("{message:?}") };
            timestamps.push(timestamp);
        }
    }
    // The client has given up after two unanswered keep-alives, in less than half of the session timeout of 30 s.
    assert_eq!(timestamps, [1, 2]);
    assert!(test.now - start < Duration::from_secs(15));
}

#[test]
fn unanswered_command_is_sent_again_although_the_node_answers_keep_alives() {
    let (mut test, _call) = TestSession::with_sent_command();
    // While the node owes an answer, each second of silence causes a keep-alive. Their timestamps count from 1. After
    // ten seconds, which is `REQUEST_TIMEOUT`, the command is sent again.
    for timestamp in 1..10 {
        test.advance(Duration::from_millis(999));
        assert_eq!(test.sent(), []);
        test.advance(Duration::from_millis(1));
        assert_eq!(test.sent(), [ClientMessage::KeepAlive { timestamp }]);
        test.receive(ServerMessage::KeepAliveResponse { timestamp });
    }
    test.advance(Duration::from_secs(1));
    assert_eq!(test.sent(), [ClientMessage::KeepAlive { timestamp: 10 }, command(1, 1, b"a")]);
}

#[test]
fn client_stays_and_repeats_nothing_while_a_frame_is_arriving() {
    let (mut test, _call) = TestSession::with_sent_command();
    let _query = test.query();
    assert_eq!(test.sent().len(), 1);
    let mut keep_alives = 0;
    for _ in 0..14 {
        test.advance(Duration::from_millis(1500));
        test.event(SessionEvent::Received(Vec::new()));
        for message in test.sent() {
            assert!(matches!(message, ClientMessage::KeepAlive { .. }), "{message:?}");
            keep_alives += 1;
        }
    }
    assert_eq!(test.actions(), []);
    assert!(keep_alives > 2, "the session would expire");

    // The bytes stop. The client sends two more keep-alives, and gives up on the node.
    for _ in 0..3 {
        test.advance(Duration::from_secs(2));
    }
    assert_eq!(test.session.state(), ConnectionState::Connecting);
}

#[test]
fn disconnect_fails_calls_and_keeps_the_session() {
    let (mut test, mut sent) = TestSession::with_sent_command();
    let mut unsent = test.call(b"b");
    let (reply, mut done) = oneshot::channel();
    test.event(SessionEvent::Disconnect { reply });
    assert_eq!(done.try_recv(), Ok(()));
    assert_eq!(test.actions(), [SessionAction::Disconnect]);
    let error = |request_id| Err(CallError::Disconnected { request_id });
    assert_eq!(sent.try_recv(), Ok(error(Some(RequestId(1)))));
    assert_eq!(unsent.try_recv(), Ok(error(None)));
    assert_eq!(test.session.state(), ConnectionState::Disconnected);
    // A new call waits until the client connects again. Command 1 is then repeated, but the unsent `b` is gone.
    let _call = test.call(b"c");
    assert_eq!(test.sent(), []);
    test.connect();
    test.actions();
    // The cluster has executed command 1, but the client has not received its outcome.
    test.grant(1);
    assert_eq!(test.sent(), [command(1, 1, b"a"), command(2, 1, b"c")]);
}

#[test]
fn close_waits_for_the_confirmation_until_its_deadline() {
    for is_confirmed in [true, false] {
        let mut test = TestSession::connected();
        let mut call = test.call(b"a");
        let (reply, mut closed) = oneshot::channel();
        test.event(SessionEvent::Close { deadline: test.now + Duration::from_secs(5), reply });
        assert_eq!(test.sent(), [ClientMessage::CloseSession]);
        let error = CallError::SessionEnded { end: SessionEndReason::Closed, request_id: None };
        assert_eq!(call.try_recv(), Ok(Err(error.clone())));
        assert_eq!(test.call(b"b").try_recv(), Ok(Err(error)));
        assert_eq!(closed.try_recv(), Err(TryRecvError::Empty));
        if is_confirmed {
            test.closed(SessionCloseReason::ClosedByClient);
            assert_eq!(closed.try_recv(), Ok(Ok(())));
        } else {
            test.advance(Duration::from_secs(5));
            assert_eq!(closed.try_recv(), Ok(Err(CloseError)));
        }
        assert_eq!(test.actions(), [SessionAction::Disconnect]);
    }
}

#[test]
fn resumed_session_continues_with_the_next_id() {
    let mut test = TestSession::resumed();
    let _connect = test.connect();
    let _call = test.call(b"a");
    test.generation = EARLIER_GENERATION;
    test.grant(41);
    assert_eq!(test.sent(), [command(42, 42, b"a")]);
}

#[test]
fn resumed_session_returns_the_outcomes_of_the_earlier_process() {
    let mut test = TestSession::resumed();
    let _connect = test.connect();
    test.generation = EARLIER_GENERATION;
    test.grant(41);
    // To learn the outcome of command 41, the client tries to cancel it, with the message `Void`. The cluster has
    // executed that command already, so it answers with the stored outcome.
    let mut last = test.outcome(41);
    let request = RequestId(41);
    assert_eq!(test.sent(), [ClientMessage::Void { request, lowest_pending: request }]);
    test.succeed(41);
    assert_eq!(last.try_recv(), Ok(applied(41)));
    // The cluster has not executed command 42, so it is safe to call again.
    let not_applied = CallError::NotApplied { reason: NotAppliedReason::Void };
    assert_eq!(test.outcome(42).try_recv(), Ok(Err(not_applied)));
    let _call = test.call(b"a");
    assert_eq!(test.sent(), [command(42, 42, b"a")]);
}

#[test]
fn cluster_without_an_acknowledged_command_ends_the_session() {
    let (mut test, _call) = TestSession::with_sent_command();
    test.succeed(1);
    test.event(SessionEvent::ConnectionLost(None));
    let nonce = test.session_nonce();
    // The cluster has answered command 1, but now claims that it has executed none.
    test.receive(ServerMessage::SessionContinued {
        nonce,
        generation: Generation(2),
        last_executed: RequestId(0),
        highest_lowest_pending: RequestId(0),
        timeout_ms: SESSION_TIMEOUT_MS,
    });
    assert_eq!(test.session.end(), Some(SessionEndReason::HistoryLost));
}

#[test]
fn newest_request_lets_the_cluster_detect_lost_history() {
    let mut test = TestSession::connected();
    // The module sends two requests to the client, and the first one again. When the client reconnects, it names the
    // newest one. A cluster that does not know this request has lost a part of its history.
    for (id, created_at) in [(1, 10), (2, 20), (1, 10)] {
        let request = RequestId(id);
        let payload = Vec::new();
        test.receive(ServerMessage::ServerRequest { request, created_at, payload });
    }
    test.event(SessionEvent::ConnectionLost(None));
    test.event(SessionEvent::ConnectionOpened);
    let [ClientMessage::ContinueSession { nonce, received, .. }] = test.sent()[..] else {
        panic!("no request for the session")
    };
    assert_eq!(received, Some(ReceivedRequest { request: RequestId(2), created_at: 20 }));
    test.reject(nonce, RejectReason::HistoryLost);
    assert_eq!(test.session.end(), Some(SessionEndReason::HistoryLost));
}

#[test]
fn invalid_frame_is_ignored() {
    let mut test = TestSession::connected();
    let mut call = test.call(b"a");
    test.sent();
    // A truncated message, and an empty frame.
    test.event(SessionEvent::Received(b"zraft\x02\x06".to_vec()));
    test.event(SessionEvent::Received(vec![]));
    assert_eq!(test.actions(), []);
    test.succeed(1);
    assert_eq!(call.try_recv(), Ok(applied(1)));
}
