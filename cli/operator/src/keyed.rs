//! Sends commands with an idempotency key to the leader. They need no session, and repeating them is safe.

use std::time::Duration;

use quorate_client::NodeConnection;
use quorate_core::module::PayloadKind;
use quorate_protocol::v2::{ClientMessage, KeyLifetime, Outcome, ServerMessage};
use serde_json::value::RawValue;
use tokio::time::{Instant, sleep, timeout};

use crate::call_errors::{application_error, trap_error};
use crate::place::wrong_place;
use crate::session::attempt_timeout;
use crate::waiting::Wait;
use crate::{CliError, Cluster, Exit, PayloadConverter, Result, Slug, UserPayload};

/// Time for which a command can be repeated safely. The cluster remembers an idempotency key for an hour, which leaves
/// five minutes for the last attempt.
pub(crate) const REPEATABLE_TIME: Duration = Duration::from_secs(55 * 60);
const RETRY_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct KeyedCommand {
    pub(crate) idempotency_key: [u8; 16],
    /// Tells a repeat from a different command with the same idempotency key.
    pub(crate) fingerprint: [u8; 16],
    pub(crate) payload: UserPayload,
    /// If set, the command is sent only while the service has this number of partitions. A command without a partition
    /// key needs this: after a split, it would reach only half of the data that it was meant for.
    pub(crate) partition_count: Option<u32>,
}

impl KeyedCommand {
    pub(crate) fn from_json(idempotency_key: [u8; 16], json: &RawValue) -> Self {
        let payload = UserPayload::Json(json.to_owned());
        Self { idempotency_key, fingerprint: digest(json.get()), payload, partition_count: None }
    }
}

/// The final outcome of a command.
pub(crate) enum KeyedOutcome {
    /// Has the index of the log entry that executed the command. It is 0 if the cluster names no entry for a repeat.
    Applied(u64),
    /// The cluster gives this answer to every repeat.
    Refused(CliError),
}

/// Sends one command at a time, and keeps its connection between commands.
pub(crate) struct KeyedSender {
    cluster: Cluster,
    connection: Option<KeyedConnection>,
}

