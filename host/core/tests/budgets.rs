//! Budgets of entries, limits of operations and sessions, and instances that operations share.

use quorate_core::apply::ApplyEvent;
use quorate_core::entry::Operation;
use quorate_core::levels;
use quorate_core::limits::Limits;
use quorate_core::module::{ModuleLimits, Trap};
use quorate_core::module_input::tag;
use quorate_core::result::{EndReason, OperationResult, Refusal, Response, Shortage};

use crate::support::*;

const OVERLOADED: OperationResult = OperationResult::Refused(Refusal::Overloaded);

fn module_limits(change: impl FnOnce(&mut ModuleLimits)) -> Limits {
    let mut limits = Limits::default();
    change(&mut limits.module);
    limits
}

fn small_fuel() -> Limits {
    module_limits(|module| module.fuel_per_command = 100)
}

/// A machine with the sessions 0 to 9, which accept any order of request ids.
fn machine(limits: Limits) -> Machine {
    machine_at(levels::NEWEST, limits)
}

/// The same at the last level at which the commands of an entry share the module's memory.
fn sharing_machine(limits: Limits) -> Machine {
    machine_at(levels::ISOLATION - 1, limits)
}

fn machine_at(level: u32, limits: Limits) -> Machine {
    let mut machine = Machine::at_level_with_limits(level, limits);
    for session in 0..10 {
        machine.one(create_any(session));
    }
    machine.modules.take_calls();
    machine
}

/// Puts the same command of each session into one entry. Returns the number of executed commands.
fn executed(machine: &mut Machine, actions: &[Action]) -> usize {
    let results = machine.results((0..10).map(|session| command(session, 1, actions)).collect());
    let executed = results.iter().take_while(|result| **result != OVERLOADED).count();
    assert!(results[executed..].iter().all(|result| *result == OVERLOADED));
    executed
}

#[test]
fn entry_refuses_operations_once_its_fuel_is_used() {
    let mut machine = machine(small_fuel());
    // Each command uses 76. The fourth one starts at 228, and the fifth would start at 304.
    assert_eq!(executed(&mut machine, &[Action::Burn(75)]), 4);
    assert!(machine.caches(3, 1) && !machine.caches(4, 1));
    let next = machine.one(command(4, 1, &[Action::Burn(75)]));
    assert_eq!(next, success(machine.index, b""), "the next entry has its own budget");
}

#[test]
fn endless_loops_cannot_exceed_the_budget_of_an_entry() {
    let mut machine = machine(small_fuel());
    let loops = [Action::Burn(1_000_000)];
    let entry = (1..=1000).map(|request| command(0, request, &loops));
    let results = machine.results(entry.collect());
    let executed = results.iter().filter(|result| **result != OVERLOADED);
    // Each command uses its whole limit.
    let executed = executed.count();
    assert!((1..=4).contains(&executed), "{executed} were executed");
    assert_eq!(results.len(), 1000);
    // The next entry has its own budget.
    let next = machine.one(command(1, 1, &[]));
    assert_eq!(next, success(machine.index, b""));
}

#[test]
fn last_operation_of_an_entry_has_its_full_limits() {
    let mut machine = machine(small_fuel());
    assert_eq!(executed(&mut machine, &[Action::Burn(99)]), 4);
}

#[test]
fn writes_responses_and_effects_have_budgets_too() {
    let put = Action::PutZeros(b"k".to_vec(), 99);
    let written = module_limits(|module| module.write_bytes_max = 228);
    assert_eq!(executed(&mut machine(written), &[put]), 4);
    let respond = Action::SayZeros(100);
    let responses = module_limits(|module| module.response_bytes_max = 100);
    assert_eq!(executed(&mut machine(responses), &[respond]), 3, "a response counts 40 bytes more");
    let timer = |key: u8| Action::SetTimer(1, vec![key], Vec::new());
    let effects = module_limits(|module| module.effects_max = 2);
    assert_eq!(executed(&mut machine(effects), &[timer(1), timer(2)]), 4);
    let bytes = module_limits(|module| module.effect_bytes_max = 228);
    let request = Action::Request(vec![1], vec![0; 79]);
    assert_eq!(executed(&mut machine(bytes), &[request]), 4);
}

