//! The rules of access: how the file `clients` and the replicated list combine, and which changes of the list
//! are allowed.

use std::collections::{BTreeMap, BTreeSet};

use quorate_admin_api::KeyInfo;
use quorate_core::access::{AccessChange, AccessList, ClientKey, Rights};
use quorate_zmtp::curve::PublicKey;

const NAMES_MAX: usize = 1000;
/// The second key is for the time in which a client changes over.
pub const KEYS_PER_NAME_MAX: usize = 2;
/// Revoked keys and keys in use together, so that there is always room to revoke a key of the list.
const KEYS_MAX: usize = 10_000;
const CERTIFIED_KEY_PREFIX: &str = "key-";

/// Returns the keys that a node admits. A line of the file counts only if the list knows neither its name nor
/// its key. So a revoked name stays out, even if the file of one node has another key for it.
pub fn admitted(file: &[ClientKey], list: &AccessList) -> Vec<ClientKey> {
    let listed = list.keys.iter().map(|it| (&it.name, it.key));
    let revoked = list.revoked.iter().map(|it| (&it.name, it.key));
    let (names, keys): (BTreeSet<_>, BTreeSet<_>) = listed.chain(revoked).unzip();
    let lines = file.iter().filter(|line| !names.contains(&line.name) && !keys.contains(&line.key));
    lines.chain(&list.keys).cloned().collect()
}

pub(crate) fn revoked_names(list: &AccessList) -> BTreeSet<String> {
    list.revoked.iter().map(|key| key.name.clone()).collect()
}

/// Describes keys for operators, sorted by name.
pub fn describe(keys: &[ClientKey]) -> Vec<KeyInfo> {
    let describe = |client: &ClientKey| {
        let added_by = Some(client.added_by.clone()).filter(|name| !name.is_empty());
        let from = if added_by.is_some() { KeyInfo::FROM_CLUSTER } else { KeyInfo::FROM_FILE };
        KeyInfo {
            name: client.name.clone(),
            public_key: PublicKey::from_bytes(client.key).to_string(),
            rights: client.rights.name().to_owned(),
            from: from.to_owned(),
            added_by,
        }
    };
    let mut described: Vec<KeyInfo> = keys.iter().map(describe).collect();
    described.sort_by(|one, other| one.name.cmp(&other.name));
    described
}

/// Returns the name that ties a certificate to a key. A DNS label has room for only half of the key.
pub fn certified_key(key: &[u8; 32]) -> String {
    format!("{CERTIFIED_KEY_PREFIX}{}", hex::encode(&key[..16]))
}

/// The certificate of an operator. It cannot be taken back, so it counts only together with an admitted key.
#[derive(Debug, Clone, Default)]
pub(crate) struct Certificate {
    pub(crate) name: String,
    /// See [`certified_key`]. Certificates from `quorate identity` have none.
    pub(crate) key: Option<String>,
}

impl Certificate {
    /// `names` are all names in the certificate.
    pub(crate) fn new(name: &str, names: &[String]) -> Self {
        let is_key = |it: &&String| it.starts_with(CERTIFIED_KEY_PREFIX) && !it.contains('.');
        Self { name: name.to_owned(), key: names.iter().find(is_key).cloned() }
    }

    /// A name can be rotated or used again. The certificate of its former holder must not count then. A certificate
    /// without a key may be that of any key of its name, so it ends with the first revocation.
    pub(crate) fn belongs_to(&self, client: &ClientKey, revoked_names: &BTreeSet<String>) -> bool {
        use Rights::*;
        client.name == self.name
            && match (client.rights, &self.key) {
                (Client | QueryOnly, _) | (Operator | Viewer | Backup, None) => false,
                (_, Some(key)) => *key == certified_key(&client.key),
                (FileCommandQuery | FileCommand | FileQuery | FileBackup, None) => {
                    !revoked_names.contains(&self.name)
                }
            }
    }
}

/// The reason why the list may not change in this way.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(crate) enum AccessRefusal {
    #[error("the key for {0} is in the list already, or was revoked")]
    KeyKnown(String),
    #[error("the key for {0} is that of the cluster")]
    KeyOfCluster(String),
    #[error(
        "{0} was revoked; a new client with this name would get its sessions and its rights in the module"
    )]
    NameRevoked(String),
    #[error("{0} would have more than {KEYS_PER_NAME_MAX} keys")]
    KeysOfName(String),
    #[error("the list would have more than {NAMES_MAX} names")]
    Names,
    #[error("the list would have more than {KEYS_MAX} keys, counting the revoked ones")]
    Keys,
    #[error("{0} would lose a key that this change does not revoke")]
    KeyLost(String),
    #[error("your identity {0} could no longer change the cluster")]
    LockedOut(String),
}

