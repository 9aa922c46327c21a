//! Sends a command that its idempotency key identifies, for [`Idempotent`](crate::Idempotent) and the CLI.
//!
//! Such a command can be repeated like a query, so it travels like one, over the connection of the client's session.
//! The session finds the leader, and ends if the cluster is not the expected partition. But the command does not belong
//! to the session, so it keeps its identity when the session ends.
//!
//! This module is internal: its API may change in any release.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use quorate_layout::calls::DESCRIBE_QUERY;
use quorate_layout::codes::FROZEN;
use quorate_protocol::v2::{ClientMessage, KeyLifetime, Outcome, SessionClaim};
use quorate_protocol::{LogIndex, RequestId};
use serde_json::Value;
use tokio::time::{Instant, sleep_until};

use crate::client::deadline;
use crate::session::{QueryKind, SessionEvent, query_result};
use crate::{AppliedCommand, CallError, CallRejection, Client, NotAppliedReason, parent_span};

const KEY_BYTES_MAX: usize = 255;
/// The backoff doubles with each temporary refusal, between these limits.
const BACKOFF_MIN: Duration = Duration::from_millis(50);
const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// In place of a module's hash, this stands for whichever module is active.
const ACTIVE_MODULE: [u8; 32] = [0; 32];

#[derive(Debug)]
pub struct KeyedCommand {
    key: [u8; 16],
    fingerprint: [u8; 16],
    session: Option<SessionClaim>,
    pub(crate) payload: Vec<u8>,
    /// The copies that have left this process, minus those that a node has refused.
    open_copies: AtomicU32,
}

/// The answer to one attempt.
#[derive(Debug)]
pub(crate) struct KeyedAnswer {
    /// The number by which the node's log names the attempt.
    pub(crate) request_id: RequestId,
    /// 0 if the module has not run.
    pub(crate) index: LogIndex,
    pub(crate) outcome: Outcome,
}

/// The facts that a cluster tells about itself, as far as a command needs them.
struct ClusterFacts {
    module: [u8; 32],
    is_frozen: bool,
}

impl KeyedCommand {
    /// `written` is the command as its sender wrote it. The hashes are those of the HTTP API,
    /// so a command can be repeated through either.
    ///
    /// With `session`, the module sees that session as the sender. A repeat must then name the same one, because the
    /// response may say that the session has a lock.
    pub fn new(
        key: &str,
        written: &[u8],
        payload: Vec<u8>,
        session: Option<SessionClaim>,
    ) -> Result<Arc<Self>, CallError> {
        check_key(key).map_err(|reason| CallError::NotApplied { reason })?;
        let session_id = session.as_ref().map_or(&[][..], |claim| &claim.session.0);
        Ok(Arc::new(Self {
            key: half_hash(&[key.as_bytes()]),
            fingerprint: half_hash(&[session_id, written]),
            session,
            payload,
            open_copies: AtomicU32::new(0),
        }))
    }

    /// Repeats the command until it has an outcome, or until the call timeout of `client`.
    ///
    /// # Errors
    /// Unless the error [`is_verdict`], it does not tell whether the command has run, whatever its name says.
    pub async fn send(self: &Arc<Self>, client: &Client) -> Result<AppliedCommand, CallError> {
        let deadline = deadline(client.call_timeout);
        let timed = || client.with_call_timeout(deadline.saturating_duration_since(Instant::now()));
        loop {
            let module = known_module(&timed()).await?;
            if let Some(result) = self.send_to_module(&timed(), module).await.transpose() {
                return result;
            }
        }
    }

    /// Like [`Self::send`], for a payload that only `module` may read. Returns `None` if a different module is active.
    ///
    /// # Errors
    /// The same as [`Self::send`].
    pub async fn send_to_module(
        self: &Arc<Self>,
        client: &Client,
        module: [u8; 32],
    ) -> Result<Option<AppliedCommand>, CallError> {
        let deadline = deadline(client.call_timeout);
        let timed = || client.with_call_timeout(deadline.saturating_duration_since(Instant::now()));
        let mut backoff = BACKOFF_MIN;
        loop {
            let answer = self.attempt(&timed(), module).await?;
            if let Some(result) = self.result_of(answer) {
                return result.map(Some);
            }
            // The cluster also refuses a command that names a module which is no longer active.
            let facts = describe(&timed()).await?;
            if facts.is_frozen {
                return Err(frozen());
            }
            if facts.module == module {
                sleep_until(deadline.min(Instant::now() + backoff)).await;
                backoff = BACKOFF_MAX.min(2 * backoff);
            }
            if Instant::now() >= deadline {
                return Err(CallError::NotApplied { reason: NotAppliedReason::Deadline });
            }
            if facts.module != module {
                return Ok(None);
            }
        }
    }

    /// Returns true if a copy that this process has sent may have run, or may still do so.
    pub fn may_have_run(&self) -> bool {
        self.open_copies.load(Ordering::Relaxed) > 0
    }

    async fn attempt(
        self: &Arc<Self>,
        client: &Client,
        module: [u8; 32],
    ) -> Result<KeyedAnswer, CallError> {
        let command = Arc::clone(self);
        let event = |deadline, reply| SessionEvent::Query {
            kind: QueryKind::Keyed { command, module, reply },
            parent: parent_span::current(),
            deadline,
        };
        client.submit(event).await
    }

    /// Returns the message for one more copy.
    pub(crate) fn next_copy(&self, correlation: u64, module: [u8; 32]) -> ClientMessage {
        self.open_copies.fetch_add(1, Ordering::Relaxed);
        ClientMessage::KeyedCommand {
            correlation,
            key: self.key,
            lifetime: KeyLifetime::Hours,
            fingerprint: self.fingerprint,
            module,
            session: self.session,
            payload: self.payload.clone(),
        }
    }

