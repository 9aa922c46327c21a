//! Tests which public keys are *admitted* (may connect), and which changes of the list of clients are refused. That
//! list is replicated, and overrides each node's file `clients`. The tests name each key by a number.
//!
//! `Rights::File...` are the rights of a key from the file. For example, `FileQuery` allows only queries.

use quorate_core::access::{AccessChange, RevokedKey, Rights};

use super::change::{AccessRefusal, KEYS_MAX, NAMES_MAX};
use super::*;

/// The number of the cluster key, the CURVE key that all nodes share.
const CLUSTER: usize = 999_999;

fn bytes(number: usize) -> [u8; 32] {
    *blake3::hash(&number.to_be_bytes()).as_bytes()
}

fn key(name: &str, number: usize, rights: Rights) -> ClientKey {
    ClientKey { name: name.to_owned(), key: bytes(number), rights, added_by: String::new() }
}

fn client(name: &str, number: usize) -> ClientKey {
    key(name, number, Rights::Client)
}

fn revoked(name: &str, number: usize) -> RevokedKey {
    RevokedKey { name: name.to_owned(), key: bytes(number) }
}

/// Returns the content of the file `clients`.
fn file() -> Vec<ClientKey> {
    vec![key("admin", 1, Rights::FileCommandQuery), key("shop", 2, Rights::FileQuery)]
}

/// Checks a change that the operator `admin` asks for, and returns the new list. `reuses_name` allows a new key for a
/// name whose keys were all revoked.
fn check(
    list: &AccessList,
    add: Vec<ClientKey>,
    revoke: Vec<RevokedKey>,
    reuses_name: bool,
) -> Result<AccessList, AccessRefusal> {
    let change = AccessChange { replaces: list.version, cluster_key: bytes(CLUSTER), add, revoke };
    let after = list.clone().after(&change).unwrap();
    let admin = Certificate::new("admin", &[]);
    let proposed = ProposedChange { change: &change, reuses_name, must_keep_access: Some(&admin) };
    proposed.check(&file(), list, &after).map(|()| after)
}

#[test]
fn list_decides_about_its_names_and_keys() {
    // Returns the keys that are admitted if the replicated list has these keys and these revocations.
    let with =
        |keys, revoked| admitted(&file(), &AccessList { keys, revoked, ..Default::default() });
    let admin = file().remove(0);
    assert_eq!(with(vec![], vec![]), file());
    // The file has `shop` with key 2. That line no longer counts once the list has, or revokes, its name or its key.
    for listed in [client("shop", 3), client("other", 2)] {
        assert_eq!(with(vec![listed.clone()], vec![]), [admin.clone(), listed]);
    }
    for gone in [revoked("shop", 2), revoked("shop", 3), revoked("other", 2)] {
        assert_eq!(with(vec![], vec![gone]), std::slice::from_ref(&admin));
    }
}

#[test]
fn certificate_of_a_former_holder_does_not_count() {
    // An operator has a key and a TLS certificate. The certificate is accepted only if it belongs to an admitted key.
    // Its DNS names give the holder's name and role (`alice.admin`), and may also name the key. `old` names no key,
    // and so fits only a key from the file `clients`. `tied` names key 5, and fits only that key.
    let old = Certificate::new("alice", &["alice.admin".to_owned()]);
    let tied = Certificate::new("alice", &[certified_key(&bytes(5)), "alice.admin".to_owned()]);
    // Each case has an admitted key, and says whether `old` and `tied` fit it.
    for (listed, expected) in [
        (key("alice", 4, Rights::FileCommandQuery), [true, false]),
        (key("alice", 5, Rights::Operator), [false, true]),
        (key("alice", 6, Rights::Operator), [false, false]),
        (key("alice", 5, Rights::Client), [false, false]),
        (key("bob", 5, Rights::Operator), [false, false]),
    ] {
        assert_eq!(
            [&old, &tied].map(|certificate| certificate.belongs_to(&listed, &BTreeSet::new())),
            expected,
            "{listed:?}"
        );
    }
    // Once any key of alice is revoked, `old` no longer fits even a key from the file, because `old` may have been
    // issued with the revoked key. `tied` still fits its key 5.
    let key_from_file = key("alice", 5, Rights::FileCommandQuery);
    let revoked_names = ["alice".to_owned()].into();
    assert_eq!(
        [&old, &tied].map(|certificate| certificate.belongs_to(&key_from_file, &revoked_names)),
        [false, true]
    );
    // A DNS name for a key begins with `key-`. An operator whose name begins like that must not be taken for a key.
    assert_eq!(Certificate::new("key-a", &["key-a.admin".to_owned()]).key, None);
}

#[test]
fn harmful_changes_are_refused() {
    use AccessRefusal::*;
    let keys = vec![client("a", 10), client("a", 11), client("b", 12)];
    let list = check(&AccessList::default(), keys, vec![revoked("gone", 13)], false).unwrap();
    let name = str::to_owned;
    for (add, revoke, expected) in [
        (vec![client("c", 10)], vec![], KeyKnown(name("c"))),
        (vec![client("c", 13)], vec![], KeyKnown(name("c"))),
        (vec![client("c", 20), client("d", 20)], vec![], KeyKnown(name("d"))),
        (vec![client("c", CLUSTER)], vec![], KeyOfCluster(name("c"))),
        (vec![client("gone", 20)], vec![], NameRevoked(name("gone"))),
        // A name may have at most two keys.
        (vec![client("a", 20)], vec![], KeysOfName(name("a"))),
        // The list would override the file's line for `shop`, whose key 2 would stop working without a revocation.
        (vec![client("shop", 20)], vec![], KeyLost(name("shop"))),
        // Key 12 belongs to `b`, and not to `a`.
        (vec![], vec![revoked("a", 12)], KeyLost(name("b"))),
        // The operator who asks for a change must keep the right to send commands.
        (vec![], vec![revoked("admin", 1)], LockedOut(name("admin"))),
        (vec![key("admin", 1, Rights::FileQuery)], vec![], LockedOut(name("admin"))),
    ] {
        assert_eq!(check(&list, add, revoke, false), Err(expected));
    }
    assert!(check(&list, vec![client("gone", 20)], vec![], true).is_ok());
    // Copying the keys of the file into the list loses no key, and locks nobody out.
    assert!(check(&list, file(), vec![], false).is_ok());
}

#[test]
fn full_list_can_still_revoke() {
    // `count` clients with the names `c0`, `c1` and so on, and the keys from 100 on.
    let names = |count: usize| (0..count).map(|n| client(&format!("c{n}"), 100 + n)).collect();
    let empty = AccessList::default();
    assert_eq!(check(&empty, names(NAMES_MAX + 1), vec![], false), Err(AccessRefusal::Names));
    // Revoked keys count against the limit too, so these fill the list up to `KEYS_MAX`.
    let old = (NAMES_MAX..KEYS_MAX).map(|n| revoked("old", 100 + n)).collect();
    let full = check(&empty, names(NAMES_MAX), old, false).unwrap();
    assert_eq!(check(&full, vec![client("c0", 50)], vec![], false), Err(AccessRefusal::Keys));
    assert!(check(&full, vec![], vec![revoked("c0", 100), revoked("shop", 2)], false).is_ok());
}