#[test]
fn sessions_can_be_closed_without_budget_but_timers_wait() {
    let mut machine = machine(small_fuel());
    let send =
        [Action::Request(vec![8], b"r".to_vec()), Action::SetTimer(5, b"t".to_vec(), Vec::new())];
    machine.one(command(0, 1, &send));
    let mut operations: Vec<_> =
        (0..4).map(|session| command(session, 2, &[Action::Burn(90)])).collect();
    operations.extend([
        create(20),
        void(5, 1),
        expire(6, 1),
        fire(b"t", 5),
        continue_session(7),
        acknowledge(8, 1),
        close(9, 1),
    ]);
    let results = machine.results(operations);
    assert_eq!(results[4..8], [const { OVERLOADED }; 4]);
    assert!(matches!(results[8], OperationResult::Continued { .. }));
    assert!(matches!(results[9], OperationResult::Acknowledged { .. }));
    assert_eq!(results[10], OperationResult::Ended(EndReason::ClosedByClient));
    assert!(machine.outbox(8).is_empty() && !machine.exists(9));
    assert_eq!(machine.one(expire(6, 1)), OperationResult::Ended(EndReason::Expired));
    assert_eq!(machine.one(fire(b"t", 5)), OperationResult::Fired);
}

#[test]
fn cached_responses_have_their_own_budget() {
    let mut limits = small_fuel();
    limits.module.response_bytes_max = 100;
    let mut machine = machine(limits);
    let large = command(0, 1, &[Action::SayZeros(100)]);
    let first = machine.one(large.clone());
    let mut operations: Vec<_> =
        (1..5).map(|session| command(session, 1, &[Action::Burn(90)])).collect();
    operations.resize(9, large);
    let results = machine.results(operations);
    // The first four commands have responses of 40 bytes. Each repetition adds 140 bytes.
    assert_eq!(results[4..6], [first.clone(), first]);
    assert_eq!(results[6..], [const { OVERLOADED }; 3]);
}

#[test]
fn other_refusals_come_before_overloaded() {
    let mut machine = machine(small_fuel());
    let small = Limits { command_bytes_max: 100, ..small_fuel() };
    machine.one(Operation::SetLimits(small));
    machine.apply(vec![create(20), command(5, 7, &[]), command_with(5, 1, 9, 9, &[])]);
    let mut operations: Vec<_> =
        (0..4).map(|session| command(session, 1, &[Action::Burn(90)])).collect();
    let too_large = command(20, 1, &[Action::Say(vec![0; 100])]);
    operations.extend([command(5, 8, &[]), command(20, 2, &[]), too_large, command(20, 1, &[])]);
    let results = machine.results(operations);
    assert_eq!(results[4], refused(Refusal::Evicted));
    assert!(matches!(results[5], OperationResult::Refused(Refusal::OutOfOrder { .. })));
    assert_eq!(results[6], refused(Refusal::TooLarge { bytes_max: 100 }));
    assert_eq!(results[7], OVERLOADED);
}

#[test]
fn full_cache_accepts_a_command_that_evicts_a_response() {
    let limits = Limits { cached_responses_max: 3, ..Limits::default() };
    let mut machine = machine(limits);
    machine.apply((1..=3).map(|request| command(0, request, &[])).collect());
    let before = machine.state_without_meta();
    assert_eq!(machine.one(command(0, 4, &[])), OVERLOADED);
    assert_eq!(machine.one(void(0, 4)), OVERLOADED);
    assert_eq!(machine.one(command_with(0, 1, 4, 1, &[])), OVERLOADED, "nothing is evicted");
    assert_eq!(machine.state_without_meta(), before, "a refused command evicts nothing");
    let evicting = machine.one(command_with(0, 1, 4, 2, &[]));
    assert_eq!(evicting, success(machine.index, b""));
    assert!(!machine.caches(0, 1) && machine.caches(0, 2));
    // A full cache still answers repeated commands.
    assert!(matches!(machine.one(command(0, 2, &[])), OperationResult::Responded { .. }));
}

#[test]
fn cached_bytes_of_a_session_are_limited() {
    let limits = Limits { cached_bytes_max: 150, ..Limits::default() };
    let mut machine = machine(limits);
    // Each response counts 110 bytes. The second one may exceed the limit.
    let say = [Action::SayZeros(70)];
    let results = machine.results((1..=3).map(|request| command(0, request, &say)).collect());
    assert_eq!(results[2], OVERLOADED);
    assert_eq!(machine.progress(0).cached_bytes, 220);
    assert_ne!(machine.one(command_with(0, 1, 3, 2, &say)), OVERLOADED);
}

