//! The JSON of `/v1/access`: the clients and operators that a secure cluster admits.
//!
//! Their public keys come from two sources: a list in the replicated state, and the file `clients` of each node.
//!
//! `GET /v1/access[?stale=true]` returns the [`AccessInfo`]. `POST /v1/access`, which only the leader serves, takes an
//! [`AccessRequest`]:
//!
//! ```text
//! {"replaces":"4","add":[{"name":"shop","public-key":"...","rights":"client"}],
//!  "revoke":[{"name":"old","public-key":"..."}]}
//! ```
//!
//! It returns the new list, or status 409 with `access-superseded` or `access-refused`. The change is
//! in force everywhere once each of the `nodes` reports the list's `version`, or a later one, as `access-version` in
//! its status.
//!
//! A key with the rights `operator`, `viewer` or `backup` may use the admin API, with a TLS certificate. To tie the two
//! together, the certificate must have the additional DNS name `key-HEX`, where HEX is the first 16 bytes of the key.

use serde::{Deserialize, Serialize};

use crate::text;

/// The replicated list, merged with the file `clients` of the node that answers.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct AccessInfo {
    /// The node has applied the log at least up to this index.
    #[serde(with = "text")]
    pub index: u64,
    /// Version of the replicated list. 0 before its first change.
    #[serde(with = "text")]
    pub version: u64,
    /// The admitted keys, sorted by name. If the replicated list has several keys for a name, the oldest comes first.
    pub keys: Vec<KeyInfo>,
    pub revoked: Vec<NamedKey>,
    /// True if this node admits only the keys in its file, whatever `keys` and `revoked` say.
    pub file_only: bool,
    pub cluster_id: String,
    /// The members, which must all confirm a change.
    pub nodes: Vec<AdminAddress>,
}

/// A public key that is admitted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct KeyInfo {
    pub name: String,
    /// In Z85, the text encoding of ZeroMQ keys.
    pub public_key: String,
    /// `client`, `query-only`, `operator`, `viewer` or `backup`. A key from the file can also have `command`, `query`,
    /// `command,query` or `backup-only`.
    pub rights: String,
    /// The source of the key: `file` or `cluster`.
    pub from: String,
    /// The operator who added the key. Null for a key from the file.
    pub added_by: Option<String>,
}

impl KeyInfo {
    pub const FROM_FILE: &str = "file";
    pub const FROM_CLUSTER: &str = "cluster";
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct NamedKey {
    pub name: String,
    pub public_key: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AdminAddress {
    #[serde(with = "text")]
    pub id: u64,
    /// Address of the node's admin API.
    pub admin: String,
}

/// A change of the replicated list.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct AccessRequest {
    /// The version of the list that this change is based on. If the list has a different version, nothing changes.
    #[serde(with = "text")]
    pub replaces: u64,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub add: Vec<NewKey>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub revoke: Vec<NamedKey>,
    /// Allows adding a key under a name whose keys were all revoked.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub reuse_name: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct NewKey {
    pub name: String,
    pub public_key: String,
    /// As in [`KeyInfo`].
    pub rights: String,
}
