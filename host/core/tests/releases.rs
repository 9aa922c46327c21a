//! Logs that released versions have applied. Every later version must compute the same rolling hash,
//! which covers each result and each write.
//!
//! The releases wrote the files `core.histories` while they ran their own tests. A line
//! `history NAME LEVEL` begins a log, on an empty state at this core level. Each further line has the
//! start of the hash after an entry, and the entry. The files never change: a new behaviour needs a
//! new level.

use std::collections::BTreeSet;
use std::mem::discriminant;
use std::sync::Arc;

use quorate_core::apply::apply;
use quorate_core::entry::{Entry, Operation};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::levels;
use quorate_core::records::{FeatureLevels, Record, Timer};
use quorate_core::result::OperationResult;
use quorate_core::state::StateView;

use crate::support::{Action, Machine, command, create, fire, raise_level, script};

fn unhex(text: &str) -> Vec<u8> {
    let byte = |at| u8::from_str_radix(&text[at..at + 2], 16).unwrap();
    (0..text.len()).step_by(2).map(byte).collect()
}

/// Applies all histories of a file. Returns one operation of each kind that they contain.
fn replay(file: &str) -> Vec<Operation> {
    let mut kinds: Vec<Operation> = Vec::new();
    let mut different = BTreeSet::new();
    for history in file.split("history ").skip(1) {
        let mut lines = history.lines().map(|line| line.split_once(' ').unwrap());
        let (name, level) = lines.next().unwrap();
        let mut machine = Machine::default();
        let levels = FeatureLevels { core: level.parse().unwrap(), engine: 1 };
        if levels != FeatureLevels::default() {
            let state = Arc::make_mut(&mut machine.state);
            state.0.insert(keys::LEVELS.to_vec(), levels.to_bytes().into());
        }
        for (index, (hash, entry)) in (1..).zip(lines) {
            let entry = unhex(entry);
            let base: Arc<dyn StateView> = Arc::clone(&machine.state) as _;
            let applied = apply(&base, &machine.modules, index, &entry).unwrap();
            if !applied.hash.starts_with(&unhex(hash)) {
                different.insert(format!("{name}, entry {index}: {:?}", applied.results));
                break;
            }
            drop(base);
            Arc::make_mut(&mut machine.state).write(applied.writes);
            assert_eq!(quorate_core::validate(&*machine.state), Ok(()), "{name}, entry {index}");
            for operation in Entry::decode(&entry).unwrap().operations {
                if kinds.iter().all(|known| discriminant(known) != discriminant(&operation)) {
                    kinds.push(operation);
                }
            }
        }
    }
    assert!(different.is_empty(), "these entries have another hash: {different:#?}");
    kinds
}

#[test]
fn logs_of_ed451dc_give_the_same_state() {
    let kinds = replay(include_str!("../../../tests/releases/0.1.0/core.histories"));
    assert_eq!(kinds.len(), 17);
    assert!(kinds.iter().all(|operation| operation.level() == levels::FIRST));
}

#[test]
fn logs_of_386b63d_give_the_same_state() {
    let kinds = replay(include_str!("../../../tests/releases/0.1.1/core.histories"));
    assert_eq!(kinds.len(), 20);
    assert!(kinds.iter().all(|operation| operation.level() <= 3));
}

#[test]
fn timers_of_the_first_level_fire_after_the_level_was_raised() {
    let mut machine = Machine::at_first_level();
    // The first key is the new name of the second one.
    let timers: [(u64, &[u8]); 3] = [(1, b"\0a"), (2, b"a"), (3, b"")];
    let payload = |due_us: u64| script(&[Action::Put(vec![due_us as u8], b"fired".to_vec())]);
    let actions =
        timers.map(|(due_us, key)| Action::SetTimer(due_us, key.to_vec(), payload(due_us)));
    machine.apply(vec![create(1), command(1, 1, &actions)]);
    machine.one(raise_level(3));
    for (due_us, key) in timers {
        let expected = Timer { due_us, first_due_us: due_us, payload: payload(due_us) };
        assert_eq!(machine.timer(TimerEvent::Module(key)), Some(expected));
        assert_eq!(machine.one(fire(key, due_us)), OperationResult::Fired);
        assert_eq!(machine.value(&[due_us as u8]), Some(b"fired".to_vec()));
    }
}
