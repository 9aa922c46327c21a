//! `quorate module pause` and `quorate module resume`.

use clap::Args;
use quorate_admin_api::{PauseChange, PauseList};
use quorate_operator::UnconfirmedPolicy;
use quorate_operator::escape::one_line;

use crate::error::Result;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const PAUSE_HELP: &str = "\
Calls of a paused command or query are refused. Paused timers are kept, and fire after the resume.
A pause outlasts restarts and deployments, and `quorate cluster status` shows it.

In a service with partitions, this needs --partition.

Examples:
  quorate module pause checkout
  quorate module pause reminders --kind timer";

pub(crate) const RESUME_HELP: &str = "\
Examples:
  quorate module resume checkout";

#[derive(Debug, Args)]
pub(crate) struct FunctionArgs {
    /// Name of a command, a query, a kind of timer, or a schedule
    name: String,
    /// Needed only if several functions have this name
    #[arg(long, value_parser = ["command", "query", "timer"])]
    kind: Option<String>,
}

pub(crate) async fn pause(args: &FunctionArgs, options: &GlobalArgs) -> Result {
    send(&PauseChange { name: args.name.clone(), kind: args.kind.clone(), paused: true }, options)
        .await
}

pub(crate) async fn resume(args: &FunctionArgs, options: &GlobalArgs) -> Result {
    send(&PauseChange { name: args.name.clone(), kind: args.kind.clone(), paused: false }, options)
        .await
}

async fn send(change: &PauseChange, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let unconfirmed =
        UnconfirmedPolicy::RetryThenUnknown("`quorate cluster status` shows what is paused");
    let list =
        cluster.ask_leader(unconfirmed, async |node| node.change_pause(change).await).await?;
    print_result(&list, |list| format_pauses(change, list), options)
}

fn format_pauses(change: &PauseChange, list: &PauseList) -> String {
    let mut lines = Vec::new();
    if !change.paused {
        lines.push(one_line(&format!("{} runs, as of entry {}", change.name, list.index)));
    }
    lines.extend(list.paused.iter().map(|pause| one_line(&pause.to_string())));
    lines.join("\n")
}
