//! Tests that numbered commands run once and in order, and that Bloom filters over idempotency keys change no result.
//!
//! A client without a session numbers its commands, which form a *sequence*. Suppose that its command 7 has run:
//!
//! - For six minutes (five, and one of grace), a repeat of command 7 gets the stored *response*. For the same time, the
//!   cluster keeps the *progress* of the sequence, which tells it that command 8 is next.
//! - Both then expire, but the *record* of the sequence stays for at least three days. It says only that the numbers up
//!   to 7 may have run, so that a repeat is refused as `Forgotten`.
//!
//! A `Machine` applies log entries to a state in memory. `one` applies a single operation, and `pass` lets minutes go
//! by. `success(6, b"")` is the empty response of a command that ran in log entry 6. A test's first entry is number 5.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use proptest::prelude::*;
use quorate_core::apply::apply;
use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::idempotency::KeyFilters;
use quorate_core::levels;
use quorate_core::records::{Record, half_hash};
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::state::{Fault, Order, StateView, Value, Visit};
use quorate_protocol::RequestId;
use quorate_protocol::v2::{KeyLifetime, SequencePosition};

use crate::keyed_commands::{header, kept, keyed, pass};
use crate::support::*;

/// Returns the position of a command in its sequence. `at(7, Some(6), 5)` is command 7, which may run only after
/// command 6, and whose client has all responses below 5.
///
/// Numbers begin at 1. So with `after: Some(0)`, a command waits for nothing, but is refused once a later command has
/// run. With `None`, it runs in any order.
fn at(number: u64, after: Option<u64>, lowest_pending: u64) -> SequencePosition {
    SequencePosition { sequence: [9; 16], number, lowest_pending, after, has_key: false }
}

/// Returns a command at this position. It always carries the idempotency key of `header(1)`, which lives for an hour.
/// The cluster ignores that key unless the position sets `has_key`.
fn numbered(position: SequencePosition) -> Operation {
    keyed(KeyedCommandHeader { position: Some(position), ..header(1) }, &[])
}

/// Returns the refusal of a command that comes too early or too late. `number` is the one that the cluster expects.
fn expects(number: u64) -> OperationResult {
    refused(Refusal::OutOfOrder { expected: RequestId(number) })
}

#[test]
fn command_waits_for_the_one_before_it() {
    let mut machine = Machine::new();
    let first = || numbered(at(1, Some(0), 1));
    let second = || numbered(at(2, Some(1), 1));
    assert_eq!(machine.one(second()), expects(1));
    assert_eq!(machine.results(vec![first(), second()]), [success(6, b""), success(6, b"")]);
    assert_eq!(machine.results(vec![second(), first()]), [success(6, b""), success(6, b"")]);
    assert_eq!(machine.modules.take_calls().len(), 2);
}

#[test]
fn command_that_was_given_up_never_runs_after_a_later_one() {
    let mut machine = Machine::new();
    // The client has given up command 2, so its command 3 follows command 1.
    machine.apply(vec![numbered(at(1, Some(0), 1)), numbered(at(3, Some(1), 1))]);
    assert_eq!(machine.one(numbered(at(2, Some(1), 1))), expects(4));
    // Command 5 has the `lowest_pending` 5: the client no longer waits for command 4. So the cluster refuses command 4,
    // and names 5 as the lowest number that it still accepts.
    machine.one(numbered(at(5, None, 5)));
    assert_eq!(machine.one(numbered(at(4, None, 4))), expects(5));
}

#[test]
fn responses_are_deleted_when_the_client_has_them() {
    let mut machine = Machine::new();
    for number in 1..100 {
        machine.one(numbered(at(number, Some(0), number)));
        assert_eq!(kept(&machine), 2, "the progress and one response");
        // Vary the pause, so that a command runs sometimes in the minute of the one before it, and sometimes later.
        pass(&mut machine, (number % 3) as u32);
    }
    // Command 99 has said that the client has all earlier responses, so a repeat of command 98 is too late.
    assert_eq!(machine.one(numbered(at(98, Some(0), 98))), expects(99));
    // The progress and the last response expire after their lifetime of five minutes, and a minute of grace.
    pass(&mut machine, 7);
    assert_eq!(kept(&machine), 0);
}

