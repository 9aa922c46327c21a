//! `quorate session`: lists, shows, opens and closes sessions.
//!
//! Every node knows the replicated part of a session. Only the leader also knows the part `live`: the connection, and
//! the time until the session expires. *Capabilities* are names and values that a client gives its session, such as
//! `role=script`. *Requests* are messages from the module to the client.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{Args, Subcommand};
use humantime_serde::re::humantime::format_duration;
use quorate_admin_api::SessionInfo;
use quorate_client::ClientBuilder;
use quorate_operator::escape::one_line;
use quorate_operator::{SessionCredentials, UnconfirmedPolicy};
use quorate_protocol::SessionId;
use serde::Serialize;

use crate::error::{CliError, Exit, Result};
use crate::online::online;
use crate::options::{Format, GlobalArgs, parse_timeout};
use crate::terminal::confirm::confirm;
use crate::terminal::output::{format_fields, format_table, print_result};

/// Maximum number of characters that the list shows of a session's capabilities.
const CAPABILITIES_WIDTH: usize = 40;
const ELLIPSIS: &str = "...";

#[derive(Debug, Subcommand)]
pub(crate) enum SessionCommand {
    /// List the sessions of the cluster
    #[command(after_help = "\
Ordered by id. Only the leader knows the connections. If there is no leader, another node answers.

Examples:
  quorate session list
  quorate session list --limit 10 -o json")]
    List(SessionListArgs),
    /// Show one session
    #[command(after_help = "\
Examples:
  quorate session show 0b1c2d3e-4f50-4162-8374-8596a7b8c9da
  quorate session show 0b1c2d3e-4f50-4162-8374-8596a7b8c9da -o json")]
    Show(SessionIdArgs),
    /// Open a session, and print ID:SECRET
    #[command(after_help = "\
With this, a script can use one session for several commands: `quorate call` and `quorate query` use
the session in QUORATE_SESSION. Everyone who has the secret can use the session, but only one client
at a time: a new client disconnects the previous one. An unused session expires after its timeout.

Examples:
  export QUORATE_SESSION=$(quorate session new)
  quorate session new --capability role=script --session-timeout 1h > my.session
  quorate session new -o json")]
    New(SessionNewArgs),
    /// Close a session, and disconnect its client; asks first
    #[command(after_help = "\
If the client reconnects at the same moment, the session stays open, and the exit code is 1.

Examples:
  quorate session close 0b1c2d3e-4f50-4162-8374-8596a7b8c9da --yes")]
    Close(SessionIdArgs),
}

#[derive(Debug, Args)]
pub(crate) struct SessionListArgs {
    /// Maximum number of sessions
    #[arg(long, value_name = "N", default_value_t = 100)]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    limit: u32,
    /// Only sessions after this one
    #[arg(long, value_name = "ID", value_parser = parse_id)]
    after: Option<SessionId>,
}

#[derive(Debug, Args)]
pub(crate) struct SessionIdArgs {
    /// Id of the session, without the secret
    #[arg(value_name = "ID", value_parser = parse_id)]
    id: SessionId,
}

#[derive(Debug, Args)]
pub(crate) struct SessionNewArgs {
    /// Property of this client for the module; can be repeated with other keys
    #[arg(long = "capability", value_name = "KEY=VALUE", value_parser = parse_pair)]
    capabilities: Vec<(String, String)>,
    /// The session expires after this time without a command or query
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_timeout)]
    session_timeout: Duration,
}

fn parse_id(text: &str) -> Result<SessionId, String> {
    text.parse().map_err(|_| "expected an id from `quorate session list`".to_owned())
}

fn parse_pair(text: &str) -> Result<(String, String), String> {
    match text.split_once('=') {
        Some((key, value)) if !key.is_empty() => Ok((key.to_owned(), value.to_owned())),
        _ => Err("expected KEY=VALUE, such as role=script".to_owned()),
    }
}

