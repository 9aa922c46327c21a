//! The directory with all keys of a cluster, from `quorate identity new`.
//!
//! ```text
//! ca.key, ca.crt          the certificate authority, for TLS between nodes and from operators
//! curve.key, cluster.pub  the CURVE key pair that all nodes share, for connections from clients
//! clients                 the clients and operators that the nodes admit besides those of `quorate access`
//! seat-1/, node-1/        the identity of a node: a certificate, and copies of the CURVE key and of `clients`
//! NAME/                   the identity of a client: its own CURVE key, also as a token for HTTP, and `cluster.pub`.
//!                         An operator also has a certificate
//! ```
//!
//! CURVE is the encryption of ZeroMQ. An *operator* is a person or tool that uses the admin API. A *seat* is a numbered
//! position in a cluster: a node that has lost its data gets a new id, but keeps its seat and that seat's certificate.
//!
//! The user copies each subdirectory to its host. For Kubernetes, the directory also has a Secret with the files of all
//! seats, which every change rewrites.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

use quorate_network::identity::{
    AUTHORITIES, CERTIFICATE, CLIENTS, CURVE_KEYS, KEY, TOKEN, seat_files,
};
use quorate_network::tls::{node_name, node_names, seat_name, seat_names};
use quorate_node::identity::bearer_token;
use quorate_operator::read_tls;
use quorate_zmtp::curve::SecretKey;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;

use super::authority::{Authority, certificate_error, generate_key};
use super::files::{
    CLUSTER_KEY, TextFile, create_directory, create_file, create_files, file_error, read,
    replace_files,
};
use super::kubernetes::{RELEASE, Release, SECRET};
use crate::error::{CliError, Result};

/// The file with the private key of the certificate authority.
const AUTHORITY_KEY: &str = "ca.key";

/// Name of the first operator.
pub(crate) const FIRST_OPERATOR: &str = "admin";

pub(crate) struct ClusterFolder {
    path: PathBuf,
    authority: Authority,
}

impl ClusterFolder {
    /// Creates the directory with the keys of a new cluster and of its first operator, but without nodes.
    pub(crate) fn create(path: &Path) -> Result<Self> {
        create_directory(path)?;
        let authority_key = generate_key().map_err(certificate_error)?;
        let authority = Authority::from_key(&authority_key).map_err(certificate_error)?;
        create_file(&path.join(AUTHORITY_KEY), &authority_key)?;
        let certificate = authority.certificate().map_err(certificate_error)?;
        create_file(&path.join(AUTHORITIES), &certificate)?;

        let cluster_key = SecretKey::generate();
        create_file(&path.join(CURVE_KEYS), &format!("{cluster_key}\n"))?;
        create_file(&path.join(CLUSTER_KEY), &format!("{}\n", cluster_key.public_key()))?;
        let folder = Self { path: path.to_owned(), authority };
        folder.add_first_operator()?;
        Ok(folder)
    }

    /// Creates the directory of the first operator, with a certificate and the keys of a client. Writes the file
    /// `clients`, which admits only this operator.
    fn add_first_operator(&self) -> Result<()> {
        let directory = self.path.join(FIRST_OPERATOR);
        // A name in a certificate grants the role after its last dot.
        self.create_with_certificate(&directory, &[format!("{FIRST_OPERATOR}.admin")])?;
        let key = SecretKey::generate();
        create_file(&directory.join(CURVE_KEYS), &format!("{key}\n"))?;
        create_file(&directory.join(TOKEN), &format!("{}\n", bearer_token(&key)))?;
        create_file(&directory.join(CLUSTER_KEY), &self.read(CLUSTER_KEY)?)?;
        let clients = format!(
            "# A client for each line: name, public key, and what it may send.\n\
             {FIRST_OPERATOR} {} command,query\n",
            key.public_key()
        );
        create_file(&self.path.join(CLIENTS), &clients)
    }