    /// Notes a node's answer to one copy.
    pub(crate) fn copy_answered(&self, outcome: &Outcome) {
        if !outcome.is_final() && *outcome != Outcome::Unknown {
            let one_less = |copies: u32| copies.checked_sub(1);
            let _ = self.open_copies.try_update(Ordering::Relaxed, Ordering::Relaxed, one_less);
        }
    }

    /// Returns `None` if the command must be sent again.
    fn result_of(&self, answer: KeyedAnswer) -> Option<Result<AppliedCommand, CallError>> {
        let KeyedAnswer { request_id, index, outcome } = answer;
        let commit_index = Some(index).filter(|index| index.get() > 0);
        let rejected = |rejection| CallError::Rejected {
            request_id: Some(request_id),
            commit_index,
            rejection,
        };
        let result = match outcome {
            Outcome::Conflict => {
                // The index would be that of the first command.
                return Some(Err(CallError::Rejected {
                    request_id: Some(request_id),
                    commit_index: None,
                    rejection: CallRejection::KeyUsed,
                }));
            }
            Outcome::Evicted => return Some(Err(CallError::ResponseNotKept)),
            outcome => query_result(None, index, outcome, self.payload.len())?,
        };
        Some(match result {
            Ok(applied) => {
                Ok(AppliedCommand { request_id, commit_index: index, response: applied.answer })
            }
            Err(CallError::Rejected { rejection, .. }) => Err(rejected(rejection)),
            Err(error) => Err(error),
        })
    }
}

/// Fails unless the cluster keeps `key` for an hour, and the HTTP API takes it too.
pub fn check_key(key: &str) -> Result<(), NotAppliedReason> {
    let is_printable = key.bytes().all(|byte| byte == b' ' || byte.is_ascii_graphic());
    // HTTP drops the spaces and quotes around a key, so a repeat over HTTP would have a different one.
    let is_quoted = key.strip_prefix('"').is_some_and(|rest| rest.ends_with('"'));
    let is_wrapped = is_quoted || key.trim() != key;
    if key.is_empty() || key.len() > KEY_BYTES_MAX || !is_printable || is_wrapped {
        return Err(NotAppliedReason::InvalidKey);
    }
    // The cluster stores the responses of such keys elsewhere, where this client's repeat would not find them.
    let last_part = key.rsplit('-').next().unwrap_or_default();
    let is_random = last_part.len() == 32 && last_part.bytes().all(|byte| byte.is_ascii_hexdigit());
    if key.starts_with("quorate-") && is_random {
        return Err(NotAppliedReason::KeyOfHttpApi);
    }
    Ok(())
}

/// Returns true if `error` holds for all copies of a command, including those of other processes.
pub fn is_verdict(error: &CallError) -> bool {
    use NotAppliedReason::{InvalidKey, KeyOfHttpApi, TooLarge};
    match error {
        CallError::Rejected { rejection: CallRejection::Application { code, .. }, .. } => {
            *code != FROZEN
        }
        CallError::Rejected { .. } | CallError::ResponseNotKept => true,
        CallError::NotApplied { reason } => {
            matches!(reason, InvalidKey | KeyOfHttpApi | TooLarge { .. })
        }
        _ => false,
    }
}

/// Returns the error of a command that `error` has left without a verdict.
pub fn outcome_unknown(key: &str, error: &CallError) -> CallError {
    let reason = match error {
        CallError::NotApplied { reason } => reason.to_string(),
        CallError::Rejected { .. } => "the service is being split".to_owned(),
        error => error.to_string(),
    };
    CallError::KeyedOutcomeUnknown { idempotency_key: key.to_owned(), reason }
}

/// Returns the error with which a frozen cluster refuses the commands of a session.
fn frozen() -> CallError {
    let rejection = CallRejection::Application { code: FROZEN, payload: Vec::new() };
    CallError::Rejected { request_id: None, commit_index: None, rejection }
}

/// Returns the hash of the module that the leader has last named. Asks the leader if it has named none yet.
///
/// # Errors
/// If the leader does not answer.
pub async fn known_module(client: &Client) -> Result<[u8; 32], CallError> {
    let known = *client.task.module.borrow();
    match known {
        Some(module) => Ok(module),
        None => Ok(describe(client).await?.module),
    }
}

/// Asks the leader, and remembers the module for later commands.
async fn describe(client: &Client) -> Result<ClusterFacts, CallError> {
    use NotAppliedReason::{Forbidden, TooLarge};
    let description: Value = match client.query_stale_bytes(DESCRIBE_QUERY.to_vec()).await {
        Ok(described) => serde_json::from_slice(&described.answer).unwrap_or_default(),
        // A client may have the right to send commands, but not queries.
        Err(CallError::NotApplied { reason: Forbidden | TooLarge { .. } }) => Value::Null,
        Err(CallError::Rejected { .. }) => Value::Null,
        Err(error) => return Err(error),
    };
    let module = serde_json::from_value(description["module"].clone()).unwrap_or(ACTIVE_MODULE);
    client.task.module.send_replace(Some(module));
    Ok(ClusterFacts { module, is_frozen: description["frozen"] == true })
}

/// Returns the first half of the BLAKE3 hash of all parts.
fn half_hash(parts: &[&[u8]]) -> [u8; 16] {
    let mut hasher = blake3::Hasher::new();
    for part in parts {
        hasher.update(part);
    }
    *hasher.finalize().as_bytes().first_chunk().expect("the hash has 32 bytes")
}