pub(crate) fn run(command: &SessionCommand, options: &GlobalArgs) -> Result {
    match command {
        SessionCommand::List(args) => online(list(args, options), options),
        SessionCommand::Show(args) => online(show(args, options), options),
        SessionCommand::New(args) => online(new(args, options), options),
        SessionCommand::Close(args) => online(close(args, options), options),
    }
}

async fn list(args: &SessionListArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let page = cluster.sessions(args.after, args.limit as usize).await?;
    print_result(&page, |page| sessions_table(&page.sessions), options)?;
    if options.output == Format::Text
        && let Some(next) = page.next
    {
        eprintln!("there are more sessions; add --limit N, or --after {next}");
    }
    Ok(Exit::OK)
}

async fn show(args: &SessionIdArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let session = cluster.ask_any(async |node| node.session(args.id).await).await?;
    print_result(&session, session_details, options)
}

#[derive(Serialize)]
struct NewSessionOutput {
    id: String,
    secret: String,
}

async fn new(args: &SessionNewArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    let mut capabilities = BTreeMap::new();
    for (key, value) in &args.capabilities {
        if capabilities.insert(key, value).is_some() {
            return Err(CliError::input(format!("capability {key} is given twice")));
        }
    }
    let configure = |mut builder: ClientBuilder| {
        for (&key, &value) in &capabilities {
            builder = builder.capability(key, value);
        }
        builder.session_timeout(args.session_timeout)
    };
    let deadline = cluster.deadline();
    let discovery = cluster.discover(deadline).await?;
    let session = discovery.open_session(deadline, configure).await?;
    let (id, secret) = session.client.session().expect("a connected client has a session");
    // The session stays open without a connection, so that later commands can continue it.
    session.disconnect().await;
    let credentials = SessionCredentials::new(id, secret);
    let output = NewSessionOutput { id: credentials.id(), secret: credentials.secret() };
    print_result(&output, |output| format!("{}:{}", output.id, output.secret), options)
}

async fn close(args: &SessionIdArgs, options: &GlobalArgs) -> Result {
    let cluster = options.cluster().await?;
    confirm(&format!("this closes session {} and disconnects its client", args.id), options)?;
    let unconfirmed = UnconfirmedPolicy::Unknown(
        "check with `quorate session show`; closing the session again does no harm",
    );
    let closed =
        cluster.ask_leader(unconfirmed, async |node| node.close_session(args.id).await).await?;
    print_result(&closed, |closed| format!("closed {}", closed.id), options)
}

fn sessions_table(sessions: &[SessionInfo]) -> String {
    let header = [
        "ID",
        "VERSION",
        "COMMANDS",
        "REQUESTS",
        "TIMEOUT",
        "EXPIRES IN",
        "CONNECTION",
        "REMOTE",
        "CAPABILITIES",
    ];
    format_table(&header, sessions.iter().map(sessions_row))
}

fn sessions_row(session: &SessionInfo) -> Vec<String> {
    let unknown = || "-".to_owned();
    let live = session.live.as_ref();
    vec![
        session.id.clone(),
        session.protocol_version.to_string(),
        // Commands are numbered from 1 without gaps, so the last id is also their count.
        session.last_executed.to_string(),
        session.pending_requests.to_string(),
        format_time(session.timeout_ms.into()),
        live.map_or_else(unknown, |live| format_time(live.expires_in_ms)),
        format_connection(session),
        live.and_then(|live| live.remote.clone()).unwrap_or_else(unknown),
        shorten(format_capabilities(session), CAPABILITIES_WIDTH),
    ]
}

/// Cuts `text` to at most `width` characters, including the ellipsis that marks the cut.
fn shorten(text: String, width: usize) -> String {
    if text.chars().count() <= width {
        return text;
    }
    let start: String = text.chars().take(width - ELLIPSIS.len()).collect();
    start + ELLIPSIS
}

