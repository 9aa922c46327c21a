//! The steps that `quorate access add` and `quorate access rotate` share: they find the directory of the new identity
//! for each partition, and print the result.

use std::path::{Path, PathBuf};

use quorate_admin_api::NewKey;
use quorate_core::access::Rights;
use quorate_operator::access::Confirmed;
use quorate_operator::{Cluster, Partitions};
use serde::Serialize;

use crate::error::Result;
use crate::keys::client_folder::ClientFolder;
use crate::options::GlobalArgs;
use crate::terminal::output::{print_partitions, print_result};

/// The identity that a command generates.
pub(super) struct NewIdentity<'a> {
    pub(super) name: &'a str,
    pub(super) directory: &'a Path,
    /// The directory from `quorate identity new`, for an operator.
    pub(super) ca: Option<&'a Path>,
}

/// The command's result for one cluster: the new identity, which all its nodes now admit.
#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
pub(super) struct Admission {
    name: String,
    rights: String,
    /// The directory with the keys.
    identity: PathBuf,
    public_key: String,
    #[serde(flatten)]
    confirmed: Confirmed,
}

impl NewIdentity<'_> {
    /// Returns a [`ClientFolder`], the directory of the new identity, for each chosen partition. All have the same
    /// path, but each knows the public key of its own cluster. Writes nothing.
    pub(super) fn folders(
        &self,
        partitions: &Partitions,
        options: &GlobalArgs,
    ) -> Result<Vec<ClientFolder>> {
        let clusters = partitions.all()?;
        // An earlier run, perhaps for another partition, may have created the directory. It is reused only if it has
        // the public key of one of the service's clusters. So list all of them, even with `--partition`.
        let service: Vec<Cluster> = if options.partition.is_some() {
            all_partitions_of_service(options)?
        } else {
            clusters.iter().copied().cloned().collect()
        };
        let mut folders = Vec::new();
        for cluster in clusters {
            folders.push(ClientFolder::new(cluster, &service, self.directory, self.name, self.ca)?);
        }
        Ok(folders)
    }

    /// Describes the change to the list of clients. The error has this text if some nodes do not confirm the change.
    pub(super) fn describe_admission(&self) -> String {
        format!(
            "the cluster admits {} with the identity in {}",
            self.name,
            self.directory.display()
        )
    }

    /// Returns the result of each partition, and writes the files that the identity still lacks.
    pub(super) fn admissions(
        &self,
        folders: &[ClientFolder],
        rights: Rights,
        confirmations: Vec<Confirmed>,
    ) -> Result<Vec<Admission>> {
        let mut admissions = Vec::new();
        for (folder, confirmed) in folders.iter().zip(confirmations) {
            // A partition with a different public key needs its own copy of the identity, in the subdirectory
            // `partition-N`. That copy can still be missing here if the partition had admitted the client already.
            let NewKey { name, public_key, rights } = folder.find_or_create(rights)?;
            let identity = self.directory.to_owned();
            admissions.push(Admission { name, rights, identity, public_key, confirmed });
        }
        Ok(admissions)
    }
}

/// Returns all clusters that the services file lists for the chosen service. Ignores `--partition`, and leaves out the
/// clusters whose identity cannot be read.
fn all_partitions_of_service(options: &GlobalArgs) -> Result<Vec<Cluster>> {
    let Some(service) = options.chosen_service()? else { return Ok(Vec::new()) };
    // This includes the *spares*, the clusters that wait to become partitions in a split.
    let partitions = options.clusters_and_spares(&service);
    Ok(partitions.into_iter().filter_map(|listed| listed.cluster.ok()).collect())
}

/// Prints the result of one cluster, or of all partitions. `advice` follows it in text output, and may be empty.
pub(super) fn print_admissions(
    admissions: &[Admission],
    advice: &str,
    options: &GlobalArgs,
) -> Result {
    if let [only] = admissions {
        let nodes = only.confirmed.nodes();
        let text = format!("{}\nadmitted on {nodes}\n{advice}", only.describe_identity());
        return print_result(only, |_| text, options);
    }
    // Each partition gets a line. The identity is described before the first line, and the advice follows the last.
    let text = |number: u32, admission: &Admission| {
        let mut text = format!("partition {number}: admitted on {}", admission.confirmed.nodes());
        if number == 1 {
            text = format!("{}\n{text}", admission.describe_identity());
        }
        if number as usize == admissions.len() {
            text = format!("{text}\n{advice}");
        }
        text
    };
    print_partitions(admissions, text, options)
}

impl Admission {
    fn describe_identity(&self) -> String {
        let Self { name, rights, identity, public_key, .. } = self;
        let directory = identity.display();
        format!(
            "{directory} has the identity of {name} ({rights}), with the public key {public_key}"
        )
    }
}
