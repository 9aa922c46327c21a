//! The replicated list of clients.
//!
//! A `Machine` applies entries to a state in memory. Each change names the version of the list that it replaces, and
//! the empty list has version 0.

use quorate_core::access::{AccessChange, AccessList, ClientKey, RevokedKey, Rights};
use quorate_core::entry::Operation;
use quorate_core::records::Record as _;
use quorate_core::result::{OperationResult, Refusal};
use quorate_core::{levels, query};

use crate::support::*;

/// Returns a client whose public key consists of `byte`, 32 times.
fn key(name: &str, byte: u8) -> ClientKey {
    ClientKey {
        name: name.to_owned(),
        key: [byte; 32],
        rights: Rights::QueryOnly,
        added_by: "op".to_owned(),
    }
}

fn revoked(name: &str, byte: u8) -> RevokedKey {
    RevokedKey { name: name.to_owned(), key: [byte; 32] }
}

#[test]
fn change_applies_only_to_the_version_that_it_was_made_for() {
    let mut machine = Machine::new();
    // Applies a change for the version `replaces`. Returns its result, and the list afterwards.
    let mut apply = |replaces, add, revoke| {
        let change = AccessChange { replaces, cluster_key: [9; 32], add, revoke };
        let result = machine.one(Operation::ChangeAccess(change));
        let list = query::access_list(&*machine.state).unwrap();
        assert_eq!(query::access_version(&*machine.state).unwrap(), list.version);
        (result, list)
    };
    let superseded = OperationResult::Refused(Refusal::Superseded);
    assert_eq!(apply(1, vec![key("a", 1)], vec![]), (superseded.clone(), AccessList::default()));
    let (result, first) = apply(0, vec![key("a", 1), key("b", 2)], vec![]);
    assert_eq!((result, first.version, first.keys.len()), (OperationResult::Done, 1, 2));
    assert_eq!(apply(0, vec![key("c", 3)], vec![]), (superseded, first));

    // A key can be revoked although it was never in the list, such as one from a node's file `clients`. The same change
    // gives client `a` a new key.
    let revoke = vec![revoked("a", 1), revoked("of-the-file", 7)];
    let keys = vec![key("b", 2), key("a", 3)];
    let second = AccessList { version: 2, cluster_key: [9; 32], keys, revoked: revoke.clone() };
    assert_eq!(apply(1, vec![key("a", 3)], revoke), (OperationResult::Done, second));
}

#[test]
fn encodings_never_change() {
    let add = vec![key("a", 1)];
    let revoke = vec![revoked("b", 2)];
    let change = AccessChange { replaces: 0, cluster_key: [9; 32], add, revoke };
    #[rustfmt::skip]
    let fields = [
        // The cluster's key.
        &[9; 32][..],
        // One added key: its name, public key, rights, and who added it.
        b"\0\0\0\x01", b"\0\0\0\x01a", &[1; 32], b"\x02", b"\0\0\0\x02op",
        // One revoked key: its name and public key.
        b"\0\0\0\x01", b"\0\0\0\x01b", &[2; 32],
    ].concat();
    let list = AccessList::default().after(&change).unwrap();
    assert_eq!(list.to_bytes(), [&1_u64.to_be_bytes()[..], &fields].concat());
    let operation = Operation::ChangeAccess(change);
    // The kind of the operation, and the version that it replaces.
    let bytes = [&[26][..], &[0; 8], &fields].concat();
    assert_eq!(operation.to_bytes(), bytes);
    assert!(bytes.len() <= operation.bytes_bound());
    assert_eq!(operation.level(), levels::ACCESS);
    assert_eq!(Operation::from_bytes(&bytes), Ok(operation));
}
