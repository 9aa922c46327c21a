//! `quorate follow`: prints the events of a feed.

use clap::Args;
use quorate_client::{PageReader, TypedCallError};
use quorate_core::module::PayloadKind;
use quorate_layout::feeds::{RawEvent, RawPage};
use quorate_operator::{CallKind, Cluster, Session, call_error};
use tokio::time::Instant;

use crate::call_args::{CallArgs, WrittenCall};
use crate::error::{CliError, Exit, Result};
use crate::options::{Format, GlobalArgs};
use crate::payload::by_name;
use crate::terminal::output::print;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
NAME is a query that reads a feed. Each line has the position of an event, and the event. The field
`after` takes such a position, or `now`. Without it, the oldest event comes first.

Examples:
  quorate follow prices
  quorate follow fills trader=ann after=now
  quorate follow prices after=7-1767225600000000 --no-wait -o json";

#[derive(Debug, Args)]
pub(crate) struct FollowArgs {
    #[command(flatten)]
    pub(crate) call: CallArgs,
    /// Exit after the newest event, instead of waiting for more
    #[arg(long)]
    no_wait: bool,
}

pub(crate) async fn run(args: &FollowArgs, options: &GlobalArgs) -> Result {
    let partitions = options.partitions().await?;
    let deadline = Instant::now() + options.timeout;
    if args.call.payload.is_empty() {
        let schema = partitions.schema(deadline).await?;
        return by_name::list(&schema, CallKind::Query, options);
    }
    let send = async |query: WrittenCall, cluster: &Cluster| {
        cluster.naming_errors(follow(args, query, cluster, options.output, deadline)).await
    };
    args.call.send_routed(CallKind::Query, &partitions, deadline, send).await
}

/// Prints events until a signal or an error. `deadline` is for the start.
async fn follow(
    args: &FollowArgs,
    query: WrittenCall,
    cluster: &Cluster,
    format: Format,
    deadline: Instant,
) -> Result {
    let credentials = args.call.options()?.session;
    let mut signals = Signals::new()?;
    let discovery = cluster.discover(deadline).await?;
    let payload = query.into_payload(CallKind::Query, &discovery, deadline).await?;
    let query = discovery.converter().to_bytes(PayloadKind::Query, payload, deadline).await?;
    let session = discovery.session(credentials, deadline).await?;
    let result = tokio::select! {
        // Boxed, because the future of the command would otherwise be very large.
        result = Box::pin(print_events(args, query, cluster, &session, format)) => result,
        exit = signals.next() => Ok(exit),
    };
    session.close().await;
    result
}

async fn print_events(
    args: &FollowArgs,
    query: Vec<u8>,
    cluster: &Cluster,
    session: &Session,
    format: Format,
) -> Result {
    let client = session.client_until(cluster.deadline());
    let mut pages = match PageReader::open(&client, query).await {
        Ok(pages) => pages,
        Err(error) => return Err(describe(error, cluster, session).await),
    };
    while !(args.no_wait && pages.is_caught_up()) {
        let answer = match pages.read().await {
            Ok(answer) => answer,
            Err(error) => return Err(describe(error, cluster, session).await),
        };
        let page: RawPage<'_> = serde_json::from_slice(&answer.answer).map_err(|_| not_a_feed())?;
        pages.advance(page.next, answer.applied_index).map_err(|_| not_a_feed())?;
        if !page.events.is_empty() {
            let lines: Vec<String> =
                page.events.iter().map(|event| line_of(event, format)).collect();
            print(&lines.join("\n"))?;
        }
    }
    Ok(Exit::OK)
}

fn line_of(event: &RawEvent<'_>, format: Format) -> String {
    match format {
        Format::Text => format!("{} {}", event.position, event.event),
        Format::Json => serde_json::to_string(event).expect("an event is JSON"),
    }
}

fn not_a_feed() -> CliError {
    CliError::input("this query does not read a feed").hint("`quorate query` prints its answer")
}

async fn describe(error: TypedCallError, cluster: &Cluster, session: &Session) -> CliError {
    let TypedCallError::Call(error) = error else { return not_a_feed() };
    call_error(&session.converter, session.client.session_id(), error, cluster.deadline()).await
}
