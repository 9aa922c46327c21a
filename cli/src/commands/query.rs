//! `quorate query`: sends a query to the module.

use clap::Args;
use quorate_admin_api::PayloadKind;
use quorate_client::StaleQueryError;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::{Instant, timeout_at};

use crate::client::call::{CallArgs, list_names, send, to_bytes};
use crate::client::identity;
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
Examples:
  quorate query
  quorate query get key=a
  quorate query null -o json
  quorate query '{\"get\":{\"key\":\"a\"}}' --stale -o json";

#[derive(Debug, Args)]
pub(crate) struct QueryArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// Accept old data from any node; needs no leader and no session
    #[arg(long)]
    pub(crate) stale: bool,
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
    if args.stale {
        return stale_query(&args.call, options, deadline).await;
    }
    let (index, answer) = send(&args.call, CallKind::Query, options, deadline).await?;
    print_answer(index, &answer, options)
}

/// Sends a query to any node. This needs no session and no leader.
async fn stale_query(args: &CallArgs, options: &GlobalArgs, deadline: Instant) -> Result {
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

fn print_answer(index: u64, answer: &UserPayload, options: &GlobalArgs) -> Result {
    let output = QueryOutput {
        applied_index: index.to_string(),
        response: answer.json(),
        response_hex: answer.hex(),
    };
    print_result(&output, |_| answer.text(), options)
}