    pub(crate) fn open(path: &Path) -> Result<Self> {
        let file = path.join(AUTHORITY_KEY);
        let key = read(&file)
            .map_err(|error| error.hint("name the directory from `quorate identity new`"))?;
        let authority = Authority::from_key(&key)
            .map_err(|error| CliError::input(format!("{}: {error}", file.display())))?;
        Ok(Self { path: path.to_owned(), authority })
    }

    /// Reads a file at the top of the directory.
    fn read(&self, name: &str) -> Result<String> {
        read(&self.path.join(name))
    }

    /// Returns the directories of nodes, operators and clients, sorted by name.
    fn subdirectories(&self) -> Result<Vec<PathBuf>> {
        let failed = |error: io::Error| file_error("read", &self.path, &error);
        let mut directories = Vec::new();
        for entry in fs::read_dir(&self.path).map_err(failed)? {
            let path = entry.map_err(failed)?.path();
            if path.is_dir() {
                directories.push(path);
            }
        }
        directories.sort();
        Ok(directories)
    }
}

// Nodes and seats.
impl ClusterFolder {
    /// Creates the directory of a node without a seat, for `quorate dev`.
    pub(crate) fn add_node(&self, id: u64, host: &str) -> Result<PathBuf> {
        self.create_node_directory(&node_name(id), &node_names(id, host), None)
    }

    /// Creates the directory of a seat, with its identity and, if given, its configuration file. Returns its path. The
    /// certificate is valid for every node that takes the seat. It also names `hosts`, and on Kubernetes the seat's pod.
    pub(crate) fn add_seat(
        &self,
        seat: u64,
        hosts: &[String],
        config: Option<&str>,
    ) -> Result<PathBuf> {
        let mut hosts = hosts.to_vec();
        // `Some` if the cluster runs on Kubernetes, as a Helm release.
        if let Some(release) = self.release()? {
            hosts.extend(release.hosts(seat));
        }
        let directory =
            self.create_node_directory(&seat_name(seat), &seat_names(seat, &hosts), config)?;
        self.update_kubernetes_secret()?;
        Ok(directory)
    }

    /// Creates the directory of a node or seat, with a certificate for `certified_names`.
    fn create_node_directory(
        &self,
        directory_name: &str,
        certified_names: &[String],
        config: Option<&str>,
    ) -> Result<PathBuf> {
        let directory = self.path.join(directory_name);
        // Read first, so that a failure leaves no incomplete directory.
        let curve_keys = self.read(CURVE_KEYS)?;
        let clients = self.read(CLIENTS)?;
        self.create_with_certificate(&directory, certified_names)?;
        create_file(&directory.join(CURVE_KEYS), &curve_keys)?;
        create_file(&directory.join(CLIENTS), &clients)?;
        if let Some(config) = config {
            create_file(&directory.join("quorate.toml"), config)?;
        }
        Ok(directory)
    }
}

// Certificates.
impl ClusterFolder {
    /// Returns true if the operator whose identity is in `directory` trusts an authority of this cluster.
    pub(crate) fn is_trusted_by(&self, directory: &Path) -> Result<bool> {
        let trusted = authorities_in(directory)?;
        Ok(authorities_in(&self.path)?.iter().any(|own| trusted.contains(own)))
    }

    /// Renews the certificate of each subdirectory that has one, and returns the names of these subdirectories. If one
    /// certificate cannot be signed, none is replaced.
    pub(crate) fn renew(&self) -> Result<Vec<String>> {
        let mut renewed = Vec::new();
        let mut certificates = Vec::new();
        for directory in self.subdirectories()? {
            let Some(name) = directory.file_name().and_then(|name| name.to_str()) else { continue };
            let path = directory.join(CERTIFICATE);
            if path.exists() {
                let text = self.sign_again(&directory, name)?;
                certificates.push(TextFile { path, text });
                renewed.push(name.to_owned());
            }
        }
        replace_files(&certificates)?;
        self.update_kubernetes_secret()?;
        Ok(renewed)
    }

