//! The identity of a node or an operator: a folder with certificates and keys.
//!
//! `quorate identity` makes these folders. A node reads its folder again every 10 s, so that
//! certificates and keys can be replaced without a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use quorate_core::access::{AccessList, ClientKey, Rights};
use quorate_gateway::client_socket::Caller;
use quorate_raft::network::tls::{ANY_NODE, Tls, is_for_node, named_seat, seat_name};
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use quorate_zmtp::ServerSecurity;
use quorate_zmtp::curve::{KeyError, PublicKey, SecretKey};
use rustls::CertificateError;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use tokio::sync::watch;

use crate::access::{admitted, revoked_names};

/// Certificate authorities of the cluster.
pub const AUTHORITIES: &str = "ca.crt";
pub const CERTIFICATE: &str = "tls.crt";
pub const KEY: &str = "tls.key";
/// CURVE secret keys. On a node, these are the keys of the cluster.
pub const CURVE_KEYS: &str = "curve.key";
/// The secret key of a client as a token for the HTTP API.
pub const TOKEN: &str = "token";
/// Clients that may connect.
pub const CLIENTS: &str = "clients";

/// Longest file that is read, in bytes.
pub const FILE_BYTES_MAX: u64 = 1 << 20;
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);
/// Time between the first warning and the end of the certificate.
const WARNING_TIME: Duration = Duration::from_secs(30 * 24 * 3600);

/// A file of an identity cannot be used.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{}: {problem}", file.display())]
pub struct IdentityError {
    pub file: PathBuf,
    pub problem: String,
    /// Advice for the operator.
    pub hint: &'static str,
}

const MAKE_AGAIN: &str = "make it again with `quorate identity`, or copy it again";

/// The identity of a running node. Each part changes when its files do.
#[derive(Debug, Clone)]
pub struct NodeIdentity {
    pub tls: watch::Receiver<Tls>,
    /// Also changes with the replicated list of clients.
    pub curve: watch::Receiver<Arc<CurveAccess>>,
    pub(crate) files: watch::Receiver<Arc<CurveKeys>>,
    /// The replicated list. `None` until the node has it.
    pub(crate) list: watch::Sender<Option<Arc<AccessList>>>,
    pub(crate) is_file_only: bool,
    /// The error of the last reading, for each group of files.
    pub(crate) errors: Vec<LastError>,
}

type LastError = watch::Receiver<Option<IdentityError>>;

/// The content of the files `curve.key` and `clients`.
#[derive(Debug)]
pub struct CurveKeys {
    /// Keys of the cluster, newest first. Older ones are still accepted.
    pub cluster_keys: Vec<SecretKey>,
    pub clients: Vec<ClientKey>,
}

/// The keys for encrypted client connections.
#[derive(Debug)]
pub struct CurveAccess {
    /// Keys of the cluster, newest first. Older ones are still accepted.
    pub cluster_keys: Vec<SecretKey>,
    /// Clients that may connect. A client can have several keys.
    pub clients: BTreeMap<PublicKey, ClientKey>,
    /// The names of which a key was revoked.
    pub(crate) revoked_names: BTreeSet<String>,
    /// Version of the replicated list. While it is `None`, `clients` has only the file, and callers must wait.
    pub version: Option<u64>,
}

impl CurveAccess {
    pub(crate) fn new(files: &CurveKeys, list: Option<&AccessList>) -> Self {
        let empty = AccessList::default();
        let clients = admitted(&files.clients, list.unwrap_or(&empty));
        Self {
            cluster_keys: files.cluster_keys.clone(),
            clients: clients.into_iter().map(|it| (PublicKey::from_bytes(it.key), it)).collect(),
            revoked_names: list.map(revoked_names).unwrap_or_default(),
            version: list.map(|list| list.version),
        }
    }

    fn security(&self, accepts_plain: bool) -> ServerSecurity {
        if self.version.is_none() {
            return ServerSecurity::pending();
        }
        let nodes = self.cluster_keys.iter().map(SecretKey::public_key);
        let clients = self.clients.keys().copied().chain(nodes).collect();
        ServerSecurity { keys: self.cluster_keys.clone(), clients, accepts_plain }
    }

