//! `quorate call`: sends a command to the module.

#[path = "../../operator/src/import/file.rs"]
mod file;
#[path = "../../operator/src/import/journal.rs"]
mod journal;
#[path = "../../operator/src/import.rs"]
pub(crate) mod lines;
#[path = "../../operator/src/import/mistakes.rs"]
mod mistakes;

use std::path::PathBuf;

use clap::Args;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use self::lines::{ImportOutput, Lines};
use crate::client::call::{CallArgs, list_names, route, send};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::payload::by_name::CallKind;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
With --lines, the commands are applied in order, up to the first refusal, and --timeout is for each.
After an interruption or a correction, run it again, without --from-line: it applies no line twice
(docs/run/data.md).

In a service with partitions, each command goes to the partition of its key. A command without a key
needs --partition.

Examples:
  quorate call
  quorate call set key=a value=1
  quorate call '{\"set\":{\"key\":\"a\",\"value\":\"1\"}}'
  quorate call @command.json -o json
  quorate call --lines commands.jsonl
  quorate call --hex 5300000001610000000131
  quorate call --session @my.session '{\"watch\":{\"key\":\"a\"}}'";

#[derive(Debug, Args)]
pub(crate) struct CommandArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// File with a command as JSON in each line; - reads standard input
    #[arg(long, value_name = "FILE", conflicts_with_all = ["arguments", "hex", "file", "session"])]
    lines: Option<PathBuf>,
    /// With --lines: send all commands from this line on, whatever earlier runs have sent
    #[arg(long, value_name = "N", requires = "lines", conflicts_with_all = ["arguments", "hex", "file"])]
    from_line: Option<usize>,
    /// With --lines: send a time that looks like seconds or milliseconds, and so is early in 1970
    #[arg(long, requires = "lines", conflicts_with_all = ["arguments", "hex", "file"])]
    allow_1970: bool,
}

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

pub(crate) async fn run(args: &CommandArgs, options: &GlobalArgs) -> Result {
    if let Some(path) = &args.lines {
        let lines = Lines::read(path, args.allow_1970)?;
        let output = Box::pin(lines.import(args.from_line, None, options)).await?;
        let text =
            |&ImportOutput { applied, skipped }: &ImportOutput| match (skipped, args.from_line) {
                (0, _) => format!("applied {applied} commands"),
                (_, Some(_)) => format!("applied {applied} commands, and skipped {skipped}"),
                (_, None) => {
                    format!("applied {applied} commands, and skipped {skipped} of an earlier run")
                }
            };
        return print_result(&output, text, options);
    }
    let args = &args.call;
    let deadline = Instant::now() + options.timeout;
    if args.payload.is_empty() {
        return list_names(CallKind::Command, options, deadline).await;
    }
    let (cluster, payload) = route(&args.payload, CallKind::Command, options, deadline).await?;
    let (index, response) = send(args, payload, CallKind::Command, &cluster, deadline).await?;
    let output = CommandOutput {
        outcome: "applied",
        commit_index: index.to_string(),
        response: response.json(),
        response_hex: response.hex(),
    };
    print_result(&output, |_| response.text(), options)
}
