//! The keys and the certificate with which this process connects to the nodes of a secure cluster.

use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use quorate_admin_api::{ErrorBody, ErrorCode};
use quorate_client::CurveTransport;
use quorate_network::identity::CERTIFICATE;
use quorate_network::server::ByteStream;
use quorate_network::tls::{ANY_NODE, Tls};
use quorate_zmtp::curve::PublicKey;

use crate::{CliError, Result};

/// The error of a plain connection to a node that accepts only encrypted ones.
pub(crate) const NEEDS_IDENTITY: &str = "the node expects an encrypted connection: --identity DIR";

const DAY_SECONDS: u64 = 24 * 3600;
/// Days between the first warning and the expiry of an operator's certificate.
const WARNING_DAYS: u64 = 30;
const RENEW_HINT: &str = "run `quorate identity renew`, and copy the new tls.crt";

/// The content of a directory from `quorate identity`.
pub struct Identity {
    directory: PathBuf,
    /// Encrypts connections to client endpoints.
    pub(crate) transport: CurveTransport,
    /// Encrypts connections to the admin API. `None` for a client that is not an operator.
    tls: Option<Tls>,
}

/// The identities that have been read. Partitions often share an identity, and the warning that its certificate
/// expires should appear only once.
#[derive(Debug, Default)]
pub struct Identities(Vec<Arc<Identity>>);

impl Identities {
    /// Reads the identity in `directory`. Without a directory, connections are plain and need none.
    pub fn read(&mut self, directory: Option<&Path>) -> Result<Option<Arc<Identity>>> {
        let Some(directory) = directory else { return Ok(None) };
        if let Some(known) = self.0.iter().find(|identity| identity.directory == directory) {
            return Ok(Some(Arc::clone(known)));
        }
        let identity = Arc::new(Identity::read(directory)?);
        self.0.push(Arc::clone(&identity));
        Ok(Some(identity))
    }
}

impl Identity {
    /// Logs a warning if the certificate expires soon.
    fn read(directory: &Path) -> Result<Self> {
        let transport = CurveTransport::from_folder(directory).map_err(|error| {
            CliError::input(error.to_string()).hint(
                "--identity, or QUORATE_IDENTITY, names a directory from `quorate access add`,\n\
                       or the operator `admin` of `quorate identity new`",
            )
        })?;
        let has_certificate = directory.join(CERTIFICATE).exists();
        let tls = if has_certificate { Some(read_tls(directory)?) } else { None };
        if let Some(seconds) = tls.as_ref().and_then(seconds_left) {
            let days = seconds.div_ceil(DAY_SECONDS);
            // 0 days means that the certificate has expired, which `check_certificate` reports as an error.
            if (1..=WARNING_DAYS).contains(&days) {
                tracing::warn!("your certificate expires in {days} days: {RENEW_HINT}");
            }
        }
        Ok(Self { directory: directory.to_owned(), transport, tls })
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    pub fn cluster_key(&self) -> &PublicKey {
        self.transport.cluster_key()
    }

    /// Returns false for the identity of a client.
    pub(crate) fn is_operator(&self) -> bool {
        self.tls.is_some()
    }

    /// Returns true for an operator who may change the cluster.
    pub(crate) fn is_administrator(&self) -> bool {
        let Some(tls) = &self.tls else { return false };
        // The certificate names the role as a suffix, as in `alice.admin` or `bob.viewer`.
        tls.names().iter().any(|name| name.ends_with(".admin"))
    }

    /// Checks that the identity has a certificate that has not expired.
    pub(crate) fn check_certificate(&self) -> Result<(), ErrorBody> {
        let Some(tls) = &self.tls else {
            let directory = self.directory.display();
            return Err(not_allowed(
                format!("{directory} is the identity of a client, but this needs an operator"),
                "use the identity of an operator; `quorate access add NAME --operator --ca DIR` admits one",
            ));
        };
        if seconds_left(tls) == Some(0) {
            let file = self.directory.join(CERTIFICATE);
            let message = format!("the certificate {} has expired", file.display());
            return Err(not_allowed(message, RENEW_HINT));
        }
        Ok(())
    }

    /// Runs the TLS handshake on a connection to the admin port of a node.
    pub(crate) async fn encrypt(
        &self,
        stream: Box<dyn ByteStream>,
    ) -> Result<Box<dyn ByteStream>, String> {
        let tls = self.tls.as_ref().ok_or("the identity has no certificate")?;
        // The certificate of every node has the name `ANY_NODE`, so any node of the cluster is accepted.
        let encrypted = tls.connect(ANY_NODE, stream).await.map_err(|error| error.to_string())?;
        Ok(Box::new(encrypted))
    }
}

/// Leaves out the keys.
impl fmt::Debug for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Identity").field(&self.directory).finish()
    }
}

/// Reads the certificate of an operator or a node.
pub fn read_tls(directory: &Path) -> Result<Tls> {
    quorate_network::identity::read_tls(directory)
        .map_err(|error| CliError::input(error.to_string()).hint(error.hint))
}

/// Returns the seconds until a certificate expires, or 0 if it has expired.
fn seconds_left(tls: &Tls) -> Option<u64> {
    let now = SystemTime::now().duration_since(UNIX_EPOCH).ok()?;
    Some(tls.ends_at()?.saturating_sub(now.as_secs()))
}

/// Describes an identity that fails before any HTTP is exchanged, in the form of a node's refusal.
pub(crate) fn not_allowed(message: String, hint: &str) -> ErrorBody {
    ErrorBody {
        code: ErrorCode::NotAllowed.as_str().to_owned(),
        message,
        hint: Some(hint.to_owned()),
        leader: None,
        objections: Vec::new(),
    }
}
