//! `quorate module logs`: log lines, panics and traps of modules, from every node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::Args;
use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use hyper::StatusCode;
use quorate_admin_api::ModuleLine;
use quorate_protocol::v2::Member;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::lookup::find_module;
use crate::client::admin_api::{AdminClient, LogFilter};
use crate::client::http::RequestError;
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs, parse_timeout};
use crate::terminal::log_line::format_line;
use crate::terminal::output::{print, print_json, short_hash};
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Each node keeps its newest lines in memory. All nodes run the same commands, so their lines repeat.

Examples:
  quorate module logs
  quorate module logs --follow --since 10m
  quorate module logs --node 1 --module 3f2a09c1 -o json";

/// With `--follow`: time for which a node waits for another line before it answers.
const LONG_POLL: Duration = Duration::from_secs(20);
/// Pause before a node that did not answer is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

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
}

#[derive(Debug, Serialize)]
struct LineOutput<'a> {
    node: String,
    #[serde(flatten)]
    line: &'a ModuleLine,
}

pub(crate) async fn run(args: &ModuleLogsArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let mut filter = LogFilter { since_us: args.since.map_or(0, time_before_now), module: None };
    if let Some(module) = &args.module {
        let overview = topology.request(deadline, async |admin| admin.modules().await).await?;
        filter.module = Some(find_module(&overview, module)?);
    }
    let members = topology.topology.members.iter();
    let members: Vec<&Member> = members
        .filter(|member| args.node.is_empty() || args.node.contains(&member.node.0))
        .collect();
    if members.is_empty() {
        return Err(CliError::input("the cluster has no node with this id"));
    }
    if args.follow {
        return follow(&members, &filter, options).await;
    }
    let requests = members.iter().map(async |member| {
        AdminClient::new(&member.admin, deadline).module_log(&filter, 0, Duration::ZERO).await
    });
    let answers = join_all(requests).await;
    let mut lines = Vec::new();
    let mut silent = Vec::new();
    for (member, answer) in members.iter().zip(answers) {
        match answer {
            Ok(answer) => lines.extend(answer.lines.into_iter().map(|line| (answer.node, line))),
            Err(error) => silent.push(format!("node {}: {error}", member.node)),
        }
    }
    lines.sort_by(|(a, left), (b, right)| {
        (&left.time, a, left.number).cmp(&(&right.time, b, right.number))
    });
    for (node, line) in &lines {
        print_line(*node, line, options)?;
    }
    if silent.is_empty() {
        return Ok(Exit::OK);
    }
    let text = format!("some nodes do not answer\n  {}", silent.join("\n  "));
    Err(CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text))
}

/// Prints new lines until Ctrl-C. Asks a node again if it does not answer.
async fn follow(members: &[&Member], filter: &LogFilter, options: &GlobalArgs) -> Result {
    let mut signals = Signals::new()?;
    let ask = async |member: &Member, after: u64, pause: Duration| {
        sleep(pause).await;
        let deadline = Instant::now() + 2 * LONG_POLL;
        AdminClient::new(&member.admin, deadline).module_log(filter, after, LONG_POLL).await
    };
    let request = |position: usize, after: u64, pause: Duration| {
        let member = members[position];
        async move { (position, after, ask(member, after, pause).await) }
    };
    let mut requests: FuturesUnordered<_> =
        (0..members.len()).map(|position| request(position, 0, Duration::ZERO)).collect();
    loop {
        let (position, after, answer) = tokio::select! {
            Some(answered) = requests.next() => answered,
            _ = signals.next() => return Ok(Exit::OK),
        };
        requests.push(match answer {
            Ok(answer) => {
                for line in &answer.lines {
                    print_line(answer.node, line, options)?;
                }
                request(position, answer.next, Duration::ZERO)
            }
            // The node may restart, and then numbers its lines from 1 again.
            Err(RequestError::NotSent(_)) => request(position, 0, RETRY_PAUSE),
            Err(RequestError::Refused(StatusCode::FORBIDDEN, error)) => return Err(error.into()),
            Err(_) => request(position, after, RETRY_PAUSE),
        });
    }
}

/// Returns microseconds since the Unix epoch.
fn time_before_now(duration: Duration) -> u64 {
    let time = SystemTime::now().checked_sub(duration);
    let time = time.and_then(|time| time.duration_since(UNIX_EPOCH).ok());
    time.map_or(0, |time| u64::try_from(time.as_micros()).unwrap_or(u64::MAX))
}

fn print_line(node: u64, line: &ModuleLine, options: &GlobalArgs) -> Result<()> {
    match options.output {
        Format::Json => print_json(&LineOutput { node: node.to_string(), line }),
        Format::Text => {
            let (time, module) = (&line.time, short_hash(&line.module));
            print(&format!("{time} node {node} {module} {}", format_line(line)))
        }
    }
}
