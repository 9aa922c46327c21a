//! Sends commands with an idempotency key to the leader. They need no session, and repeating them is safe.

use std::slice;
use std::time::{Duration, SystemTime};

use quorate_client::sessionless::{Call, CallConnection, FailedAttempt, NodeAnswer};
use quorate_core::module::PayloadKind;
use quorate_protocol::v2::{ChainLink, ClientMessage, Consistency, KeyLifetime, Outcome};
use quorate_schema::conversion_query::{
    ConversionAnswer, ConversionQuery, ConversionStatus, Direction,
};
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout};

use crate::call_errors::{application_error, trap_error};
use crate::place::wrong_place;
use crate::retry::repeat;
use crate::session::attempt_timeout;
use crate::waiting::Wait;
use crate::{CliError, Cluster, PayloadConverter, Result, Slug, UserPayload};

/// Time for which a command can be repeated safely. The cluster remembers an idempotency key for an hour, which leaves
/// five minutes for the last attempt.
pub(crate) const REPEATABLE_TIME: Duration = Duration::from_secs(55 * 60);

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

/// The part of a [chain](ChainLink) with which a batch begins.
#[derive(Clone, Copy)]
pub(crate) struct ChainStart {
    pub(crate) chain: [u8; 16],
    pub(crate) number: u64,
}

/// Sends one command or batch at a time, and keeps its connection between them.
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
        let outcomes = self.send_batch(slice::from_ref(command), None, |_| before_sending()).await;
        Ok(outcomes?.remove(0))
    }

    /// Like [`Self::send`], for several commands. Returns the outcomes of one or more from the start, of which only the
    /// last can be a refusal. `before_sending` gets the number of commands that leave.
    ///
    /// Without a chain, only the first command is sent.
    pub(crate) async fn send_batch(
        &mut self,
        commands: &[KeyedCommand],
        chain: Option<ChainStart>,
        mut before_sending: impl FnMut(usize) -> Result<()>,
    ) -> Result<Vec<KeyedOutcome>> {
        let deadline = self.cluster.deadline();
        let wait = Wait::for_answer("the cluster to run the command");
        let attempt = async |failures| {
            // A cluster in trouble gets no more than it must answer.
            let commands = if chain.is_some() && failures == 0 { commands } else { &commands[..1] };
            // The attempt takes the connection, and puts it back only after a success. So a retry connects again.
            let mut connection = match self.connection.take() {
                Some(connection) => connection,
                None => KeyedConnection::open(&self.cluster, failures, deadline).await?,
            };
            if let Some(count) = commands[0].partition_count {
                connection.check_not_split(&self.cluster, count, deadline).await?;
            }
            let calls = connection.encode(commands, chain, deadline).await?;
            before_sending(calls.len())?;
            let answers = connection.connection.ask_all(calls, attempt_timeout(deadline)).await;
            let is_usable = answers.iter().all(|answer| answer.as_ref().is_ok_and(is_regular));
            let outcomes = connection.outcomes(commands, answers, deadline).await?;
            if is_usable {
                self.connection = Some(connection);
            }
            Ok(outcomes)
        };
        repeat(wait, deadline, attempt).await
    }
}

/// Returns true if the answer gives no reason to connect again.
fn is_regular(answer: &NodeAnswer) -> bool {
    answer.outcome.is_final() || matches!(answer.outcome, Outcome::OutOfOrder { .. })
}

/// A connection to the leader. It is dropped after an error.
struct KeyedConnection {
    connection: CallConnection,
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
                // An import checks all times before it sends the first command.
                converter: discovery.current_converter().allowing_1970(true),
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

    /// Encodes the commands before the first that the module cannot convert. Fails if there are none.
    async fn encode(
        &self,
        commands: &[KeyedCommand],
        chain: Option<ChainStart>,
        deadline: Instant,
    ) -> Result<Vec<Call>> {
        let mut payloads = if commands.len() > 1 {
            self.convert_many(commands, deadline).await?
        } else {
            Vec::new()
        };
        if payloads.is_empty() {
            let payload = commands[0].payload.clone();
            payloads.push(self.converter.to_bytes(PayloadKind::Command, payload, deadline).await?);
        }
        let batch = u128::from_be_bytes(digest(&format!("{:?}", SystemTime::now()))) as u64;
        let mut calls = Vec::new();
        for ((command, payload), offset) in commands.iter().zip(payloads).zip(0..) {
            let correlation = request_id(command);
            let message = ClientMessage::KeyedCommand {
                correlation,
                key: command.idempotency_key,
                lifetime: KeyLifetime::Hours,
                fingerprint: command.fingerprint,
                module: self.module,
                session: None,
                payload,
            };
            let frame = message.encode().and_then(|frame| match chain {
                Some(ChainStart { chain, number }) => {
                    ChainLink { chain, number: number + offset, batch, begins_batch: offset == 0 }
                        .encode(&frame)
                }
                None => Ok(frame),
            });
            match frame {
                Ok(frame) => calls.push(Call { correlation, frame }),
                Err(error) if offset == 0 => return Err(CliError::input(error.to_string())),
                Err(_) => break,
            }
        }
        Ok(calls)
    }

