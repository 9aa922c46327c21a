//! `quorate call`: sends a command to the module, or with `--lines` all commands of a file.

use std::path::{Path, PathBuf};

use clap::Args;
use quorate_operator::import::{CommandFile, ImportOptions, Imported, import};
use quorate_operator::{CallKind, Cluster, Partitions};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::call_args::{CallArgs, WrittenCall};
use crate::error::Result;
use crate::options::GlobalArgs;
use crate::payload::by_name;
use crate::terminal::output::print_result;
use crate::terminal::progress::ProgressBar;

pub(crate) const HELP: &str = "\
With --lines, the commands are applied in order, up to the first refusal, and --timeout is for each.
After an interruption or a correction, run it again, without --from-line: it applies no line twice.

In a service with partitions, each command is routed by its partition key. A command without one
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
    /// With --lines: accept a time early in 1970, which is usually a mistake: timestamps are in microseconds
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
    /// Replaces `response` if the response is not shown as JSON.
    #[serde(skip_serializing_if = "Option::is_none")]
    response_hex: Option<String>,
}

pub(crate) async fn run(args: &CommandArgs, options: &GlobalArgs) -> Result {
    let partitions = options.partitions()?;
    match &args.lines {
        Some(path) => import_lines(path, args, &partitions, options).await,
        None => send_command(&args.call, &partitions, options).await,
    }
}

/// Without a payload, lists the commands of the module instead.
async fn send_command(args: &CallArgs, partitions: &Partitions, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    if args.payload.is_empty() {
        let schema = partitions.schema(deadline).await?;
        return by_name::list(&schema, CallKind::Command, options);
    }
    let send = async |command: WrittenCall, cluster: &Cluster| {
        command.send(CallKind::Command, args.session.as_deref(), cluster, deadline).await
    };
    let reply = args.send_routed(CallKind::Command, partitions, deadline, send).await?;
    let output = CommandOutput {
        outcome: "applied",
        commit_index: reply.index.to_string(),
        response: reply.payload.json(),
        response_hex: reply.payload.hex(),
    };
    print_result(&output, |_| reply.payload.text(), options)
}

async fn import_lines(
    path: &Path,
    args: &CommandArgs,
    partitions: &Partitions,
    options: &GlobalArgs,
) -> Result {
    let file = CommandFile::open(path)?;
    let import_options = ImportOptions {
        from_line: args.from_line,
        allows_1970: args.allow_1970,
        // The journal records which lines were applied, so that a later run skips them. `None` keeps it in the user's
        // state directory.
        journal_directory: None,
    };
    let progress = ProgressBar::new(options);
    let imported = import(&file, &import_options, partitions, &progress).await?;
    print_result(&imported, |imported| import_summary(imported, args.from_line), options)
}

fn import_summary(imported: &Imported, from_line: Option<usize>) -> String {
    let Imported { applied, skipped } = imported;
    if *skipped == 0 {
        format!("applied {applied} commands")
    } else if from_line.is_some() {
        format!("applied {applied} commands, and skipped {skipped}")
    } else {
        format!("applied {applied} commands, and skipped {skipped} of an earlier run")
    }
}
