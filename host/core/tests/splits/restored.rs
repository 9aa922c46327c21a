//! The addresses of a target, and new clusters that begin with the data of a source or a target.

use quorate_core::records::FeatureLevels;
use quorate_core::split::restored::{Decision, next_operation};

use super::*;

const URL: &str = "https://bank.example/2";

fn announce(http: &[&str]) -> Operation {
    operation(SplitAction::Announce { http: http.iter().map(|url| (*url).to_owned()).collect() })
}

fn begin_with_address() -> Pair {
    let mut source = Machine::new();
    run(&mut source, &[put(STAYING, b"v"), put(MOVING, b"v")]);
    Pair::of(source, Machine::new(), &SplitPlan { http: vec![URL.to_owned()], ..plan(1, 1) })
}

/// Returns a new cluster with the data of `old`, after the operations of its first leader.
fn restore(old: &Machine, decision: Option<Decision>) -> Machine {
    let mut new = old.clone();
    if let Some(decision) = decision {
        let decided = decision.operation(status(old).unfinished().unwrap());
        assert_eq!(new.one(Operation::Split(decided)), DONE);
    }
    while let Some(next) = next_operation(&status(&new)) {
        assert_eq!(new.one(Operation::Split(next)), DONE);
    }
    new
}

fn addresses(machine: &Machine) -> Vec<String> {
    status(machine).split_off().flat_map(|plan| plan.http.clone()).collect()
}

#[test]
fn address_changes_before_and_after_the_switch() {
    let mut pair = begin_with_address();
    pair.reach(Goal::CatchUp);
    assert_eq!(pair.source.one(announce(&["prepared"])), DONE);
    assert_no_effect(&mut pair.source, announce(&["prepared"]), &SUPERSEDED);
    pair.reach(FINISH);
    assert_eq!(addresses(&pair.source), ["prepared"]);

    // The source is still settling at the first change, and has finished at the second.
    assert_eq!(pair.source.one(announce(&["a", "b"])), DONE);
    tidy_up(&mut pair.source);
    assert_eq!(addresses(&pair.source), ["a", "b"]);
    assert_eq!(pair.source.one(announce(&["c"])), DONE);
    assert_eq!(addresses(&pair.source), ["c"]);
    assert_no_effect(&mut Machine::new(), announce(&["c"]), &SUPERSEDED);
}

#[test]
fn announcement_has_a_stable_encoding_and_needs_its_level() {
    let urls = b"\0\0\0\x01\0\0\0\x01u";
    assert_eq!(announce(&["u"]).to_bytes(), [&[28][..], &ID, &[13], urls].concat());
    assert_eq!(announce(&["u"]).level(), levels::ANNOUNCEMENTS);

    let mut source = Machine::at_first_level();
    let released = FeatureLevels { core: levels::SPLITS, ..FeatureLevels::default() };
    source.one(Operation::RaiseLevels(released));
    assert_eq!(act(&mut source, SplitAction::Begin(plan(1, 1))), DONE);
    assert_no_effect(&mut source, announce(&["u"]), &SUPERSEDED);
}

#[test]
fn clusters_that_are_restored_after_any_move_have_each_row_once_and_no_address() {
    let mut pair = begin_with_address();
    let mut decisions = Vec::new();
    loop {
        let first = status(&pair.source);
        let waiting = status(&pair.target).split.filter(|split| split.awaits_decision());
        let decision = waiting.map(|split| Decision::of(&first, &split).unwrap());
        decisions.extend(decision);
        let mut source = restore(&pair.source, None);
        let mut target = restore(&pair.target, decision);
        tidy_up(&mut source);
        tidy_up(&mut target);

        let moved = usize::from(first.has_switched(ID));
        assert_eq!([rows(&source).len(), rows(&target).len()], [2 - moved, moved], "{first:?}");
        assert_eq!(addresses(&source), [""; 0]);
        assert_eq!(run(&mut source, &[]), success(source.index, b""));
        if pair.advance(FINISH, 1).is_none() {
            break;
        }
    }
    assert_eq!(decisions, [Decision::Undo, Decision::Switch]);
    assert_eq!(addresses(&pair.source), [URL]);
}

#[test]
fn ready_target_keeps_its_rows_until_it_learns_the_decision() {
    let mut pair = begin_with_address();
    pair.advance_to(Phase::Settling);
    pair.target = restore(&pair.target, None);
    assert_eq!(phase(&pair.target), Some(Phase::Ready));
    pair.reach(FINISH);
    assert!(status(&pair.target).has_switched(ID));
    assert_eq!(rows(&pair.target).len(), 1);
}

#[test]
fn ready_source_of_another_partition_waits_without_its_address() {
    let mut source = Machine::new();
    run(&mut source, &[put(b"quorate.place\0", &place_json(2, 2))]);
    let plan = SplitPlan { http: vec![URL.to_owned()], ..plan(2, 2) };
    let mut pair = Pair::of(source, Machine::new(), &plan);
    pair.advance_to(Phase::Sealed);
    assert_eq!(phase(&restore(&pair.source, None)), Some(Phase::Discarding));

    pair.advance_to(Phase::Ready);
    let mut restored = restore(&pair.source, None);
    assert_eq!(act(&mut restored, SplitAction::Switch { attempt: 1 }), DONE);
    assert_eq!(addresses(&restored), [""; 0]);
}

#[test]
fn cluster_of_an_earlier_attempt_cannot_follow_the_switch() {
    let mut pair = begin_with_address();
    let copying = status(&pair.target).split.unwrap();
    while phase(&pair.target) != Some(Phase::Ready) {
        pair.advance(FINISH, 8).unwrap();
    }
    let ready = status(&pair.target).split.unwrap();
    pair.reach(Goal::Thaw);
    pair.reach(FINISH);
    for outdated in [copying, ready] {
        assert_eq!(Decision::of(&status(&pair.source), &outdated), None);
    }
}
