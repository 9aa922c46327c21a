//! `quorate follow`: prints the events of a feed.

use clap::Args;
use quorate_client::{CallError, NotAppliedReason, PageReader, QueryAnswer, TypedCallError};
use quorate_core::module::PayloadKind;
use quorate_layout::feeds::{NOW, RawEvent, RawPage, query_after};
use quorate_operator::{CallKind, Cluster, Session, call_error};
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::retry_on_intr;
use tokio::sync::oneshot;
use tokio::time::{Instant, timeout_at};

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
    // Only an error of `open` may lead to a different partition. Beginning there later would skip events.
    let send = async |query: WrittenCall, cluster: &Cluster| -> Result<Result> {
        let consumer =
            cluster.naming_errors(Consumer::open(args, query, cluster, deadline)).await?;
        Ok(cluster.naming_errors(consumer.run(cluster, options.output)).await)
    };
    // Boxed, because the future of the command would otherwise be very large.
    Box::pin(args.call.send_routed(CallKind::Query, &partitions, deadline, send)).await?
}

struct Consumer {
    session: Session,
    pages: PageReader,
    /// With `--no-wait`, the query for the position of the newest event.
    end_query: Option<Vec<u8>>,
}

impl Consumer {
    async fn open(
        args: &FollowArgs,
        query: WrittenCall,
        cluster: &Cluster,
        deadline: Instant,
    ) -> Result<Self> {
        let credentials = args.call.options()?.session;
        let discovery = cluster.discover(deadline).await?;
        let payload = query.into_payload(CallKind::Query, &discovery, deadline).await?;
        let query = discovery.converter().to_bytes(PayloadKind::Query, payload, deadline).await?;
        let newest_query = query_after(&query, NOW).ok_or_else(not_a_feed)?;
        let end_query = if args.no_wait { Some(newest_query.into_bytes()) } else { None };
        let session = discovery.session(credentials, deadline).await?;
        let client = session.client_until(cluster.deadline());
        match PageReader::open(&client, query).await {
            Ok(pages) => Ok(Self { session, pages, end_query }),
            Err(error) => {
                let error = describe(error, cluster, &session).await;
                session.close().await;
                Err(error)
            }
        }
    }

    /// Prints events until a signal, an error, or the end of the pipe.
    async fn run(mut self, cluster: &Cluster, format: Format) -> Result {
        let mut signals = Signals::new()?;
        let result = tokio::select! {
            result = self.print_events(cluster, format) => result,
            exit = signals.next() => Ok(exit),
            true = on_own_thread(wait_for_closed_output) => Err(CliError::output_closed()),
        };
        self.session.close().await;
        result
    }

    async fn print_events(&mut self, cluster: &Cluster, format: Format) -> Result {
        let end = self.find_end(cluster).await?;
        loop {
            let answer = match self.read_page(cluster).await {
                Ok(answer) => answer,
                Err(error) => return Err(describe(error, cluster, &self.session).await),
            };
            let page = parse_page(&answer)?;
            self.pages.advance(page.next, answer.applied_index).map_err(|_| not_a_feed())?;
            if !page.events.is_empty() {
                let lines: Vec<String> =
                    page.events.iter().map(|event| line_of(event, format)).collect();
                on_own_thread(move || print(&lines.join("\n"))).await?;
            }
            if let Some(end) = &end {
                let has_end = page.events.iter().any(|event| event.position == end.as_str());
                if has_end || self.pages.is_caught_up() {
                    return Ok(Exit::OK);
                }
            }
        }
    }

    /// Returns the position at which `--no-wait` stops. An empty page would not do, because a busy feed has none.
    async fn find_end(&self, cluster: &Cluster) -> Result<Option<String>> {
        let Some(query) = self.end_query.clone() else { return Ok(None) };
        let client = self.session.client_until(cluster.deadline());
        match client.query_bytes(query).await {
            Ok(answer) => Ok(Some(parse_page(&answer)?.next.to_owned())),
            Err(error) => Err(describe(error.into(), cluster, &self.session).await),
        }
    }

    /// Outlasts an outage, except with `--no-wait`.
    async fn read_page(&mut self, cluster: &Cluster) -> Result<QueryAnswer, TypedCallError> {
        if self.end_query.is_none() {
            return self.pages.read().await;
        }
        let too_late = CallError::NotApplied { reason: NotAppliedReason::Deadline };
        timeout_at(cluster.deadline(), self.pages.read()).await.map_err(|_| too_late)?
    }
}

/// Runs a call that may block for ever, such as a write to a full pipe. The runtime stays free to keep the session and
/// to take signals. `spawn_blocking` would not do, because the runtime waits for such calls when it ends.
async fn on_own_thread<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    let (sender, result) = oneshot::channel();
    std::thread::spawn(move || drop(sender.send(call())));
    result.await.expect("the call does not panic")
}

/// Blocks until the reader of standard output has gone. Returns false if that cannot be watched.
fn wait_for_closed_output() -> bool {
    let stdout = std::io::stdout();
    // `poll` reports errors and hangups unasked.
    let mut watched = [PollFd::new(&stdout, PollFlags::empty())];
    retry_on_intr(|| poll(&mut watched, None)).is_ok()
        && watched[0].revents().intersects(PollFlags::ERR | PollFlags::HUP)
}

fn parse_page(answer: &QueryAnswer) -> Result<RawPage<'_>> {
    serde_json::from_slice(&answer.answer).map_err(|_| not_a_feed())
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
