//! The folder with all keys of a cluster, from `quorate identity new`.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};

use quorate_node::identity::{
    AUTHORITIES, CERTIFICATE, CLIENTS, CURVE_KEYS, FILE_BYTES_MAX, KEY, seat_files,
};
use quorate_raft::network::tls::{node_name, node_names, seat_name, seat_names};
use quorate_zmtp::curve::SecretKey;

use super::authority::{Authority, generate_key};
use super::kubernetes::{RELEASE, Release, SECRET};
use crate::client::identity::read_tls;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::terminal::input::read_text;

const CLIENTS_HEADER: &str = "# A client for each line: name, public key, and what it may send.\n";

/// Name of the first operator.
pub(crate) const FIRST_OPERATOR: &str = "admin";

/// Keys of a client, as a ZeroMQ socket needs them.
#[derive(Debug, serde::Serialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct ClientKeys {
    /// Public key of the cluster.
    pub(crate) server_key: String,
    pub(crate) public_key: String,
    pub(crate) secret_key: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum OperatorRole {
    Admin,
    Viewer,
    Backup,
}

pub(crate) struct ClusterFolder {
    path: PathBuf,
    authority: Authority,
}

impl ClusterFolder {
    /// Creates the folder with the keys of a new cluster, but without nodes, operators and clients.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        create_folder(path)?;
        let key = generate_key()?;
        let authority = Authority::from_key(&key)?;
        let cluster_key = SecretKey::generate();
        create_file(&path.join("ca.key"), &key)?;
        create_file(&path.join(AUTHORITIES), &authority.certificate()?)?;
        create_file(&path.join(CURVE_KEYS), &format!("{cluster_key}\n"))?;
        create_file(&path.join("cluster.pub"), &format!("{}\n", cluster_key.public_key()))?;
        create_file(&path.join(CLIENTS), CLIENTS_HEADER)?;
        Ok(Self { path: path.to_owned(), authority })
    }

    pub(crate) fn open(path: &Path) -> Result<Self> {
        let file = path.join("ca.key");
        let key = read_text(&file, FILE_BYTES_MAX)
            .map_err(|error| error.hint("name the directory from `quorate identity new`"))?;
        let authority = Authority::from_key(&key)
            .map_err(|error| CliError::input(format!("{}: {error}", file.display())))?;
        Ok(Self { path: path.to_owned(), authority })
    }

    /// Creates the folder of a node, with its identity and perhaps its configuration. Returns the
    /// folder.
    pub(crate) fn add_node(&self, id: u64, host: &str, config: Option<&str>) -> Result<PathBuf> {
        self.add_host(&node_name(id), &node_names(id, host), config)
    }

    /// Like [`ClusterFolder::add_node`], for all nodes of a seat. The certificate also names `hosts`.
    pub(crate) fn add_seat(
        &self,
        seat: u64,
        hosts: &[String],
        config: Option<&str>,
    ) -> Result<PathBuf> {
        let pod = self.release()?.map(|release| release.hosts(seat)).unwrap_or_default();
        let names = seat_names(seat, &[hosts, &pod].concat());
        let folder = self.add_host(&seat_name(seat), &names, config)?;
        self.write_secret()?;
        Ok(folder)
    }

    /// Makes the seats that are added from now on pods of this release.
    pub(crate) fn set_release(&self, release: &Release) -> Result<()> {
        create_file(&self.path.join(RELEASE), &format!("{release}\n"))
    }

    fn release(&self) -> Result<Option<Release>> {
        let file = self.path.join(RELEASE);
        if !file.exists() {
            return Ok(None);
        }
        let release = read_text(&file, FILE_BYTES_MAX)?.trim().parse();
        release.map(Some).map_err(|why| CliError::input(format!("{}: {why}", file.display())))
    }

    /// Writes the files of all seats into the Secret, if the cluster runs on Kubernetes.
    fn write_secret(&self) -> Result<()> {
        let Some(release) = self.release()? else { return Ok(()) };
        let mut files = BTreeMap::new();
        for name in [AUTHORITIES, CURVE_KEYS, CLIENTS] {
            files.insert(name.to_owned(), read_text(&self.path.join(name), FILE_BYTES_MAX)?);
        }
        for folder in self.folders()? {
            let seat =
                folder.file_name().and_then(|it| it.to_str()?.strip_prefix("seat-")?.parse().ok());
            // A client may have the name of a seat, but has no list of clients.
            let Some(seat) = seat.filter(|_| folder.join(CLIENTS).exists()) else { continue };
            for (name, file) in seat_files(seat).into_iter().zip([CERTIFICATE, KEY]) {
                files.insert(name, read_text(&folder.join(file), FILE_BYTES_MAX)?);
            }
        }
        replace_files(vec![(self.path.join(SECRET), release.secret(&files))])
    }

    fn add_host(&self, name: &str, names: &[String], config: Option<&str>) -> Result<PathBuf> {
        let folder = self.path.join(name);
        let read = |file| read_text(&self.path.join(file), FILE_BYTES_MAX);
        let (keys, clients) = (read(CURVE_KEYS)?, read(CLIENTS)?);
        self.create_certified(&folder, names)?;
        create_file(&folder.join(CURVE_KEYS), &keys)?;
        create_file(&folder.join(CLIENTS), &clients)?;
        if let Some(config) = config {
            create_file(&folder.join("quorate.toml"), config)?;
        }
        Ok(folder)
    }

    pub(crate) fn add_operator(&self, name: &str, role: OperatorRole) -> Result<()> {
        let folder = self.path.join(name);
        let (role, rights) = match role {
            OperatorRole::Admin => ("admin", "command,query"),
            OperatorRole::Viewer => ("viewer", "query"),
            OperatorRole::Backup => ("backup", "backup"),
        };
        self.check_new_client(name)?;
        self.create_certified(&folder, &[format!("{name}.{role}")])?;
        self.add_client_key(name, rights).map(drop)
    }

    pub(crate) fn add_client(&self, name: &str, is_query_only: bool) -> Result<ClientKeys> {
        self.check_new_client(name)?;
        create_folder(&self.path.join(name))?;
        self.add_client_key(name, if is_query_only { "query" } else { "command,query" })
    }

    /// Deletes a client or operator from the list of each node. Its folder stays, so that nobody
    /// else gets the name.
    pub(crate) fn remove_client(&self, name: &str) -> Result<()> {
        if !self.has_client(name)? {
            let text = format!("{} has no {name}", self.path.join(CLIENTS).display());
            return Err(CliError::input(text).hint("the file lists all clients and operators"));
        }
        self.edit_clients(|clients| {
            let lines = clients.split_inclusive('\n');
            lines.filter(|line| client_name(line) != Some(name)).collect()
        })
    }

    /// Returns the listed operators who may change the cluster, as far as their folders are here.
    pub(crate) fn administrators(&self) -> Result<Vec<String>> {
        let clients = read_text(&self.path.join(CLIENTS), FILE_BYTES_MAX)?;
        let is_administrator = |name: &&str| {
            let tls = read_tls(&self.path.join(name));
            tls.is_ok_and(|tls| tls.names().contains(&format!("{name}.admin")))
        };
        let names = clients.lines().filter_map(client_name);
        Ok(names.filter(is_administrator).map(str::to_owned).collect())
    }

    /// Returns true if the operator whose identity is in `folder` trusts an authority of this cluster.
    pub(crate) fn is_trusted_by(&self, folder: &Path) -> Result<bool> {
        let authorities = |folder: &Path| {
            let text = read_text(&folder.join(AUTHORITIES), FILE_BYTES_MAX)?;
            let text: String = text.split_whitespace().collect();
            let blocks = text.split("-----BEGINCERTIFICATE-----").skip(1);
            let bodies = blocks.filter_map(|block| Some(block.split_once('-')?.0.to_owned()));
            Ok::<Vec<String>, CliError>(bodies.collect())
        };
        let trusted = authorities(folder)?;
        Ok(authorities(&self.path)?.iter().any(|own| trusted.contains(own)))
    }

    /// Signs new certificates for all folders that have one, or for none. Returns their names.
    pub(crate) fn renew(&self) -> Result<Vec<String>> {
        let (mut renewed, mut certificates) = (Vec::new(), Vec::new());
        for folder in self.folders()? {
            let Some(name) = folder.file_name().and_then(|name| name.to_str()) else { continue };
            let certificate = folder.join(CERTIFICATE);
            if !certificate.exists() {
                continue;
            }
            let tls = read_tls(&folder).map_err(|error| {
                error.hint(format!(
                    "nothing was renewed; put the files of {name} back, or move this directory away to renew the others"
                ))
            })?;
            let addresses = tls.addresses().into_iter().map(|address| address.to_string());
            let names: Vec<String> = addresses.chain(tls.names()).collect();
            let key = read_text(&folder.join(KEY), FILE_BYTES_MAX)?;
            certificates.push((certificate, self.authority.sign(&key, &names)?));
            renewed.push(name.to_owned());
        }
        replace_files(certificates)?;
        self.write_secret()?;
        Ok(renewed)
    }

    /// Creates a folder with a certificate.
    fn create_certified(&self, folder: &Path, names: &[String]) -> Result<()> {
        let files = self.certificate_files(names)?;
        create_folder(folder)?;
        files.iter().try_for_each(|(file, text)| create_file(&folder.join(file), text))
    }

    /// Returns the names and contents of the files that a new certificate needs.
    pub(super) fn certificate_files(
        &self,
        names: &[String],
    ) -> Result<[(&'static str, String); 3]> {
        let authorities = read_text(&self.path.join(AUTHORITIES), FILE_BYTES_MAX)?;
        let key = generate_key()?;
        let certificate = self.authority.sign(&key, names)?;
        Ok([(KEY, key), (CERTIFICATE, certificate), (AUTHORITIES, authorities)])
    }

    /// Writes the CURVE keys of a client into its folder, and allows it to connect.
    fn add_client_key(&self, name: &str, rights: &str) -> Result<ClientKeys> {
        let key = SecretKey::generate();
        let folder = self.path.join(name);
        create_file(&folder.join(CURVE_KEYS), &format!("{key}\n"))?;
        let token = quorate_node::identity::bearer_token(&key);
        create_file(&folder.join(quorate_node::identity::TOKEN), &format!("{token}\n"))?;
        let server_key = read_text(&self.path.join("cluster.pub"), FILE_BYTES_MAX)?;
        create_file(&folder.join("cluster.pub"), &server_key)?;
        self.edit_clients(|clients| {
            let end = if clients.ends_with('\n') { "" } else { "\n" };
            format!("{clients}{end}{name} {} {rights}\n", key.public_key())
        })?;
        Ok(ClientKeys {
            server_key: server_key.trim().to_owned(),
            public_key: key.public_key().to_string(),
            secret_key: key.to_string(),
        })
    }

    /// Checks the name, and reads the files that a new client needs, before its folder is created.
    fn check_new_client(&self, name: &str) -> Result<()> {
        if self.has_client(name)? {
            return Err(exists(&format!("{name} in {}", self.path.join(CLIENTS).display())));
        }
        read_text(&self.path.join("cluster.pub"), FILE_BYTES_MAX)?;
        self.client_lists().map(drop)
    }

    fn has_client(&self, name: &str) -> Result<bool> {
        let clients = read_text(&self.path.join(CLIENTS), FILE_BYTES_MAX)?;
        Ok(clients.lines().any(|line| client_name(line) == Some(name)))
    }

    /// Changes the list of clients, and the copy of each node.
    fn edit_clients(&self, edit: impl Fn(&str) -> String) -> Result<()> {
        let lists = self.client_lists()?.into_iter();
        replace_files(lists.map(|(file, clients)| (file, edit(&clients))).collect())?;
        self.write_secret()
    }

    /// Reads the list of clients, and the copy of each node.
    fn client_lists(&self) -> Result<Vec<(PathBuf, String)>> {
        let folders = std::iter::once(self.path.clone()).chain(self.folders()?);
        let files = folders.map(|folder| folder.join(CLIENTS)).filter(|file| file.is_file());
        files.map(|file| read_text(&file, FILE_BYTES_MAX).map(|clients| (file, clients))).collect()
    }

    /// Returns the folders of nodes, operators and clients, sorted by name.
    fn folders(&self) -> Result<Vec<PathBuf>> {
        let error = |error: io::Error| file_error("read", &self.path, &error);
        let mut folders = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(error)? {
            let path = entry.map_err(error)?.path();
            if path.is_dir() {
                folders.push(path);
            }
        }
        folders.sort();
        Ok(folders)
    }
}

