//! Decides whether a restored cluster keeps the replicated list of clients from the snapshot, and reports the result.
//!
//! A cluster that replaces the old one must keep the list, or revoked keys would work again. A copy for a test has
//! different keys, and must not admit the clients of the original.

use std::collections::BTreeSet;

use clap::Args;
use quorate_admin_api::KeyInfo;
use quorate_core::access::AccessList;
use quorate_node::access::describe;
use quorate_node::config::Config;
use quorate_node::identity::read_curve;
use quorate_node::repair::new_cluster::RestoredSnapshot;
use serde::Serialize;

use crate::commands::access::list::format_keys;

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RestoredAccessArgs {
    /// Begin without the list of `quorate access`; the default if the node has another identity, or none
    #[arg(long)]
    without_access: bool,
    /// Keep the list of `quorate access`, even if the node has another identity
    #[arg(long, conflicts_with = "without_access")]
    with_access: bool,
}

impl RestoredAccessArgs {
    /// Returns true if the node with this configuration keeps `list`.
    pub(super) fn keeps(self, list: &AccessList, config: &Config) -> bool {
        if self.with_access {
            return true;
        }
        if self.without_access {
            return false;
        }
        !is_copy(list, config)
    }
}

/// Returns true if the new cluster is a copy, and not a replacement of the old one.
///
/// The list names the key with which the old cluster encrypted client connections (CURVE). A copy lacks that key.
fn is_copy(list: &AccessList, config: &Config) -> bool {
    let Some(identity) = config.security.identity.as_deref() else { return true };
    match read_curve(identity) {
        Ok(own) => {
            !own.cluster_keys.iter().any(|key| *key.public_key().as_bytes() == list.cluster_key)
        }
        // The files of the identity may be copied here later. Keep the list, so that no revocation is lost by accident.
        Err(_) => false,
    }
}

/// The list of clients in the snapshot.
#[derive(Debug, Serialize)]
pub(super) struct RestoredAccess {
    /// True if the restored cluster uses this list.
    kept: bool,
    keys: Vec<KeyInfo>,
    /// The names that have a revoked key.
    revoked: BTreeSet<String>,
}

impl RestoredAccess {
    /// Returns `None` if the old cluster never had a list of clients.
    pub(super) fn of(restored: &RestoredSnapshot) -> Option<Self> {
        let list = &restored.access;
        // Version 0 is a list that was never changed.
        if list.version == 0 {
            return None;
        }
        Some(Self {
            kept: restored.keeps_access,
            keys: describe(&list.keys),
            revoked: list.revoked.iter().map(|key| key.name.clone()).collect(),
        })
    }

    pub(super) fn text(&self) -> String {
        let keys = format_keys(&self.keys);
        if self.kept {
            return format!(
                "It has the list of clients of that time, with keys that may have been revoked since.\n\
                 Revoke them again. --without-access admits the whole file `clients` instead.\n{keys}\n"
            );
        }
        let mut text = format!(
            "It admits only the file `clients`. This list of clients was left out (--with-access \
             keeps it):\n{keys}\n"
        );
        if !self.revoked.is_empty() {
            let names = Vec::from_iter(self.revoked.iter().map(String::as_str)).join(", ");
            text +=
                &format!("If the file has revoked keys of these names, they work again: {names}\n");
        }
        text
    }
}
