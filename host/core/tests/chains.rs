//! Tests that the commands of a chain run once and in order, up to the first that fails.

use quorate_core::entry::{KeyedCommandHeader, Operation};
use quorate_core::records::Record as _;
use quorate_core::result::{OperationResult, Refusal};
use quorate_protocol::RequestId;
use quorate_protocol::v2::ChainLink;

use crate::keyed_commands::{header, keyed, pass};
use crate::support::*;

/// Returns a batch with this id. Each command has its number as its idempotency key.
fn batch(batch: u64, numbers: &[u8]) -> Vec<Operation> {
    let command = |&number: &u8| {
        let begins_batch = number == numbers[0];
        let link = ChainLink { chain: [9; 16], number: number.into(), batch, begins_batch };
        keyed(KeyedCommandHeader { link: Some(link), ..header(number) }, &[])
    };
    numbers.iter().map(command).collect()
}

fn expects(number: u64) -> OperationResult {
    refused(Refusal::OutOfOrder { expected: RequestId(number) })
}

#[test]
fn repeated_batch_runs_only_the_missing_commands() {
    let mut machine = Machine::new();
    assert_eq!(machine.results(batch(1, &[0, 1, 3]))[2], expects(2));
    // The progress outlasts the hour of its first command, because each success renews it.
    for number in [2_u8, 3] {
        pass(&mut machine, 55);
        // Only a success in the same batch lets a command run, so the client must begin a new one after the repeats.
        assert_eq!(machine.results(batch(2, &[0, 1, number]))[2], expects(number.into()));
        machine.apply(batch(3, &[number]));
    }
    assert_eq!(machine.modules.take_calls().len(), 4);
}

#[test]
fn failure_stops_the_batch_and_is_repeated() {
    let mut machine = Machine::new();
    let mut commands = batch(1, &[0, 1, 2]);
    let Operation::KeyedCommand { payload, .. } = &mut commands[1] else { unreachable!() };
    *payload = script(&[Action::Fail(7)]);
    let results = machine.results(commands);
    assert_eq!(results[2], expects(1));
    // A delayed copy of the command must not succeed after its client has seen the failure.
    assert_eq!(machine.results(batch(2, &[1, 2])), results[1..]);
    assert_eq!(machine.modules.take_calls().len(), 2);
}

#[test]
fn delayed_command_does_not_continue_a_later_batch() {
    let mut machine = Machine::new();
    let delayed = batch(1, &[0, 1]).remove(1);
    machine.apply(batch(2, &[0]));
    assert_eq!(machine.one(delayed), expects(1));
}

#[test]
fn command_that_has_run_alone_is_not_run_again() {
    let mut machine = Machine::new();
    machine.one(keyed(header(0), &[]));
    assert_eq!(machine.results(batch(1, &[0, 1])), [success(5, b""), success(6, b"")]);
    assert_eq!(machine.modules.take_calls().len(), 2);
}

#[test]
fn link_is_encoded_before_the_header() {
    let command = batch(3, &[2]).remove(0);
    let bytes = command.to_bytes();
    let link = [&[34][..], &[9; 16], &2_u64.to_bytes(), &3_u64.to_bytes(), &[1]].concat();
    assert_eq!(bytes, [&link, &keyed(header(2), &[]).to_bytes()[1..]].concat());
    assert_eq!(Operation::from_bytes(&bytes), Ok(command));
}