    /// Returns the client with a key. Nodes use the key of the cluster.
    pub fn caller(&self, key: &PublicKey) -> Option<Caller> {
        let is_node = || self.cluster_keys.iter().any(|own| own.public_key() == *key);
        self.client(key).or_else(|| is_node().then(Caller::node))
    }

    fn client(&self, key: &PublicKey) -> Option<Caller> {
        let ClientKey { name, key, rights, .. } = self.clients.get(key)?;
        let (may_command, may_query) = (rights.may_command(), rights.may_query());
        Some(Caller { name: name.clone(), key: Some(*key), may_command, may_query })
    }

    /// Returns the client with a secret key. Clients of the HTTP API send theirs as a token, in Z85 or as
    /// [`bearer_token`] writes it.
    fn caller_with_secret(&self, secret: &str) -> Option<Caller> {
        let bytes = || hex::decode(secret).ok()?.try_into().ok();
        let secret = secret.parse().ok().or_else(|| bytes().map(SecretKey::from_bytes))?;
        self.client(&secret.public_key())
    }
}

impl NodeIdentity {
    /// Reads the identity of `node`. Then reads it again every 10 s, until nobody uses it. If new files
    /// cannot be used, the old ones stay in use.
    ///
    /// # Errors
    /// If a file is missing or wrong, or the certificate belongs to another node.
    pub async fn start(
        folder: &Path,
        node: NodeId,
        seat: Option<u64>,
        driver: &Driver,
    ) -> Result<Self, IdentityError> {
        let (folder, clock) = (folder.to_path_buf(), driver.clone());
        let curve_folder = folder.clone();
        let read_tls = move || TlsFiles::read(&folder, seat);
        let parse_tls = move |files: &TlsFiles| files.parse_for(Some(node), clock.wall_us());
        let (tls, tls_error) = follow(driver, read_tls, parse_tls).await?;
        let read_curve = move || CurveFiles::read(&curve_folder);
        let (files, curve_error) =
            follow(driver, read_curve, |files| files.parse().map(Arc::new)).await?;
        let list = watch::Sender::new(None);
        let curve = merge(files.clone(), list.subscribe(), driver);
        let errors = vec![tls_error, curve_error];
        Ok(Self { tls, curve, files, list, is_file_only: false, errors })
    }

    /// Admits the file `clients` from now on, and ignores the replicated list.
    pub(crate) fn with_file_only(self) -> Self {
        tracing::warn!(
            "security.file-only is set, so revoked keys of the file `clients` are admitted"
        );
        self.list.send_replace(Some(Arc::default()));
        Self { is_file_only: true, ..self }
    }

    /// Follows the replicated list, until its sender is dropped. Callers wait for its first value.
    pub(crate) fn follow_list(
        &self,
        mut replicated: watch::Receiver<Option<Arc<AccessList>>>,
        driver: &Driver,
    ) {
        if self.is_file_only {
            return;
        }
        let list = self.list.clone();
        replicated.mark_changed();
        driver.task(async move {
            while replicated.changed().await.is_ok() {
                list.send_replace(replicated.borrow_and_update().clone());
            }
        });
    }

    pub(crate) fn files(&self) -> Arc<CurveKeys> {
        self.files.borrow().clone()
    }

    /// Returns a hash of the names, keys and rights in the file `clients`. Comments and the order of the
    /// lines do not count.
    pub fn clients_hash(&self) -> String {
        let mut hasher = blake3::Hasher::new();
        for (key, ClientKey { name, rights, .. }) in &CurveAccess::new(&self.files(), None).clients
        {
            let (may_command, may_query) = (rights.may_command(), rights.may_query());
            hasher.update(format!("{name} {key} {may_command} {may_query}\n").as_bytes());
        }
        hasher.finalize().to_hex()[..16].to_owned()
    }

    /// Returns a message if the files on disk cannot be used. The node runs with the old ones, but would
    /// not start again.
    pub fn problem(&self) -> Option<String> {
        let error = self.errors.iter().find_map(|error| error.borrow().clone())?;
        Some(format!("the node would not start again: {error}"))
    }

