//! A simulated client that watches the numbers of the module, a total and a few registers, with a live query for each.
//!
//! The node sends server-sent events (SSE) with the answers that have changed. While nothing changes, it sends SSE
//! comments, which name a later log index at which the answers still hold. After each event or comment, the client adds
//! all its values to the *history*, which has the answers of all clients. At the end of the run, the history is
//! compared with a model of the module.
//!
//! The client checks the form and the order of the events itself. If they are wrong, it reports a *violation* to the
//! *trace*, which records what happens in the run. The run then fails.

use std::time::Duration;

use quorate_tests::events::Event;
use serde_json::{Map, Value};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::caller::Caller;
use super::connection::{Request, Response};
use crate::simulation::model::Query;
use crate::simulation::workload::{REGISTERS, WorkerContext};

const OPEN_TIME: Duration = Duration::from_secs(6);
/// A node sends a comment within five seconds.
const SILENCE_MAX: Duration = Duration::from_secs(7);

/// The running client.
pub struct Watcher {
    task: JoinHandle<()>,
    total: watch::Receiver<u64>,
}

impl Watcher {
    /// Opens a stream at `node`, and a new one at any node whenever a stream ends.
    pub fn start(context: WorkerContext, id: u64, mut node: u64) -> Self {
        let (sender, total) = watch::channel(0);
        let mut reader = Reader { caller: Caller::new(context, id), index: 0, total: sender };
        let task = tokio::spawn(async move {
            let request = stream_request(id);
            loop {
                // This repeats until the watcher is dropped.
                reader.follow(&request, node).await;
                reader.caller.pause().await;
                node = reader.caller.any_node();
            }
        });
        Self { task, total }
    }

    /// Returns the total of the last event.
    pub fn total(&self) -> u64 {
        *self.total.borrow()
    }
}

impl Drop for Watcher {
    fn drop(&mut self) {
        self.task.abort();
    }
}

fn queries() -> impl Iterator<Item = Query> {
    [Query::Total].into_iter().chain((0..REGISTERS).map(Query::Register))
}

/// Returns the request that opens a stream. A watcher with an odd id sends the token of a test user.
fn stream_request(id: u64) -> Request {
    // The body names each query by its position in `queries()`: "0", "1", and so on.
    let json = |query: Query| serde_json::from_slice(&query.encode()).unwrap();
    let named = queries().enumerate().map(|(n, query)| (n.to_string(), json(query)));
    let body = Value::Object(named.collect::<Map<_, _>>()).to_string().into_bytes();
    let user = (id % 2 == 1).then(|| ("authorization", format!("Bearer dev:{id}")));
    Request { path: "/v1/live".into(), headers: Vec::from_iter(user), body }
}

struct Reader {
    caller: Caller,
    /// The highest log index that any stream of this client has named.
    index: u64,
    total: watch::Sender<u64>,
}

impl Reader {
    /// Opens a stream at a node, and reads it to its end.
    async fn follow(&mut self, request: &Request, node: u64) {
        let trace = self.caller.context.trace.clone();
        // A *tick* is a number that orders the events of the run.
        let invoked = trace.tick();
        // A fault may keep the node from answering. The watcher then tries again.
        let Ok(response) = self.caller.send(request, node, OPEN_TIME).await else { return };
        let read = match response.status {
            200 => self.read(response, invoked).await,
            // A refusal is no violation. For example, the node may not have noticed the end of earlier streams, and
            // still count them against its limits.
            429 | 503 => Ok(()),
            status => Err(format!("a stream has the status {status}")),
        };
        if let Err(violation) = read {
            trace.violation(format_args!("live: node-{node}: {violation}"));
        }
    }

    /// Reads a stream until it ends or seems dead. `invoked` is the tick at which the client asked for the stream.
    async fn read(&mut self, mut stream: Response, invoked: u64) -> Result<(), String> {
        let trace = self.caller.context.trace.clone();
        // The newest answer to each query. All are `None` until the first event, which must answer every query.
        let mut values: Vec<_> = queries().map(|_| None).collect();
        while let Ok(Some(text)) = timeout(SILENCE_MAX, stream.read_until("\n\n")).await {
            let Event { kind, index, data } = Event::parse(&text).unwrap();
            let is_first = values[0].is_none();
            match &*kind {
                "end" if data["status"] == 503 => {
                    trace.count("live: stream ended");
                    break;
                }
                // Before the first answers, a comment has nothing to confirm.
                "comment" if is_first => continue,
                "comment" => trace.count("live: index confirmed"),
                // An event with answers has no kind.
                "" => trace.count("live: event"),
                _ => return Err(format!("unexpected event: {text}")),
            }
            self.advance_index(index)?;
            update_values(&mut values, &data, &text)?;
            self.add_to_history(&values, index, is_first.then_some(invoked))?;
        }
        Ok(())
    }

    /// Records that the queries have these `values` at `index`. Only the first event of a stream passes `invoked`.
    fn add_to_history(
        &self,
        values: &[Option<u64>],
        index: u64,
        invoked: Option<u64>,
    ) -> Result<(), String> {
        let history = &self.caller.context.history;
        for (query, value) in queries().zip(values) {
            let value = value.ok_or_else(|| format!("the first event lacks {query:?}"))?;
            history.live_answer(query, value, index);
            if query == Query::Total {
                self.total.send_replace(value);
                // The first answer must also be as current as that of an ordinary query.
                if let Some(invoked) = invoked {
                    history.read(query, invoked, value, index);
                }
            }
        }
        Ok(())
    }

    fn advance_index(&mut self, index: u64) -> Result<(), String> {
        let went_back = index < self.index;
        self.index = index;
        if went_back { Err(format!("the index went back to {index}")) } else { Ok(()) }
    }
}

/// Stores the answers of an event in `values`. Each must be a number that has changed. `text` is the whole event.
fn update_values(values: &mut [Option<u64>], answers: &Value, text: &str) -> Result<(), String> {
    for (name, answer) in answers.as_object().into_iter().flatten() {
        let value = answer["answer"]["number"].as_u64();
        // The name of a query is its position in `queries()`.
        let position: usize = name.parse().unwrap();
        if value.is_none() || value == values[position] {
            return Err(format!("a problem, or an answer that has not changed: {text}"));
        }
        values[position] = value;
    }
    Ok(())
}
