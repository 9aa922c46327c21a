//! Runs one command or query, which is a [`Call`].
//!
//! A call arrives as a request of its own (`single_call.rs`), or with others in a batch (`batch.rs`). Both forms are
//! parsed into the same value, so they have the same rights, limits and results.
//!
//! Commands go to the leader (`attempts.rs`), and queries run on this node (`queries.rs`).

use std::borrow::Cow;

use axum::http::{HeaderValue, StatusCode};
use quorate_client::sessionless::{Frame, NodeAnswer};
use quorate_core::module::{ModuleHash, PayloadKind};
use quorate_core::records::half_hash;
use quorate_core::user;
use quorate_protocol::v2::{
    ClientMessage, Consistency, Outcome, SequencePosition, SessionClaim, UserMessage,
};

use crate::api::{Api, StartedApi};
use crate::attempts::Attempts;
use crate::cluster::Cluster;
use crate::idempotency_key::IdempotencyKey;
use crate::outcomes::{answer_json, payload_for};
use crate::payloads::{RequestError, RequestJson};
use crate::place::NamedPlace;
use crate::problem::{Applied, EarlierSender, Problem};
use crate::queries::Query;
use crate::room::CallRoom;
use crate::sender::Sender;
use crate::sequences::Turn;
use crate::session_header::read_session;
use crate::trace::Trace;

/// A command or query as its sender has written it. Its parts are validated only after the sender's rights have been
/// checked.
pub(crate) struct Call<'a> {
    pub(crate) sender: &'a Sender,
    pub(crate) trace: &'a Trace,
    /// The name of the command or query, if the path has it. Otherwise the body has it.
    pub(crate) name: Option<Cow<'a, str>>,
    /// JSON, or empty.
    pub(crate) body: &'a [u8],
    /// The partition that the sender expects this cluster to be.
    pub(crate) place: NamedPlace,
    pub(crate) kind: CallKind<'a>,
}

pub(crate) enum CallKind<'a> {
    Command(CommandOptions<'a>),
    Query {
        /// The part of the path after `?`.
        params: Option<&'a str>,
    },
}

pub(crate) struct CommandOptions<'a> {
    /// The idempotency key that the client has chosen.
    pub(crate) key: Option<&'a str>,
    /// The request's header `Quorate-Session`.
    pub(crate) session: Option<&'a HeaderValue>,
    /// Makes a numbered command wait until the one before it has been sent (`sequences.rs`). `None` for other commands.
    /// Only a batch can have numbered commands.
    pub(crate) turn: Option<Turn>,
}

/// The result of a command or query.
pub(crate) struct Answer {
    /// The log entry of the command, or the last one that the query has seen.
    pub(crate) index: u64,
    pub(crate) json: String,
}

impl Call<'_> {
    pub(crate) async fn run(self, api: &Api, room: &mut CallRoom<'_>) -> Result<Answer, Problem> {
        let Self { sender, trace, name, body, place, kind } = self;
        let call = CallInput { sender, trace, name: name.as_deref(), body, place };
        match kind {
            CallKind::Command(options) => run_command(api, &call, options, room).await,
            CallKind::Query { params } => run_query(api, &call, params, room).await,
        }
    }
}

/// The parts of a [`Call`] that commands and queries share.
struct CallInput<'a> {
    sender: &'a Sender,
    trace: &'a Trace,
    name: Option<&'a str>,
    body: &'a [u8],
    place: NamedPlace,
}

/// Checks a command, sends it to the leader until it gets an answer, and converts the response to JSON.
async fn run_command(
    api: &Api,
    call: &CallInput<'_>,
    options: CommandOptions<'_>,
    room: &mut CallRoom<'_>,
) -> Result<Answer, Problem> {
    let CallInput { sender, trace, name, body, place } = *call;
    sender.require(|caller| caller.may_command)?;
    if let Some(user) = sender.user() {
        api.users.quotas.count_command(user)?;
    }
    let StartedApi { cluster, link, .. } = api.started()?;
    let request =
        RequestJson::read(PayloadKind::Command, name, body)?.sent_by(sender).sent_to(place);
    // Only a *numbered* command has a position: the id of its client's sequence of commands, and its number in it.
    let position = options.turn.as_ref().map(|turn| turn.position);
    let is_identified_by_number = position.is_some_and(|position| !position.has_key);
    let key = if is_identified_by_number {
        IdempotencyKey::NONE
    } else {
        IdempotencyKey::read_or_generate(options.key, &cluster.driver)?
            .with_stored_lifetime(api, sender)
            .await?
    };
    let envelope = CommandEnvelope {
        sender,
        key: &key,
        fingerprint: half_hash(request.json.as_bytes()),
        session: read_session(options.session)?,
        position,
    };

    let mut attempts = Attempts::new(link, sender, trace, place).in_turn(options.turn);
    // `correlation` is the id by which this node recognises the leader's answer to an attempt.
    let make_message = |correlation, module, payload| envelope.encode(correlation, module, payload);
    let result = match attempts.run(api, &request, room, make_message).await {
        Ok(answer) => read_leader_answer(api, cluster, sender, place, answer).await,
        // An attempt is *lost* if it was sent, but got no answer. The command may then have been applied.
        Err(RequestError::NotNow(reason)) if attempts.has_lost_one => Err(outcome_unknown(&reason)),
        Err(RequestError::NotNow(reason)) => Err(api.gave_up(&reason)),
        Err(RequestError::Refused(problem)) => {
            Err(problem.with_new_reason(cluster.has_new_module()))
        }
    };
    match result {
        Ok(response) => response_as_json(cluster, response).await,
        Err(problem) => Err(with_retry_details(problem, attempts.has_lost_one, &key)),
    }
}