    /// Finds the clients of the HTTP API by their tokens. With `accepts_plain`, clients need none.
    pub fn http_clients(&self, accepts_plain: bool) -> quorate_http::Clients {
        let curve = self.curve.clone();
        Arc::new(move |token| match token {
            Some(_) if curve.borrow().version.is_none() => Err(quorate_http::CLIENTS_UNKNOWN),
            Some(token) => {
                let caller = curve.borrow().caller_with_secret(token);
                caller.map(Some).ok_or("no client has this key")
            }
            None if accepts_plain => Ok(None),
            None => Err("send the header `Authorization: Bearer KEY`, with the client's token"),
        })
    }

    /// Returns the keys for the client port. With `accepts_plain`, clients need none.
    pub fn client_security(
        &self,
        accepts_plain: bool,
        driver: &Driver,
    ) -> watch::Receiver<Arc<ServerSecurity>> {
        self.derive(driver, move |curve| Arc::new(curve.security(accepts_plain)))
    }

    /// Returns a signal for each change of the clients.
    pub(crate) fn changes(&self, driver: &Driver) -> watch::Receiver<()> {
        self.derive(driver, |_| ())
    }

    /// Returns a value that follows the keys, until nobody uses it.
    fn derive<T: Send + Sync + 'static>(
        &self,
        driver: &Driver,
        value: impl Fn(&CurveAccess) -> T + Send + 'static,
    ) -> watch::Receiver<T> {
        let mut curve = self.curve.clone();
        let (sender, receiver) = watch::channel(value(&curve.borrow_and_update()));
        driver.task(async move {
            loop {
                tokio::select! {
                    changed = curve.changed() => if changed.is_err() { return },
                    () = sender.closed() => return,
                }
                let next = value(&curve.borrow_and_update());
                sender.send_replace(next);
            }
        });
        receiver
    }
}

/// Merges the files and the replicated list whenever one of them changes, until nobody uses the result.
fn merge(
    mut files: watch::Receiver<Arc<CurveKeys>>,
    mut list: watch::Receiver<Option<Arc<AccessList>>>,
    driver: &Driver,
) -> watch::Receiver<Arc<CurveAccess>> {
    let first = CurveAccess::new(&files.borrow_and_update(), None);
    let (sender, receiver) = watch::channel(Arc::new(first));
    driver.task(async move {
        loop {
            tokio::select! {
                Ok(()) = files.changed() => {}
                Ok(()) = list.changed() => {}
                () = sender.closed() => return,
            }
            let (files, list) =
                (files.borrow_and_update().clone(), list.borrow_and_update().clone());
            sender.send_replace(Arc::new(CurveAccess::new(&files, list.as_deref())));
        }
    });
    receiver
}

/// Reads files, and reads them again every 10 s until nobody uses the value.
async fn follow<F, T>(
    driver: &Driver,
    read: impl Fn() -> Result<F, IdentityError> + Clone + Send + 'static,
    parse: impl Fn(&F) -> Result<T, IdentityError> + Send + 'static,
) -> Result<(watch::Receiver<T>, LastError), IdentityError>
where
    F: PartialEq + Send + 'static,
    T: Send + Sync + 'static,
{
    let mut files = driver.blocking(read.clone()).await?;
    let (sender, receiver) = watch::channel(parse(&files)?);
    let reloading = driver.clone();
    let (last_error, error_receiver) = watch::channel(None);
    driver.task(async move {
        loop {
            tokio::select! {
                () = reloading.sleep(RELOAD_INTERVAL) => {}
                () = sender.closed() => return,
            }
            let reloaded = reloading.blocking(read.clone()).await.and_then(|new| {
                if new != files {
                    sender.send_replace(parse(&new)?);
                    files = new;
                    tracing::info!("the files in security.identity have changed, and are in use");
                }
                Ok(())
            });
            let error = reloaded.err();
            if last_error.send_replace(error.clone()) != error
                && let Some(error) = error
            {
                let hint = error.hint;
                tracing::error!(%error, hint, "the old identity stays in use");
            }
        }
    });
    Ok((receiver, error_receiver))
}