impl AccessRefusal {
    pub(crate) fn hint(&self) -> &'static str {
        match self {
            Self::KeyKnown(_) | Self::KeyOfCluster(_) => "generate a new key, in another directory",
            Self::NameRevoked(_) => "choose another name, or add --reuse-name",
            Self::KeysOfName(_) => "`quorate access revoke NAME --old-key` revokes the older one",
            Self::Names | Self::Keys => "people belong in a login provider, not in this list",
            Self::KeyLost(_) => "the file `clients` of the leader has this name with another key",
            Self::LockedOut(_) => {
                "run this with the identity of another operator, or with your new one after a rotation"
            }
        }
    }
}

/// A change that an operator asks for.
pub(crate) struct ProposedChange<'a> {
    pub(crate) change: &'a AccessChange,
    pub(crate) reuses_name: bool,
    /// The operator who must still be able to change the cluster afterwards. Nodes cannot know whether
    /// anybody still has the secret keys of the other operators.
    pub(crate) keeps: Option<&'a Certificate>,
}

impl ProposedChange<'_> {
    /// Checks the change from the list `before` to the list `after`.
    pub(crate) fn check(
        &self,
        file: &[ClientKey],
        before: &AccessList,
        after: &AccessList,
    ) -> Result<(), AccessRefusal> {
        check_limits(after, !self.change.add.is_empty())?;
        self.check_new_keys(before)?;
        let remaining = admitted(file, after);
        let kept = remaining.iter().map(|it| (&it.name, it.key));
        let revoked = self.change.revoke.iter().map(|it| (&it.name, it.key));
        let intended: BTreeSet<_> = kept.chain(revoked).collect();
        let present = admitted(file, before);
        if let Some(lost) = present.iter().find(|it| !intended.contains(&(&it.name, it.key))) {
            return Err(AccessRefusal::KeyLost(lost.name.clone()));
        }
        let revoked = revoked_names(after);
        match self.keeps {
            Some(own)
                if !remaining
                    .iter()
                    .any(|it| own.belongs_to(it, &revoked) && it.rights.may_command()) =>
            {
                Err(AccessRefusal::LockedOut(own.name.clone()))
            }
            _ => Ok(()),
        }
    }

    fn check_new_keys(&self, list: &AccessList) -> Result<(), AccessRefusal> {
        let revoked = list.revoked.iter().chain(&self.change.revoke).map(|it| it.key);
        let mut known: BTreeSet<_> = list.keys.iter().map(|it| it.key).chain(revoked).collect();
        for ClientKey { name, key, .. } in &self.change.add {
            if *key == self.change.cluster_key {
                return Err(AccessRefusal::KeyOfCluster(name.clone()));
            }
            if !known.insert(*key) {
                return Err(AccessRefusal::KeyKnown(name.clone()));
            }
            let is_revoked = list.revoked.iter().any(|it| it.name == *name)
                && list.keys.iter().all(|it| it.name != *name);
            if is_revoked && !self.reuses_name {
                return Err(AccessRefusal::NameRevoked(name.clone()));
            }
        }
        Ok(())
    }
}

fn check_limits(list: &AccessList, is_growing: bool) -> Result<(), AccessRefusal> {
    let mut counts = BTreeMap::<&str, usize>::new();
    for client in &list.keys {
        *counts.entry(&client.name).or_default() += 1;
    }
    if let Some((name, _)) = counts.iter().find(|(_, count)| **count > KEYS_PER_NAME_MAX) {
        return Err(AccessRefusal::KeysOfName((*name).to_owned()));
    }
    if counts.len() > NAMES_MAX {
        return Err(AccessRefusal::Names);
    }
    // Keys of the file may still be revoked when the list is full.
    let keys_max = if is_growing { KEYS_MAX } else { KEYS_MAX + NAMES_MAX };
    if list.keys.len() + list.revoked.len() > keys_max {
        return Err(AccessRefusal::Keys);
    }
    Ok(())
}

#[cfg(test)]
mod access_test;
