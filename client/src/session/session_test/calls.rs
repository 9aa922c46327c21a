//! Tests of commands, queries, and *requests*, which are messages from the module to the client.
//!
//! Each test plays the nodes for a [`TestSession`], which has no sockets and a simulated clock. Its numbers are ids:
//!
//! - `command(4, 2, ..)` is the message for command 4, while 2 is the smallest id without an outcome.
//! - `succeed(1)` and `answer(1, ..)` let the node answer command 1, and `applied(1)` is what its caller then gets.
//! - `grant(2)` and `reconnect(B, 2)` grant the session, and say that the cluster has executed the commands up to 2.
//!   `B` is the second of the two endpoints that the session knows.
//!
//! A command is sent, and gets its id, only when the test calls `sent()` or `sent_ids()`. The client *voids* a refused
//! command: it gives up the id, so that the cluster accepts later ones.

use super::*;

const NO_IDS: [u64; 0] = [];

#[test]
fn commands_have_ids_without_gaps_and_name_the_lowest_pending() {
    let mut test = TestSession::connected();
    let mut calls = [test.call(b"a"), test.call(b"b"), test.call(b"c")];
    assert_eq!(test.sent(), [command(1, 1, b"a"), command(2, 1, b"b"), command(3, 1, b"c")]);
    test.succeed(1);
    test.succeed(3);
    assert_eq!(calls[0].try_recv(), Ok(applied(1)));
    assert_eq!(calls[2].try_recv(), Ok(applied(3)));
    assert_eq!(calls[1].try_recv(), Err(TryRecvError::Empty));
    // A dropped call uses no id. Command 2 is still the lowest without an outcome.
    drop(test.call(b"dropped before it is sent"));
    let _call = test.call(b"d");
    assert_eq!(test.sent(), [command(4, 2, b"d")]);
}

#[test]
fn commands_wait_until_the_client_is_connected() {
    let mut test = TestSession::new();
    assert_eq!(test.session.state(), ConnectionState::Disconnected);
    // A call neither starts a connection, nor is it sent before the session is granted.
    let mut first = test.call(b"a");
    assert_eq!((test.sent(), test.actions()), (vec![], vec![]));
    let mut connect = test.connect();
    let mut second = test.call(b"b");
    assert_eq!(test.session.state(), ConnectionState::Connecting);
    assert_eq!(test.session.commands.pending(), 2);
    assert_eq!(test.sent(), []);
    assert_eq!(connect.try_recv(), Err(TryRecvError::Empty));
    test.grant(0);
    assert_eq!(connect.try_recv(), Ok(Ok(())));
    assert_eq!(test.sent_ids(), [1, 2]);
    test.succeed(1);
    test.succeed(2);
    assert_eq!((first.try_recv(), second.try_recv()), (Ok(applied(1)), Ok(applied(2))));
}

#[test]
fn reconnect_sends_pending_commands_again_in_order() {
    let mut test = TestSession::connected();
    let mut calls = [test.call(b"a"), test.call(b"b"), test.call(b"c")];
    assert_eq!(test.sent_ids(), [1, 2, 3]);
    test.succeed(1);
    test.event(SessionEvent::ConnectionLost(None));
    let _fourth = test.call(b"d");
    assert_eq!(test.actions(), [SessionAction::Connect(B.into())]);
    // The cluster has executed command 2, but its answer was lost. So the client sends it again too.
    test.grant(2);
    assert_eq!(test.sent(), [command(2, 2, b"b"), command(3, 2, b"c"), command(4, 2, b"d")]);
    test.succeed(2);
    // A repeated answer, and an answer to an unknown command, change nothing.
    test.succeed(2);
    test.succeed(99);
    assert_eq!(calls[1].try_recv(), Ok(applied(2)));
    assert_eq!(calls[2].try_recv(), Err(TryRecvError::Empty));
}

#[test]
fn out_of_order_commands_are_sent_again_at_once_and_then_after_a_pause() {
    let mut test = TestSession::connected();
    let _calls: Vec<_> = (0..5).map(|_| test.call(b"x")).collect();
    assert_eq!(test.sent_ids(), [1, 2, 3, 4, 5]);
    test.succeed(1);
    // Command 2 got lost, so the node refuses each later one. The first refusal causes an immediate resend. The other
    // two cause one more, after a backoff.
    let expected = RequestId(2);
    test.answer(3, Outcome::OutOfOrder { expected });
    assert_eq!(test.sent_ids(), [2, 3, 4, 5]);
    test.answer(4, Outcome::OutOfOrder { expected });
    test.answer(5, Outcome::OutOfOrder { expected });
    assert_eq!(test.sent_ids(), NO_IDS);
    test.advance(FIRST_BACKOFF_MAX);
    assert_eq!(test.sent_ids(), [2, 3, 4, 5]);
}

