//! `/v1/call` and `/v1/query`: commands and queries.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::{HeaderMap, HeaderName, HeaderValue, StatusCode, header};
use axum::response::Response;
use quorate_core::module::{ModuleHash, Trap};
use quorate_core::records::half_hash;
use quorate_core::state::StateView;
use quorate_core::user;
use quorate_engine::PayloadKind;
use quorate_protocol::v2::{
    ClientMessage, Consistency, KeyLifetime, Outcome, SessionClaim, UserMessage,
};
use quorate_protocol::{SessionId, SessionSecret};
use quorate_runtime::drive::Driver;

use crate::api::{Api, StartedApi};
use crate::attempts::Attempts;
use crate::cluster::Cluster;
use crate::batch::Reserved;
use crate::link::LeaderAnswer;
use crate::payloads::{RequestError, RequestJson};
use crate::problem::{Applied, EarlierSender, Problem};
use crate::routes::ApiRequest;
use crate::sender::Sender;
use crate::sequences::{self, Turn};

/// Time in which the leader must answer.
pub(crate) const ANSWER_TIME_MAX: Duration = Duration::from_secs(30);
pub(crate) const KEY_HEADER: &str = "idempotency-key";
const KEY_BYTES_MAX: usize = 255;
/// Beginning of the keys that a node makes for commands without one.
const MADE_KEY_PREFIX: &str = "quorate-";
pub(crate) const SESSION_HEADER: &str = "quorate-session";
const INDEX_HEADER: HeaderName = HeaderName::from_static("quorate-index");
const MODULE_HEADER: HeaderName = HeaderName::from_static("quorate-module");

/// The result of a command or query.
pub(crate) struct Answer {
    /// The log entry of the command, or the last one that the query has seen.
    pub(crate) index: u64,
    pub(crate) json: String,
}

/// Runs a command. Only a numbered one has a turn.
pub(crate) async fn call(
    api: &Api,
    request: &ApiRequest<'_>,
    turn: Option<Turn>,
) -> Result<Answer, Problem> {
    let ApiRequest { sender, name, headers, body, .. } = *request;
    sender.require(|caller| caller.may_command)?;
    if let Some(user) = sender.user() {
        api.users.quotas.count_command(user)?;
    }
    let StartedApi { cluster, link, .. } = api.started()?;
    let request = RequestJson::read(PayloadKind::Command, name, body)?.of(sender);
    let position = turn.as_ref().map(|turn| turn.position);
    if position.is_some() && !api.has_sequences() {
        return Err(unavailable("numbered commands need a newer release on some nodes"));
    }
    let IdempotencyKey { text: key_text, hash: key, lifetime } = match position {
        Some(position) if !position.has_key => IdempotencyKey::NONE,
        _ => IdempotencyKey::read(headers, &cluster.driver)?,
    };
    let session = read_session(headers)?;
    let fingerprint = half_hash(request.json.as_bytes());
    let command = |correlation, ModuleHash(module), payload| match sender {
        Sender::Client(_) => ClientMessage::KeyedCommand {
            correlation,
            key,
            lifetime,
            fingerprint,
            module,
            session,
            payload,
        }
        .encode(),
        Sender::User(user) => {
            let (key, user) = (user::idempotency_key(key, &user.id), user.json.to_string());
            UserMessage::Command { correlation, key, lifetime, fingerprint, module, user, payload }
                .encode()
        }
        Sender::Visitor(_) => unreachable!("visitors have no right to send commands"),
    };
    let make_message = |correlation, module, payload| {
        let frame = command(correlation, module, payload)?;
        match position {
            Some(position) => position.encode(&frame),
            None => Ok(frame),
        }
    };
    let mut attempts = Attempts::new(link, sender).in_turn(turn);
    let result = match attempts.run(api, &request, make_message).await {
        Ok(answer) => {
            if let Some(user) = sender.user()
                && let Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } =
                    &answer.outcome
            {
                api.users.quotas.count_response(user, payload.len());
            }
            let covers_all_attempts = answer.covers_all_attempts();
            match success_for(sender, cluster, answer.outcome).await {
                Ok(payload) => Ok((answer.index, payload)),
                Err(problem) if covers_all_attempts => Err(problem.covering_all_attempts()),
                Err(problem) => Err(problem),
            }
        }
        Err(RequestError::Refused(problem)) => Err(problem),
        Err(RequestError::NotNow(reason)) if attempts.is_one_lost => {
            let title = "the command may have been applied";
            let detail = format!(
                "{reason}; send the command again with this Idempotency-Key to learn its outcome"
            );
            Err(Problem::new(StatusCode::GATEWAY_TIMEOUT, "outcome-unknown", title, detail))
        }
        Err(RequestError::NotNow(reason)) => Err(api.gave_up(&reason)),
    };
    let (index, payload) = result.map_err(|mut problem| {
        if attempts.is_one_lost {
            problem = problem.after_earlier_attempts(EarlierSender::Node);
        }
        let needs_key = problem.is_outcome_unknown() && !key_text.is_empty();
        if needs_key { problem.key(&key_text) } else { problem }
    })?;
    match cluster.decode(PayloadKind::Response, payload, Some(index)).await {
        Ok(json) => Ok(Answer { index, json }),
        Err(error) => {
            let title = "the response cannot be shown as JSON";
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Err(Problem::new(status, "no-json", title, error).applied(Applied::Yes))
        }
    }
}