impl KeyedSender {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        Self { cluster: cluster.clone(), connection: None }
    }

    /// Repeats a command until it has an outcome, or until the cluster's timeout. `before_sending` runs each time
    /// just before the command leaves this process.
    ///
    /// # Errors
    /// If `before_sending` has run, the command may have been applied.
    pub(crate) async fn send(
        &mut self,
        command: &KeyedCommand,
        mut before_sending: impl FnMut() -> Result<()>,
    ) -> Result<KeyedOutcome> {
        let deadline = self.cluster.deadline();
        let wait = Wait::for_answer("the cluster to run the command");
        let mut failures = 0;
        loop {
            // The attempt takes the connection, and puts it back only after a success. So a retry connects again.
            let attempt = async {
                let mut connection = match self.connection.take() {
                    Some(connection) => connection,
                    None => KeyedConnection::open(&self.cluster, failures, deadline).await?,
                };
                if let Some(count) = command.partition_count {
                    connection.check_not_split(&self.cluster, count, deadline).await?;
                }
                let frame = connection.encode(command, deadline).await?;
                before_sending()?;
                let outcome = connection.send(frame, request_id(command), deadline).await?;
                self.connection = Some(connection);
                Ok::<_, CliError>(outcome)
            };
            let error = match attempt.await {
                Ok(outcome) => return Ok(outcome),
                Err(error) => error,
            };
            let is_temporary = error.exit() == Exit::UNREACHABLE;
            if !is_temporary || Instant::now() + RETRY_PAUSE >= deadline {
                return Err(error);
            }
            wait.set_failure(&error.message());
            failures += 1;
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// A connection to the leader. It is dropped after an error. The exit code [`Exit::UNREACHABLE`] means that a new
/// connection may succeed.
struct KeyedConnection {
    connection: NodeConnection,
    converter: PayloadConverter,
    /// The hash of the module that was active when the connection was opened. Each command names it, so that a
    /// different module does not get a payload that was encoded for this one.
    module: [u8; 32],
    /// True once [`Self::check_not_split`] has succeeded.
    is_count_checked: bool,
}

impl KeyedConnection {
    /// Connects to the leader. The address that the leader announces may be unreachable from here, so each retry uses
    /// the next endpoint. `failures` is the number of failed attempts so far.
    async fn open(cluster: &Cluster, failures: usize, deadline: Instant) -> Result<Self> {
        cluster.check_client_access()?;
        let discovery = cluster.discover(deadline).await?;
        let module = discovery.active_module(deadline).await?;
        let endpoints = discovery.session_endpoints();
        let endpoint = &endpoints[failures % endpoints.len()];
        match timeout(attempt_timeout(deadline), cluster.connect(endpoint)).await {
            Ok(Ok(connection)) => Ok(Self {
                connection,
                converter: discovery.converter(),
                module,
                is_count_checked: false,
            }),
            Ok(Err(error)) => Err(CliError::unreachable(error.to_string())),
            Err(_) => Err(CliError::unreachable("no connection in time")),
        }
    }

    /// Fails if the service has more than `count` partitions, or may have them in a moment.
    ///
    /// Each connection needs only one check. Before a split takes effect, the cluster turns commands away for a
    /// while. The sender drops its connection after that answer, and so checks again on the next connection.
    async fn check_not_split(
        &mut self,
        cluster: &Cluster,
        count: u32,
        deadline: Instant,
    ) -> Result<()> {
        if self.is_count_checked {
            return Ok(());
        }
        let size = cluster.service_size(deadline).await?;
        if size.is_frozen {
            return Err(CliError::unreachable("a split holds commands"));
        }
        if size.partition_count > count {
            return Err(wrong_place(
                "the service was split, and this command has no partition key",
            ));
        }
        self.is_count_checked = true;
        Ok(())
    }

    async fn encode(&self, command: &KeyedCommand, deadline: Instant) -> Result<Vec<u8>> {
        let payload = command.payload.clone();
        let message = ClientMessage::KeyedCommand {
            correlation: request_id(command),
            key: command.idempotency_key,
            lifetime: KeyLifetime::Hours,
            fingerprint: command.fingerprint,
            module: self.module,
            session: None,
            payload: self.converter.to_bytes(PayloadKind::Command, payload, deadline).await?,
        };
        message.encode().map_err(|error| CliError::input(error.to_string()))
    }

    /// Makes one attempt. After an error, the command may have been applied.
    async fn send(
        &mut self,
        frame: Vec<u8>,
        request: u64,
        deadline: Instant,
    ) -> Result<KeyedOutcome> {
        let NodeConnection { outgoing, incoming } = &mut self.connection;
        let exchange = async {
            outgoing.send(frame).await.ok()?;
            loop {
                let message = ServerMessage::decode(&incoming.recv().await?).ok()?;
                // The protocol uses this message for the outcome of a keyed command too.
                if let ServerMessage::QueryResponse { applied_index, outcome, .. } = message {
                    return Some((applied_index.get(), outcome));
                }
            }
        };
        let Ok(Some((index, outcome))) = timeout(attempt_timeout(deadline), exchange).await else {
            return Err(CliError::unreachable("the leader has not answered"));
        };
        let refused = |slug, text: &str| CliError::new(Exit::REFUSED, slug, text);
        match outcome {
            // `Evicted` answers a repeat: the command has succeeded, but its response was too large to keep.
            Outcome::Success { .. } | Outcome::Evicted => Ok(KeyedOutcome::Applied(index)),
            Outcome::ApplicationError { code, payload } => {
                let error = application_error(&self.converter, code, payload, deadline).await;
                Ok(KeyedOutcome::Refused(error.in_request(None, request)))
            }
            Outcome::Trapped { code } => {
                Ok(KeyedOutcome::Refused(trap_error(code).in_request(None, request)))
            }
            Outcome::TooLarge { bytes_max } => {
                let text = format!("a command has at most {bytes_max} bytes");
                Ok(KeyedOutcome::Refused(refused(Slug::NotApplied, &text)))
            }
            // The cluster knows this idempotency key with a different fingerprint.
            Outcome::Conflict => {
                Err(refused(Slug::NotApplied, "another command was sent in its place"))
            }
            Outcome::Forbidden => Err(refused(Slug::NotAllowed, "your identity may not send this")),
            Outcome::Migrating => {
                Err(CliError::unreachable("a migration or a split holds commands"))
            }
            Outcome::Overloaded { .. } => {
                Err(CliError::unreachable("the cluster is busy, or has no room"))
            }
            // `NotLeader` and all other outcomes count as temporary, so the sender connects again and retries.
            _ => Err(CliError::unreachable("the cluster has no leader")),
        }
    }
}

/// Returns the number by which the log names a command. A repeat has the same number, because only the first attempt
/// leaves a line.
fn request_id(command: &KeyedCommand) -> u64 {
    u128::from_be_bytes(command.idempotency_key) as u64
}

/// Returns a hash with the length of an idempotency key.
pub(crate) fn digest(text: &str) -> [u8; 16] {
    let mut digest = [0; 16];
    digest.copy_from_slice(&blake3::hash(text.as_bytes()).as_bytes()[..16]);
    digest
}