    /// Lets the leader convert all commands at once. Returns the payloads before the first failure, which `converter`
    /// explains when that command comes first.
    async fn convert_many(
        &self,
        commands: &[KeyedCommand],
        deadline: Instant,
    ) -> Result<Vec<Vec<u8>>> {
        let queries = commands.iter().zip(0..).map_while(|(command, correlation)| {
            let UserPayload::Json(json) = &command.payload else { return None };
            let query = ConversionQuery {
                direction: Direction::ToPayload,
                kind: PayloadKind::Command,
                index: None,
                input: json.get().as_bytes(),
            };
            let message = ClientMessage::Query {
                correlation,
                consistency: Consistency::Linearizable,
                payload: query.encode(),
            };
            Some(Call { correlation, frame: message.encode().ok()? })
        });
        let answers = self.connection.ask_all(queries.collect(), attempt_timeout(deadline)).await;
        let answers: Vec<NodeAnswer> = answers.into_iter().collect::<Result<_, _>>()?;
        let payloads = answers.into_iter().map_while(|answer| {
            let Outcome::Success { payload } = answer.outcome else { return None };
            let answer = ConversionAnswer::decode(&payload)?;
            if answer.status == ConversionStatus::Converted { Some(answer.output) } else { None }
        });
        Ok(payloads.collect())
    }

    /// Returns the outcomes from the start, up to the first refusal. Fails if not even the first command has one.
    async fn outcomes(
        &self,
        commands: &[KeyedCommand],
        answers: Vec<Result<NodeAnswer, FailedAttempt>>,
        deadline: Instant,
    ) -> Result<Vec<KeyedOutcome>> {
        let mut outcomes = Vec::new();
        for (command, answer) in commands.iter().zip(answers) {
            match self.outcome(answer, request_id(command), deadline).await {
                Ok(outcome) => outcomes.push(outcome),
                Err(error) if outcomes.is_empty() => return Err(error),
                Err(_) => break,
            }
            if matches!(outcomes.last(), Some(KeyedOutcome::Refused(_))) {
                break;
            }
        }
        Ok(outcomes)
    }

    /// After an error, the command may have been applied.
    async fn outcome(
        &self,
        answer: Result<NodeAnswer, FailedAttempt>,
        request: u64,
        deadline: Instant,
    ) -> Result<KeyedOutcome> {
        let answer = answer?;
        match answer.outcome {
            // `Evicted` answers a repeat: the command has succeeded, but its response was too large to keep.
            Outcome::Success { .. } | Outcome::Evicted => Ok(KeyedOutcome::Applied(answer.index)),
            Outcome::ApplicationError { code, payload } => {
                let error = application_error(&self.converter, code, payload, deadline).await;
                Ok(KeyedOutcome::Refused(error.in_request(None, request)))
            }
            Outcome::Trapped { code } => Ok(KeyedOutcome::Refused(
                trap_error(code, Some(answer.index)).in_request(None, request),
            )),
            Outcome::TooLarge { bytes_max } => {
                let text = format!("a command has at most {bytes_max} bytes");
                Ok(KeyedOutcome::Refused(CliError::refused(Slug::NotApplied, text)))
            }
            // The cluster knows this idempotency key with a different fingerprint.
            Outcome::Conflict => {
                Err(CliError::refused(Slug::NotApplied, "another command was sent in its place"))
            }
            Outcome::Forbidden => {
                Err(CliError::refused(Slug::NotAllowed, "your identity may not send this"))
            }
            // This connection offers no revision of the protocol, so a full disk has this outcome too.
            Outcome::Overloaded { .. } => {
                Err(CliError::unreachable("the cluster is busy, or has no room"))
            }
            // The sender connects again, and retries.
            ref other => Err(match answer.transient_failure() {
                Some(failure) => failure.into(),
                None => CliError::unreachable(format!("the leader has answered {other:?}")),
            }),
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