/// Runs a query. With `?stale` this node answers, from the data that it has.
pub(crate) async fn query(api: &Api, request: &ApiRequest<'_>) -> Result<Answer, Problem> {
    let ApiRequest { sender, name, params, body, .. } = *request;
    sender.require(|caller| caller.may_query)?;
    let StartedApi { cluster, link, .. } = api.started()?;
    let request = RequestJson::read(PayloadKind::Query, name, body)?.of(sender);
    let is_stale = match params {
        None | Some("" | "stale=false") => false,
        Some("stale" | "stale=true") => true,
        Some(other) => {
            return Err(Problem::invalid(format!("`?{other}` is unknown; there is `?stale`")));
        }
    };
    let _turn = match sender.user() {
        Some(user) => Some(api.users.quotas.turn_for_query(user).await),
        None => None,
    };
    let to_problem = |error| match error {
        RequestError::Refused(problem) => problem,
        RequestError::NotNow(reason) => api.gave_up(&reason),
    };
    let LeaderAnswer { index, outcome } = if let Sender::Visitor(visitors) = sender {
        Box::pin(visitors.query(api, &request, is_stale)).await.map_err(to_problem)?
    } else if is_stale {
        let (_, payload) = cluster.encode(&request).await.map_err(to_problem)?;
        Box::pin(stale_answer(api.started()?, sender, payload)).await
    } else {
        let consistency = Consistency::Linearizable;
        let make_message = |correlation, _, payload| match sender {
            Sender::Client(_) => {
                ClientMessage::Query { correlation, consistency, payload }.encode()
            }
            Sender::User(user) => {
                UserMessage::Query { correlation, user: user.json.to_string(), payload }.encode()
            }
            Sender::Visitor(_) => unreachable!("this node runs the queries of visitors"),
        };
        Attempts::new(link, sender).run(api, &request, make_message).await.map_err(to_problem)?
    };
    Ok(Answer { index, json: answer_json(cluster, sender, index, outcome).await? })
}

/// Returns the JSON of the answer to a query over the data at `index`.
pub(crate) async fn answer_json(
    cluster: &Cluster,
    sender: &Sender,
    index: u64,
    outcome: Outcome,
) -> Result<String, Problem> {
    let _converting = match sender.visitors() {
        Some(visitors) => Some(visitors.conversions.acquire().await),
        None => None,
    };
    let payload = success_for(sender, cluster, outcome).await?;
    cluster.decode(PayloadKind::Answer, payload, Some(index)).await.map_err(|error| {
        let title = "the answer cannot be shown as JSON";
        Problem::new(StatusCode::INTERNAL_SERVER_ERROR, "no-json", title, error)
    })
}

