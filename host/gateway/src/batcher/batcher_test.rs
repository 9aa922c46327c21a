use quorate_core::entry::CommandHeader;
use quorate_core::function::{FunctionKind, FunctionName};
use quorate_protocol::{Generation, RequestId};
use quorate_runtime::drive::Driver;

use super::*;

const FUEL_PER_COMMAND: u64 = 2048;
const SECOND: Duration = Duration::from_secs(1);

struct Test {
    batcher: Batcher,
    now: Instant,
}

fn function() -> FunctionName {
    FunctionName::new(FunctionKind::Command, "work")
}

impl Test {
    fn new() -> Self {
        Self { batcher: Batcher::default(), now: Driver::simulation(0, 0).now() }
    }

    fn command(&self, bytes: usize) -> QueuedOperation {
        let header = CommandHeader {
            session: SessionId([1; 16]),
            generation: Generation(1),
            request: RequestId(1),
            lowest_pending: RequestId(1),
        };
        let operation = Operation::Command { header, payload: vec![0; bytes] };
        QueuedOperation::internal(operation, Requester::Nobody, self.now)
    }

    /// Queues commands that need no fuel.
    fn push(&mut self, connection: u64, bytes: usize, count: usize) {
        for _ in 0..count {
            self.batcher
                .push(Source::Session(ConnectionId::Socket(connection)), self.command(bytes));
        }
    }

    /// Queues calls of [`function`], with empty payloads.
    fn push_work(&mut self, connection: u64, count: usize) {
        let function = Some(FunctionId::of(&function()));
        for _ in 0..count {
            let queued = QueuedOperation { function, ..self.command(0) };
            self.batcher.push(Source::Session(ConnectionId::Socket(connection)), queued);
        }
    }

    fn propose(&mut self) -> Option<Batch> {
        let rules = EntryRules {
            now: self.now,
            refuses_growth: false,
            is_paused: &|_| Some(false),
            response_sizes: &AnswerSizes::default(),
            has_room: &|_, _| true,
        };
        self.batcher.next_entry(&rules)
    }

    /// Applies the next entry as if each call had used `fuel`. Returns the size of each payload.
    fn apply(&mut self, fuel: u64) -> Vec<usize> {
        let Some(Batch { operations, load, .. }) = self.propose() else { return Vec::new() };
        let failure = (fuel == FUEL_PER_COMMAND).then_some(CallFailure::Trapped(Trap::OutOfFuel));
        let run = |call: &ExpectedCall| OperationRun {
            position: call.position,
            began: self.now,
            took: SECOND,
            fuel,
            failure,
        };
        let runs: Vec<_> = load.calls.iter().map(run).collect();
        self.batcher.completed(&load);
        self.batcher.learn(&load, &runs, FUEL_PER_COMMAND, self.now);
        let overhead = self.command(0).operation.bytes_bound();
        operations.iter().map(|operation| operation.bytes_bound() - overhead).collect()
    }
}

#[test]
fn entry_is_limited_in_bytes_and_short_commands_go_first() {
    let mut test = Test::new();
    test.push(1, 600_000, 2);
    test.push(2, 1, 2);
    assert_eq!(test.apply(0), [1, 1, 600_000]);
    assert_eq!(test.apply(0), [600_000]);
}

#[test]
fn entry_is_limited_in_operations() {
    let mut test = Test::new();
    test.push(1, 1, 2000);
    assert_eq!(test.apply(0).len(), ENTRY_OPERATIONS_MAX);
    assert_eq!(test.apply(0).len(), 2000 - ENTRY_OPERATIONS_MAX);
}

#[test]
fn pause_goes_first_and_alone_and_nothing_is_proposed_behind_it() {
    let mut test = Test::new();
    test.push(1, 1, 500);
    let pause = Operation::Pause { function: function(), operator: String::new() };
    test.batcher.push_internal(pause.clone(), Requester::Nobody, test.now);
    let batch = test.propose().unwrap();
    assert_eq!(batch.operations, [pause]);
    assert!(test.propose().is_none());
    test.batcher.completed(&batch.load);
    assert_eq!(test.apply(0).len(), 500);
}

#[test]
fn marker_of_a_paused_command_stands_directly_before_it() {
    let mut test = Test::new();
    test.push_work(1, 1);
    let rules = EntryRules {
        now: test.now,
        refuses_growth: true,
        is_paused: &|_| Some(true),
        response_sizes: &AnswerSizes::default(),
        has_room: &|_, _| true,
    };
    let operations = test.batcher.next_entry(&rules).unwrap().operations;
    assert_eq!(
        operations,
        [Operation::RefuseGrowth, Operation::RefuseAsPaused, test.command(0).operation]
    );
}

#[test]
fn endless_loop_of_many_clients_runs_alone_and_then_rests() {
    let mut test = Test::new();
    (1..=200).for_each(|connection| test.push_work(connection, 2));
    assert_eq!(test.apply(FUEL_PER_COMMAND), [0]);
    for _ in 0..3 {
        assert!(test.propose().is_none());
        test.push(0, 1, 1);
        assert_eq!(test.apply(0), [1]);
    }
    test.now += SECOND;
    assert_eq!(test.propose().unwrap().operations.len(), 1);
    assert!(!test.batcher.is_ready());
}

#[test]
fn costly_calls_of_one_client_do_not_hold_up_new_callers_of_the_function() {
    let mut test = Test::new();
    test.push_work(1, 1);
    test.apply(1);
    test.push_work(1, 1);
    test.apply(FUEL_PER_COMMAND);
    (1..=100).for_each(|connection| test.push_work(connection, 1));
    assert_eq!(test.apply(1).len(), 99);
}

#[test]
fn nothing_is_proposed_behind_the_first_call_of_a_function() {
    let mut test = Test::new();
    test.push_work(1, 200);
    assert_eq!(test.propose().unwrap().operations.len(), 1);
    assert!(test.propose().is_none());
}

#[test]
fn entries_grow_again_when_a_function_becomes_cheap() {
    let mut test = Test::new();
    test.push_work(1, 100);
    test.apply(FUEL_PER_COMMAND / 2);
    assert_eq!([(); 5].map(|()| test.apply(1).len()), [1, 2, 4, 8, 16]);
}

#[test]
fn serial_operations_wait_for_each_other_and_take_turns() {
    let mut test = Test::new();
    test.batcher.is_serial = true;
    test.push(1, 1, 4);
    test.push(2, 900, 1);
    assert_eq!([(); 3].map(|()| test.apply(0)), [[1], [900], [1]]);
    assert!(test.propose().is_some());
    assert!(!test.batcher.is_ready());
}

#[test]
fn second_entry_waits_until_it_is_as_large_as_the_first() {
    let mut test = Test::new();
    test.push(1, 1, 3);
    assert_eq!(test.propose().unwrap().operations.len(), 3);
    test.push(2, 1, 2);
    assert!(test.propose().is_none());
    test.push(3, 1, 1);
    assert_eq!(test.propose().unwrap().operations.len(), 3);
}

#[test]
fn operations_of_a_closed_connection_are_not_proposed() {
    let mut test = Test::new();
    test.push(1, 1, 1);
    test.push(2, 2, 1);
    let closed = Some(ConnectionId::Socket(1));
    assert_eq!(test.batcher.remove(|source| source.connection() == closed).len(), 1);
    assert_eq!(test.apply(0), [2]);
    assert!(!test.batcher.is_ready());
}
