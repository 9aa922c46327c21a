//! A write outside of the recorded ranges never changes what a query reads.

use std::collections::BTreeSet;
use std::sync::Arc;

use proptest::collection::{btree_set, vec};
use proptest::prelude::*;
use quorate_core::memory::InMemoryState;
use quorate_core::read_set::{RANGES_MAX, ReadSet, RecordingView};
use quorate_core::state::{Order, StateView, Value, Visit};

#[derive(Debug, Clone)]
enum Read {
    Get(Vec<u8>),
    Scan { start: Vec<u8>, end: Option<Vec<u8>>, order: Order, limit: usize },
}

fn key() -> impl Strategy<Value = Vec<u8>> {
    vec(0u8..3, 0..4)
}

fn read() -> impl Strategy<Value = Read> {
    let order = prop_oneof![Just(Order::Ascending), Just(Order::Descending)];
    let scan = (key(), proptest::option::of(key()), order, 1..6usize)
        .prop_map(|(start, end, order, limit)| Read::Scan { start, end, order, limit });
    prop_oneof![key().prop_map(Read::Get), scan]
}

fn state(keys: &BTreeSet<Vec<u8>>) -> InMemoryState {
    InMemoryState(keys.iter().map(|key| (key.clone(), Value::from(*b"old"))).collect())
}

type Found = Vec<(Vec<u8>, Value)>;

fn run(state: InMemoryState, reads: &[Read]) -> (Vec<Found>, ReadSet) {
    let view = RecordingView::new(Arc::new(state));
    let run = |read: &Read| match read {
        Read::Get(key) => Vec::from_iter(view.get(key).unwrap().map(|value| (key.clone(), value))),
        Read::Scan { start, end, order, limit } => {
            let mut found = Vec::new();
            let mut visit = |key: &[u8], value: &Value| {
                found.push((key.to_vec(), value.clone()));
                if found.len() < *limit { Visit::More } else { Visit::Stop }
            };
            view.scan(start, end.as_deref(), *order, &mut visit).unwrap();
            found
        }
    };
    (reads.iter().map(run).collect(), view.take())
}

proptest! {
    /// With a new value, the set must even be exact: every key in it changes the result.
    #[test]
    fn only_writes_of_recorded_keys_change_the_result(
        keys in btree_set(key(), 0..20),
        reads in vec(read(), 1..4),
        written in vec(key(), 16),
    ) {
        let (before, set) = run(state(&keys), &reads);
        for key in written {
            let is_recorded = set.contains_any(std::slice::from_ref(&key));
            let changes = |value: Option<Value>| {
                let mut changed = state(&keys);
                changed.write([(key.clone(), value)]);
                run(changed, &reads).0 != before
            };
            prop_assert_eq!(changes(Some(Value::from(*b"new"))), is_recorded, "{:?} {:?}", key, set);
            prop_assert!(is_recorded || !changes(None));
        }
    }
}

#[test]
fn many_reads_are_joined_and_none_is_lost() {
    let keys: Vec<_> = (0..5000u32).map(|n| (n * 7919 % 65_521).to_be_bytes().to_vec()).collect();
    let reads: Vec<_> = keys.iter().cloned().map(Read::Get).collect();
    let (_, set) = run(InMemoryState::default(), &reads);
    assert!(set.ranges().len() <= RANGES_MAX);
    assert!(keys.chunks(1).all(|key| set.contains_any(key)));
    assert!(!set.contains_any(&[vec![1]]));
}
