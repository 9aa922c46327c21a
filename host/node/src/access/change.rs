//! Checks a change of the replicated list of clients before the leader proposes it.
//!
//! The list has the public keys of clients and operators, by name. Each node also has a local file `clients`, which the
//! list overrides ([`admitted`]).

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::access::{AccessChange, AccessList, ClientKey};

use super::{Certificate, admitted, revoked_names};

/// Maximum number of clients and operators in the list.
pub(super) const NAMES_MAX: usize = 1000;
/// A client needs a second key while it rotates to a new one.
pub const KEYS_PER_NAME_MAX: usize = 2;
/// Maximum number of keys in the list, counting both those in use and the revoked ones. Revoking a key of the list
/// leaves this number unchanged, so there is always room for that.
pub(super) const KEYS_MAX: usize = 10_000;

/// A change that an operator asks for.
pub(crate) struct ProposedChange<'a> {
    pub(crate) change: &'a AccessChange,
    /// The operator allows a new key for a name whose keys were all revoked.
    pub(crate) reuses_name: bool,
    /// The operator who must still be able to change the cluster afterwards. Other operators do not count, because a
    /// node cannot know whether anybody still has their secret keys. `None` skips this check.
    pub(crate) must_keep_access: Option<&'a Certificate>,
}

impl ProposedChange<'_> {
    /// Checks the change, which turns the list `before` into the list `after`. `file` is the leader's file `clients`.
    pub(crate) fn check(
        &self,
        file: &[ClientKey],
        before: &AccessList,
        after: &AccessList,
    ) -> Result<(), AccessRefusal> {
        self.check_limits(after)?;
        self.check_new_keys(before)?;
        let admitted_after = admitted(file, after);
        self.check_no_key_is_lost(&admitted(file, before), &admitted_after)?;
        self.check_no_lockout(&admitted_after, after)
    }

    fn check_limits(&self, after: &AccessList) -> Result<(), AccessRefusal> {
        let mut keys_per_name = BTreeMap::<&str, usize>::new();
        for client in &after.keys {
            *keys_per_name.entry(&client.name).or_default() += 1;
        }
        for (&name, &count) in &keys_per_name {
            if count > KEYS_PER_NAME_MAX {
                return Err(AccessRefusal::KeysOfName(name.to_owned()));
            }
        }
        if keys_per_name.len() > NAMES_MAX {
            return Err(AccessRefusal::Names);
        }
        // Revoking a key of the file adds a record to the list. That must be possible even if the list is full.
        let only_revokes = self.change.add.is_empty();
        let keys_max = if only_revokes { KEYS_MAX + NAMES_MAX } else { KEYS_MAX };
        if after.keys.len() + after.revoked.len() > keys_max {
            return Err(AccessRefusal::Keys);
        }
        Ok(())
    }

    /// Fails if an added key is the one that all nodes share, or is known already, or would reuse a revoked name
    /// without the operator's consent.
    fn check_new_keys(&self, before: &AccessList) -> Result<(), AccessRefusal> {
        let mut known_keys: BTreeSet<_> = before.keys.iter().map(|client| client.key).collect();
        known_keys.extend(before.revoked.iter().map(|revoked| revoked.key));
        known_keys.extend(self.change.revoke.iter().map(|revoked| revoked.key));
        for ClientKey { name, key, .. } in &self.change.add {
            if *key == self.change.cluster_key {
                return Err(AccessRefusal::KeyOfCluster(name.clone()));
            }
            if !known_keys.insert(*key) {
                return Err(AccessRefusal::KeyKnown(name.clone()));
            }
            let has_revoked_key = before.revoked.iter().any(|revoked| revoked.name == *name);
            let has_key_in_use = before.keys.iter().any(|client| client.name == *name);
            if has_revoked_key && !has_key_in_use && !self.reuses_name {
                return Err(AccessRefusal::NameRevoked(name.clone()));
            }
        }
        Ok(())
    }

    /// Fails if a key would stop working although the change does not revoke it.
    ///
    /// For example, the file has a key for `shop`, and the change adds a different key for `shop` to the list. The list
    /// overrides the file for this name, so the old key would no longer be admitted.
    fn check_no_key_is_lost(
        &self,
        admitted_before: &[ClientKey],
        admitted_after: &[ClientKey],
    ) -> Result<(), AccessRefusal> {
        let kept = admitted_after.iter().map(|client| (&client.name, client.key));
        let revoked = self.change.revoke.iter().map(|revoked| (&revoked.name, revoked.key));
        let kept_or_revoked: BTreeSet<_> = kept.chain(revoked).collect();
        for client in admitted_before {
            if !kept_or_revoked.contains(&(&client.name, client.key)) {
                return Err(AccessRefusal::KeyLost(client.name.clone()));
            }
        }
        Ok(())
    }

    fn check_no_lockout(
        &self,
        admitted_after: &[ClientKey],
        after: &AccessList,
    ) -> Result<(), AccessRefusal> {
        let Some(operator) = self.must_keep_access else {
            return Ok(());
        };
        let revoked = revoked_names(after);
        let keeps_access = admitted_after
            .iter()
            .any(|client| operator.belongs_to(client, &revoked) && client.rights.may_command());
        if keeps_access { Ok(()) } else { Err(AccessRefusal::LockedOut(operator.name.clone())) }
    }
}

/// The reason why the list may not change in this way. Each string is the name of a client or an operator.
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