#[test]
fn repeat_gets_its_response_or_is_refused_at_any_age() {
    for (start, pause) in (0..3).flat_map(|start| (0..12).map(move |pause| (start, pause))) {
        for after in [None, Some(0)] {
            let mut machine = Machine::new();
            pass(&mut machine, start);
            let first = machine.one(numbered(at(1, after, 1)));
            pass(&mut machine, pause);
            // A response is kept for five minutes, and one more as a grace period.
            let expected = if pause <= 6 { first } else { OperationResult::Forgotten };
            assert_eq!(machine.one(numbered(at(1, after, 1))), expected);
            machine.one(numbered(at(2, after, 1)));
            assert_eq!(machine.modules.take_calls().len(), 2, "the sequence goes on");
        }
    }
}

#[test]
fn repeat_is_refused_although_other_commands_keep_its_sequence_alive() {
    let mut machine = Machine::new();
    machine.one(numbered(at(1, None, 1)));
    for number in 2..20 {
        pass(&mut machine, 1);
        machine.one(numbered(at(number, None, 1)));
        machine.one(numbered(at(1, None, 1)));
    }
    // Each number has run once, and none of the repeats of command 1 has.
    assert_eq!(machine.modules.take_calls().len(), 19);
    assert_eq!(machine.one(numbered(at(1, None, 1))), OperationResult::Forgotten);
}

#[test]
fn idempotency_key_answers_a_repeat_for_its_hour_and_then_it_is_refused() {
    let mut machine = Machine::new();
    let command = || numbered(SequencePosition { has_key: true, ..at(1, Some(0), 1) });
    let first = machine.one(command());
    pass(&mut machine, 50);
    assert_eq!(machine.one(command()), first);
    pass(&mut machine, 50);
    assert_eq!(machine.one(command()), OperationResult::Forgotten);
}

/// A time in January 2027, in microseconds since the Unix epoch.
const TODAY_US: u64 = 1_800_000_000_000_000;
const DAY_US: u64 = 24 * 3600 * 1_000_000;
const WEEK_MINUTES: u32 = 7 * 24 * 60;

/// Sends the first command of the sequence `id`, at the replicated time `time_us`. Returns true if it runs.
///
/// A client may count 1, 2, 3, or use *dates* as its numbers: its own time in microseconds. So `TODAY_US` as `number`
/// is a command that the client has numbered today.
fn begin_sequence(machine: &mut Machine, time_us: u64, id: u8, number: u64) -> bool {
    let position = SequencePosition { sequence: [id; 16], ..at(number, Some(0), number) };
    machine.apply_at(time_us, vec![numbered(position)]);
    !machine.modules.take_calls().is_empty()
}

/// Counts the records of all sequences.
fn sequence_records(machine: &Machine) -> usize {
    let (start, end) = quorate_core::keys::sequence_records();
    machine.state.0.range(start..end).count()
}

/// Dates let the cluster refuse a repeat even after it has deleted the record of the sequence. It remembers the highest
/// date of all deleted records, the *horizon*. If a sequence has no record, each date up to the horizon is refused.
#[test]
fn repeat_with_a_date_is_refused_after_its_record_is_deleted() {
    let mut machine = Machine::new();
    assert!(begin_sequence(&mut machine, TODAY_US, 9, TODAY_US));
    assert!(begin_sequence(&mut machine, TODAY_US, 8, 1));
    // Each new sequence deletes a few expired records whose ids follow its own. So a week later, sequence 7 deletes
    // those of 8 and 9, and the horizon becomes `TODAY_US`.
    pass(&mut machine, WEEK_MINUTES);
    let later = TODAY_US + 7 * DAY_US;
    assert!(begin_sequence(&mut machine, later, 7, later));
    assert_eq!(sequence_records(&machine), 1);
    assert!(!begin_sequence(&mut machine, later, 9, TODAY_US));
    assert!(begin_sequence(&mut machine, later, 9, later), "a new command of this sequence");
    assert!(!begin_sequence(&mut machine, later, 9, TODAY_US));
    assert!(begin_sequence(&mut machine, later, 6, 1), "a client with small numbers");
}

