//! The end of a step, and its limits.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext};
use quorate_core::entry::Operation;
use quorate_core::levels;
use quorate_core::limits::Limits;
use quorate_core::module::{ModuleLimits, Trap};
use quorate_core::result::OperationResult;
use quorate_core::state::{Order, Visit};
use quorate_core::step::StepKind;
use quorate_layout::names::BACKGROUND_TIMER;

use crate::support::memory::InMemoryState;
use crate::support::*;

/// Returns the number of units in a step, if each of them uses `fuel` and does `work`.
fn units(kind: StepKind, limits: &ModuleLimits, fuel: u64, work: fn(&mut CallContext)) -> u64 {
    let mut machine = Machine::new();
    machine.apply(vec![create(1), command(1, 1, &[Action::PutZeros(b"large".to_vec(), 1 << 20)])]);
    let mut context = CallContext::new(machine.state, Access::Writes, limits.clone());
    context.set_limits(limits, Some(kind));
    let mut fuel_left = context.limits().fuel_per_command;
    while !context.is_step_spent(fuel_left).unwrap() {
        fuel_left -= fuel;
        work(&mut context);
    }
    context.step_units()
}

/// A change of these numbers needs a new level.
#[test]
fn step_ends_by_its_fuel_its_writes_or_its_scans() {
    let write = |context: &mut CallContext| context.put(b"k", &[0; 895]).unwrap();
    let scan = |context: &mut CallContext| {
        context.scan(b"", None, Order::Ascending, &mut |_, _| Visit::More).unwrap();
    };
    let usual = ModuleLimits::default();
    let small = ModuleLimits { fuel_per_command: 2_000_000, write_bytes_max: 4096, ..usual };
    for (kind, limits, by_fuel, by_writes) in [
        (StepKind::Foreground, &usual, 128, 256),
        (StepKind::Foreground, &small, 128, 256),
        (StepKind::Background, &usual, 32, 256),
        (StepKind::Background, &small, 2, 4),
    ] {
        assert_eq!(units(kind, limits, 1_000_000, |_| {}), by_fuel);
        assert_eq!(units(kind, limits, 1, write), by_writes);
        assert_eq!(units(kind, limits, 1, scan), 8);
    }
}

#[test]
fn step_may_always_begin_one_unit_and_other_calls_cannot_ask() {
    let limits = ModuleLimits::default();
    let state = Arc::new(InMemoryState::default());
    let mut context = CallContext::new(state, Access::Writes, limits.clone());
    context.set_limits(&limits, Some(StepKind::Background));
    assert_eq!(context.is_step_spent(1), Ok(false));
    assert_eq!(context.is_step_spent(1), Ok(true));
    // A call is repeated after a trap in a used instance.
    context.roll_back();
    assert_eq!(context.is_step_spent(1), Ok(false));
    context.set_limits(&limits, None);
    assert_eq!(context.is_step_spent(1), Err(Trap::BadArgument.into()));
}

/// A change of these numbers needs a new level.
#[test]
fn operation_yields_at_its_share_or_at_half_of_a_lower_limit() {
    let units = |limits: &ModuleLimits, fuel: u64, work: fn(&mut CallContext)| {
        let state = Arc::new(InMemoryState::default());
        let mut context = CallContext::new(state, Access::Writes, limits.clone());
        context.set_limits(limits, None);
        let mut fuel_left = limits.fuel_per_command;
        while !context.should_yield(fuel_left).unwrap() {
            fuel_left -= fuel;
            work(&mut context);
        }
        context.step_units()
    };
    let write = |context: &mut CallContext| context.put(b"k", &[0; 895]).unwrap();
    // The effect 3 cancels a timer.
    let small_effect = |context: &mut CallContext| context.emit(&[3, 0]).unwrap();
    let large_effect = |context: &mut CallContext| context.emit(&[3; 256]).unwrap();
    let usual = ModuleLimits::default();
    let small = ModuleLimits {
        fuel_per_command: 4_000_000,
        write_bytes_max: 4096,
        effects_max: 20,
        effect_bytes_max: 2048,
        ..usual
    };
    for (limits, expected) in [(&usual, [32, 256, 1000, 1000]), (&small, [2, 2, 10, 4])] {
        let by_fuel = units(limits, 1_000_000, |_| {});
        let by_writes = units(limits, 1, write);
        let by_effects = units(limits, 1, small_effect);
        let by_effect_bytes = units(limits, 1, large_effect);
        assert_eq!([by_fuel, by_writes, by_effects, by_effect_bytes], expected);
    }
}

/// Returns a machine at this level, whose commands can write 2 KiB.
fn at_level(level: u32) -> Machine {
    let mut limits = Limits::default();
    limits.module.write_bytes_max = 2048;
    let mut machine = Machine::at_first_level();
    machine.one(raise_level(level));
    machine.one(Operation::SetLimits(limits));
    machine
}

fn work_of_two_commands(key: &[u8]) -> Vec<Action> {
    let fuel = 2 * ModuleLimits::default().fuel_per_command;
    vec![Action::Burn(fuel - 1), Action::PutZeros(key.to_vec(), 5000)]
}

#[test]
fn deployment_exceeds_the_limits_of_a_command_only_from_the_level_of_steps() {
    for (level, has_steps) in [(levels::STEPS - 1, false), (levels::STEPS, true)] {
        let mut machine = at_level(level);
        let mut code = Code::new("2.0.0", 2);
        code.manifest.migrates_from = vec![1];
        code.migrate = work_of_two_commands(b"migrated");
        code.prepare = Some(work_of_two_commands(b"prepared"));
        machine.apply(chunks(&code));
        let result = machine.one(activate(Some(&Machine::first_module()), &code));
        assert_eq!(result == OperationResult::Activated { hash: code.hash() }, has_steps);
        assert_eq!(machine.modules.take_calls()[0].flags() & 2, if has_steps { 2 } else { 0 });
    }
}

#[test]
fn only_a_background_timer_exceeds_the_limits_of_a_command() {
    for (level, has_steps) in [(levels::STEPS - 1, false), (levels::STEPS, true)] {
        let mut machine = at_level(level);
        let work = script(&work_of_two_commands(b"done"));
        let keys = [BACKGROUND_TIMER, b"own"];
        let timers = keys.map(|key| Action::SetTimer(1, key.to_vec(), work.clone()));
        machine.apply(vec![create(1), command(1, 1, &timers)]);
        let results = machine.results(keys.map(|key| fire(key, 1)).to_vec());
        assert_eq!(results, [OperationResult::Fired, OperationResult::Fired]);
        assert_eq!(machine.value(b"done").is_some(), has_steps);
        assert_eq!(machine.value(b"fired/own"), None);
    }
}
