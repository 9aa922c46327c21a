//! The directory with the identity of one client or operator, as `quorate access` generates it.
//!
//! The directory appears complete or not at all, and is never replaced. It records for whom it was generated, so that
//! a repeated command can use the same key again.
//!
//! Besides its own secret key, an identity has the *cluster key*: the public key of the cluster that it connects to.
//! The partitions of a service may have different cluster keys. The directory itself has the cluster key of the first
//! partition for which it was used. If partition 2 has a different cluster key, it gets the subdirectory `partition-2`.
//! This is a complete identity, with the same secret key.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_admin_api::NewKey;
use quorate_core::access::Rights;
use quorate_network::identity::{CURVE_KEYS, TOKEN};
use quorate_node::access::certified_key;
use quorate_node::identity::bearer_token;
use quorate_operator::Cluster;
use quorate_zmtp::curve::SecretKey;

use super::cluster_folder::ClusterFolder;
use super::files::{CLUSTER_KEY, create_file, create_files, file_error, hide_from_git, read};
use crate::error::{CliError, Result, Slug};

/// The file with the name and the rights for which the identity was generated.
const PURPOSE: &str = "name";

/// The directory of an identity, which may not exist yet.
pub(crate) struct ClientFolder {
    path: PathBuf,
    /// The name of the client or operator.
    name: String,
    /// The cluster's public key for CURVE, the encryption of ZeroMQ.
    cluster_key: String,
    /// The number of the cluster among the partitions of its service, from 1.
    partition: u32,
    /// The cluster keys of all partitions of that service.
    service_keys: Vec<String>,
    /// Signs the certificate of an operator. `None` for a client.
    authority: Option<ClusterFolder>,
}

impl ClientFolder {
    /// Describes the directory for `name`, and writes nothing. The cluster's public key comes from the identity with
    /// which this process reaches `cluster`. `ca` is the directory from `quorate identity new`, for an operator.
    /// `service` has the partitions that may share the directory with `cluster`.
    pub(crate) fn new(
        cluster: &Cluster,
        service: &[Cluster],
        path: &Path,
        name: &str,
        ca: Option<&Path>,
    ) -> Result<Self> {
        let Some(own_identity) = cluster.identity() else {
            return Err(CliError::input("only a secure cluster has a list of clients")
                .hint("--identity, or QUORATE_IDENTITY, must name the identity of an operator"));
        };
        let own_directory = own_identity.directory();
        let authority = ca.map(|ca| open_authority(ca, own_directory)).transpose()?;
        let cluster_key = first_line(&own_directory.join(CLUSTER_KEY))?;
        let path = std::path::absolute(path).map_err(|error| file_error("find", path, &error))?;
        let partition = cluster.place().map_or(1, |place| place.partition);
        let service_keys = service.iter().filter_map(public_key_of).collect();
        Ok(Self { path, name: name.to_owned(), cluster_key, partition, service_keys, authority })
    }

    /// Returns the key for the list of clients. Generates the identity, unless an earlier attempt has done so.
    pub(crate) fn find_or_create(&self, rights: Rights) -> Result<NewKey> {
        let public_key = match self.existing_key(rights)? {
            Some(public_key) => public_key,
            None => self.create(&self.path, &SecretKey::generate(), rights)?,
        };
        // The directory may have been generated for another partition, whose cluster key differs.
        let has_other_cluster_key = !first_line_is(&self.path, CLUSTER_KEY, &self.cluster_key);
        if has_other_cluster_key {
            self.find_or_create_subdirectory(rights)?;
        }
        Ok(NewKey { name: self.name.clone(), public_key, rights: rights.name().to_owned() })
    }

    /// Returns the public key that an earlier attempt has generated, or `None` if the directory is missing or empty.
    ///
    /// # Errors
    /// If the directory has anything but an identity for the same name and rights, and the same cluster or service.
    pub(crate) fn existing_key(&self, rights: Rights) -> Result<Option<String>> {
        if self.is_missing_or_empty()? {
            return Ok(None);
        }
        let is_for_this_service = first_line(&self.path.join(CLUSTER_KEY))
            .is_ok_and(|key| key == self.cluster_key || self.service_keys.contains(&key));
        if !is_for_this_service || !first_line_is(&self.path, PURPOSE, &self.purpose(rights)) {
            return Err(self.exists_already(&self.path, rights));
        }
        Ok(Some(self.secret_key()?.public_key().to_string()))
    }

    /// Gives this partition its own copy of the identity, unless an earlier attempt has done so.
    fn find_or_create_subdirectory(&self, rights: Rights) -> Result<()> {
        let subdirectory = partition_directory(&self.path, self.partition);
        if !subdirectory.exists() {
            self.create(&subdirectory, &self.secret_key()?, rights)?;
        }
        if first_line_is(&subdirectory, CLUSTER_KEY, &self.cluster_key) {
            Ok(())
        } else {
            Err(self.exists_already(&subdirectory, rights))
        }
    }

