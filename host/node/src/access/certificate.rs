//! Ties the TLS certificate of an operator to a key in the list of clients.
//!
//! A certificate cannot be revoked, but a key can. So a certificate counts only while its holder also has an admitted
//! key. Comparing names is not enough: a name can get a new key, or a new holder, and the old certificate must not
//! count then. For this reason `quorate access` writes the key into the certificate, as one more DNS name.

use std::collections::BTreeSet;

use quorate_core::access::{ClientKey, Rights};

const CERTIFIED_KEY_PREFIX: &str = "key-";

/// Returns the DNS name that ties a certificate to a key. A DNS label has room for only half of the key.
pub fn certified_key(key: &[u8; 32]) -> String {
    format!("{CERTIFIED_KEY_PREFIX}{}", hex::encode(&key[..16]))
}

/// The holder of an operator's certificate.
#[derive(Debug, Clone, Default)]
pub(crate) struct Certificate {
    pub(crate) name: String,
    /// The DNS name that ties the certificate to a key ([`certified_key`]). Certificates from `quorate identity` have
    /// none.
    pub(crate) key: Option<String>,
}

impl Certificate {
    /// `dns_names` are all names in the certificate.
    pub(crate) fn new(name: &str, dns_names: &[String]) -> Self {
        // A name with a dot is `OPERATOR.ROLE`, and not a key. An operator `key-keeper` has `key-keeper.admin`.
        let key = dns_names
            .iter()
            .find(|dns_name| dns_name.starts_with(CERTIFIED_KEY_PREFIX) && !dns_name.contains('.'));
        Self { name: name.to_owned(), key: key.cloned() }
    }

    /// Returns true if this is the certificate of the holder of an admitted key.
    pub(crate) fn belongs_to(&self, client: &ClientKey, revoked_names: &BTreeSet<String>) -> bool {
        if client.name != self.name {
            return false;
        }
        let is_from_file = match client.rights {
            // The holder of such a key is not an operator, so no certificate belongs to it.
            Rights::Client | Rights::QueryOnly => return false,
            // The key of an operator, from the cluster's replicated list.
            Rights::Operator | Rights::Viewer | Rights::Backup => false,
            // A key from the node's file `clients`, which does not say whether the holder is an operator.
            Rights::FileCommandQuery
            | Rights::FileCommand
            | Rights::FileQuery
            | Rights::FileBackup => true,
        };
        match &self.key {
            Some(key) => *key == certified_key(&client.key),
            // A certificate that names no key counts only with a key of the file. It may have been issued with any key
            // of its name, so it stops counting as soon as one of them is revoked.
            None => is_from_file && !revoked_names.contains(&self.name),
        }
    }
}
