//! `quorate call` and `quorate query`.

use quorate_client::StaleQueryError;
use quorate_node::admin::PayloadKind;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use crate::args::session::{CallArgs, QueryArgs};
use crate::args::{Format, GlobalArgs, PayloadArgs};
use crate::client::credentials::SessionCredentials;
use crate::client::identity;
use crate::client::session::{Session, attempt_timeout, call_error};
use crate::client::topology::{DiscoveredTopology, discover, discover_members};
use crate::error::{CliError, Slug};
use crate::payload::by_name::{self, CallKind, active_schema};
use crate::payload::{PayloadConverter, UserPayload};
use crate::terminal::output::{Exit, print_result};

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct CommandOutput<'a> {
    outcome: &'static str,
    commit_index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_hex: Option<String>,
}

#[derive(Serialize)]
#[serde(rename_all = "kebab-case")]
struct QueryOutput<'a> {
    applied_index: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    response: Option<&'a RawValue>,
    #[serde(skip_serializing_if = "Option::is_none")]
    response_hex: Option<String>,
}

pub(crate) async fn call(args: &CallArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    if args.payload.is_empty() {
        return list(CallKind::Command, options, deadline).await;
    }
    let (index, response) = run(args, CallKind::Command, options, deadline).await?;
    let output = CommandOutput {
        outcome: "applied",
        commit_index: index.to_string(),
        response: response.json(),
        response_hex: response.hex(),
    };
    print_result(&output, |_| response.text(), options)
}

pub(crate) async fn query(args: &QueryArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    if args.call.payload.is_empty() {
        return list(CallKind::Query, options, deadline).await;
    }
    if args.stale {
        return stale_query(&args.call, options, deadline).await;
    }
    let (index, answer) = run(&args.call, CallKind::Query, options, deadline).await?;
    print_answer(index, &answer, options)
}

async fn list(
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<Exit, Box<CliError>> {
    let topology = discover_members(options, deadline).await?;
    by_name::list(&active_schema(&topology, deadline).await?, kind, options)
}

/// Converts the payload of the arguments to bytes. The second result is true if the user did not give
/// bytes, and so gets the response as JSON.
async fn to_bytes(
    args: &PayloadArgs,
    payload: Option<UserPayload>,
    kind: CallKind,
    topology: &DiscoveredTopology,
    deadline: Instant,
) -> Result<(Vec<u8>, bool), Box<CliError>> {
    let payload = match payload {
        Some(payload) => payload,
        None => {
            let schema = active_schema(topology, deadline).await?;
            UserPayload::Json(by_name::to_json(&schema, kind, &args.arguments)?)
        }
    };
    let is_json = payload.json().is_some();
    let converter = PayloadConverter::new(topology);
    let bytes = converter.to_bytes(kind.payload_kind(), payload, deadline).await?;
    Ok((bytes, is_json))
}

/// Runs a command or query in a new session, or in that of the arguments. Returns the log index and the
/// answer.
async fn run(
    args: &CallArgs,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(u64, UserPayload), Box<CliError>> {
    let (session, payload, is_json) = open_session(args, kind, options, deadline).await?;
    session.run(kind, payload, is_json, deadline).await
}

/// Opens a session, or resumes that of the arguments. Also returns the payload as [`to_bytes`] does.
pub(super) async fn open_session(
    args: &CallArgs,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(Session, Vec<u8>, bool), Box<CliError>> {
    let credentials = SessionCredentials::read(args.session.as_deref())?;
    let payload = UserPayload::read(&args.payload)?;
    let topology = discover(options, deadline).await?;
    let (payload, is_json) = to_bytes(&args.payload, payload, kind, &topology, deadline).await?;
    let session = match credentials {
        Some(credentials) => Session::resume(options, &topology, deadline, credentials).await?,
        None => Session::open(options, &topology, deadline, |builder| builder).await?,
    };
    Ok((session, payload, is_json))
}

/// Sends a query to any node. This needs no session and no leader.
async fn stale_query(
    args: &CallArgs,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<Exit, Box<CliError>> {
    let payload = UserPayload::read(&args.payload)?;
    let topology = discover_members(options, deadline).await?;
    let converter = PayloadConverter::new(&topology);
    let (payload, is_json) =
        to_bytes(&args.payload, payload, CallKind::Query, &topology, deadline).await?;
    let query = identity::client(topology.all_endpoints(options.endpoints()))
        .attempt_timeout(attempt_timeout(deadline))
        .query_stale_bytes(payload);
    let unreachable = |text: String| CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text);
    let answer = match timeout_at(deadline, query).await {
        Ok(Ok(answer)) => answer,
        Ok(Err(StaleQueryError::Refused(error))) => {
            return Err(call_error(&converter, error, deadline).await);
        }
        Ok(Err(StaleQueryError::Settings(error))) => {
            return Err(CliError::input(error.to_string()));
        }
        Ok(Err(error)) => return Err(unreachable(error.to_string())),
        Err(_) => return Err(unreachable("no node answers in time".to_owned())),
    };
    let index = answer.applied_index.get();
    let answer =
        converter.to_user(is_json, PayloadKind::Answer, answer.answer, index, deadline).await;
    print_answer(index, &answer, options)?;
    if options.output == Format::Text {
        eprintln!("as of log index {index}");
    }
    Ok(Exit::OK)
}

fn print_answer(
    index: u64,
    answer: &UserPayload,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let output = QueryOutput {
        applied_index: index.to_string(),
        response: answer.json(),
        response_hex: answer.hex(),
    };
    print_result(&output, |_| answer.text(), options)
}
