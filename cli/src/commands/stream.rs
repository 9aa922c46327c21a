//! `quorate stream`: prints the requests that the module sends to a session.

use std::convert::Infallible;
use std::time::{Duration, UNIX_EPOCH};

use humantime_serde::re::humantime::format_rfc3339_millis;
use quorate_admin_api::PayloadKind;
use quorate_client::ServerRequest;
use serde::Serialize;
use serde_json::value::RawValue;
use tokio::time::Instant;

use crate::client::call::{CallArgs, list_names, open_session, route};
use crate::client::credentials::SessionCredentials;
use crate::client::partitions::on_cluster;
use crate::client::session::{Session, call_error};
use crate::client::topology::discover;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::payload::UserPayload;
use crate::payload::by_name::CallKind;
use crate::terminal::escape::one_line;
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

/// Prints a request, with the JSON of its payload.
type PrintRequest = fn(&ServerRequest, &RawValue, Format) -> Result<()>;

pub(crate) async fn run(args: &CallArgs, options: &GlobalArgs) -> Result {
    print_with(args, "waiting for requests of the module", print_request, options).await
}

/// Runs the command. `waiting` tells the user that the stream has begun.
pub(crate) async fn print_with(
    args: &CallArgs,
    waiting: &str,
    print: PrintRequest,
    options: &GlobalArgs,
) -> Result {
    let deadline = Instant::now() + options.timeout;
    if args.payload.is_empty() && args.session.is_some() {
        options.check_one_cluster()?;
    }
    let (cluster, payload) = if args.payload.is_empty() {
        (options.clone(), None)
    } else {
        route(&args.payload, CallKind::Command, options, deadline).await?
    };
    on_cluster(&cluster, stream(args, payload, waiting, print, &cluster, deadline)).await
}

async fn stream(
    args: &CallArgs,
    payload: Option<UserPayload>,
    waiting: &str,
    print: PrintRequest,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result {
    let credentials = SessionCredentials::read(args.session.as_deref())?;
    let mut signals = Signals::new()?;
    let (session, command) = match (args.payload.is_empty(), credentials) {
        (false, _) => {
            let (session, command, _) =
                open_session(args, payload, CallKind::Command, options, deadline).await?;
            (session, Some(command))
        }
        (true, Some(credentials)) => {
            let topology = discover(options, deadline).await?;
            (Session::resume(options, &topology, deadline, credentials).await?, None)
        }
        (true, None) => return list_names(CallKind::Command, options, deadline).await,
    };
    let result = tokio::select! {
        result = print_requests(&session, command, waiting, print, options, deadline) => {
            result.map(|never| match never {})
        }
        exit = signals.next() => Ok(exit),
    };
    session.close().await;
    result
}

/// Sends the command, and prints requests until an error occurs.
async fn print_requests(
    session: &Session,
    command: Option<Vec<u8>>,
    waiting: &str,
    print: PrintRequest,
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<Infallible> {
    let mut requests = session.client.requests().expect("this is the only receiver");
    if let Some(command) = command
        && let Err(error) = session.client_until(deadline).call_bytes(command).await
    {
        return Err(call_error(&session.converter, error, deadline).await);
    }
    eprintln!("{waiting} - press Ctrl+C to stop");
    while let Some(request) = requests.next().await {
        let (kind, deadline) = (PayloadKind::Request, Instant::now() + options.timeout);
        let json = session.converter.to_json(kind, &request.payload, None, deadline).await?;
        print(&request, &json, options.output)?;
        request.ack();
    }
    Err(CliError::new(Exit::REFUSED, Slug::SessionEnded, session.describe_end().await))
}

fn print_request(request: &ServerRequest, json: &RawValue, format: Format) -> Result<()> {
    match format {
        Format::Text => print(&one_line(json.get())),
        Format::Json => {
            let (id, time) = (request.id.to_string(), format_time(request.created_at));
            print_json(&RequestOutput { id, time, request: json })
        }
    }
}

/// Formats milliseconds since the Unix epoch. Times outside of the years 1970 to 9999 become the
/// nearest time inside.
pub(crate) fn format_time(milliseconds: i64) -> String {
    const LAST: u64 = 253_402_300_799_999;
    let milliseconds = u64::try_from(milliseconds).unwrap_or(0).min(LAST);
    format_rfc3339_millis(UNIX_EPOCH + Duration::from_millis(milliseconds)).to_string()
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
