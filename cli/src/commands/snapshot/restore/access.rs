//! Decides whether a restored cluster keeps the replicated list of clients from the snapshot, and reports the result.
//!
//! A secure node admits keys from two sources. The file `clients` is part of the node's identity, and no snapshot has
//! it. The *list* is part of the replicated state, and operators change it with `quorate access`. It adds keys and
//! revokes keys, also those of the file. Without the list, a node admits exactly the keys in its file.
//!
//! So a cluster that replaces the old one must keep the list, or revoked keys would work again. A copy for a test has
//! different keys, and must not admit the clients of the original.
//!
//! A restore from a backup also reads the lists that came after the restored state ([`LaterAccess`]), and takes the
//! newest. So a key that was revoked since then stays revoked. A snapshot file or a damaged archive cannot show the
//! newest list, so a cluster that replaces the old one is then restored only with a flag.

use std::collections::BTreeSet;

use clap::Args;
use quorate_admin_api::KeyInfo;
use quorate_backup::LaterAccess;
use quorate_core::access::{AccessList, ClientKey};
use quorate_network::identity::read_curve;
use quorate_node::access::describe;
use quorate_node::config::Config;
use quorate_node::repair::new_cluster::{ForkError, RestoredSnapshot};
use serde::Serialize;

use crate::commands::access::list::format_keys;
use crate::error::{CliError, Result, Slug};

#[derive(Debug, Clone, Copy, Args)]
pub(crate) struct RestoredAccessArgs {
    /// Begin without the list of `quorate access`; the default if the node has another identity, or none
    #[arg(long)]
    without_access: bool,
    /// Keep the list of `quorate access`, even if it may lack later revocations, or the node has another identity
    #[arg(long, conflicts_with = "without_access")]
    with_access: bool,
}

impl RestoredAccessArgs {
    /// Returns false if a list of clients means nothing to the node with this configuration.
    pub(crate) fn can_use_list(self, config: &Config) -> bool {
        self.with_access || config.security.identity.is_some()
    }

    /// Fails if the newer part of the archive could not be read for a reason that the operator can fix, such as a
    /// missing private key. That part may have revocations. With either flag, the restore goes on without it.
    pub(crate) fn check_revocations(self, later: &LaterAccess) -> Result<()> {
        let Some(obstacle) = &later.obstacle else { return Ok(()) };
        if self.with_access || self.without_access {
            return Ok(());
        }
        let text = format!("cannot read the newest revocations in the archive: {obstacle}");
        Err(CliError::refused(Slug::RecoveryRefused, text).hint(
            "put all private keys of the archive into the file of --key, and try again. Otherwise,\n\
             pass --with-access, and repeat the later revocations yourself",
        ))
    }

    /// Returns the list with which the node begins, or `None` if it leaves the list out.
    pub(super) fn choose(
        self,
        old: &RestoredSnapshot,
        later: &LaterAccess,
        config: &Config,
    ) -> Result<Option<AccessList>, ForkError> {
        let list = later.newest(&old.access);
        let is_kept = if self.with_access {
            true
        } else if self.without_access || is_copy(&list, config) {
            false
        } else if later.is_complete {
            true
        } else {
            return Err(ForkError::UnknownRevocations);
        };
        // A list that was never changed is empty. It is always kept, because there is nothing to leave out.
        let was_never_changed = list.version == 0;
        Ok(if is_kept || was_never_changed { Some(list) } else { None })
    }
}

/// Returns true if the new cluster is a copy, and not a replacement of the old one.
///
/// The list names the key with which the old cluster encrypted client connections (CURVE). A copy lacks that key.
/// An unchanged list names no key, so a secure node may then be a replacement.
fn is_copy(list: &AccessList, config: &Config) -> bool {
    let Some(identity) = config.security.identity.as_deref() else { return true };
    if list.version == 0 {
        return false;
    }
    match read_curve(identity) {
        Ok(own) => {
            !own.cluster_keys.iter().any(|key| *key.public_key().as_bytes() == list.cluster_key)
        }
        // The files of the identity may be copied here later. Keep the list, so that no revocation is lost by accident.
        Err(_) => false,
    }
}

/// The newest list of clients that the restore has found.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct RestoredAccess {
    /// True if the restored cluster uses this list.
    kept: bool,
    keys: Vec<KeyInfo>,
    /// The names that have a revoked key.
    revoked: BTreeSet<String>,
    /// True if an archive was read to its end, so that it has no newer list.
    newest: bool,
    /// The names of the keys that were added after the restored state.
    added_since: BTreeSet<String>,
    /// The names of the keys that were revoked after the restored state.
    revoked_since: BTreeSet<String>,
}

impl RestoredAccess {
    /// Compares the list in the snapshot with the newest one, which may come from `later` in the archive. Returns
    /// `None` if the old cluster never had a list of clients.
    pub(super) fn of(restored: &RestoredSnapshot, later: &LaterAccess) -> Option<Self> {
        let old = &restored.access;
        let list = later.newest(old);
        // Version 0 is a list that was never changed.
        if list.version == 0 {
            return None;
        }
        let is_added = |client: &&ClientKey| old.keys.iter().all(|known| known.key != client.key);
        // Revocations are appended, so the newest list begins with those that the snapshot has.
        let later_revocations = list.revoked.iter().skip(old.revoked.len());
        Some(Self {
            kept: restored.keeps_access,
            keys: describe(&list.keys),
            revoked: list.revoked.iter().map(|key| key.name.clone()).collect(),
            newest: later.is_complete,
            added_since: list.keys.iter().filter(is_added).map(|key| key.name.clone()).collect(),
            revoked_since: later_revocations.map(|key| key.name.clone()).collect(),
        })
    }

    pub(super) fn text(&self) -> String {
        let keys = format_keys(&self.keys);
        if !self.kept {
            let revoked = names_line(
                "Revoked keys of these names work again if the file still lists them",
                &self.revoked,
            );
            return format!(
                "It admits only the file `clients`. This list of clients was left out (--with-access \
                 keeps it):\n{keys}\n{revoked}"
            );
        }
        let age = if self.newest {
            "It has the newest list of clients in the archive.\nRepeat the changes that the backup has missed."
        } else {
            "It has an old list of clients, with keys that may have been revoked since.\nRevoke them again."
        };
        let revoked =
            names_line("Revoked after this state, and still revoked", &self.revoked_since);
        let added = names_line("Added after this state, and still admitted", &self.added_since);
        format!(
            "{age}\nWith --without-access, it would drop the list, and admit all keys in the file `clients`.\n{keys}\n{revoked}{added}"
        )
    }
}

/// Returns a line that lists `names`, or nothing if there are none.
fn names_line(label: &str, names: &BTreeSet<String>) -> String {
    if names.is_empty() {
        return String::new();
    }
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    format!("{label}: {}\n", names.join(", "))
}

#[cfg(test)]
mod tests {
    use quorate_backup::Error;

    use super::*;

    #[test]
    fn unreadable_revocations_stop_a_restore_unless_a_flag_accepts_that() {
        let no_flag = RestoredAccessArgs { without_access: false, with_access: false };
        assert!(no_flag.check_revocations(&LaterAccess::default()).is_ok());

        let obstacle = Some(Error::Locked("no key fits".to_owned()));
        let locked = LaterAccess { obstacle, ..LaterAccess::default() };
        assert!(no_flag.check_revocations(&locked).is_err());
        let with_access = RestoredAccessArgs { with_access: true, ..no_flag };
        assert!(with_access.check_revocations(&locked).is_ok());
    }
}
