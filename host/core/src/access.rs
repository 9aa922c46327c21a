//! The replicated list of clients and operators. `core` only stores it: nodes check the rights of a request before it
//! enters the log.
//!
//! Besides this list, a node admits the keys in the file `clients` of its *identity*, the directory with its own keys
//! and certificates. A revocation in the list overrides that file.

use crate::codec::{enum_records, list_records, struct_records};

/// The keys that the cluster admits, and those that it has revoked.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessList {
    /// Grows by one with each change, and is 0 before the first change.
    pub version: u64,
    /// Public key of the cluster at the last change. A restore compares it with the key of the cluster that gets the
    /// data, to learn whether that is a different cluster.
    pub cluster_key: [u8; 32],
    /// Oldest first.
    pub keys: Vec<ClientKey>,
    /// Oldest first.
    pub revoked: Vec<RevokedKey>,
}

/// A public key of a client or an operator.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClientKey {
    pub name: String,
    pub key: [u8; 32],
    pub rights: Rights,
    /// The operator who added the key. Empty if the key was taken from the file `clients` of a node's identity.
    pub added_by: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RevokedKey {
    pub name: String,
    pub key: [u8; 32],
}

/// The rights of a key.
///
/// The `File` variants are for keys from the file `clients`. A line of that file lists rights such as `command` and
/// `query`, but does not say whether the key's holder is an operator. So it fits none of the first five variants.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Rights {
    /// May send commands and queries.
    Client,
    QueryOnly,
    /// May send commands and queries, and may change the cluster.
    Operator,
    /// An operator who may send queries and look at the cluster, but may change nothing.
    Viewer,
    /// An operator who may only read the status, the log and snapshots.
    Backup,
    FileCommandQuery,
    FileCommand,
    FileQuery,
    /// The line has only the right `backup`, so the key may send neither commands nor queries.
    FileBackup,
}

/// A change of the [`AccessList`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct AccessChange {
    /// Version of the list for which the change was made. With a different version, nothing happens.
    pub replaces: u64,
    pub cluster_key: [u8; 32],
    pub add: Vec<ClientKey>,
    /// May include keys that are not in the list, but only in the file `clients`.
    pub revoke: Vec<RevokedKey>,
}

impl AccessList {
    /// Returns the list after a change, or `None` if the change was made for a different version.
    pub fn after(mut self, change: &AccessChange) -> Option<Self> {
        if change.replaces != self.version {
            return None;
        }
        self.version += 1;
        self.cluster_key = change.cluster_key;
        self.keys.extend_from_slice(&change.add);
        self.keys.retain(|listed| change.revoke.iter().all(|revoked| revoked.key != listed.key));
        self.revoked.extend_from_slice(&change.revoke);
        Some(self)
    }
}

impl Rights {
    const NAMES: [(Self, &str); 9] = [
        (Self::Client, "client"),
        (Self::QueryOnly, "query-only"),
        (Self::Operator, "operator"),
        (Self::Viewer, "viewer"),
        (Self::Backup, "backup"),
        (Self::FileCommandQuery, "command,query"),
        (Self::FileCommand, "command"),
        (Self::FileQuery, "query"),
        (Self::FileBackup, "backup-only"),
    ];

    /// Returns the name in the admin API and in the CLI.
    pub fn name(self) -> &'static str {
        Self::NAMES.iter().find(|(rights, _)| *rights == self).map_or("", |(_, name)| name)
    }

    pub fn from_name(name: &str) -> Option<Self> {
        Self::NAMES.iter().find(|(_, other)| *other == name).map(|(rights, _)| *rights)
    }

    pub fn may_command(self) -> bool {
        matches!(self, Self::Client | Self::Operator | Self::FileCommandQuery | Self::FileCommand)
    }

    pub fn may_query(self) -> bool {
        !matches!(self, Self::Backup | Self::FileCommand | Self::FileBackup)
    }
}

list_records! { ClientKey, RevokedKey }

struct_records! {
    AccessList { version, cluster_key, keys, revoked }
    AccessChange { replaces, cluster_key, add, revoke }
    ClientKey { name, key, rights, added_by }
    RevokedKey { name, key }
}

enum_records! {
    Rights, "rights of a key" {
        Client = 1, QueryOnly = 2, Operator = 3, Viewer = 4, Backup = 5,
        FileCommandQuery = 6, FileCommand = 7, FileQuery = 8, FileBackup = 9,
    }
}