    /// Returns a new certificate with the private key and the names of the old one. `name` is the name of `directory`.
    fn sign_again(&self, directory: &Path, name: &str) -> Result<String> {
        let tls = read_tls(directory).map_err(|error| {
            error.hint(format!(
                "nothing was renewed; put the files of {name} back, or move this directory away to renew the others"
            ))
        })?;
        let addresses = tls.addresses().into_iter().map(|address| address.to_string());
        // The IP addresses come first, because the last name becomes the common name.
        let names: Vec<String> = addresses.chain(tls.names()).collect();
        let key = read(&directory.join(KEY))?;
        self.authority.sign(&key, &names).map_err(certificate_error)
    }

    /// Creates `directory` with the [`Self::certificate_files`].
    fn create_with_certificate(&self, directory: &Path, names: &[String]) -> Result<()> {
        let files = self.certificate_files(directory, names)?;
        create_directory(directory)?;
        create_files(&files)
    }

    /// Returns the files for TLS in `directory`: a new private key, its certificate for `names`, and a copy of
    /// `ca.crt`. Writes nothing.
    pub(super) fn certificate_files(
        &self,
        directory: &Path,
        names: &[String],
    ) -> Result<[TextFile; 3]> {
        let authorities = self.read(AUTHORITIES)?;
        let key = generate_key().map_err(certificate_error)?;
        let certificate = self.authority.sign(&key, names).map_err(certificate_error)?;
        Ok([
            TextFile { path: directory.join(KEY), text: key },
            TextFile { path: directory.join(CERTIFICATE), text: certificate },
            TextFile { path: directory.join(AUTHORITIES), text: authorities },
        ])
    }
}

fn authorities_in(directory: &Path) -> Result<Vec<CertificateDer<'static>>> {
    // A PEM file that was pasted may be indented.
    let pem: String =
        read(&directory.join(AUTHORITIES))?.lines().flat_map(|line| [line.trim(), "\n"]).collect();
    Ok(CertificateDer::pem_slice_iter(pem.as_bytes()).flatten().collect())
}

// Kubernetes.
impl ClusterFolder {
    /// Records that the cluster runs as this Helm release. Seats that are added afterwards are its pods.
    pub(crate) fn set_release(&self, release: &Release) -> Result<()> {
        create_file(&self.path.join(RELEASE), &format!("{release}\n"))
    }

    /// Returns `None` if the cluster does not run on Kubernetes.
    fn release(&self) -> Result<Option<Release>> {
        let file = self.path.join(RELEASE);
        if !file.exists() {
            return Ok(None);
        }
        let release = read(&file)?.trim().parse::<Release>();
        release.map(Some).map_err(|why| CliError::input(format!("{}: {why}", file.display())))
    }

    /// Writes the files of all seats into the Secret, if the cluster runs on Kubernetes.
    fn update_kubernetes_secret(&self) -> Result<()> {
        let Some(release) = self.release()? else { return Ok(()) };
        let mut files = BTreeMap::new();
        for name in [AUTHORITIES, CURVE_KEYS, CLIENTS] {
            files.insert(name.to_owned(), self.read(name)?);
        }
        for directory in self.subdirectories()? {
            let Some(seat) = seat_of_directory(&directory) else { continue };
            let [certificate_name, key_name] = seat_files(seat);
            files.insert(certificate_name, read(&directory.join(CERTIFICATE))?);
            files.insert(key_name, read(&directory.join(KEY))?);
        }
        replace_files(&[TextFile { path: self.path.join(SECRET), text: release.secret(&files) }])
    }
}

/// Returns the number of the seat, if the directory has the identity of one.
fn seat_of_directory(directory: &Path) -> Option<u64> {
    // A client may also be called `seat-1`, but its directory has no file `clients`.
    if !directory.join(CLIENTS).exists() {
        return None;
    }
    let name = directory.file_name()?.to_str()?;
    name.strip_prefix("seat-")?.parse().ok()
}
