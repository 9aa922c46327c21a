//! The identity of a client or an operator, from `quorate access`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use quorate_core::access::Rights;
use quorate_node::access::certified_key;
use quorate_node::identity::{CURVE_KEYS, FILE_BYTES_MAX, TOKEN, bearer_token};
use quorate_zmtp::curve::SecretKey;

use super::cluster_folder::{ClusterFolder, create_file, file_error};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::terminal::input::read_text;

const CLUSTER_KEY: &str = "cluster.pub";
/// Has the name and the rights. Only a command for the same ones uses the key again.
const PURPOSE: &str = "name";

/// A folder that may not exist yet. It appears complete or not at all, and is never replaced.
pub(crate) struct ClientFolder {
    path: PathBuf,
    name: String,
    cluster_key: String,
    /// Signs the certificate of an operator.
    authority: Option<ClusterFolder>,
}

impl ClientFolder {
    /// Describes the folder of `name`, in the cluster of this process's identity. Writes nothing.
    pub(crate) fn new(path: &Path, name: &str, ca: Option<&Path>) -> Result<Self> {
        let own = crate::client::identity::get().ok_or_else(|| {
            CliError::input("only a secure cluster has a list of clients")
                .hint("--identity, or QUORATE_IDENTITY, must name the identity of an operator")
        })?;
        let authority = ca.map(ClusterFolder::open).transpose()?;
        if let Some((ca, authority)) = ca.zip(authority.as_ref())
            && !authority.is_trusted_by(&own.folder)?
        {
            let text = format!("--ca {} has the identities of another cluster", ca.display());
            return Err(CliError::input(text));
        }
        let cluster_key = first_line(&own.folder.join(CLUSTER_KEY))?;
        let path = std::path::absolute(path).map_err(|error| file_error("find", path, &error))?;
        Ok(Self { path, name: name.to_owned(), cluster_key, authority })
    }

    /// Returns the public key that an earlier run of the same command has generated.
    ///
    /// # Errors
    /// If the folder has anything else.
    pub(crate) fn existing_key(&self, rights: Rights) -> Result<Option<String>> {
        match fs::read_dir(&self.path).map(|mut entries| entries.next()) {
            Ok(Some(_)) => {}
            Ok(None) => return Ok(None),
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(file_error("read", &self.path, &error)),
        }
        let has = |file, text: &str| first_line(&self.path.join(file)).is_ok_and(|it| it == text);
        if !has(PURPOSE, &self.purpose(rights)) || !has(CLUSTER_KEY, &self.cluster_key) {
            let (path, name, rights) = (self.path.display(), &self.name, rights.name());
            let text = format!("{path} exists, and is not a new identity of {name} ({rights})");
            return Err(CliError::new(Exit::REFUSED, Slug::IdentityExists, text)
                .hint("keys are never replaced; name another directory with --out"));
        }
        let file = self.path.join(CURVE_KEYS);
        let key = first_line(&file)?.parse::<SecretKey>();
        let key = key.map_err(|error| CliError::input(format!("{}: {error}", file.display())))?;
        Ok(Some(key.public_key().to_string()))
    }

    /// Generates the identity, and returns its public key once all files are durable.
    pub(crate) fn create(&self, rights: Rights) -> Result<String> {
        let failed = |error: io::Error| file_error("create", &self.path, &error);
        let parent = self.path.parent().unwrap_or(&self.path);
        let mut builder = tempfile::Builder::new();
        builder.prefix(".new-identity-").permissions(fs::Permissions::from_mode(0o700));
        let new = builder.tempdir_in(parent).map_err(failed)?;
        let key = SecretKey::generate();
        for (file, line) in [
            (CURVE_KEYS, key.to_string()),
            (TOKEN, bearer_token(&key)),
            (CLUSTER_KEY, self.cluster_key.clone()),
            (PURPOSE, self.purpose(rights)),
        ] {
            create_file(&new.path().join(file), &format!("{line}\n"))?;
        }
        if let Some(authority) = &self.authority {
            let role = if rights == Rights::Operator { "admin" } else { rights.name() };
            let names =
                [certified_key(key.public_key().as_bytes()), format!("{}.{role}", self.name)];
            for (file, text) in authority.certificate_files(&names)? {
                create_file(&new.path().join(file), &text)?;
            }
        }
        let publish = || {
            for file in fs::read_dir(new.path())? {
                File::open(file?.path())?.sync_all()?;
            }
            File::open(new.path())?.sync_all()?;
            // Fails if another command has filled the folder meanwhile.
            fs::rename(new.path(), &self.path)?;
            File::open(parent)?.sync_all()
        };
        publish().map_err(failed)?;
        Ok(key.public_key().to_string())
    }

    fn purpose(&self, rights: Rights) -> String {
        format!("{} {}", self.name, rights.name())
    }
}

fn first_line(file: &Path) -> Result<String> {
    let text = read_text(file, FILE_BYTES_MAX)?;
    Ok(text.trim_start().lines().next().unwrap_or_default().trim().to_owned())
}