/// Loads the identity of a node as its start does, at `now_us` microseconds since the Unix epoch. `node` is
/// `None` if the id is not known yet.
///
/// # Errors
/// Those of [`NodeIdentity::start`].
pub fn check(
    folder: &Path,
    node: Option<NodeId>,
    seat: Option<u64>,
    now_us: u64,
) -> Result<(), IdentityError> {
    TlsFiles::read(folder, seat)?.parse_for(node, now_us)?;
    read_curve(folder).map(drop)
}

/// Reads the keys of the cluster and the file `clients` of a node.
///
/// # Errors
/// If a file is missing or wrong.
pub fn read_curve(folder: &Path) -> Result<CurveKeys, IdentityError> {
    CurveFiles::read(folder)?.parse()
}

/// Reads the certificate, the key and the authorities of an operator or a node.
///
/// # Errors
/// If a file is missing or wrong.
pub fn read_tls(folder: &Path) -> Result<Tls, IdentityError> {
    TlsFiles::read(folder, None)?.parse()
}

/// Returns the names of a seat's certificate and private key in a folder that all seats share.
pub fn seat_files(seat: u64) -> [String; 2] {
    ["crt", "key"].map(|extension| format!("{}.{extension}", seat_name(seat)))
}

/// Returns a warning if the own certificate ends soon or has ended.
pub(crate) fn expiry_warning(tls: &Tls, driver: &Driver) -> Option<String> {
    let left = seconds_left(tls, driver)?;
    let days = left / (24 * 3600);
    match left {
        ..=0 => Some("the certificate of this node has ended".to_owned()),
        _ if left < WARNING_TIME.as_secs() as i64 => {
            Some(format!("the certificate of this node ends in {days} days"))
        }
        _ => None,
    }
}

/// Returns the seconds until the own certificate ends. Negative if it has ended.
pub(crate) fn seconds_left(tls: &Tls, driver: &Driver) -> Option<i64> {
    let end = i64::try_from(tls.ends_at()?).unwrap_or(i64::MAX);
    Some(end.saturating_sub_unsigned(driver.wall_us() / 1_000_000))
}

#[derive(PartialEq, Eq)]
struct TlsFiles {
    folder: PathBuf,
    seat: Option<u64>,
    /// The files of the certificate and the key.
    names: [String; 2],
    authorities: String,
    certificate: String,
    key: String,
}

#[derive(PartialEq, Eq)]
struct CurveFiles {
    folder: PathBuf,
    keys: String,
    clients: String,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Secrecy {
    Public,
    /// Other users must not be able to read the file.
    Secret,
}

fn read(folder: &Path, name: &str, secrecy: Secrecy) -> Result<String, IdentityError> {
    let file = folder.join(name);
    let fail = |problem: String, hint| IdentityError { file: file.clone(), problem, hint };
    let unreadable = |error: io::Error| {
        let hint = match error.kind() {
            io::ErrorKind::NotFound => "`quorate identity` makes this file",
            _ => "the user that runs Quorate must be able to read it",
        };
        fail(error.to_string(), hint)
    };
    let open = File::open(&file).map_err(unreadable)?;
    let metadata = open.metadata().map_err(unreadable)?;
    if secrecy == Secrecy::Secret && !is_private(metadata.uid(), metadata.gid(), metadata.mode()) {
        let problem = format!("other users can read it (mode {:o})", metadata.mode() & 0o777);
        let hint = "run `chmod 600` for this file; if root owns it, its group may read it too \
                    (Kubernetes: `defaultMode: 0440`)";
        return Err(fail(problem, hint));
    }
    let mut bytes = Vec::new();
    open.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes).map_err(unreadable)?;
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(fail(format!("longer than {FILE_BYTES_MAX} bytes"), MAKE_AGAIN));
    }
    let text = quorate_protocol::text::decode(&bytes)
        .map_err(|problem| fail(format!("the file is {problem}"), "save the file as UTF-8"))?;
    // A PEM file that was pasted may be indented.
    Ok(text.lines().flat_map(|line| [line.trim(), "\n"]).collect())
}