async fn stale_answer(api: &StartedApi, sender: &Sender, payload: Vec<u8>) -> LeaderAnswer {
    let cluster = &api.cluster;
    let thread = Arc::clone(&api.stale_queries).acquire_owned().await;
    let view = cluster.state.view();
    let index = view.applied_index();
    let view: Arc<dyn StateView> = view;
    let (queries, asker) = (cluster.queries.clone(), sender.asker());
    let run = move || {
        let _thread = thread;
        queries.over(&view, index, 0).answer(None, &asker, &payload)
    };
    LeaderAnswer { index, outcome: cluster.driver.blocking(run).await }
}

pub(crate) fn too_large(detail: String) -> Problem {
    let title = "the command or query is too large";
    Problem::new(StatusCode::PAYLOAD_TOO_LARGE, "too-large", title, detail)
}

pub(crate) fn unavailable(reason: &str) -> Problem {
    let status = StatusCode::SERVICE_UNAVAILABLE;
    Problem::new(status, "unavailable", "the cluster cannot do this now", reason)
}

pub(crate) fn closed_to_users() -> Problem {
    Problem::forbidden("the module is not open to users")
}

/// Like [`success`], for an outcome that may be that of a user.
async fn success_for(
    sender: &Sender,
    cluster: &Cluster,
    outcome: Outcome,
) -> Result<Vec<u8>, Problem> {
    if sender.user().is_some() && outcome == (Outcome::Trapped { code: Trap::NoSuchExport as u8 }) {
        return Err(closed_to_users());
    }
    success(cluster, outcome).await
}

/// Returns the payload of a successful outcome.
pub(crate) async fn success(cluster: &Cluster, outcome: Outcome) -> Result<Vec<u8>, Problem> {
    Err(match outcome {
        Outcome::Success { payload } => return Ok(payload),
        Outcome::ApplicationError { code, payload } => {
            let text = String::from_utf8_lossy(&payload).into_owned();
            let json = Box::pin(cluster.decode(PayloadKind::ApplicationError, payload, None)).await;
            // The errors of Rust modules are texts.
            let detail = json.ok().map(|json| serde_json::from_str(&json).unwrap_or(json));
            let detail = detail.as_ref().unwrap_or(&text);
            let problem = if code == user::FORBIDDEN {
                Problem::forbidden(detail)
            } else {
                let title = "the module refused this";
                Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "application-error", title, detail)
            };
            problem.module_error(code, &text)
        }
        Outcome::Trapped { code } => {
            let trap = Trap::from_code(code).map_or("unknown", Trap::slug);
            let detail = format!("{trap}; `quorate module logs` shows details");
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            Problem::new(status, "module-trapped", "the module failed", detail)
        }
        Outcome::Conflict => {
            let title = "the Idempotency-Key belongs to another command";
            let detail = "use a new key for each command";
            Problem::new(StatusCode::UNPROCESSABLE_ENTITY, "key-used", title, detail)
        }
        Outcome::Evicted => {
            let title = "the command was applied before";
            let detail = "its response was too large to be kept";
            Problem::new(StatusCode::GONE, "response-not-kept", title, detail).applied(Applied::Yes)
        }
        Outcome::TooLarge { bytes_max } => {
            too_large(format!("at most {bytes_max} bytes are allowed"))
        }
        Outcome::OutOfOrder { .. } => sequences::out_of_order(),
        Outcome::Forgotten => sequences::forgotten(),
        Outcome::NoSession => session_ended("it has expired or was closed, or the secret is wrong"),
        Outcome::Forbidden => not_allowed("the client has no right to do this"),
        Outcome::NoModule => unavailable("the cluster has no module yet"),
        Outcome::Overloaded { .. } => unavailable("the node is busy"),
        Outcome::TooManyKeys { .. } => {
            unavailable("the cluster has no room for more idempotency keys")
        }
        Outcome::DiskFull { .. } => {
            let (status, title) = (StatusCode::SERVICE_UNAVAILABLE, "the disks are nearly full");
            let detail = "the cluster takes no command that needs more space; `quorate cluster status` \
                          names the nodes";
            Problem::new(status, "disk-full", title, detail)
        }
        other => {
            let status = StatusCode::INTERNAL_SERVER_ERROR;
            let title = "the cluster gave an unexpected answer";
            Problem::new(status, "fault", title, format!("{other:?}")).applied(Applied::Unknown)
        }
    })
}

