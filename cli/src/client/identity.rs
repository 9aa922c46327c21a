//! The keys with which this process connects to nodes.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_client::{Client, ClientBuilder, CurveTransport};
use quorate_node::admin::ErrorBody;
use quorate_raft::network::tls::{ANY_NODE, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::args::GlobalArgs;
use crate::client::http::not_allowed;
use crate::error::CliError;

const DAY_SECONDS: u64 = 24 * 3600;
/// Days between the first warning and the expiry of an operator's certificate.
const WARNING_DAYS: u64 = 30;
const RENEW_HINT: &str = "run `quorate identity renew`, and copy the new tls.crt";

/// A process runs one command, and so has one identity at most.
static IDENTITY: OnceLock<Identity> = OnceLock::new();

pub(crate) struct Identity {
    pub(crate) folder: PathBuf,
    pub(crate) transport: CurveTransport,
    /// `None` for a client that is not an operator.
    tls: Option<Tls>,
}

/// Reads the folder that `--identity` names. Without it, all connections are plain.
pub(crate) fn load(options: &GlobalArgs) -> Result<(), Box<CliError>> {
    let Some(folder) = &options.identity else { return Ok(()) };
    let transport = CurveTransport::from_folder(folder).map_err(|error| {
        CliError::input(error.to_string()).hint(
            "--identity, or QUORATE_IDENTITY, names a folder that `quorate identity` has made",
        )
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
    let _ = IDENTITY.set(Identity { folder: folder.clone(), transport, tls });
    Ok(())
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
            format!("{} has the keys of a client, but this needs an operator", folder.display()),
            "`quorate identity operator` makes one. With the keys of a client, `quorate call` and\n\
             `quorate query` take only --hex or --file",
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
pub(crate) fn read_tls(folder: &Path) -> Result<Tls, Box<CliError>> {
    quorate_node::identity::read_tls(folder)
        .map_err(|error| CliError::input(error.to_string()).hint(error.hint))
}

/// Returns the identity of this process, or `None` for plain connections.
pub(crate) fn get() -> Option<&'static Identity> {
    IDENTITY.get()
}

/// Returns the builder of a client with the identity of this process.
pub(crate) fn client(endpoints: Vec<String>) -> ClientBuilder {
    let builder = Client::builder(endpoints);
    match get() {
        Some(identity) => builder.transport(identity.transport.clone()),
        None => builder,
    }
}

impl Identity {
    /// Encrypts a connection to the admin port of a node.
    pub(crate) async fn encrypt(
        &self,
        stream: TcpStream,
    ) -> Result<impl AsyncRead + AsyncWrite + Unpin, String> {
        let tls = self.tls.as_ref().ok_or("the identity has no certificate")?;
        tls.connect(ANY_NODE, stream).await.map_err(|error| error.to_string())
    }
}
