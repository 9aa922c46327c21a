//! Decides which clients and operators a secure cluster admits.
//!
//! Their public keys come from two sources. Each node has a file `clients`, and the cluster has a replicated list,
//! which operators change with `quorate access`. The list also records revoked keys, and it overrides the file.
//!
//! `certificate` ties the TLS certificate of an operator to an admitted key. `change` checks a change of the list.
//!
//! # Invariant
//!
//! - A node confirms a version of the list of clients only when it uses it and has flushed it. A revocation beats the
//!   file.

mod certificate;
mod change;

use std::collections::BTreeSet;

use quorate_admin_api::KeyInfo;
use quorate_core::access::{AccessList, ClientKey};
use quorate_zmtp::curve::PublicKey;

pub(crate) use certificate::Certificate;
pub use certificate::certified_key;
pub use change::KEYS_PER_NAME_MAX;
pub(crate) use change::ProposedChange;

/// Returns the keys that a node admits: those of the list, and some lines of the file.
///
/// A line of the file counts only if the list knows neither its name nor its key. So a revoked name stays out, even if
/// the file of one node has a different key for it.
pub fn admitted(file: &[ClientKey], list: &AccessList) -> Vec<ClientKey> {
    let mut known_names = BTreeSet::new();
    let mut known_keys = BTreeSet::new();
    for client in &list.keys {
        known_names.insert(&client.name);
        known_keys.insert(client.key);
    }
    for revoked in &list.revoked {
        known_names.insert(&revoked.name);
        known_keys.insert(revoked.key);
    }
    let only_in_file = file
        .iter()
        .filter(|line| !known_names.contains(&line.name) && !known_keys.contains(&line.key));
    only_in_file.chain(&list.keys).cloned().collect()
}

/// Returns the names that have at least one revoked key.
pub(crate) fn revoked_names(list: &AccessList) -> BTreeSet<String> {
    list.revoked.iter().map(|revoked| revoked.name.clone()).collect()
}

/// Describes keys for operators, sorted by name.
pub fn describe(keys: &[ClientKey]) -> Vec<KeyInfo> {
    let mut described: Vec<KeyInfo> = keys.iter().map(describe_key).collect();
    described.sort_by(|one, other| one.name.cmp(&other.name));
    described
}

fn describe_key(client: &ClientKey) -> KeyInfo {
    // Only a key that an operator has added names this operator.
    let is_from_file = client.added_by.is_empty();
    let source = if is_from_file { KeyInfo::FROM_FILE } else { KeyInfo::FROM_CLUSTER };
    KeyInfo {
        name: client.name.clone(),
        public_key: PublicKey::from_bytes(client.key).to_string(),
        rights: client.rights.name().to_owned(),
        from: source.to_owned(),
        added_by: if is_from_file { None } else { Some(client.added_by.clone()) },
    }
}

#[cfg(test)]
mod access_test;
