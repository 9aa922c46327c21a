//! `quorate module logs`: log lines, panics and traps of modules, from every node.

use std::time::Duration;

use clap::Args;
use quorate_admin_api::ModuleLine;
use quorate_operator::module_log::{ClusterLog, LogSelection, NodeLine};
use serde::Serialize;

use crate::error::{Exit, Result};
use crate::options::{Format, GlobalArgs, parse_timeout};
use crate::terminal::log_line::format_line;
use crate::terminal::output::{print, print_json, short_hash};
use crate::terminal::progress::print_above_bar;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Each node keeps its newest lines in memory. All nodes run the same commands, so their lines repeat.

Examples:
  quorate module logs
  quorate module logs --follow --since 10m
  quorate module logs --search out-of-fuel
  quorate module logs --node 1 --module 3f2a09c1 -o json";

#[derive(Debug, Args)]
pub(crate) struct ModuleLogsArgs {
    /// Print new lines as they come, until Ctrl-C
    #[arg(short, long)]
    follow: bool,
    /// Only lines that are newer than this
    #[arg(long, value_name = "TIME", value_parser = parse_timeout)]
    since: Option<Duration>,
    /// Only this node; can be repeated
    #[arg(long, value_name = "ID")]
    node: Vec<u64>,
    /// Only this module, by version or first digits of the hash
    #[arg(long, value_name = "VERSION|HASH")]
    module: Option<String>,
    /// Only lines with this text, such as a request id, and the other lines of their commands
    #[arg(long, value_name = "TEXT")]
    search: Option<String>,
}

#[derive(Debug, Serialize)]
struct LineOutput<'a> {
    node: String,
    #[serde(flatten)]
    line: &'a ModuleLine,
}

pub(crate) async fn run(args: &ModuleLogsArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let deadline = cluster.deadline();
    let selection = LogSelection {
        age_max: args.since,
        nodes: &args.node,
        module: args.module.as_deref(),
        search: args.search.as_deref().map(str::trim),
    };
    let log = ClusterLog::open(&cluster, &selection, deadline).await?;
    if args.follow {
        return follow(&log, options).await;
    }
    let recent = log.recent(deadline).await;
    for line in &recent.lines {
        print_line(line, options)?;
    }
    if options.output == Format::Text {
        if recent.is_cut {
            print_above_bar(
                "only the newest lines of each level are shown; --search finds older ones",
            );
        } else if recent.lines.is_empty() && args.search.is_some() {
            print_above_bar(
                "no line in memory has exactly this text; the logs of the nodes go further back",
            );
        }
    }
    // A problem, such as a node that does not answer, fails the command only after the other lines were printed.
    match recent.problem {
        Some(problem) => Err(problem),
        None => Ok(Exit::OK),
    }
}

/// Prints new lines until Ctrl-C.
async fn follow(log: &ClusterLog, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    tokio::select! {
        error = log.follow(|line| print_line(line, options)) => Err(error),
        _ = signals.next() => Ok(Exit::OK),
    }
}

fn print_line(NodeLine { node, line }: &NodeLine, options: &GlobalArgs) -> Result<()> {
    match options.output {
        Format::Json => print_json(&LineOutput { node: node.to_string(), line }),
        Format::Text => {
            let module = short_hash(&line.module);
            print(&format!("{} node {node} {module} {}", line.time, format_line(line)))
        }
    }
}
