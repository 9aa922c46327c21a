//! Tests of calls that continue their caller's trace.

use quorate_protocol::v2::{ParentSpan, Revision};

use super::*;
use crate::parent_span::revision_request;
use crate::parent_span::tests::PARENT;

impl TestSession {
    fn traced_call(&mut self, payload: &[u8]) -> Call {
        let (reply, answer) = oneshot::channel();
        let payload = payload.to_vec();
        let deadline = self.now + CALL_TIMEOUT;
        let parent = Some(PARENT);
        self.event(SessionEvent::Call(QueuedCommand { payload, parent, deadline, reply }));
        answer
    }

    /// Checks that the client sends nothing but the request for the revision, and answers with `nonce`.
    #[track_caller]
    fn answer_revision_request(&mut self, nonce: Nonce) {
        assert_eq!(self.sent(), [revision_request()]);
        self.receive(ServerMessage::Topology { nonce, leader: None, members: Vec::new() });
    }

    /// Like [`Self::sent`], but returns only the parent span of each message.
    fn sent_parents(&mut self) -> Vec<Option<ParentSpan>> {
        std::iter::from_fn(|| self.session.next_frame(self.now))
            .map(|frame| ParentSpan::decode(&frame).ok().map(|(parent, _)| parent))
            .collect()
    }
}

#[test]
fn only_the_first_traced_call_waits_for_the_revision() {
    let mut test = TestSession::connected();
    let _calls = [test.traced_call(b"a"), test.call(b"b")];
    test.answer_revision_request(Revision::NEWEST.answer());
    assert_eq!(test.sent_parents(), [Some(PARENT), None]);

    let _call = test.traced_call(b"c");
    let frame = test.session.next_frame(test.now).unwrap();
    assert_eq!(frame, PARENT.encode(&command(3, 1, b"c").encode().unwrap()).unwrap());
}

#[test]
fn query_has_its_parent_span() {
    let mut test = TestSession::connected();
    let (reply, _answer) = oneshot::channel();
    let consistency = Consistency::Linearizable;
    let kind = QueryKind::Module { consistency, payload: b"q".to_vec(), reply };
    let deadline = test.now + CALL_TIMEOUT;
    test.event(SessionEvent::Query { kind, parent: Some(PARENT), deadline });
    test.answer_revision_request(Revision::NEWEST.answer());
    assert_eq!(test.sent_parents(), [Some(PARENT)]);
}

#[test]
fn repeat_has_its_parent_span_unless_the_next_node_is_older() {
    let ClientMessage::TopologyRequest { nonce: repeated } = revision_request() else { panic!() };
    for (nonce, expected) in
        [(Revision::NEWEST.answer(), Some(PARENT)), (Revision(3).answer(), None), (repeated, None)]
    {
        let mut test = TestSession::connected();
        let _call = test.traced_call(b"a");
        test.answer_revision_request(Revision::NEWEST.answer());
        assert_eq!(test.sent_parents(), [Some(PARENT)]);

        test.reconnect(B, 0);
        test.answer_revision_request(nonce);
        assert_eq!(test.sent_parents(), [expected]);
    }
}