#[test]
fn many_refusals_cause_one_pause_and_pauses_grow() {
    let mut test = TestSession::connected();
    let mut calls: Vec<_> = (0..4).map(|_| test.call(b"x")).collect();
    assert_eq!(test.sent_ids(), [1, 2, 3, 4]);
    let mut pauses = vec![];
    // In each round, the node refuses commands 2 to 4. The next timer of the commands is then the end of the pause.
    for refusal in [Outcome::Migrating, Outcome::Unknown, Outcome::Overloaded { retry_after_ms: 0 }]
    {
        for id in 2..=4 {
            test.answer(id, refusal.clone());
        }
        assert_eq!(test.sent_ids(), NO_IDS);
        let start = test.now;
        let is_connected = true;
        let until = test.session.commands.wake_at(is_connected).unwrap();
        test.advance(until - start);
        pauses.push(until - start);
        assert_eq!(test.sent_ids(), [2, 3, 4]);
    }
    // The backoff doubles, with a jitter of 25 %.
    for (pause, base) in pauses.iter().zip([100, 200, 400]) {
        let base = Duration::from_millis(base);
        assert!(*pause >= base.mul_f64(0.75) && *pause <= base.mul_f64(1.25), "{pauses:?}");
    }
    (1..=4).for_each(|id| test.succeed(id));
    assert_eq!(calls[3].try_recv(), Ok(applied(4)));
}

/// With full disks, the cluster refuses commands as overloaded, unless they delete data. A refused command must not
/// block such a deletion for ever.
#[test]
fn overloaded_command_without_a_caller_does_not_block_the_next_one() {
    let mut test = TestSession::connected();
    // A call that is dropped before it is sent uses no id.
    drop(test.call(b"grow"));
    let mut abandoned = test.call(b"grow");
    assert_eq!(test.sent(), [command(1, 1, b"grow")]);
    test.answer(1, Outcome::Overloaded { retry_after_ms: 0 });
    test.advance(CALL_TIMEOUT);
    let request_id = RequestId(1);
    assert_eq!(abandoned.try_recv(), Ok(Err(CallError::OutcomeUnknown { request_id })));

    // Command 1 is sent again, and refused again. Its caller has gone by now, so the client voids it.
    let mut delete = test.call(b"delete");
    test.sent();
    test.answer(1, Outcome::Overloaded { retry_after_ms: 0 });
    // One second is longer than the backoff after this refusal.
    test.advance(Duration::from_secs(1));
    let void = ClientMessage::Void { request: request_id, lowest_pending: request_id };
    assert_eq!(test.sent(), [void, command(2, 1, b"delete")]);
    test.answer(1, Outcome::Void);
    test.succeed(2);
    assert_eq!(delete.try_recv(), Ok(applied(2)));
}

#[test]
fn node_can_ask_for_a_pause_of_at_most_30_s() {
    for (retry_after_ms, seconds) in [(7_000, 7), (u32::MAX, 30)] {
        let (mut test, _call) = TestSession::with_sent_command();
        test.answer(1, Outcome::Overloaded { retry_after_ms });
        let until = test.now + Duration::from_secs(seconds);
        assert_eq!(test.session.commands.paused_until(), Some(until));
    }
}

#[test]
fn refused_command_is_voided_before_its_call_fails() {
    let mut test = TestSession::connected();
    let mut calls = [test.call(b"ab"), test.call(b"c"), test.call(b"d")];
    assert_eq!(test.sent_ids(), [1, 2, 3]);
    // The node refuses commands 1 and 2. Their calls fail only when the cluster has confirmed the voids.
    test.answer(1, Outcome::TooLarge { bytes_max: 1 });
    test.answer(2, Outcome::NoModule);
    assert_eq!(calls[0].try_recv(), Err(TryRecvError::Empty));
    let void =
        |request| ClientMessage::Void { request: RequestId(request), lowest_pending: RequestId(1) };
    assert_eq!(test.sent(), [void(1), void(2), command(3, 1, b"d")]);
    test.answer(1, Outcome::Void);
    let reason = NotAppliedReason::TooLarge { bytes: 2, bytes_max: 1 };
    assert_eq!(calls[0].try_recv(), Ok(Err(CallError::NotApplied { reason })));
    // An earlier copy of the second command was executed after all.
    test.succeed(2);
    assert_eq!(calls[1].try_recv(), Ok(applied(2)));
}