/// Returns the name in a line of the file `clients`.
fn client_name(line: &str) -> Option<&str> {
    line.split_whitespace().next().filter(|name| !name.starts_with('#'))
}

fn create_folder(path: &Path) -> Result<()> {
    let created = DirBuilder::new().mode(0o700).create(path);
    created.map_err(|error| file_error("create", path, &error))
}

/// Writes a new file that only its owner can read.
pub(super) fn create_file(path: &Path, text: &str) -> Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let mut file = file.map_err(|error| file_error("create", path, &error))?;
    file.write_all(text.as_bytes()).map_err(|error| file_error("write", path, &error))
}

/// Replaces each file in one step, and only after all new files are written.
fn replace_files(files: Vec<(PathBuf, String)>) -> Result<()> {
    let mut written = Vec::new();
    for (path, text) in files {
        let failed = |error| file_error("write", &path, &error);
        let mut file =
            tempfile::NamedTempFile::new_in(path.parent().unwrap_or(&path)).map_err(failed)?;
        file.write_all(text.as_bytes()).map_err(failed)?;
        written.push((file.into_temp_path(), path));
    }
    written.into_iter().try_for_each(|(file, path)| {
        file.persist(&path).map_err(|failed| file_error("write", &path, &failed.error))
    })
}

pub(super) fn file_error(action: &str, path: &Path, error: &io::Error) -> CliError {
    match error.kind() {
        io::ErrorKind::AlreadyExists => exists(&path.display().to_string()),
        _ => CliError::host(format!("cannot {action} {}: {error}", path.display())),
    }
}

fn exists(name: &str) -> CliError {
    CliError::new(Exit::REFUSED, Slug::IdentityExists, format!("{name} exists already"))
        .hint("keys are never replaced; use another name")
}

impl From<rcgen::Error> for CliError {
    fn from(error: rcgen::Error) -> Self {
        CliError::host(format!("cannot make a certificate: {error}"))
    }
}
