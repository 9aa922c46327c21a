//! Handlers for requests from the cluster.

use std::{
    collections::{BTreeMap, VecDeque},
    fmt,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use futures::{FutureExt, StreamExt, future::BoxFuture, stream::FuturesUnordered};
use quorate_protocol::RequestId;

use crate::{ServerRequest, ServerRequests, session::UNACKNOWLEDGED_MAX};

type Handler = Box<dyn Fn(ServerRequest) -> BoxFuture<'static, ()> + Send>;
type Router = Box<dyn Fn(&ServerRequest) -> Option<String> + Send>;

/// Handlers for requests from the cluster, one for each capability of the client.
///
/// Requests for the same capability are handled one after the other, in order. Requests for
/// different capabilities are handled concurrently.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::{Client, RequestHandlers};
///
/// let client = Client::builder(["tcp://10.0.0.1:7400"])
///     .capability("data-processor", "v1.0")
///     .connect()
///     .await?;
/// // The module of this example puts the capability and a space before the data.
/// let handlers = RequestHandlers::new(|request| {
///     let text = std::str::from_utf8(&request.payload).ok()?;
///     text.split(' ').next().map(str::to_owned)
/// })
/// .on("data-processor", |request| async move {
///     println!("{} bytes to process", request.payload.len());
///     request.ack();
/// });
/// let requests = client.requests().expect("nothing else took them");
/// handlers.serve(requests).await?;
/// # Ok(())
/// # }
/// ```
#[must_use = "handlers do nothing until `serve` is called"]
pub struct RequestHandlers {
    router: Router,
    handlers: BTreeMap<String, Handler>,
    fallback: Option<Handler>,
}

/// No handler exists for a request.
///
/// The request is not acknowledged, and neither are later ones. The cluster sends them again.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error(
    "no handler for request {request} with capability {}",
    capability.as_deref().unwrap_or("unknown")
)]
pub struct UnhandledRequest {
    /// Id of the request.
    pub request: RequestId,
    /// Capability of the request, or `None` if the router found none.
    pub capability: Option<String>,
}

impl RequestHandlers {
    /// Creates an empty set of handlers. `router` reads the capability from the payload of a
    /// request, whose format is defined by the module.
    pub fn new(router: impl Fn(&ServerRequest) -> Option<String> + Send + 'static) -> Self {
        Self { router: Box::new(router), handlers: BTreeMap::new(), fallback: None }
    }

    /// Sets the handler for a capability.
    ///
    /// The handler must call [`ServerRequest::ack`]. Otherwise the request is delivered again,
    /// and so are the later requests of its capability. New requests of other capabilities wait for it.
    pub fn on<F>(
        mut self,
        capability: impl Into<String>,
        handler: impl Fn(ServerRequest) -> F + Send + 'static,
    ) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let handler: Handler = Box::new(move |request| handler(request).boxed());
        self.handlers.insert(capability.into(), handler);
        self
    }

    /// Sets the handler for requests that no other handler takes.
    pub fn fallback<F>(mut self, handler: impl Fn(ServerRequest) -> F + Send + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.fallback = Some(Box::new(move |request| handler(request).boxed()));
        self
    }

    /// Handles requests until the session ends. Then finishes the requests that it already has.
    ///
    /// Not cancel-safe: if the future is dropped, running handlers are dropped, too. Their requests
    /// are delivered again.
    ///
    /// # Errors
    /// [`UnhandledRequest`] if a request has no handler. Requests that came before it are finished
    /// first.
    pub async fn serve(self, mut requests: ServerRequests) -> Result<(), UnhandledRequest> {
        let mut running = FuturesUnordered::new();
        // Requests that wait for the running one. A capability has an entry while it is busy.
        let mut waiting: BTreeMap<String, VecDeque<ServerRequest>> = BTreeMap::new();
        let mut started = StartedRequests::default();
        let mut result = None;
        loop {
            tokio::select! {
                biased;
                Some(capability) = running.next() => {
                    let next = waiting.get_mut(&capability).and_then(|queue| {
                        queue.retain(ServerRequest::is_open);
                        queue.pop_front()
                    });
                    match next {
                        Some(request) => running.push(self.handle(capability, request, &mut started)),
                        None => drop(waiting.remove(&capability)),
                    }
                }
                request = requests.next(), if result.is_none() => match request {
                    None => result = Some(Ok(())),
                    Some(request) => match self.capability(&request) {
                        Err(unhandled) => result = Some(Err(unhandled)),
                        Ok(capability) => match waiting.get_mut(&capability) {
                            Some(queue) => queue.push_back(request),
                            None => {
                                waiting.insert(capability.clone(), VecDeque::new());
                                running.push(self.handle(capability, request, &mut started));
                            }
                        },
                    },
                },
                else => return result.unwrap_or(Ok(())),
            }
        }
    }

    /// Returns the capability of a request. All requests without one share an empty name, and so
    /// the queue of the fallback handler.
    fn capability(&self, request: &ServerRequest) -> Result<String, UnhandledRequest> {
        let capability = (self.router)(request);
        let is_handled = self.fallback.is_some()
            || capability.as_ref().is_some_and(|name| self.handlers.contains_key(name));
        if is_handled {
            Ok(capability.unwrap_or_default())
        } else {
            Err(UnhandledRequest { request: request.id, capability })
        }
    }

    /// Runs the handler, and returns the capability that is free again.
    fn handle(
        &self,
        capability: String,
        request: ServerRequest,
        started: &mut StartedRequests,
    ) -> BoxFuture<'static, String> {
        if !started.begin(&capability, &request) {
            request.ack();
            return async { capability }.boxed();
        }
        let handler = self.handlers.get(&capability).or(self.fallback.as_ref());
        let handler = handler.expect("`capability` returns only names with a handler");
        handler(request).map(|()| capability).boxed()
    }
}

/// The newest requests that handlers have got. A dropped request rewinds the whole stream, but the other capabilities
/// must not repeat their work.
#[derive(Default)]
struct StartedRequests(BTreeMap<RequestId, StartedRequest>);

struct StartedRequest {
    capability: String,
    is_acknowledged: Arc<AtomicBool>,
}

impl StartedRequests {
    /// Returns false if the handler has acknowledged this request before.
    fn begin(&mut self, capability: &str, request: &ServerRequest) -> bool {
        if self
            .0
            .get(&request.id)
            .is_some_and(|earlier| earlier.is_acknowledged.load(Ordering::Relaxed))
        {
            return false;
        }
        // The later requests of this capability must follow the repeat again.
        self.0.retain(|id, other| *id < request.id || other.capability != capability);
        let is_acknowledged = Arc::clone(&request.is_acknowledged);
        self.0.insert(
            request.id,
            StartedRequest { capability: capability.to_owned(), is_acknowledged },
        );
        if self.0.len() > UNACKNOWLEDGED_MAX {
            self.0.pop_first();
        }
        true
    }
}

impl fmt::Debug for RequestHandlers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RequestHandlers")
            .field("capabilities", &self.handlers.keys())
            .finish_non_exhaustive()
    }
}
