//! The output that `quorate access add` and `quorate access rotate` share.

use std::path::{Path, PathBuf};

use quorate_admin_api::NewKey;
use quorate_operator::access::Confirmed;
use serde::Serialize;

/// An identity that all nodes admit.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct NewIdentity {
    name: String,
    rights: String,
    /// The directory with the keys.
    identity: PathBuf,
    public_key: String,
    #[serde(flatten)]
    confirmed: Confirmed,
}

impl NewIdentity {
    pub(super) fn new(key: NewKey, directory: &Path, confirmed: Confirmed) -> Self {
        let NewKey { name, public_key, rights } = key;
        Self { name, rights, identity: directory.to_owned(), public_key, confirmed }
    }

    pub(super) fn text(&self) -> String {
        let Self { name, rights, identity, public_key, confirmed } = self;
        format!(
            "{} has the identity of {name} ({rights}), with the public key {public_key}\nadmitted on {}",
            identity.display(),
            confirmed.nodes()
        )
    }
}

/// Describes the change of the list, for the error that not all nodes confirm it.
pub(super) fn describe_admission(name: &str, directory: &Path) -> String {
    format!("the cluster admits {name} with the identity in {}", directory.display())
}