#[test]
fn wrong_clocks_do_not_lock_other_clients_out() {
    let future = TODAY_US + 1000 * DAY_US;
    let later = TODAY_US + 7 * DAY_US;
    // Client 9 uses a date in the future. A week later, client 8 begins, and so cleans up expired records. If that date
    // became the horizon, the cluster would refuse client 7, whose clock is right.
    //
    // So a date becomes the horizon only if it is a day old by two clocks: the cluster's, and that of client 8. In the
    // first round, the clock of client 8 is far ahead. In the second, the cluster's is.
    for (cluster_time, client_date) in [(later, 2 * future), (2 * future, later)] {
        let mut machine = Machine::new();
        assert!(begin_sequence(&mut machine, TODAY_US, 9, future));
        pass(&mut machine, WEEK_MINUTES);
        assert!(begin_sequence(&mut machine, cluster_time, 8, client_date));
        assert!(begin_sequence(&mut machine, cluster_time, 7, later));
    }
}

#[test]
fn records_of_idle_sequences_are_deleted_as_new_ones_begin() {
    let mut machine = Machine::new();
    for week in 0..10_u32 {
        let commands = (0..200).map(|client: u32| {
            let sequence = half_hash(&(1000 * week + client).to_be_bytes());
            numbered(SequencePosition { sequence, ..at(1, None, 1) })
        });
        machine.apply(commands.collect());
        pass(&mut machine, WEEK_MINUTES);
    }
    // Of 2,000 records, the 200 of the last week are left, and some that no new sequence has examined yet.
    assert!((200..300).contains(&sequence_records(&machine)), "{}", sequence_records(&machine));
}

#[test]
fn repeat_of_an_idempotency_key_lets_the_next_command_follow() {
    let mut machine = Machine::new();
    let first = machine.one(keyed(header(1), &[]));
    let repeat = numbered(SequencePosition { has_key: true, ..at(1, Some(0), 1) });
    assert_eq!(
        machine.results(vec![repeat, numbered(at(2, Some(1), 1))]),
        [first, success(6, b"")]
    );
}

#[test]
fn used_idempotency_key_does_not_hold_up_the_next_command() {
    let mut machine = Machine::new();
    let first = KeyedCommandHeader { fingerprint: [2; 16], ..header(1) };
    machine.one(keyed(first, &[put(b"a", b"1")]));
    // This command uses the same idempotency key. Its fingerprint and its payload differ, so it is not a repeat.
    let other = numbered(SequencePosition { has_key: true, ..at(1, Some(0), 1) });
    let results = machine.results(vec![other, numbered(at(2, Some(1), 1))]);
    assert_eq!(results, [refused(Refusal::Conflict), success(6, b"")]);
}

#[test]
fn position_needs_its_level_and_has_a_fixed_encoding() {
    let command = numbered(at(3, Some(2), 1));
    let numbers = [3_u64, 1, 2].map(u64::to_be_bytes).concat();
    // The marker of a position, the flag "ordered", the sequence's id, its numbers (`number`, `lowest_pending` and
    // `after`), and the command.
    let bytes = [&[25, 1][..], &[9; 16], &numbers, &keyed(header(1), &[]).to_bytes()].concat();
    assert_eq!((command.to_bytes(), command.level()), (bytes, levels::SEQUENCES));
    // A cluster at the earlier feature level `USERS` refuses a numbered command.
    let mut machine = Machine::at_first_level();
    machine.one(raise_level(levels::USERS));
    assert_eq!(machine.one(command), refused(Refusal::Superseded));
}

