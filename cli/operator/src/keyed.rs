//! Sends commands with an idempotency key to the leader. They need no session.

use std::time::Duration;

use quorate_admin_api::PayloadKind;
use quorate_client::NodeConnection;
use quorate_protocol::v2::{ClientMessage, KeyLifetime, Outcome, ServerMessage};
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use super::identity;
use super::partitions::describe;
use super::session::{application_error, attempt_timeout, trap_error};
use super::topology::{connect, discover};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::payload::UserPayload;
use crate::payload::converter::PayloadConverter;

/// The cluster remembers an idempotency key for an hour. The rest is left for the last attempt.
pub(crate) const REPEATABLE_TIME: Duration = Duration::from_secs(55 * 60);

/// The final outcome of a command.
pub(crate) enum KeyedOutcome {
    /// Has the index of the log entry, or 0 for some repeats.
    Applied(u64),
    Refused(CliError),
}

/// A connection for one command at a time. Drop it after an error. The exit code [`Exit::UNREACHABLE`] means that
/// a new connection may succeed.
pub(crate) struct KeyedConnection {
    connection: NodeConnection,
    converter: PayloadConverter,
    /// The hash of the active module.
    module: [u8; 32],
}

impl KeyedConnection {
    /// Connects to the leader. After `failures`, tries the given endpoints in turn, because the address that
    /// the leader names may be out of reach.
    pub(crate) async fn open(
        options: &GlobalArgs,
        failures: usize,
        deadline: Instant,
    ) -> Result<Self> {
        super::via::check_client_port()?;
        let topology = discover(options, deadline).await?;
        let endpoints = topology.session_endpoints(options.endpoints());
        let mut module = [0; 32];
        if identity::check_operator().is_ok() {
            let overview = topology.request(deadline, async |admin| admin.modules().await).await?;
            hex::decode_to_slice(overview.active.unwrap_or_default(), &mut module)
                .map_err(|_| not_now("no module is active yet"))?;
        } else {
            module = describe(endpoints.clone(), deadline).await?.0.module;
        }
        let connecting = connect(&endpoints[failures % endpoints.len()]);
        let connection = timeout_at(Instant::now() + attempt_timeout(deadline), connecting).await;
        let connection =
            connection.map_err(|_| not_now("no connection in time"))?.map_err(not_now)?;
        Ok(Self { connection, converter: PayloadConverter::new(&topology), module })
    }

    /// Returns the frame for [`Self::send`].
    pub(crate) async fn encode(
        &self,
        key: [u8; 16],
        json: &RawValue,
        deadline: Instant,
    ) -> Result<Vec<u8>> {
        let command = UserPayload::Json(json.to_owned());
        let payload = self.converter.to_bytes(PayloadKind::Command, command, deadline).await?;
        self.frame(key, digest(json.get()), payload)
    }

    /// Like [`Self::encode`], for a command that needs no conversion.
    pub(super) fn frame(
        &self,
        key: [u8; 16],
        fingerprint: [u8; 16],
        payload: Vec<u8>,
    ) -> Result<Vec<u8>> {
        let message = ClientMessage::KeyedCommand {
            correlation: 1,
            key,
            lifetime: KeyLifetime::Hours,
            fingerprint,
            module: self.module,
            session: None,
            payload,
        };
        message.encode().map_err(|error| CliError::input(error.to_string()))
    }

    /// Makes one attempt. After an error, the command may have been applied.
    pub(crate) async fn send(&mut self, frame: Vec<u8>, deadline: Instant) -> Result<KeyedOutcome> {
        let NodeConnection { outgoing, incoming } = &mut self.connection;
        let exchange = async {
            outgoing.send(frame).await.ok()?;
            loop {
                let message = ServerMessage::decode(&incoming.recv().await?).ok()?;
                if let ServerMessage::QueryResponse { applied_index, outcome, .. } = message {
                    return Some((applied_index.get(), outcome));
                }
            }
        };
        let answer = timeout_at(Instant::now() + attempt_timeout(deadline), exchange).await;
        let (index, outcome) =
            answer.ok().flatten().ok_or_else(|| not_now("the leader has not answered"))?;
        let refused = |slug, text: &str| CliError::new(Exit::REFUSED, slug, text);
        Ok(KeyedOutcome::Refused(match outcome {
            // The cluster keeps no large response, but knows that its command has succeeded.
            Outcome::Success { .. } | Outcome::Evicted => return Ok(KeyedOutcome::Applied(index)),
            Outcome::ApplicationError { code, payload } => {
                application_error(&self.converter, code, payload, deadline).await
            }
            Outcome::Trapped { code } => trap_error(code),
            Outcome::TooLarge { bytes_max } => {
                refused(Slug::NotApplied, &format!("a command has at most {bytes_max} bytes"))
            }
            Outcome::Conflict => {
                return Err(refused(Slug::NotApplied, "another command was sent in its place"));
            }
            Outcome::Forbidden => {
                return Err(refused(Slug::NotAllowed, "your identity may not send this"));
            }
            Outcome::Migrating => return Err(not_now("a migration is changing the data")),
            Outcome::Overloaded { .. } => {
                return Err(not_now("the cluster is busy, or has no room"));
            }
            _ => return Err(not_now("the cluster has no leader")),
        }))
    }
}

/// Returns a hash with the length of an idempotency key.
pub(crate) fn digest(text: &str) -> [u8; 16] {
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..16]);
    digest
}

fn not_now(text: impl Into<String>) -> CliError {
    CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text)
}
