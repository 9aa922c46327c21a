use std::pin::pin;

use futures::FutureExt as _;
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_runtime::drive::Driver;
use tokio::sync::oneshot::error::TryRecvError;

use super::ledger::{READER_BYTES_MAX, STALL_TICKS};
use super::*;
use crate::monitor::FunctionId;

const MIB: usize = 1 << 20;
const BUDGET: usize = 64 * MIB;

fn function(name: &str) -> FunctionId {
    FunctionId::of(&FunctionName::new(FunctionKind::Query, name))
}

fn budget() -> AnswerBudget {
    AnswerBudget::new(BUDGET)
}

fn request(budget: &AnswerBudget) -> Reader {
    budget.request_reader(Arc::new(|| {}))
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

    fn may_start(&self, expected_bytes: usize) -> bool {
        self.reader.budget.may_start(self.id, expected_bytes)
    }

    fn answer(&mut self, bytes: usize) {
        self.unsent.push(self.reader.unsent(vec![0; bytes].into()));
    }

    /// Runs large calls until the connection has no more room.
    fn fill(mut self) -> Self {
        while self.may_start(MIB) {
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
    assert!(!slow.may_start(SMALL_BYTES));
    assert!(Peer::new(&budget, 2).may_start(MIB));
    // The reader may take its time, because nobody else waits.
    (0..10 * STALL_TICKS).for_each(|_| budget.tick());
    assert!(!slow.is_disconnected.load(Relaxed));

    assert!(budget.released().now_or_never().is_none());
    slow.unsent.pop();
    assert!(budget.released().now_or_never().is_some());
    assert!(slow.may_start(MIB));
}

#[test]
fn readers_that_never_read_take_half_of_the_budget_and_delay_no_small_answer() {
    let budget = budget();
    let peers = fill(&budget);
    assert_eq!(budget.unsent_bytes(), BUDGET / 2);
    // The second quarter is for readers with a single answer.
    assert_eq!(peers.iter().filter(|peer| peer.unsent.len() == 1).count(), BUDGET / 4 / MIB);
    assert!(Peer::new(&budget, 1).may_start(SMALL_BYTES));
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
    let [slow, first, second] = [(); 3].map(|()| request(&budget));
    let _of_slow = slow.hold(READER_BYTES_MAX);
    let mut others = fill(&budget);
    let mut slow = pin!(slow.reserve(MIB));
    let mut first = pin!(first.reserve(MIB));
    let mut second = pin!(second.reserve(MIB));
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
fn frozen_node_takes_no_room_from_readers_and_disconnects_none() {
    let budget = budget();
    let mut reader = Peer::new(&budget, 1);
    reader.answer(2 << 10);
    let _for_node = budget.socket_reader(2, None).unsent(vec![0; 2 * BUDGET].into());
    let _unreturned = budget.follower(2).hold(BUDGET);
    assert!(!budget.may_start(ConnectionId::Socket(2), 0));
    (0..2 * STALL_TICKS).for_each(|_| budget.tick());
    assert!(reader.may_start(MIB));
    assert!(request(&budget).reserve(MIB).now_or_never().is_some());
    assert_eq!(disconnected(&[reader]), 0);
}

#[test]
fn requests_leave_room_for_the_clients_of_the_gateway() {
    let budget = budget();
    let _of_requests = request(&budget).hold(BUDGET / 2);
    assert_eq!(fill(&budget).len(), BUDGET / 8 / MIB);
}

#[test]
fn short_command_gets_credit_before_the_long_ones_that_wait() {
    let budget = budget();
    let [import, other] = [(); 2].map(|()| request(&budget));
    let on_its_way = import.reserve_credit(budget.window()).now_or_never().unwrap();
    let mut long: Vec<_> = (0..10).map(|_| Box::pin(import.reserve_credit(MIB))).collect();
    let mut short = pin!(other.reserve_credit(2 << 10));
    assert!(long.iter_mut().all(|command| command.now_or_never().is_none()));
    assert!(short.as_mut().now_or_never().is_none());
    drop(on_its_way);
    let _of_short = short.now_or_never().expect("the short command has credit");
    let of_long: Vec<_> = long.iter_mut().filter_map(|command| command.now_or_never()).collect();
    assert_eq!(of_long.len(), 1);
}

#[test]
fn stream_that_never_takes_a_shared_event_gives_way_to_the_next_event() {
    let budget = budget();
    let mut stream = Peer::new(&budget, 1);
    let event = budget.event_reader().unsent(vec![0; BUDGET / 2].into());
    stream.unsent.push(stream.reader.unsent_shared(event));
    let next_event = budget.event_reader();
    let mut room = pin!(next_event.reserve(MIB));
    assert!(room.as_mut().now_or_never().is_none());
    (0..STALL_TICKS).for_each(|_| budget.tick());
    assert_eq!(disconnected(&[stream]), 1);
    assert!(room.now_or_never().is_some());
}

#[test]
fn ledger_balances_after_any_steps_and_serves_every_waiter() {
    let disconnect: Disconnect = Arc::new(|| {});
    for seed in 0..50 {
        let driver = Driver::simulation(seed, 0);
        let below = |bound: usize| usize::from(u16::from_be_bytes(driver.random())) % bound;
        let mut ledger = Ledger::new(16 * MIB);
        // The channel of a charge is empty while it waits in line.
        let mut charges = Vec::new();
        for _ in 0..300 {
            let (wake, admitted) = oneshot::channel();
            let number = below(4) as u64;
            let reader = AccountId::Request(number);
            let party = [Party::Account(reader), Party::Visitors][below(2)];
            let bytes = below(3 << 10) << (below(2) * 10);
            let state = [ChargeState::Reserved, ChargeState::Unsent][below(2)];
            match below(12) {
                step @ 0..4 => {
                    let account = if step == 0 { AccountId::Leader } else { reader };
                    charges
                        .push((ledger.reserve(Waiter { account, party, bytes, wake }), admitted));
                }
                4 => {
                    let account = [reader, AccountId::ClientSocket(number)][below(2)];
                    charges
                        .push((ledger.charge(account, bytes, state, Some(&disconnect)), admitted));
                }
                5 => {
                    let account =
                        [AccountId::NodeSocket(number), AccountId::Follower(number)][below(2)];
                    charges.push((ledger.charge(account, bytes, state, None), admitted));
                }
                6 => ledger.set_leader_window(bytes),
                7 => ledger.tick(),
                _ if charges.is_empty() => {}
                _ => ledger.release(charges.swap_remove(below(charges.len())).0),
            }
            ledger.assert_balanced();
        }
        while !charges.is_empty() {
            let counting = charges
                .iter_mut()
                .position(|(_, admitted)| admitted.try_recv() != Err(TryRecvError::Empty));
            let counting = counting.unwrap_or_else(|| panic!("seed {seed}: all charges wait"));
            ledger.release(charges.swap_remove(counting).0);
            ledger.assert_balanced();
        }
        assert!(ledger.is_empty());
    }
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
