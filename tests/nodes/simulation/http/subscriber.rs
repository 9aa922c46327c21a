//! A simulated client that reads broadcasts from an HTTP stream, and continues the stream at any node.
//!
//! The module sends each broadcast to all subscribed sessions. It arrives as a server-sent event, and the client
//! acknowledges it in a request of its own.

use std::time::Duration;

use serde_json::json;
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::timeout;

use super::caller::Caller;
use super::connection::{Request, Response};
use crate::simulation::history::Outcome;
use crate::simulation::model::Action;
use crate::simulation::server_requests::ReceivedRequests;
use crate::simulation::workload::WorkerContext;

const OPEN_TIME: Duration = Duration::from_secs(3);
const ACKNOWLEDGE_TIME: Duration = Duration::from_secs(1);
/// On an idle stream, a node sends an SSE comment every five seconds.
const SILENCE_MAX: Duration = Duration::from_secs(7);

/// The running client.
pub struct Subscriber {
    task: JoinHandle<()>,
    /// The broadcasts that the newest session has received.
    received: watch::Receiver<ReceivedRequests>,
}

impl Subscriber {
    pub fn start(context: WorkerContext, id: u64) -> Self {
        let (newest, received) = watch::channel(ReceivedRequests::new(id, &context.trace));
        let mut caller = Caller::new(context, id);
        let task = tokio::spawn(async move {
            loop {
                // Each round is one session. The loop runs until `stop` aborts the task.
                let received = ReceivedRequests::new(id, &caller.context.trace);
                // Clones share their content, so `has_received` sees all that this session receives.
                newest.send_replace(received.clone());
                let session = Session {
                    caller: &mut caller,
                    received,
                    header: None,
                    is_subscribed: false,
                    last_event: None,
                };
                session.run().await;
            }
        });
        Self { task, received }
    }

    /// Returns true if the client has received all broadcasts since its subscription.
    pub fn has_received(&self, broadcasts: u64) -> bool {
        self.received.borrow().is_complete(broadcasts)
    }

    pub fn stop(self) {
        self.task.abort();
    }
}

/// One session of the client, which may outlast many streams.
struct Session<'a> {
    caller: &'a mut Caller,
    received: ReceivedRequests,
    /// Value of `Quorate-Session`, once a stream was open.
    header: Option<String>,
    is_subscribed: bool,
    /// The id of the last handled event, after which the next stream continues.
    last_event: Option<String>,
}

impl Session<'_> {
    /// Opens one stream after the other, until the session has ended.
    async fn run(mut self) {
        let trace = self.caller.context.trace.clone();
        loop {
            self.caller.pause().await;
            let request = self.stream_request();
            let node = self.caller.any_node();
            let Ok(response) = self.caller.send(&request, node, OPEN_TIME).await else { continue };
            match response.status {
                200 => self.read(node, response).await,
                404 => return trace.count("http: session ended"),
                // The node cannot serve the stream right now, so try any node again.
                503 | 504 => {}
                status => trace.violation(format_args!("http: a stream has the status {status}")),
            }
        }
    }

    /// Returns the request for a stream, which continues the session and its events if there are any.
    fn stream_request(&self) -> Request {
        let mut headers = Vec::new();
        if let Some(session) = &self.header {
            headers.push(("quorate-session", session.clone()));
        }
        if let Some(id) = &self.last_event {
            headers.push(("last-event-id", id.clone()));
        }
        Request { path: "/v1/stream?ack=client".into(), headers, body: Vec::new() }
    }

    /// Subscribes the session, if it is not subscribed yet. Then reads and acknowledges events until the stream ends or
    /// seems dead.
    async fn read(&mut self, node: u64, mut stream: Response) {
        let trace = self.caller.context.trace.clone();
        let header = stream.header("quorate-session").expect("a session").to_owned();
        let earlier_header = self.header.replace(header);
        if earlier_header.is_some() {
            trace.count("http: stream continued");
        }
        if !self.is_subscribed {
            let outcome = self.caller.command(Action::Subscribe, self.header.clone()).await;
            // If the command fails, the next stream tries again. Its response is the number of earlier broadcasts.
            let Outcome::Applied { response, .. } = outcome else { return };
            self.received.subscribed_after(response);
            self.is_subscribed = true;
        }
        while let Ok(Some(event)) = timeout(SILENCE_MAX, stream.read_until("\n\n")).await {
            let field = |name| event.lines().find_map(|line| line.strip_prefix(name));
            let (Some(id), Some(data)) = (field("id: "), field("data: ")) else {
                // This is an SSE comment, so the stream is idle.
                self.acknowledge(node).await;
                continue;
            };
            // At random, leave the stream without handling one event in 30. The next stream must repeat it.
            let leaves_early = self.caller.below(30) == 0;
            if leaves_early {
                return;
            }
            // The id of an event ends with its number in the session.
            let (_, number) = id.rsplit_once('.').expect("an id");
            self.received.receive(number.parse().unwrap(), data.as_bytes());
            self.last_event = Some(id.to_owned());
            trace.count("http: event received");
            let acknowledges = self.caller.below(3) == 0;
            if acknowledges {
                self.acknowledge(node).await;
            }
        }
    }

    /// Acknowledges all handled events. If this fails, a later acknowledgement covers them.
    async fn acknowledge(&mut self, node: u64) {
        let Some(id) = &self.last_event else { return };
        let body = json!({"id": id}).to_string().into_bytes();
        let request = Request { path: "/v1/ack".into(), body, ..Request::default() };
        drop(self.caller.send(&request, node, ACKNOWLEDGE_TIME).await);
    }
}
