//! The keys with which this process connects to nodes.

use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use quorate_client::{Client, ClientBuilder, CurveTransport};
use quorate_raft::network::tls::{ANY_NODE, Tls};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

use crate::args::GlobalArgs;
use crate::error::CliError;

/// A process runs one command, and so has one identity at most.
static IDENTITY: OnceLock<Identity> = OnceLock::new();

pub(crate) struct Identity {
    folder: PathBuf,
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
    let _ = IDENTITY.set(Identity { folder: folder.clone(), transport, tls });
    Ok(())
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
        let tls = self.tls.as_ref().ok_or_else(|| {
            let folder = self.folder.display();
            format!("{folder} is for a client; `quorate identity operator` makes one for this")
        })?;
        tls.connect(ANY_NODE, stream).await.map_err(|error| error.to_string())
    }
}
