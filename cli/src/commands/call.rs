//! `quorate call`: sends a command to the module.

use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::client::call::{CallArgs, list_names, send};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::payload::by_name::CallKind;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Examples:
  quorate call
  quorate call set key=a value=1
  quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'
  quorate call @command.json -o json
  quorate call --hex 5300000001610000000131
  quorate call --session @my.session '{\"watch\":{\"key\":\"a\"}}'";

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

pub(crate) async fn run(args: &CallArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    if args.payload.is_empty() {
        return list_names(CallKind::Command, options, deadline).await;
    }
    let (index, response) = send(args, CallKind::Command, options, deadline).await?;
    let output = CommandOutput {
        outcome: "applied",
        commit_index: index.to_string(),
        response: response.json(),
        response_hex: response.hex(),
    };
    print_result(&output, |_| response.text(), options)
}