#[test]
fn deadline_error_tells_whether_the_command_was_sent() {
    let (mut test, mut sent) = TestSession::with_sent_command();
    test.event(SessionEvent::ConnectionLost(None));
    let mut unsent = test.call(b"b");
    let mut query = test.query();
    test.advance(CALL_TIMEOUT);
    let deadline = CallError::NotApplied { reason: NotAppliedReason::Deadline };
    let unknown = CallError::OutcomeUnknown { request_id: RequestId(1) };
    assert!(unknown.is_outcome_unknown() && !deadline.is_outcome_unknown());
    assert_eq!(sent.try_recv(), Ok(Err(unknown)));
    assert_eq!(unsent.try_recv(), Ok(Err(deadline.clone())));
    assert_eq!(query.try_recv(), Ok(Err(deadline)));
}

#[test]
fn outcome_can_be_fetched_after_the_deadline() {
    let (mut test, _call) = TestSession::with_sent_command();
    test.advance(CALL_TIMEOUT);
    // The command still needs an outcome, so it is sent again.
    test.reconnect(B, 0);
    let _call = test.call(b"b");
    assert_eq!(test.sent(), [command(1, 1, b"a"), command(2, 1, b"b")]);
    test.succeed(1);
    // The outcome can be fetched once. A caller that has already stopped waiting does not use it up.
    let (reply, receiver) = oneshot::channel();
    drop(receiver);
    let request_id = RequestId(1);
    let deadline = test.now + CALL_TIMEOUT;
    test.event(SessionEvent::Outcome { request_id, deadline, reply });
    assert_eq!(test.outcome(1).try_recv(), Ok(applied(1)));
    let lost = CallError::OutcomeLost { request_id: RequestId(1) };
    assert_eq!(test.outcome(1).try_recv(), Ok(Err(lost)));
}

#[test]
fn unclaimed_outcomes_are_limited() {
    let mut test = TestSession::connected();
    let calls: Vec<_> = (0..300).map(|_| test.call(b"x")).collect();
    assert_eq!(test.sent_ids().len(), 300);
    drop(calls);
    (1..=300).for_each(|id| test.succeed(id));
    // The client keeps the newest 256 outcomes, which are 45 to 300.
    let lost = |id| Err(CallError::OutcomeLost { request_id: RequestId(id) });
    let expected = [
        (44, lost(44)),
        (45, applied(45)),
        (300, applied(300)),
        // Each outcome can be fetched once.
        (45, lost(45)),
        // No command has had this id.
        (301, Err(CallError::NotApplied { reason: NotAppliedReason::Void })),
    ];
    for (id, outcome) in expected {
        assert_eq!(test.outcome(id).try_recv(), Ok(outcome));
    }
}

#[test]
fn pending_calls_are_limited() {
    let mut test = TestSession::connected();
    let error = |reason| Ok(Err(CallError::NotApplied { reason }));
    let bytes = COMMAND_BYTES_MAX + 1;
    let bytes_max = COMMAND_BYTES_MAX;
    let too_large = NotAppliedReason::TooLarge { bytes, bytes_max };
    assert_eq!(test.call(&vec![0; bytes]).try_recv(), error(too_large));
    // Four of the largest commands reach the limit on pending bytes.
    let full: Vec<_> = (0..4).map(|_| test.call(&vec![0; bytes_max])).collect();
    assert_eq!(test.call(b"x").try_recv(), error(NotAppliedReason::TooManyPending));
    assert_eq!(test.sent_ids(), [1, 2, 3, 4]);
    drop(full);
    (1..=4).for_each(|id| test.succeed(id));
    // The number of calls is limited too, for commands and for queries.
    let _calls: Vec<_> = (0..SESSION_PENDING_MAX).map(|_| test.call(b"")).collect();
    assert_eq!(test.call(b"").try_recv(), error(NotAppliedReason::TooManyPending));
    let _queries: Vec<_> = (0..SESSION_PENDING_MAX).map(|_| test.query()).collect();
    let reason = NotAppliedReason::TooManyPending;
    assert_eq!(test.query().try_recv(), Ok(Err(CallError::NotApplied { reason })));
}