/// Returns true if a file with a private key may have this owner and mode.
fn is_private(user: u32, group: u32, mode: u32) -> bool {
    let forbidden = match (user, group) {
        // Users in the group root are trusted like the owner.
        (_, 0) => 0o007,
        // Root lets the group of the node read the file, as Kubernetes does with `fsGroup`.
        (0, _) => 0o037,
        _ => 0o077,
    };
    mode & forbidden == 0
}

impl TlsFiles {
    fn read(folder: &Path, seat: Option<u64>) -> Result<Self, IdentityError> {
        let exists = |name: &str| folder.join(name).exists();
        let shared = seat.map(seat_files).filter(|[own, _]| exists(own) || !exists(CERTIFICATE));
        let names = shared.unwrap_or_else(|| [CERTIFICATE, KEY].map(str::to_owned));
        Ok(Self {
            folder: folder.to_path_buf(),
            seat,
            authorities: read(folder, AUTHORITIES, Secrecy::Public)?,
            certificate: read(folder, &names[0], Secrecy::Public)?,
            key: read(folder, &names[1], Secrecy::Secret)?,
            names,
        })
    }

    fn parse(&self) -> Result<Tls, IdentityError> {
        let [certificate_file, key_file] = &self.names;
        let fail = |name: &str, problem| {
            let file = self.folder.join(name);
            IdentityError { file, problem, hint: MAKE_AGAIN }
        };
        let authorities = certificates(&self.authorities);
        let authorities = authorities.map_err(|problem| fail(AUTHORITIES, problem))?;
        let chain = certificates(&self.certificate);
        let chain = chain.map_err(|problem| fail(certificate_file, problem))?;
        let key = PrivateKeyDer::from_pem_slice(self.key.as_bytes());
        let key = key.map_err(|error| fail(key_file, format!("no private key: {error}")))?;
        Tls::new(authorities, chain, key).map_err(|error| fail(certificate_file, error.to_string()))
    }

    /// Also checks that the other nodes accept the certificate.
    fn parse_for(&self, node: Option<NodeId>, now_us: u64) -> Result<Tls, IdentityError> {
        let tls = self.parse()?;
        let fail = |problem, hint| {
            Err(IdentityError { file: self.folder.join(&self.names[0]), problem, hint })
        };
        let names = tls.names();
        let (is_own, node) = match (self.seat, node) {
            (Some(seat), _) => (named_seat(&names) == Some(seat), format!("seat {seat}")),
            (None, Some(node)) => (is_for_node(&names, node), format!("node {node}")),
            (None, None) => (true, "a node".to_owned()),
        };
        if !is_own || !names.iter().any(|name| name == ANY_NODE) {
            let names = names.join(", ");
            let problem = format!("this is {node}, but the certificate is for {names}");
            return fail(problem, "copy the directory of this node again");
        }
        let now = UnixTime::since_unix_epoch(Duration::from_micros(now_us));
        let Err(error) = tls.check(now) else {
            return Ok(tls);
        };
        match error {
            CertificateError::ExpiredContext { .. } => fail(
                "the certificate has ended".to_owned(),
                "make a new one with `quorate identity`",
            ),
            // The clock may be wrong only for a moment after the start of the server.
            CertificateError::NotValidYetContext { .. } => {
                tracing::warn!(
                    "the certificate is not valid yet: is the clock of this host right?"
                );
                Ok(tls)
            }
            CertificateError::UnknownIssuer => {
                fail(format!("no authority in {AUTHORITIES} has signed it"), MAKE_AGAIN)
            }
            error => fail(format!("the other nodes would refuse it: {error}"), MAKE_AGAIN),
        }
    }
}

impl CurveFiles {
    fn read(folder: &Path) -> Result<Self, IdentityError> {
        Ok(Self {
            folder: folder.to_path_buf(),
            keys: read(folder, CURVE_KEYS, Secrecy::Secret)?,
            clients: read(folder, CLIENTS, Secrecy::Public)?,
        })
    }

