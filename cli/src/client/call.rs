//! Sends the command or query that the arguments of `call`, `query` or `stream` give.

use clap::Args;
use tokio::time::Instant;

use super::credentials::SessionCredentials;
use super::session::Session;
use super::topology::{DiscoveredTopology, discover, discover_members};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::payload::by_name::{self, CallKind, active_schema};
use crate::payload::converter::PayloadConverter;
use crate::payload::{PayloadArgs, UserPayload};

#[derive(Debug, Args)]
pub(crate) struct CallArgs {
    #[command(flatten)]
    pub(crate) payload: PayloadArgs,
    /// Use an existing session, and keep it open. Other users can see an argument with `ps`, so
    /// prefer the variable or a file
    // Without a value parser: clap would print an invalid value, and with it the secret.
    #[arg(long, env = "QUORATE_SESSION", hide_env_values = true, value_name = "ID:SECRET|@FILE")]
    pub(crate) session: Option<String>,
}

pub(crate) async fn list_names(kind: CallKind, options: &GlobalArgs, deadline: Instant) -> Result {
    let topology = discover_members(options, deadline).await?;
    by_name::list(&active_schema(&topology, deadline).await?, kind, options)
}

/// Converts the payload of the arguments to bytes. The second result is true if the user did not give
/// bytes, and so gets the response as JSON.
pub(crate) async fn to_bytes(
    args: &PayloadArgs,
    payload: Option<UserPayload>,
    kind: CallKind,
    topology: &DiscoveredTopology,
    deadline: Instant,
) -> Result<(Vec<u8>, bool)> {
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
pub(crate) async fn send(
    args: &CallArgs,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(u64, UserPayload)> {
    let (session, payload, is_json) = open_session(args, kind, options, deadline).await?;
    session.run(kind, payload, is_json, deadline).await
}

/// Opens a session, or resumes that of the arguments. Also returns the payload as [`to_bytes`] does.
pub(crate) async fn open_session(
    args: &CallArgs,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(Session, Vec<u8>, bool)> {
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
