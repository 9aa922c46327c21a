//! Queries and module calls: the store, limits, and the loading of modules.

use std::sync::Arc;

use quorate_core::context::{Access, CallContext, CallError};
use quorate_core::entry::Operation;
use quorate_core::keys;
use quorate_core::module::{ModuleLimits, Modules, Trap};
use quorate_core::module_input::{HEADER_BYTES, tag};
use quorate_core::query::{self, QueryTarget};
use quorate_core::records::{FeatureLevels, MembershipPlan, PlannedMember, Record};
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::state::{Order, Visit};

use crate::support::*;

/// A context with the data of the machine.
fn context(machine: &Machine, access: Access) -> CallContext {
    let state = Arc::clone(&machine.state);
    CallContext::new(state, access, ModuleLimits::default())
}

#[test]
fn query_cannot_write() {
    let machine = Machine::in_use();
    let mut context = context(&machine, Access::Reads);
    assert_eq!(context.get(b"k").unwrap().unwrap()[..], b"v"[..]);
    let mut keys = 0;
    let count = &mut |_: &[u8], _: &_| {
        keys += 1;
        Visit::More
    };
    context.scan(b"", None, Order::Descending, count).unwrap();
    assert_eq!(keys, machine.data().len());
    let not_allowed = CallError::Trap(Trap::NotAllowed);
    assert_eq!(context.put(b"k", b"w"), Err(not_allowed.clone()));
    assert_eq!(context.delete(b"k"), Err(not_allowed.clone()));
    assert_eq!(context.delete_range(b"", None, 0), Err(not_allowed.clone()));
    assert_eq!(context.emit(&[3]), Err(not_allowed));
    assert_eq!(context.writes().count() + context.effects().len(), 0);
}

#[test]
fn payload_conversion_has_no_store() {
    let context = CallContext::default();
    assert_eq!(context.get(b"k"), Err(CallError::Trap(Trap::NotAllowed)));
}

#[test]
fn operation_sees_its_own_writes() {
    let machine = Machine::in_use();
    let mut context = context(&machine, Access::Writes);
    for key in [b"a", b"b", b"c", b"d"] {
        context.put(key, b"1").unwrap();
    }
    assert_eq!(context.delete_range(b"a", Some(b"d"), 2).unwrap(), 2);
    assert_eq!(context.delete_range(b"a", Some(b"d"), 2).unwrap(), 1);
    assert_eq!(context.delete_range(b"d", Some(b"a"), 2).unwrap(), 0, "inverted range");
    assert_eq!(context.get(b"c").unwrap(), None);
    assert!(context.get(b"d").unwrap().is_some() && context.get(b"k").unwrap().is_some());
    context.emit(b"\x03timer").unwrap();
    context.roll_back();
    assert_eq!(context.get(b"d").unwrap(), None);
    assert_eq!(context.effects(), []);
    assert_eq!(context.written_bytes() + context.effect_bytes(), 0);
}

#[test]
fn malformed_effect_is_a_bad_argument() {
    let machine = Machine::in_use();
    let request = [&[1, 2, 0, 0, 0][..], &[7; 31]].concat();
    let timer = [&[2; 9][..], &[9, 0, 0, 0], b"short"].concat();
    let close = [4; 16];
    for effect in [&[][..], &[0], &[5], &[1, 255, 255, 255, 255], &request, &timer, &close] {
        let mut context = context(&machine, Access::Writes);
        let bad = CallError::Trap(Trap::BadArgument);
        assert_eq!(context.emit(effect), Err(bad), "{effect:?}");
    }
}

