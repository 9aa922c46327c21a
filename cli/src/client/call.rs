//! Sends the command or query that the arguments of `call`, `query` or `stream` give.

use clap::Args;
use tokio::time::Instant;

use super::credentials::SessionCredentials;
use super::partitions::{any_schema, index_of, on_cluster, service_schema};
use super::session::Session;
use super::topology::{DiscoveredTopology, discover};
use crate::error::{CliError, Result};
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
    by_name::list(&service_schema(options, deadline).await?, kind, options)
}

/// Reads the payload as [`UserPayload::read`] does, and returns it with the cluster that its key leads to.
pub(crate) async fn route(
    args: &PayloadArgs,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(GlobalArgs, Option<UserPayload>)> {
    let (mut clusters, payload) = (options.clusters()?, UserPayload::read(args)?);
    if clusters.len() == 1 {
        return Ok((clusters.swap_remove(0), payload));
    }
    let schema = any_schema(&clusters, deadline).await?;
    let payload = match payload {
        Some(payload) => payload,
        None => UserPayload::Json(by_name::to_json(&schema, kind, &args.arguments)?),
    };
    let json = match &payload {
        UserPayload::Json(json) => json.get(),
        UserPayload::Bytes(bytes) => str::from_utf8(bytes).map_err(|_| {
            CliError::input("cannot choose a partition: the payload is not JSON")
                .hint("choose one with --partition N")
        })?,
    };
    let index = index_of(&schema, kind, json, clusters.len())?;
    Ok((clusters.swap_remove(index), Some(payload)))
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

/// Runs a command or query in a new session at one cluster, or in that of the arguments. Returns the log index and
/// the answer.
pub(crate) async fn send(
    args: &CallArgs,
    payload: Option<UserPayload>,
    kind: CallKind,
    cluster: &GlobalArgs,
    deadline: Instant,
) -> Result<(u64, UserPayload)> {
    on_cluster(cluster, async {
        let (session, payload, is_json) =
            open_session(args, payload, kind, cluster, deadline).await?;
        session.run(kind, payload, is_json, deadline).await
    })
    .await
}

/// Opens a session, or resumes that of the arguments. Also returns the payload as [`to_bytes`] does.
pub(crate) async fn open_session(
    args: &CallArgs,
    payload: Option<UserPayload>,
    kind: CallKind,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(Session, Vec<u8>, bool)> {
    let credentials = SessionCredentials::read(args.session.as_deref())?;
    let topology = discover(options, deadline).await?;
    let (payload, is_json) = to_bytes(&args.payload, payload, kind, &topology, deadline).await?;
    let session = match credentials {
        Some(credentials) => Session::resume(options, &topology, deadline, credentials).await?,
        None => Session::open(options, &topology, deadline, |builder| builder).await?,
    };
    Ok((session, payload, is_json))
}
