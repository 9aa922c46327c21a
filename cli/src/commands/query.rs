//! `quorate query`: sends a query to the module.

use clap::Args;
use futures::future::join_all;
use quorate_admin_api::PayloadKind;
use quorate_client::StaleQueryError;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use crate::client::call::{CallArgs, list_names, route, send, to_bytes};
use crate::client::identity;
use crate::client::partitions::{check_place, on_cluster, print_partitions};
use crate::client::session::{attempt_timeout, call_error};
use crate::client::topology::discover_members;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::payload::UserPayload;
use crate::payload::by_name::CallKind;
use crate::payload::converter::PayloadConverter;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
In a service with partitions, a query goes to the partition of its key. A query without a key needs
--partition or --all-partitions.

Examples:
  quorate query
  quorate query get key=a
  quorate query null -o json
  quorate query '{\"get\":{\"key\":\"a\"}}' --stale -o json
  quorate query total --service bank --all-partitions";

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// Accept old data from any node; needs no leader and no session
    #[arg(long)]
    pub(crate) stale: bool,
    /// Ask each partition of the service; fails unless all of them answer
    #[arg(long)]
    all_partitions: bool,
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

pub(crate) async fn run(args: &QueryArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    if args.call.payload.is_empty() {
        return list_names(CallKind::Query, options, deadline).await;
    }
    if args.all_partitions {
        return ask_all(args, options, deadline).await;
    }
    let (cluster, payload) = route(&args.call.payload, CallKind::Query, options, deadline).await?;
    let (index, answer) = ask(args, payload, &cluster, deadline).await?;
    print_result(&QueryOutput::new(index, &answer), |_| answer.text(), options)?;
    if args.stale && options.output == Format::Text {
        eprintln!("as of log index {index}");
    }
    Ok(Exit::OK)
}

/// Prints nothing unless all partitions answer, so that a script cannot add up a part.
async fn ask_all(args: &QueryArgs, options: &GlobalArgs, deadline: Instant) -> Result {
    let clusters = options.clusters()?;
    if options.chosen_service()?.is_none_or(|it| it.partitions.len() != clusters.len()) {
        return Err(CliError::input("--all-partitions needs --service, and no --partition"));
    }
    let payload = UserPayload::read(&args.call.payload)?;
    let answers = clusters.iter().map(|cluster| ask(args, payload.clone(), cluster, deadline));
    // After a failure, the others still close their sessions.
    let answers = join_all(answers).await.into_iter().collect::<Result<Vec<_>>>()?;
    let outputs: Vec<_> = answers.iter().map(|(index, it)| QueryOutput::new(*index, it)).collect();
    let text = |partition: u32, _: &_| answers[partition as usize - 1].1.text();
    print_partitions(&outputs, text, options)
}

async fn ask(
    args: &QueryArgs,
    payload: Option<UserPayload>,
    cluster: &GlobalArgs,
    deadline: Instant,
) -> Result<(u64, UserPayload)> {
    if args.stale {
        return on_cluster(cluster, stale_query(&args.call, payload, cluster, deadline)).await;
    }
    send(&args.call, payload, CallKind::Query, cluster, deadline).await
}

/// Sends a query to any node. This needs no session and no leader.
async fn stale_query(
    args: &CallArgs,
    payload: Option<UserPayload>,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<(u64, UserPayload)> {
    crate::client::via::check_client_port()?;
    check_place(options, deadline).await?;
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
    Ok((index, answer))
}

impl<'a> QueryOutput<'a> {
    fn new(index: u64, answer: &'a UserPayload) -> Self {
        Self {
            applied_index: index.to_string(),
            response: answer.json(),
            response_hex: answer.hex(),
        }
    }
}