    fn parse(&self) -> Result<CurveKeys, IdentityError> {
        let fail =
            |name, problem, hint| IdentityError { file: self.folder.join(name), problem, hint };
        let cluster_keys = parse_curve_keys(&self.keys);
        let cluster_keys = cluster_keys.map_err(|problem| fail(CURVE_KEYS, problem, MAKE_AGAIN))?;
        let hint = "a line is `NAME PUBLIC-KEY command,query`, or begins with #";
        let clients = parse_clients(&self.clients);
        let clients = clients.map_err(|problem| fail(CLIENTS, problem, hint))?;
        Ok(CurveKeys { cluster_keys, clients })
    }
}

fn certificates(text: &str) -> Result<Vec<CertificateDer<'static>>, String> {
    let certificates =
        CertificateDer::pem_slice_iter(text.as_bytes()).collect::<Result<Vec<_>, _>>();
    let certificates = certificates.map_err(|error| format!("no certificate: {error}"))?;
    if certificates.is_empty() {
        return Err("the file has no certificate".to_owned());
    }
    Ok(certificates)
}

fn parse_curve_keys(text: &str) -> Result<Vec<SecretKey>, String> {
    let keys = text.lines().map(str::trim).filter(|line| !line.is_empty()).map(str::parse);
    let keys = keys.collect::<Result<Vec<_>, KeyError>>().map_err(|error| error.to_string())?;
    if keys.is_empty() { Err("the file has no key".to_owned()) } else { Ok(keys) }
}

/// Returns the lines of a file `clients`. A key can contain `#`, so a comment has a line of its own.
///
/// # Errors
/// The number of the first wrong line, and its mistake.
pub fn parse_clients(text: &str) -> Result<Vec<ClientKey>, String> {
    // Programs such as scp empty a file before they write it. This must not disconnect all clients.
    if text.is_empty() {
        return Err("the file is empty".to_owned());
    }
    let (mut clients, mut keys) = (Vec::new(), BTreeSet::new());
    for (number, line) in (1..).zip(text.lines()) {
        let line = line.trim();
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let client = parse_client(line).map_err(|problem| format!("line {number}: {problem}"))?;
        if !keys.insert(client.key) {
            return Err(format!("line {number}: an earlier line has the same key"));
        }
        clients.push(client);
    }
    Ok(clients)
}

/// Returns a client's key as a token for the HTTP API. Z85 has characters that RFC 6750 does not allow.
pub fn bearer_token(key: &SecretKey) -> String {
    hex::encode(key.to_bytes())
}

/// Returns true if a client or operator can have this name.
pub fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_lowercase())
        && text.len() <= 32
        && text.bytes().all(|b| b.is_ascii_lowercase() || b.is_ascii_digit() || b == b'-')
}

fn parse_client(line: &str) -> Result<ClientKey, String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    let [name, key, rights] = words[..] else {
        return Err(format!("{} words instead of 3", words.len()));
    };
    if !is_name(name) {
        return Err(format!(
            "{name:?} is no name: up to 32 of a-z, 0-9 and hyphen, and a letter first"
        ));
    }
    let rights: Vec<&str> = rights.split(',').collect();
    // `backup` allows neither commands nor queries. The certificate has this role's rights on the admin API.
    let known = ["command", "query", "backup"];
    if let Some(unknown) = rights.iter().find(|right| !known.contains(*right)) {
        return Err(format!("{unknown:?} is no right; there are `command`, `query` and `backup`"));
    }
    let key = *key.parse::<PublicKey>().map_err(|error| error.to_string())?.as_bytes();
    let rights = match (rights.contains(&"command"), rights.contains(&"query")) {
        (true, true) => Rights::FileCommandQuery,
        (true, false) => Rights::FileCommand,
        (false, true) => Rights::FileQuery,
        (false, false) => Rights::FileBackup,
    };
    Ok(ClientKey { name: name.to_owned(), key, rights, added_by: String::new() })
}

#[cfg(test)]
mod identity_test;