#[test]
fn query_is_sent_again_and_answered_once() {
    let mut test = TestSession::connected();
    let mut query = test.query();
    let first = test.sent();
    let [ClientMessage::Query { correlation, .. }] = first[..] else { panic!("{first:?}") };
    test.reconnect(B, 0);
    assert_eq!(test.sent(), first);
    let applied_index = LogIndex(7);
    let mut respond = |outcome| {
        test.receive(ServerMessage::QueryResponse { correlation, applied_index, outcome });
    };
    // A temporary refusal does not end the query. The first answer does, and the second is ignored.
    respond(Outcome::Migrating);
    respond(Outcome::Success { payload: b"1".to_vec() });
    respond(Outcome::Success { payload: b"2".to_vec() });
    assert_eq!(query.try_recv(), Ok(Ok(QueryAnswer { applied_index, answer: b"1".to_vec() })));
}

#[test]
fn query_is_not_repeated_while_earlier_ones_are_answered() {
    let mut test = TestSession::connected();
    let _queries = [test.query(), test.query()];
    let sent = test.sent();
    let [ClientMessage::Query { correlation, .. }, _] = sent[..] else { panic!("{sent:?}") };
    let repeats_after = |test: &mut TestSession, time| {
        test.advance(time);
        let messages = test.sent();
        for message in &messages {
            if let ClientMessage::KeepAlive { timestamp } = *message {
                test.receive(ServerMessage::KeepAliveResponse { timestamp });
            }
        }
        messages.contains(&sent[1])
    };
    assert!(!repeats_after(&mut test, REQUEST_TIMEOUT / 2));
    let outcome = Outcome::Success { payload: Vec::new() };
    test.receive(ServerMessage::QueryResponse { correlation, applied_index: LogIndex(7), outcome });
    assert!(!repeats_after(&mut test, REQUEST_TIMEOUT / 2));
    assert!(repeats_after(&mut test, REQUEST_TIMEOUT / 2));
}

#[test]
fn application_error_of_a_query_is_returned() {
    let mut test = TestSession::connected();
    let mut query = test.query();
    let [ClientMessage::Query { correlation, .. }] = test.sent()[..] else { panic!("no query") };
    test.receive(ServerMessage::QueryResponse {
        correlation,
        applied_index: LogIndex(7),
        outcome: Outcome::ApplicationError { code: 4, payload: vec![] },
    });
    let rejection = CallRejection::Application { code: 4, payload: vec![] };
    let error = CallError::Rejected { request_id: None, commit_index: None, rejection };
    assert_eq!(query.try_recv(), Ok(Err(error)));
}

#[test]
fn reconnect_repeats_the_acknowledgement() {
    let mut test = TestSession::connected();
    let request = |id| ServerMessage::ServerRequest {
        request: RequestId(id),
        created_at: 5,
        payload: vec![],
    };
    let delivery = |id| crate::session::DeliveryId { request: RequestId(id), rewinds: 0 };
    let deliver = |id| SessionAction::Deliver { id: delivery(id), created_at: 5, payload: vec![] };
    // Request 3 comes out of order, and request 1 comes twice. Only 1 and 2 are delivered.
    for id in [1, 3, 2, 1] {
        test.receive(request(id));
    }
    assert_eq!(test.actions(), [deliver(1), deliver(2)]);
    assert_eq!(test.sent(), []);
    // An acknowledgement covers all earlier requests, so that of 2 must wait for 1.
    test.event(SessionEvent::RequestHandled(delivery(2)));
    assert_eq!(test.sent(), []);
    test.event(SessionEvent::RequestHandled(delivery(1)));
    let acknowledge = [ClientMessage::Acknowledge { up_to: RequestId(2) }];
    assert_eq!(test.sent(), acknowledge);
    // The acknowledgement may have been lost with the old connection.
    test.reconnect(B, 0);
    assert_eq!(test.sent(), acknowledge);
    // A repeated request is not delivered again, but acknowledged again.
    test.receive(request(2));
    assert_eq!((test.actions(), test.sent()), (vec![], acknowledge.to_vec()));
}