/// A view as a node has it: with Bloom filters that say which past minutes may have an idempotency key. Counts the
/// reads.
#[derive(Debug)]
struct FilteredView {
    state: Arc<dyn StateView>,
    filters: Arc<KeyFilters>,
    reads: AtomicUsize,
}

impl StateView for FilteredView {
    fn get(&self, key: &[u8]) -> Result<Option<Value>, Fault> {
        self.reads.fetch_add(1, Ordering::Relaxed);
        self.state.get(key)
    }

    fn scan(
        &self,
        start: &[u8],
        end: Option<&[u8]>,
        order: Order,
        visit: &mut dyn FnMut(&[u8], &Value) -> Visit,
    ) -> Result<(), Fault> {
        self.state.scan(start, end, order, visit)
    }

    fn key_filters(&self) -> Option<&KeyFilters> {
        Some(&self.filters)
    }
}

/// Applies an entry with and without filters, and checks that both agree. Returns its results, and the number of reads
/// with filters.
fn apply_both(
    machine: &mut Machine,
    filters: &Arc<KeyFilters>,
    operations: Vec<Operation>,
) -> (Vec<OperationResult>, usize) {
    let entry = machine.next_entry(operations);
    let view = Arc::new(FilteredView {
        state: machine.state.clone(),
        filters: filters.clone(),
        reads: AtomicUsize::new(0),
    });
    let base: Arc<dyn StateView> = view.clone();
    let filtered = apply(&base, &machine.modules, machine.index + 1, &entry).unwrap();
    let plain = machine.apply_bytes(entry);
    assert_eq!((&filtered.results, filtered.hash), (&plain.results, plain.hash));
    (plain.results, view.reads.load(Ordering::Relaxed))
}

fn with_key(key: u32, lifetime: KeyLifetime) -> Operation {
    keyed(KeyedCommandHeader { key: half_hash(&key.to_be_bytes()), lifetime, ..header(0) }, &[])
}

#[test]
fn new_key_is_not_searched_in_past_periods() {
    let mut machine = Machine::new();
    let filters = Arc::default();
    let commands =
        |minute: u32| (0..100).map(move |key| with_key(minute * 100 + key, KeyLifetime::Hours));
    for minute in 0..20 {
        let tick = Operation::ExpireKeys { minutes: 1 };
        let (_, reads) =
            apply_both(&mut machine, &filters, commands(minute).chain([tick]).collect());
        // A command needs one read for the current minute. The other 60 leave room for the entry's own reads, and for
        // false positives. Without filters, each command would also read every past minute.
        assert!(reads < 160, "{reads} reads for 100 commands in minute {minute}");
    }
    let (repeats, _) = apply_both(&mut machine, &filters, commands(0).collect());
    assert!(repeats.iter().all(|result| *result == success(5, b"")));
}

/// An operation of a random test: a command with an idempotency key, a numbered command, or minutes that pass.
#[derive(Debug, Clone)]
enum Step {
    Key(u32, KeyLifetime),
    Numbered(SequencePosition),
    Minutes(u32),
}

impl Step {
    fn operation(&self) -> Operation {
        match *self {
            Self::Key(key, lifetime) => with_key(key, lifetime),
            Self::Numbered(position) => numbered(position),
            Self::Minutes(minutes) => Operation::ExpireKeys { minutes },
        }
    }
}

fn steps() -> impl Strategy<Value = Step> {
    let lifetime = prop_oneof![Just(KeyLifetime::Minutes), Just(KeyLifetime::Hours)];
    // The client has skipped `skipped` numbers before this command, and still waits for `pending` earlier responses.
    let position = (1..30_u64, 0..3_u64, 0..6_u64).prop_map(|(number, skipped, pending)| {
        at(number, Some(number.saturating_sub(skipped + 1)), number.saturating_sub(pending))
    });
    prop_oneof![
        20 => (0..150_u32, lifetime).prop_map(|(key, lifetime)| Step::Key(key, lifetime)),
        10 => position.prop_map(Step::Numbered),
        1 => prop_oneof![Just(1), 0..30_u32].prop_map(Step::Minutes),
    ]
}