/// Adds what a client needs to know before it repeats a failed command.
fn with_retry_details(
    mut problem: Problem,
    has_lost_attempt: bool,
    key: &IdempotencyKey,
) -> Problem {
    // The problem describes only the last attempt. An earlier one, which got no answer, may have been applied.
    if has_lost_attempt {
        problem = problem.after_earlier_attempts(EarlierSender::Node);
    }
    // The client needs the key to repeat the command, and this node may have generated it. The text is empty if only a
    // number identifies the command.
    if problem.is_outcome_unknown() && !key.text.is_empty() {
        problem = problem.key(&key.text);
    }
    problem
}

/// The parts of a command's message that are the same in all attempts.
struct CommandEnvelope<'a> {
    sender: &'a Sender,
    key: &'a IdempotencyKey,
    /// A hash of the command's JSON as it was written. The cluster itself compares the meaning of other spellings.
    fingerprint: [u8; 16],
    session: Option<SessionClaim>,
    position: Option<SequencePosition>,
}

impl CommandEnvelope<'_> {
    /// Returns the message of one attempt, whose `payload` was encoded for `module`.
    fn encode(&self, correlation: u64, module: ModuleHash, payload: Vec<u8>) -> Frame {
        let command = match self.sender {
            Sender::Client(_) => ClientMessage::KeyedCommand {
                correlation,
                key: self.key.hash,
                lifetime: self.key.lifetime,
                fingerprint: self.fingerprint,
                module: module.0,
                session: self.session,
                payload,
            }
            .encode()?,
            Sender::User(user) => UserMessage::Command {
                correlation,
                // Two users may choose the same key, so mix the id of the user into it.
                key: user::idempotency_key(self.key.hash, &user.id),
                lifetime: self.key.lifetime,
                fingerprint: self.fingerprint,
                module: module.0,
                user: user.json.to_string(),
                payload,
            }
            .encode()?,
            Sender::Visitor(_) => unreachable!("visitors have no right to send commands"),
        };
        match self.position {
            Some(position) => position.encode(&command),
            None => Ok(command),
        }
    }
}

/// The module's response to a successful command.
struct CommandResponse {
    /// The log entry of the command.
    index: u64,
    payload: Vec<u8>,
}

/// Turns the leader's answer to a command into the module's response, or into a problem. If a user has sent the
/// command, the size of the response counts against that user's quota.
async fn read_leader_answer(
    api: &Api,
    cluster: &Cluster,
    sender: &Sender,
    place: NamedPlace,
    answer: NodeAnswer,
) -> Result<CommandResponse, Problem> {
    // A command that has run just after a split has seen only a part of the data that its sender has meant.
    if let Err(problem) = place.check_answer(cluster, answer.index).await {
        return Err(problem.applied(Applied::Unknown));
    }
    if let Some(user) = sender.user()
        && let Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } =
            &answer.outcome
    {
        api.users.quotas.count_response(user, payload.len());
    }
    // True if the cluster has looked up the idempotency key, so that the outcome also holds for earlier attempts.
    let covers_all_attempts = answer.covers_all_attempts();
    let payload = payload_for(sender, cluster, answer.outcome).await;
    match payload.map_err(|problem| problem.in_entry(answer.index)) {
        Ok(payload) => Ok(CommandResponse { index: answer.index, payload }),
        Err(problem) if covers_all_attempts => Err(problem.covering_all_attempts()),
        Err(problem) => Err(problem),
    }
}

async fn response_as_json(cluster: &Cluster, response: CommandResponse) -> Result<Answer, Problem> {
    let CommandResponse { index, payload } = response;
    match cluster.decode(PayloadKind::Response, payload, Some(index)).await {
        Ok(json) => Ok(Answer { index, json }),
        Err(error) => {
            let title = "the response cannot be shown as JSON";
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Err(Problem::new(status, "no-json", title, error).applied(Applied::Yes))
        }
    }
}

fn outcome_unknown(reason: &str) -> Problem {
    let title = "the command may have been applied";
    let detail =
        format!("{reason}; send the command again with this Idempotency-Key to learn its outcome");
    Problem::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", title, detail)
}

async fn run_query(
    api: &Api,
    call: &CallInput<'_>,
    params: Option<&str>,
    room: &mut CallRoom<'_>,
) -> Result<Answer, Problem> {
    let CallInput { sender, trace, name, body, place } = *call;
    sender.require(|caller| caller.may_query)?;
    let cluster = &api.started()?.cluster;
    let request = RequestJson::read(PayloadKind::Query, name, body)?.sent_by(sender).sent_to(place);
    let consistency = read_consistency(params)?;
    // Limits the queries of one user that run at the same time.
    let _query_permit = match sender.user() {
        Some(user) => Some(api.users.quotas.turn_for_query(user).await),
        None => None,
    };
    let query = Query { sender, trace, request: &request, place, consistency };
    let NodeAnswer { index, outcome } = query.run(api, room).await?;
    // After a split, the answer may cover only a part of the data that the sender has meant.
    place.check_answer(cluster, index).await?;
    let json = answer_json(cluster, sender, index, outcome).await?;
    Ok(Answer { index, json })
}

fn read_consistency(params: Option<&str>) -> Result<Consistency, Problem> {
    match params {
        None | Some("" | "stale=false") => Ok(Consistency::Linearizable),
        Some("stale" | "stale=true") => Ok(Consistency::Stale),
        Some(other) => {
            Err(Problem::invalid(format!("`?{other}` is unknown; the only option is `?stale`")))
        }
    }
}
