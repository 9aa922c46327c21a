use std::pin::pin;
use std::sync::atomic::AtomicBool;

use futures::FutureExt as _;
use quorate_core::function::{FunctionKind, FunctionName};

use super::ledger::{READER_BYTES_MAX, STALL_TICKS};
use super::*;

const MIB: usize = 1 << 20;
const BUDGET: usize = 64 * MIB;

fn function(name: &str) -> FunctionId {
    FunctionId::of(&FunctionName::new(FunctionKind::Query, name))
}

/// Returns a budget that knows the function `large`.
fn budget() -> AnswerBudget {
    let budget = AnswerBudget::new(BUDGET);
    budget.sizes().learn(function("large"), MIB);
    budget
}

/// A connection that reads only when a test removes one of its answers.
struct Peer {
    id: ConnectionId,
    reader: Reader,
    unsent: Vec<Bytes>,
    is_disconnected: Arc<AtomicBool>,
}

impl Peer {
    fn new(budget: &AnswerBudget, socket: u64) -> Self {
        let is_disconnected = Arc::new(AtomicBool::new(false));
        let flag = Arc::clone(&is_disconnected);
        let reader =
            budget.socket_reader(socket, Some(Arc::new(move || flag.store(true, Relaxed))));
        Self { id: ConnectionId::Socket(socket), reader, unsent: Vec::new(), is_disconnected }
    }

    fn may_start(&self, name: &str) -> bool {
        self.reader.budget.may_start(self.id, Some(function(name)))
    }

    fn answer(&mut self, bytes: usize) {
        self.unsent.push(self.reader.unsent(vec![0; bytes].into()));
    }

    /// Runs large calls until the connection has no more room.
    fn fill(mut self) -> Self {
        while self.may_start("large") {
            self.answer(MIB);
        }
        self
    }
}

/// Returns as many connections that do not read as the budget has room for.
fn fill(budget: &AnswerBudget) -> Vec<Peer> {
    let peers = (100..).map(|socket| Peer::new(budget, socket).fill());
    peers.take_while(|peer| !peer.unsent.is_empty()).collect()
}

fn disconnected(peers: &[Peer]) -> usize {
    peers.iter().filter(|peer| peer.is_disconnected.load(Relaxed)).count()
}

#[test]
fn slow_reader_slows_only_itself() {
    let budget = budget();
    let mut slow = Peer::new(&budget, 1).fill();
    assert_eq!(budget.unsent_bytes(), READER_BYTES_MAX);
    assert!(!slow.may_start("small"));
    assert!(Peer::new(&budget, 2).may_start("large"));
    // The reader may take its time, because nobody else waits.
    (0..10 * STALL_TICKS).for_each(|_| budget.tick());
    assert!(!slow.is_disconnected.load(Relaxed));

    assert!(budget.released().now_or_never().is_none());
    slow.unsent.pop();
    assert!(budget.released().now_or_never().is_some());
    assert!(slow.may_start("large"));
}

#[test]
fn readers_that_never_read_take_half_of_the_budget_and_delay_no_small_answer() {
    let budget = budget();
    let peers = fill(&budget);
    assert_eq!(budget.unsent_bytes(), BUDGET / 2);
    // The second quarter is for readers with a single answer.
    assert_eq!(peers.iter().filter(|peer| peer.unsent.len() == 1).count(), BUDGET / 4 / MIB);
    assert!(Peer::new(&budget, 1).may_start("small"));
    drop(peers);
    assert_eq!(budget.unsent_bytes(), 0);
}

#[test]
fn only_stalled_clients_give_way_to_waiting_calls() {
    let budget = budget();
    let _on_link = budget.socket_reader(1, None).unsent(vec![0; MIB].into());
    let unanswered = Peer::new(&budget, 2);
    let _reserved = unanswered.reader.hold(MIB);
    let mut reading = Peer::new(&budget, 3).fill();
    let stalled = fill(&budget);
    for _ in 0..STALL_TICKS {
        assert_eq!(disconnected(&stalled), 0);
        reading.answer(MIB);
        reading.unsent.pop();
        budget.tick();
    }
    assert_eq!(disconnected(&stalled), stalled.len());
    assert_eq!(disconnected(&[unanswered, reading]), 0);
}

#[test]
fn unexpected_answers_disconnect_the_slowest_reader_at_the_end_of_the_budget() {
    let budget = budget();
    let mut peers = [1, 2, 3].map(|socket| Peer::new(&budget, socket));
    for position in [1, 0] {
        peers[position].answer(BUDGET / 2);
        budget.tick();
    }
    assert_eq!(disconnected(&peers), 0);
    peers[2].answer(MIB);
    peers[2].answer(MIB);
    assert_eq!(peers.map(|peer| peer.is_disconnected.load(Relaxed)), [false, true, false]);
}

#[test]
fn requests_get_room_in_their_order_but_a_slow_one_is_passed() {
    let budget = budget();
    let [slow, first, second] = [(); 3].map(|()| budget.request_reader(Arc::new(|| {})));
    let _of_slow = slow.hold(READER_BYTES_MAX);
    let mut others = fill(&budget);
    let mut slow = pin!(slow.wait_for_own_room(|| MIB));
    let mut first = pin!(first.reserve(|| MIB));
    let mut second = pin!(second.reserve(|| MIB));
    assert!(slow.as_mut().now_or_never().is_none());
    assert!(first.as_mut().now_or_never().is_none());
    others.pop();
    assert!(second.as_mut().now_or_never().is_none());
    assert!(slow.as_mut().now_or_never().is_none());
    let of_first = first.now_or_never().expect("the first request has room");
    assert!(second.as_mut().now_or_never().is_none());
    drop(of_first);
    assert!(second.now_or_never().is_some());
}

#[test]
fn function_is_expected_to_answer_as_it_recently_has() {
    let sizes = AnswerSizes::default();
    sizes.learn(function("get"), SMALL_BYTES);
    assert_eq!(sizes.expected(function("get")), 0);
    sizes.learn(function("get"), MIB);
    assert_eq!(sizes.expected(function("get")), MIB);
    assert_eq!(sizes.expected(function("other")), 0);
    (0..20).for_each(|_| sizes.learn(function("get"), 10));
    assert_eq!(sizes.expected(function("get")), 0);
}