fn session_details(session: &SessionInfo) -> String {
    let count_and_bytes = |count: u32, bytes: u64| format!("{count}, {bytes} bytes");
    let mut fields = vec![
        ("id", session.id.clone()),
        ("created", session.created_at.clone()),
        ("protocol version", session.protocol_version.to_string()),
        ("timeout", format_time(session.timeout_ms.into())),
        // The generation grows with each connection of the client. "last executed" and "lowest pending" are ids of
        // commands: the client has the responses to all commands below the lowest pending one.
        ("generation", session.generation.to_string()),
        ("last executed", session.last_executed.to_string()),
        ("lowest pending", session.lowest_pending.to_string()),
        ("cached responses", count_and_bytes(session.cached_responses, session.cached_bytes)),
        (
            "pending requests",
            count_and_bytes(session.pending_requests, session.pending_request_bytes),
        ),
        ("connection", format_connection(session)),
    ];
    if let Some(live) = &session.live {
        fields.extend([
            ("remote", live.remote.clone().unwrap_or_else(|| "none".to_owned())),
            ("expires in", format_time(live.expires_in_ms)),
            (
                "in flight",
                format!(
                    "{} commands, {} queries, {} requests",
                    live.commands_in_flight, live.queries_in_flight, live.requests_in_flight
                ),
            ),
        ]);
    }
    fields.push(("capabilities", format_capabilities(session)));
    format_fields(&fields)
}

/// Returns the id of the connection: `none` if the client is not connected, and `-` if a follower has answered.
fn format_connection(session: &SessionInfo) -> String {
    match &session.live {
        None => "-".to_owned(),
        Some(live) => live.connection.map_or_else(|| "none".to_owned(), |id| id.to_string()),
    }
}

/// Rounds down to seconds, or to tenths below 10 s.
fn format_time(milliseconds: u64) -> String {
    let precision_ms = if milliseconds < 10_000 { 100 } else { 1000 };
    let rounded = milliseconds - milliseconds % precision_ms;
    format_duration(Duration::from_millis(rounded)).to_string()
}

fn format_capabilities(session: &SessionInfo) -> String {
    let pairs = session.capabilities.iter().map(|(key, value)| format!("{key}={value}"));
    one_line(&pairs.collect::<Vec<_>>().join(" "))
}

#[cfg(test)]
mod tests {
    use quorate_admin_api::LiveSessionInfo;

    use super::*;

    fn session() -> SessionInfo {
        let live = LiveSessionInfo {
            connection: Some(17),
            remote: Some("127.0.0.1:50000".to_owned()),
            expires_in_ms: 4_321,
            commands_in_flight: 1,
            queries_in_flight: 0,
            requests_in_flight: 2,
        };
        SessionInfo {
            id: "0b1c2d3e-4f50-4162-8374-8596a7b8c9da".to_owned(),
            capabilities: [("a", "1"), ("role", "script")]
                .map(|(key, value)| (key.to_owned(), value.to_owned()))
                .into(),
            timeout_ms: 90_000,
            generation: 3,
            protocol_version: 2,
            last_executed: 12,
            lowest_pending: 11,
            cached_responses: 2,
            cached_bytes: 80,
            pending_requests: 3,
            pending_request_bytes: 300,
            created_at: "2024-01-19T16:00:00.123Z".to_owned(),
            live: Some(live),
        }
    }

    #[test]
    fn list_has_a_row_for_each_session() {
        let mut other = session();
        other.live = None;
        other.protocol_version = 1;
        // The value is too long, and has an escape sequence that would clear the terminal.
        other.capabilities = [("k".to_owned(), "\u{1b}[2J".repeat(30))].into();
        let text = sessions_table(&[session(), other]);
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    #[test]
    fn details_of_a_follower_lack_the_connection() {
        let mut follower = session();
        follower.live = None;
        let text = session_details(&session()) + "\n\n" + &session_details(&follower);
        insta::with_settings!({ omit_expression => true }, { insta::assert_snapshot!(text) });
    }

    #[test]
    fn times_are_rounded() {
        assert_eq!(format_time(0), "0s");
        assert_eq!(format_time(4_321), "4s 300ms");
        assert_eq!(format_time(90_999), "1m 30s");
    }
}