pub(crate) fn not_allowed(detail: &str) -> Problem {
    let title = "the client may not do this";
    Problem::new(StatusCode::FORBIDDEN, "not-allowed", title, detail)
}

pub(crate) fn session_ended(detail: &str) -> Problem {
    Problem::new(StatusCode::NOT_FOUND, "session-ended", "there is no such session", detail)
}

/// The body of a response. Its request counts as running until the reader has taken it.
struct UnsentJson {
    json: String,
    _reserved: Reserved,
}

impl AsRef<[u8]> for UnsentJson {
    fn as_ref(&self) -> &[u8] {
        self.json.as_bytes()
    }
}

/// Returns the module's JSON as the response.
pub(crate) fn response(cluster: &Cluster, answer: Answer, reserved: Reserved) -> Response {
    let Answer { index, mut json } = answer;
    json.push('\n');
    let body = Bytes::from_owner(UnsentJson { json, _reserved: reserved });
    let mut response = Response::new(Body::from(body));
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    headers.insert(INDEX_HEADER, index.into());
    let module = cluster.module().and_then(|module| HeaderValue::try_from(module).ok());
    if let Some(module) = module {
        headers.insert(MODULE_HEADER, module);
    }
    response
}

struct IdempotencyKey {
    /// The value of the header.
    text: String,
    hash: [u8; 16],
    lifetime: KeyLifetime,
}

impl IdempotencyKey {
    /// For a command that has a number instead.
    const NONE: Self = Self { text: String::new(), hash: [0; 16], lifetime: KeyLifetime::Minutes };

    /// Reads the key of a command. Makes one if the client has sent none, so that this node can repeat
    /// the command.
    fn read(headers: &HeaderMap, driver: &Driver) -> Result<Self, Problem> {
        let Some(header) = headers.get(KEY_HEADER) else {
            let text = format!("{MADE_KEY_PREFIX}{}", hex::encode(driver.random::<16>()));
            return Self::parse(&text);
        };
        Self::parse(header.to_str().unwrap_or_default())
    }

    fn parse(text: &str) -> Result<Self, Problem> {
        // The IETF's draft of the header puts the key in quotes.
        let key = text.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(text);
        if key.is_empty() || key.len() > KEY_BYTES_MAX {
            let detail =
                format!("Idempotency-Key is not a string of 1 to {KEY_BYTES_MAX} characters");
            return Err(Problem::invalid(detail));
        }
        // The client repeats a command with the key that this or another node has made.
        let is_made = key.starts_with(MADE_KEY_PREFIX);
        let lifetime = if is_made { KeyLifetime::Minutes } else { KeyLifetime::Hours };
        Ok(Self { text: text.to_owned(), hash: half_hash(key.as_bytes()), lifetime })
    }
}

/// Reads the header `Quorate-Session: ID:SECRET`.
pub(crate) fn read_session(headers: &HeaderMap) -> Result<Option<SessionClaim>, Problem> {
    let Some(header) = headers.get(SESSION_HEADER) else { return Ok(None) };
    let claim = header.to_str().ok().and_then(|text| {
        let (session, secret) = text.split_once(':')?;
        parse_claim(session, secret)
    });
    claim.map(Some).ok_or_else(|| Problem::invalid("Quorate-Session is not ID:SECRET"))
}

pub(crate) fn parse_claim(session: &str, secret: &str) -> Option<SessionClaim> {
    let session: SessionId = session.parse().ok()?;
    Some(SessionClaim {
        session,
        secret: SessionSecret(hex::decode(secret).ok()?.try_into().ok()?),
    })
}