#[test]
fn too_large_response_is_a_trap() {
    let mut machine = machine(module_limits(|module| module.response_bytes_max = 10));
    let at = [Action::SayZeros(10)];
    assert_eq!(machine.one(command(0, 1, &at)), success(machine.index, &[0; 10]));
    for (request, last) in [(2, Action::Say(Vec::new())), (3, Action::Fail(1))] {
        let actions = [Action::Put(b"k".to_vec(), b"v".to_vec()), Action::SayZeros(11), last];
        let result = machine.one(command(0, request, &actions));
        let trapped = Response::Trapped(Trap::ResponseLimit);
        assert_eq!(result, responded(machine.index, trapped));
    }
    assert_eq!(machine.value(b"k"), None);
}

#[test]
fn operation_over_its_limits_traps() {
    let mut limits = module_limits(|module| {
        module.write_bytes_max = 228;
        module.effects_max = 1;
        module.effect_bytes_max = 2 << 20;
    });
    limits.command_bytes_max = 4 << 20;
    let mut machine = machine(limits);
    let timer = || Action::SetTimer(1, Vec::new(), Vec::new());
    let cases = [
        (vec![Action::PutZeros(b"k".to_vec(), 99)], None),
        (vec![Action::PutZeros(b"k".to_vec(), 100)], Some(Trap::WriteLimit)),
        (vec![Action::Delete(vec![0; 101])], Some(Trap::WriteLimit)),
        (vec![Action::Get(vec![0; 1025])], Some(Trap::WriteLimit)),
        (vec![timer()], None),
        (vec![timer(), timer()], Some(Trap::EffectLimit)),
        (vec![Action::Request(vec![1], vec![0; 1 << 20])], None),
        (vec![Action::Request(vec![1], vec![0; (1 << 20) + 1])], Some(Trap::EffectLimit)),
        (vec![Action::SetTimer(1, Vec::new(), vec![0; 2 << 20])], Some(Trap::EffectLimit)),
        (vec![Action::Burn(u64::MAX / 2)], Some(Trap::OutOfFuel)),
    ];
    for (request, (actions, trap)) in cases.into_iter().enumerate() {
        let result = machine.one(command(0, request as u64, &actions));
        let OperationResult::Responded { response, .. } = result else {
            panic!("case {request}: {result:?}");
        };
        match trap {
            Some(trap) => assert_eq!(response, Response::Trapped(trap), "case {request}"),
            None => assert!(matches!(response, Response::Success(_)), "case {request}"),
        }
    }
}

#[test]
fn trap_in_a_shared_instance_is_repeated_in_a_new_one() {
    for action in [Action::TrapIfShared, Action::GrowIfShared] {
        let mut machine = sharing_machine(Limits::default());
        let write = Action::Put(b"k".to_vec(), b"v".to_vec());
        let actions = [write, action, Action::Say(b"well".to_vec())];
        let applied = machine.apply(vec![command(0, 1, &[]), command(1, 1, &actions)]);
        assert_eq!(applied.results[1], success(machine.index, b"well"));
        assert_eq!(applied.stats.traps.len(), 1, "the first attempt's");
        let calls = machine.modules.take_calls();
        let earlier: Vec<_> = calls.iter().map(|call| call.earlier_calls).collect();
        assert_eq!(earlier, [0, 1, 0]);
        assert_eq!(calls[1].input, calls[2].input, "the repeated call has the same input");
        // A command alone in its entry runs once, with the same result.
        assert_eq!(machine.one(command(2, 1, &actions)), success(machine.index, b"well"));
        assert_eq!(machine.modules.take_calls().len(), 1);
    }
}

#[test]
fn isolated_call_that_traps_is_not_repeated() {
    let mut machine = machine(Limits::default());
    let trap = [Action::Trap(Trap::Wasm)];
    let applied = machine.apply(vec![command(0, 1, &[]), command(1, 1, &trap)]);
    assert_eq!(applied.results[1], responded(machine.index, Response::Trapped(Trap::Wasm)));
    assert_eq!(applied.stats.calls, 2);
}