#[test]
fn query_gets_the_time_and_index_of_its_state() {
    let machine = Machine::in_use();
    let queried = QueryTarget::of(&*machine.state, machine.index, 0);
    let queried = queried.unwrap().unwrap();
    assert_eq!(queried.module, Machine::first_module().hash());
    let input = queried.input(Some(id(1)), b"payload");
    let (header, payload) = input.split_at(HEADER_BYTES);
    assert_eq!(payload, b"payload");
    // The last entry had two operations.
    assert_eq!(header[..8], (Machine::time_us(machine.index) + 1).to_le_bytes());
    assert_eq!(header[8..16], machine.index.to_le_bytes());
    assert_eq!(header[16..36], [0; 20], "position and seed");
    assert_eq!(header[36..54], [&[1; 16][..], &[1, tag::QUERY]].concat());
    assert_eq!(header[54..], 8_u64.to_le_bytes(), "a query can ask whether a session lives");
    // Time goes on for the leader, also without new entries.
    let later = Machine::time_us(machine.index) + 5;
    let queried = QueryTarget::of(&*machine.state, machine.index, later).unwrap().unwrap();
    assert_eq!(queried.input(None, b"")[..8], later.to_le_bytes());
    let empty = Machine::default();
    assert!(QueryTarget::of(&*empty.state, 0, 0).unwrap().is_none());
}

#[test]
fn restarted_node_loads_the_active_module() {
    let machine = Machine::in_use();
    let hash = Machine::first_module().hash();
    machine.modules.unload();
    let manifest = query::load_active_module(&*machine.state, &machine.modules).unwrap();
    assert_eq!(manifest, Some(Machine::first_module().manifest));
    assert!(machine.modules.is_loaded(hash));
    let unknown = Code::new("9.9.9", 1).hash();
    let fault = query::load_module(&*machine.state, &machine.modules, unknown).unwrap_err();
    assert!(fault.message.contains("module-incomplete"), "{fault}");
}

#[test]
fn node_refuses_a_state_with_newer_levels() {
    let mut machine = Machine::in_use();
    let levels = FeatureLevels { core: 1, engine: 4 };
    let state = Arc::make_mut(&mut machine.state);
    state.0.insert(keys::LEVELS.to_vec(), levels.to_bytes().into());
    let fault = query::load_active_module(&*machine.state, &machine.modules).unwrap_err();
    assert!(fault.message.contains("engine level 4"), "{fault}");
    assert!(fault.message.contains("needs a newer one"), "{fault}");
}

#[test]
fn damaged_record_is_a_fault() {
    let mut machine = Machine::in_use();
    let progress = quorate_core::keys::progress(id(1));
    let state = Arc::make_mut(&mut machine.state);
    state.0.insert(progress, [9; 3].as_slice().into());
    assert!(query::session(&*machine.state, id(1)).is_err());
    let base: Arc<dyn quorate_core::state::StateView> = machine.state.clone();
    let entry = quorate_core::entry::Entry {
        time_us: 1,
        seed: [0; 16],
        operations: vec![command(1, 2, &[])],
    };
    let applied = quorate_core::apply::apply(&base, &machine.modules, 9, &entry.encode());
    assert!(applied.unwrap_err().message.contains("cannot be decoded"));
}

#[test]
fn a_membership_plan_replaces_only_the_one_it_was_made_from() {
    let mut machine = Machine::new();
    let first = MembershipPlan {
        version: 1,
        cluster: [7; 16],
        next_node: 4,
        members: (1..4).map(|node| (node, PlannedMember::FOUNDER)).collect(),
    };
    let second = MembershipPlan { version: 2, next_node: 5, ..first.clone() };
    let superseded = OperationResult::Refused(Refusal::Superseded);
    let mut set = |plan: &MembershipPlan| {
        let result = machine.one(Operation::SetMembershipPlan(plan.clone()));
        (result, query::membership_plan(&*machine.state).unwrap())
    };
    assert_eq!(set(&second), (superseded.clone(), None));
    assert_eq!(set(&first), (OperationResult::Done, Some(first.clone())));
    assert_eq!(set(&first), (superseded, Some(first.clone())));
    assert_eq!(set(&second), (OperationResult::Done, Some(second.clone())));
}
