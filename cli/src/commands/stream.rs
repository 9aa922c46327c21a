//! `quorate stream`: prints the requests that the module sends to a session.
//!
//! A *request* is a message from the module to a client, which the cluster repeats until it is acknowledged. A module
//! usually sends requests only after a command has asked for them, such as `watch key=a`. So the stream either begins
//! with such a command, or resumes a session in which another client has sent it.

use std::convert::Infallible;
use std::time::Duration;

use quorate_client::{Client, ConnectionState, ServerRequest};
use quorate_core::module::PayloadKind;
use quorate_operator::escape::one_line;
use quorate_operator::{CallKind, Cluster, Session, call_error};
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::call_args::{CallArgs, WrittenCall, read_credentials};
use crate::error::{CliError, Result, Slug};
use crate::options::{Format, GlobalArgs};
use crate::payload::by_name;
use crate::terminal::output::{print, print_json};
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
Sends a command first, if there is one. With --session, another client may have sent it.

Examples:
  quorate stream watch key=a
  quorate stream --session @my.session -o json";

#[derive(Serialize)]
struct RequestOutput<'a> {
    id: String,
    time: String,
    request: &'a RawValue,
}

pub(crate) async fn run(args: &CallArgs, options: &GlobalArgs) -> Result {
    let deadline = Instant::now() + options.timeout;
    let session_option = args.session.as_deref();
    if !args.payload.is_empty() {
        let partitions = options.partitions().await?;
        // `send_routed` calls this with the partition that owns the command's partition key. `naming_errors` adds that
        // partition to an error.
        let send = async |command: WrittenCall, cluster: &Cluster| {
            let streaming =
                stream(cluster, Some(command), session_option, options.output, deadline);
            cluster.naming_errors(streaming).await
        };
        return args.send_routed(CallKind::Command, &partitions, deadline, send).await;
    }
    // With neither a command nor a session, there is nothing to stream. List the commands instead.
    let Some(session_text) = session_option else {
        let schema = options.partitions().await?.schema(deadline).await?;
        return by_name::list(&schema, CallKind::Command, options);
    };
    // Without a command, there is no partition key that could choose a partition.
    let cluster = options.cluster().await?;
    // An empty option or variable names no session.
    if session_text.trim().is_empty() {
        let schema = cluster.active_schema(deadline).await?;
        return by_name::list(&schema, CallKind::Command, options);
    }
    cluster.naming_errors(stream(&cluster, None, session_option, options.output, deadline)).await
}

/// Opens a session, or resumes that of `--session`. Sends the command, and prints requests until a signal or an error.
/// `deadline` is for the start of the stream.
async fn stream(
    cluster: &Cluster,
    command: Option<WrittenCall>,
    session_option: Option<&str>,
    format: Format,
    deadline: Instant,
) -> Result {
    let credentials = read_credentials(session_option)?;
    let mut signals = Signals::new()?;
    let discovery = cluster.discover(deadline).await?;
    let mut command_bytes = None;
    if let Some(command) = command {
        let payload = command.into_payload(CallKind::Command, &discovery, deadline).await?;
        // The converter asks the module to turn JSON into the bytes of a payload, and back.
        let converter = discovery.current_converter();
        command_bytes = Some(converter.to_bytes(PayloadKind::Command, payload, deadline).await?);
    }
    let session = discovery.session(credentials, deadline).await?;
    let result = tokio::select! {
        failure = print_requests(cluster, &session, command_bytes, format, deadline) => {
            // `print_requests` never returns `Ok`, so this pattern always matches.
            let Err(error) = failure;
            Err(error)
        }
        exit = signals.next() => Ok(exit),
        never = report_deadline(&session.client) => match never {},
    };
    session.close().await;
    result
}

/// Warns whenever the deadline of the session passes. The stream goes on, because the session may survive an outage.
async fn report_deadline(client: &Client) -> Infallible {
    loop {
        client.session_deadline().passed().await;
        // A session that has certainly ended is reported as an error instead.
        if *client.state().borrow() != ConnectionState::Disconnected {
            eprintln!("warning: the session's deadline has passed, so its locks may be lost");
        }
        while client.session_deadline().has_passed() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        eprintln!("the cluster has confirmed the session again");
    }
}

/// Sends the command, and prints requests until an error occurs.
async fn print_requests(
    cluster: &Cluster,
    session: &Session,
    command: Option<Vec<u8>>,
    format: Format,
    deadline: Instant,
) -> Result<Infallible> {
    let mut requests = session.client.requests().expect("this is the only receiver");
    if let Some(command) = command
        && let Err(error) = session.client_until(deadline).call_bytes(command).await
    {
        return Err(
            call_error(&session.converter, session.client.session_id(), error, deadline).await
        );
    }
    eprintln!("waiting for requests of the module - press Ctrl+C to stop");
    while let Some(request) = requests.next().await {
        let converter = &session.converter;
        let json = converter
            .to_json(PayloadKind::Request, &request.payload, None, cluster.deadline())
            .await?;
        print_request(&request, &json, format)?;
        request.ack();
    }
    Err(CliError::refused(Slug::SessionEnded, session.describe_end().await))
}

fn print_request(request: &ServerRequest, json: &RawValue, format: Format) -> Result<()> {
    match format {
        Format::Text => print(&one_line(json.get())),
        Format::Json => print_json(&RequestOutput {
            id: request.id.to_string(),
            time: format_time(request.created_at),
            request: json,
        }),
    }
}

/// Formats milliseconds since the Unix epoch. Times outside of the years 1970 to 9999 become the
/// nearest time inside.
fn format_time(milliseconds: i64) -> String {
    quorate_schema::rfc3339(u64::try_from(milliseconds).unwrap_or(0).saturating_mul(1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn impossible_times_are_printed() {
        assert_eq!(format_time(i64::MIN), "1970-01-01T00:00:00.000Z");
        assert_eq!(format_time(i64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