#[test]
fn second_trap_is_the_result() {
    let mut machine = sharing_machine(Limits::default());
    let trap = [Action::Trap(Trap::Wasm)];
    let applied = machine.apply(vec![command(0, 1, &[]), command(1, 1, &trap)]);
    let trapped = responded(machine.index, Response::Trapped(Trap::Wasm));
    assert_eq!(applied.results[1], trapped);
    assert_eq!(applied.stats.calls, 3);
    // The first command of an entry has a new instance, so it runs once. The second one gets
    // another instance.
    machine.modules.take_calls();
    let applied = machine.apply(vec![command(2, 1, &trap), command(3, 1, &[])]);
    assert_eq!(applied.stats.calls, 2);
    assert!(machine.modules.take_calls().iter().all(|call| call.earlier_calls == 0));
}

#[test]
fn both_attempts_use_up_the_budget() {
    let mut machine = sharing_machine(small_fuel());
    // The commands use 1, 100 + 100, and 100 + 100 of a budget of 300.
    let twice = [Action::Burn(99), Action::TrapIfShared];
    let results = machine.results(vec![
        command(0, 1, &[]),
        command(1, 1, &twice),
        command(2, 1, &twice),
        command(3, 1, &[]),
    ]);
    assert!(results[..3].iter().all(|result| *result == success(machine.index, b"")));
    assert_eq!(results[3], OVERLOADED);
    // Dropped effects count too. Each command emits four, of a budget of 6.
    let mut machine = sharing_machine(module_limits(|module| module.effects_max = 2));
    let timer = |key: u8| Action::SetTimer(1, vec![key], Vec::new());
    let emit = [timer(1), timer(2), Action::TrapIfShared];
    let mut operations = vec![command(0, 1, &[])];
    operations.extend((1..10).map(|session| command(session, 1, &emit)));
    let results = machine.results(operations);
    let taken = results.iter().filter(|result| **result != OVERLOADED).count();
    assert_eq!(taken, 3, "an empty command, and two with two attempts");
}

#[test]
fn discarded_instance_is_not_used_again() {
    let mut machine = machine(Limits::default());
    let discard = [Action::DiscardInstance];
    machine.apply(vec![command(0, 1, &discard), command(1, 1, &discard), command(2, 1, &[])]);
    machine.apply(vec![command(3, 1, &[]), command(4, 1, &[]), command(5, 1, &[])]);
    let calls = machine.modules.take_calls();
    let earlier: Vec<_> = calls.iter().map(|call| call.earlier_calls).collect();
    assert_eq!(earlier, [0, 0, 0, 0, 1, 2], "only the second entry shares an instance");
}

/// Clients must be able to delete data while the disks are nearly full.
#[test]
fn full_disk_refuses_only_commands_that_add_data() {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &[put(b"a", b"12345"), put(b"b", b"1")])]);
    let results = machine.results(vec![
        Operation::RefuseGrowth,
        command(1, 2, &[put(b"b", b"12")]),
        command(1, 2, &[put(b"b", b"2")]),
        command(1, 3, &[put(b"c", b"1234"), Action::Delete(b"a".to_vec())]),
        command(1, 4, &[Action::Get(b"c".to_vec())]),
        command(1, 5, &[put(b"a", b"1")]),
    ]);
    let index = machine.index;
    const NO_ROOM: OperationResult = OperationResult::NoRoom(Shortage::Disk);
    assert_eq!(
        results[1..5],
        [NO_ROOM, success(index, b""), success(index, b""), success(index, b"1234"),]
    );
    assert_eq!(results[5], NO_ROOM);
    // The client can send the refused command again.
    assert_eq!(machine.one(command(1, 5, &[put(b"a", b"1")])), success(machine.index, b""));
}

#[test]
fn sessions_end_even_if_their_hooks_exceed_the_budget() {
    let mut machine = machine(small_fuel());
    let hook = Action::Put(b"hook/3".to_vec(), script(&[Action::Burn(90)]));
    machine.one(command(0, 1, &[hook]));
    machine.modules.take_calls();
    let all: Vec<_> = (1..10).map(Action::Close).collect();
    let applied = machine.apply(vec![command(0, 2, &all), close(0, 1)]);
    let ended = applied.events.iter().filter(|event| matches!(event, ApplyEvent::SessionEnded(..)));
    assert_eq!(ended.count(), 10);
    assert_eq!(applied.events.len(), 15, "five hooks are repeated later");
    let calls = machine.modules.take_calls();
    let hooks = calls.iter().filter(|call| call.tag() == tag::SESSION_EXPIRED);
    assert_eq!(hooks.count(), 5, "each uses 92, of a budget of 400");
    assert_eq!(applied.stats.hook_failures, 5);
}
