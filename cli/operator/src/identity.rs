//! The keys with which this process connects to nodes.

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_admin_api::{ErrorBody, ErrorCode};
use quorate_client::{Client, ClientBuilder, CurveTransport, Transport, ZmqTransport};
use quorate_http::server::ByteStream;
use quorate_raft::network::tls::{ANY_NODE, Tls};
use quorate_zmtp::ProtocolError;
use tokio::io::{AsyncRead, AsyncWrite};

use super::via::{self, ViaTransport};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;

const DAY_SECONDS: u64 = 24 * 3600;
/// Days between the first warning and the expiry of an operator's certificate.
const WARNING_DAYS: u64 = 30;
const RENEW_HINT: &str = "run `quorate identity renew`, and copy the new tls.crt";

/// The identity of the command, outside of [`scope`].
static IDENTITY: OnceLock<&Identity> = OnceLock::new();
/// Each directory is read once.
static LOADED: Mutex<Vec<&Identity>> = Mutex::new(Vec::new());

tokio::task_local! {
    static SCOPED: Option<&'static Identity>;
}

pub(crate) struct Identity {
    pub(crate) folder: PathBuf,
    pub(crate) transport: CurveTransport,
    /// `None` for a client that is not an operator.
    tls: Option<Tls>,
}

/// Reads the folder that `--identity` names. Without it, all connections are plain.
pub(crate) fn load(options: &GlobalArgs) -> Result<()> {
    if let Some(folder) = &options.identity {
        let _ = IDENTITY.set(read(folder)?);
    }
    Ok(())
}

/// Makes `future` connect with the identity of `options`, for a command that talks to several clusters.
/// Tasks that the future spawns do not inherit the identity, but clients that it builds keep it.
pub(crate) fn scope<F: Future>(
    options: &GlobalArgs,
    future: F,
) -> Result<impl Future<Output = F::Output> + use<F>> {
    Ok(SCOPED.scope(options.identity.as_deref().map(read).transpose()?, future))
}

fn read(folder: &Path) -> Result<&'static Identity> {
    let mut loaded = LOADED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(identity) = loaded.iter().copied().find(|identity| identity.folder == folder) {
        return Ok(identity);
    }
    let transport = CurveTransport::from_folder(folder).map_err(|error| {
        CliError::input(error.to_string())
            .hint("--identity, or QUORATE_IDENTITY, names a directory from `quorate identity`")
    })?;
    let tls = if folder.join(quorate_node::identity::CERTIFICATE).exists() {
        Some(read_tls(folder)?)
    } else {
        None
    };
    let days_left = tls.as_ref().and_then(seconds_left).map(|left| left.div_ceil(DAY_SECONDS));
    if let Some(days @ 1..=WARNING_DAYS) = days_left {
        tracing::warn!("your certificate expires in {days} days: {RENEW_HINT}");
    }
    let identity = &*Box::leak(Box::new(Identity { folder: folder.to_owned(), transport, tls }));
    loaded.push(identity);
    Ok(identity)
}

/// Returns the seconds until a certificate expires, or 0 if it has expired.
fn seconds_left(tls: &Tls) -> Option<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(tls.ends_at()?.saturating_sub(now.as_secs()))
}

/// Checks that the admin API can accept the identity of this process.
pub(crate) fn check_operator() -> Result<(), ErrorBody> {
    let Some(Identity { folder, tls, .. }) = get() else { return Ok(()) };
    match tls {
        None => Err(not_allowed(
            format!("{} is the identity of a client, but this needs an operator", folder.display()),
            "`quorate identity operator` generates one. For a client, `quorate call` and\n\
             `quorate query` take only --hex or --file, unless the module's codec is JSON",
        )),
        Some(tls) if seconds_left(tls) == Some(0) => {
            let file = folder.join(quorate_node::identity::CERTIFICATE);
            let message = format!("the certificate {} has expired", file.display());
            Err(not_allowed(message, RENEW_HINT))
        }
        Some(_) => Ok(()),
    }
}

/// Reads the certificate of an operator or a node.
pub(crate) fn read_tls(folder: &Path) -> Result<Tls> {
    quorate_node::identity::read_tls(folder)
        .map_err(|error| CliError::input(error.to_string()).hint(error.hint))
}

/// Returns the identity of this scope or process, or `None` for plain connections.
pub(crate) fn get() -> Option<&'static Identity> {
    SCOPED.try_with(|scoped| *scoped).unwrap_or_else(|_| IDENTITY.get().copied())
}

/// Returns the builder of a client with the identity of this process.
pub(crate) fn client(endpoints: Vec<String>) -> ClientBuilder {
    let builder = Client::builder(endpoints);
    if let Some(via) = via::address() {
        return builder.transport(ViaTransport { via, inner: transport() });
    }
    match get() {
        Some(identity) => builder.transport(identity.transport.clone()),
        None => builder,
    }
}

/// Returns the transport for a direct connection with the identity of this process.
pub(super) fn transport() -> Arc<dyn Transport> {
    match get() {
        Some(identity) => Arc::new(identity.transport.clone()),
        None => Arc::new(ZmqTransport),
    }
}

/// Returns false for the identity of a client. Plain connections need no certificate.
pub(super) fn may_be_operator() -> bool {
    get().is_none_or(|identity| identity.tls.is_some())
}

/// Returns false if the identity of this process cannot have the right to change the cluster.
pub(super) fn may_be_administrator() -> bool {
    let is_administrator = |tls: &Tls| tls.names().iter().any(|name| name.ends_with(".admin"));
    get().is_none_or(|identity| identity.tls.as_ref().is_some_and(is_administrator))
}

impl Identity {
    /// Encrypts a connection to the admin port of a node.
    pub(crate) async fn encrypt(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin, String> {
        let tls = self.tls.as_ref().ok_or("the identity has no certificate")?;
        tls.connect(ANY_NODE, stream).await.map_err(|error| error.to_string())
    }
}

/// Error of a plain connection to a node that accepts only encrypted ones.
pub(crate) const NEEDS_IDENTITY: &str = "the node expects an encrypted connection: --identity DIR";

/// Returns the refusal of an identity that fails before any HTTP is exchanged.
pub(crate) fn not_allowed(message: String, hint: &str) -> ErrorBody {
    let (code, hint) = (ErrorCode::NotAllowed.as_str().to_owned(), Some(hint.to_owned()));
    ErrorBody { code, message, hint, leader: None }
}

/// Returns an error if nodes have refused the keys of this process at their client endpoints. `failures` has
/// the error of each endpoint.
pub(crate) fn refused_keys(failures: &[String]) -> Option<CliError> {
    let refusals = [NEEDS_IDENTITY.to_owned(), ProtocolError::KeyRefused.to_string()];
    failures.iter().find(|failure| refusals.iter().any(|refusal| failure.ends_with(refusal)))?;
    let text = format!("no node accepts your identity\n  {}", failures.join("\n  "));
    Some(CliError::new(Exit::REFUSED, Slug::NotAllowed, text).hint(
        "--identity, or QUORATE_IDENTITY, must name an identity that `quorate access list` shows",
    ))
}