    fn secret_key(&self) -> Result<SecretKey> {
        let file = self.path.join(CURVE_KEYS);
        let key = first_line(&file)?.parse::<SecretKey>();
        key.map_err(|error| CliError::input(format!("{}: {error}", file.display())))
    }

    fn exists_already(&self, directory: &Path, rights: Rights) -> CliError {
        let text = format!(
            "{} exists, and is not a new identity of {} ({})",
            directory.display(),
            self.name,
            rights.name()
        );
        CliError::refused(Slug::IdentityExists, text)
            .hint("keys are never replaced; name another directory with --out")
    }

    fn is_missing_or_empty(&self) -> Result<bool> {
        match fs::read_dir(&self.path) {
            Ok(mut entries) => Ok(entries.next().is_none()),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(true),
            Err(error) => Err(file_error("read", &self.path, &error)),
        }
    }

    /// Writes the identity to a temporary directory, and renames that to `directory`. Returns the public key once all
    /// files are durable.
    fn create(&self, directory: &Path, key: &SecretKey, rights: Rights) -> Result<String> {
        let failed = |error: io::Error| file_error("create", directory, &error);
        let parent = directory.parent().unwrap_or(directory);
        let temporary = tempfile::Builder::new()
            .prefix(".new-identity-")
            .permissions(fs::Permissions::from_mode(0o700))
            .tempdir_in(parent)
            .map_err(failed)?;
        hide_from_git(temporary.path())?;
        self.write_files(temporary.path(), key, rights)?;
        rename_durably(temporary.path(), directory, parent).map_err(failed)?;
        Ok(key.public_key().to_string())
    }

    /// Writes the secret key, the same key as a token for HTTP, the cluster key, and [`PURPOSE`]. An operator also gets
    /// the files for TLS.
    fn write_files(&self, directory: &Path, key: &SecretKey, rights: Rights) -> Result<()> {
        for (file, line) in [
            (CURVE_KEYS, key.to_string()),
            (TOKEN, bearer_token(key)),
            (CLUSTER_KEY, self.cluster_key.clone()),
            (PURPOSE, self.purpose(rights)),
        ] {
            create_file(&directory.join(file), &format!("{line}\n"))?;
        }
        if let Some(authority) = &self.authority {
            // A name such as `ann.admin` in a certificate grants the role after its last dot.
            let role = if rights == Rights::Operator { "admin" } else { rights.name() };
            // The certificate also names the CURVE key, so that revoking this key revokes the certificate too.
            let names =
                [certified_key(key.public_key().as_bytes()), format!("{}.{role}", self.name)];
            create_files(&authority.certificate_files(directory, &names)?)?;
        }
        Ok(())
    }

    /// Returns the line of the file [`PURPOSE`].
    fn purpose(&self, rights: Rights) -> String {
        format!("{} {}", self.name, rights.name())
    }
}

/// Returns the subdirectory that an identity has for a partition with a public key of its own. It need not exist.
pub(crate) fn partition_directory(identity: &Path, partition: u32) -> PathBuf {
    identity.join(format!("partition-{partition}"))
}

/// Reads the public key of a cluster from the identity with which this process reaches it.
fn public_key_of(cluster: &Cluster) -> Option<String> {
    first_line(&cluster.identity()?.directory().join(CLUSTER_KEY)).ok()
}

/// Opens the directory of `--ca`, and checks that the identity in `own_directory` belongs to the same cluster.
fn open_authority(ca: &Path, own_directory: &Path) -> Result<ClusterFolder> {
    let authority = ClusterFolder::open(ca)?;
    if !authority.is_trusted_by(own_directory)? {
        let text = format!("--ca {} has the identities of another cluster", ca.display());
        return Err(CliError::input(text).hint(
            "if each partition has identities of its own, add --partition N, with its --ca",
        ));
    }
    Ok(authority)
}

/// Syncs the directory `from` with its files, renames it within `parent`, and syncs the new name.
fn rename_durably(from: &Path, to: &Path, parent: &Path) -> io::Result<()> {
    for file in fs::read_dir(from)? {
        File::open(file?.path())?.sync_all()?;
    }
    File::open(from)?.sync_all()?;
    // Fails if another command has filled the directory meanwhile.
    fs::rename(from, to)?;
    File::open(parent)?.sync_all()
}

fn first_line_is(directory: &Path, file: &str, expected: &str) -> bool {
    first_line(&directory.join(file)).is_ok_and(|line| line == expected)
}

fn first_line(file: &Path) -> Result<String> {
    let text = read(file)?;
    Ok(text.trim_start().lines().next().unwrap_or_default().trim().to_owned())
}
