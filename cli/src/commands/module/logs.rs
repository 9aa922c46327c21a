//! `quorate module logs`: log lines, panics and traps of modules, from every node.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;
use quorate_node::admin::{ModuleLine, ModuleLines, ModuleOverview};
use quorate_protocol::v2::Member;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::list::{OVERVIEW_PATH, find_module, short_hash};
use crate::args::module::ModuleLogsArgs;
use crate::args::{Format, GlobalArgs};
use crate::client::http::{self, RequestError};
use crate::client::topology::discover;
use crate::error::{CliError, Slug};
use crate::terminal::output::{Exit, one_line, print, print_json};
use crate::terminal::signals::Signals;

/// With `--follow`: time for which a node waits for another line before it answers.
const LONG_POLL: Duration = Duration::from_secs(20);
/// Pause before a node that did not answer is asked again.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

#[derive(Debug, Serialize)]
struct LineOutput<'a> {
    node: String,
    #[serde(flatten)]
    line: &'a ModuleLine,
}

pub(crate) async fn run(
    args: &ModuleLogsArgs,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let deadline = Instant::now() + options.timeout;
    let topology = discover(options, deadline).await?;
    let mut path = format!("/v1/modules/log?since-us={}", args.since.map_or(0, time_before_now));
    if let Some(module) = &args.module {
        let overview: ModuleOverview = topology.get(OVERVIEW_PATH, deadline).await?;
        path += &format!("&module={}", find_module(&overview, module)?);
    }
    let members = topology.topology.members.iter();
    let members: Vec<&Member> = members
        .filter(|member| args.node.is_empty() || args.node.contains(&member.node.0))
        .collect();
    if members.is_empty() {
        return Err(CliError::input("the cluster has no node with this id"));
    }
    if args.follow {
        return follow(&members, &path, options).await;
    }
    let requests = members.iter().map(|member| http::get(&member.admin, &path, deadline));
    let answers: Vec<Result<ModuleLines, RequestError>> = join_all(requests).await;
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
async fn follow(
    members: &[&Member],
    path: &str,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let mut signals = Signals::new()?;
    let ask = async |member: &Member, after: u64, pause: Duration| {
        sleep(pause).await;
        let path = format!("{path}&after={after}&wait-ms={}", LONG_POLL.as_millis());
        let deadline = Instant::now() + 2 * LONG_POLL;
        http::get::<ModuleLines>(&member.admin, &path, deadline).await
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

fn print_line(node: u64, line: &ModuleLine, options: &GlobalArgs) -> Result<(), Box<CliError>> {
    match options.output {
        Format::Json => print_json(&LineOutput { node: node.to_string(), line }),
        Format::Text => {
            let (time, module) = (&line.time, short_hash(&line.module));
            print(&format!("{time} node {node} {module} {}", format_line(line)))
        }
    }
}

pub(super) fn format_line(line: &ModuleLine) -> String {
    let known = |field: &Option<String>| field.clone().unwrap_or_else(|| "?".to_owned());
    let text = one_line(&line.text);
    match line.kind.as_str() {
        "log" => format!("{}: {text}", known(&line.level)),
        "dropped" => format!("{text} lines dropped, because the module logs too much"),
        "panic" => {
            let (file, number) = (known(&line.file), line.line.unwrap_or(0));
            format!("panicked at {file}:{number}: {text}{}", format_operation(line))
        }
        _ => {
            let functions = line.backtrace.iter().map(|function| format!("\n    {function}"));
            let functions: String = functions.collect();
            let export = known(&line.export);
            format!("trapped in {export}: {text}{}{functions}", format_operation(line))
        }
    }
}

/// Formats the log entry of the operation, and its fuel.
fn format_operation(line: &ModuleLine) -> String {
    let entry = line.entry.as_ref().map(|entry| format!("entry {entry}"));
    let fuel = line.fuel.zip(line.fuel_max).map(|(used, max)| format!("{used} of {max} fuel"));
    let details: Vec<String> = entry.into_iter().chain(fuel).collect();
    if details.is_empty() { String::new() } else { format!(" ({})", details.join(", ")) }
}