/// Remembers when each idempotency key and each number ran.
#[derive(Default)]
struct Model {
    minute: u32,
    /// By idempotency key and lifetime.
    keys: BTreeMap<(u32, u8), Execution>,
    /// The log index at which each number was executed.
    numbers: BTreeMap<u64, u64>,
    /// The minute of the last response to a numbered command.
    sequence_used_at: u32,
}

#[derive(Clone, Copy)]
struct Execution {
    index: u64,
    minute: u32,
}

impl Model {
    fn check(&mut self, step: &Step, result: &OperationResult) -> Result<(), TestCaseError> {
        let executed_at = match result {
            OperationResult::Responded { index, .. } => Some(*index),
            _ => None,
        };
        match (step, executed_at) {
            (Step::Minutes(minutes), _) => self.minute += *minutes,
            (Step::Key(key, lifetime), index) => self.check_key(*key, *lifetime, index.unwrap())?,
            (Step::Numbered(position), Some(index)) => self.check_number(*position, index)?,
            (Step::Numbered(_), None) => {}
        }
        Ok(())
    }

    /// A key may run again only after its lifetime and a minute of grace.
    fn check_key(
        &mut self,
        key: u32,
        lifetime: KeyLifetime,
        index: u64,
    ) -> Result<(), TestCaseError> {
        let now = Execution { index, minute: self.minute };
        let earlier = self.keys.entry((key, lifetime as u8)).or_insert(now);
        if earlier.index != now.index {
            let minutes = if lifetime == KeyLifetime::Hours { 60 } else { 5 };
            prop_assert!(now.minute > earlier.minute + minutes + 1, "key {key} ran again");
            *earlier = now;
        }
        Ok(())
    }

    /// A repeat must have the log index of its first run. A new command must have a higher number than all that have
    /// run, and must not run before the command that its `after` names.
    fn check_number(
        &mut self,
        position: SequencePosition,
        index: u64,
    ) -> Result<(), TestCaseError> {
        // The progress of an idle sequence expires after five minutes and a minute of grace, and the order begins anew.
        // A number can then run again, because the record of used numbers needs a higher level than this test has.
        if self.minute > self.sequence_used_at + 6 {
            self.numbers.clear();
        }
        self.sequence_used_at = self.minute;
        let last = self.numbers.keys().next_back().copied().unwrap_or(0);
        if let Some(first) = self.numbers.insert(position.number, index) {
            prop_assert_eq!(first, index);
        } else {
            prop_assert!(position.after <= Some(last) && last < position.number);
        }
        Ok(())
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]

    /// Applies random entries. Before the entry `raised_at`, the cluster gets the level for sequences. Before the entry
    /// `restarted_at`, the node loses its filters.
    #[test]
    fn commands_run_once_across_the_level_and_restarts(
        entries in prop::collection::vec(prop::collection::vec(steps(), 1..60), 1..25),
        raised_at in 0..5_usize,
        restarted_at in 0..25_usize,
    ) {
        let mut machine = Machine::at_first_level();
        let mut filters = Arc::default();
        machine.one(raise_level(levels::USERS));
        let mut model = Model::default();
        for (entry_number, steps) in entries.into_iter().enumerate() {
            if entry_number == raised_at {
                machine.one(raise_level(levels::SEQUENCES));
            }
            if entry_number == restarted_at {
                filters = Arc::default();
            }
            let operations = steps.iter().map(Step::operation).collect();
            let (results, _) = apply_both(&mut machine, &filters, operations);
            for (step, result) in steps.iter().zip(&results) {
                model.check(step, result)?;
            }
        }
    }
}
