//! Client for programs without an async runtime.
//!
//! ```no_run
//! # fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use quorate_client::blocking::Client;
//!
//! let client = Client::connect(quorate_client::Client::builder(["tcp://10.0.0.1:7400"]))?;
//! let applied = client.call_bytes(br#"{"add":5}"#.to_vec())?;
//! println!("took effect at {}", applied.commit_index);
//! client.close()?;
//! # Ok(())
//! # }
//! ```

use std::sync::Arc;

use quorate_protocol::{RequestId, SessionId, SessionSecret};
use tokio::runtime::Runtime;

use crate::{
    AppliedCommand, CallError, ClientBuilder, CloseError, ConnectError, ConnectionState,
    QueryAnswer, ServerRequest, SessionDeadline, Topology,
};

/// Blocking form of [`crate::Client`]. Clones share the session.
///
/// One background thread keeps the session alive, even if the program does not call the client.
///
/// All methods block the calling thread. They panic within an async runtime.
#[derive(Debug, Clone)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<BackgroundRuntime>,
}

/// Runtime with one thread. Can be dropped in async code, where a plain [`Runtime`] would panic.
#[derive(Debug)]
struct BackgroundRuntime(Option<Runtime>);

impl BackgroundRuntime {
    fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.0.as_ref().expect("only `drop` takes the runtime").block_on(future)
    }
}

impl Drop for BackgroundRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

impl Client {
    /// Creates a client and waits until it is connected.
    ///
    /// # Errors
    /// The same as [`ClientBuilder::connect`]. [`ConnectError::Stopped`] if the system cannot start
    /// a thread.
    pub fn connect(builder: ClientBuilder) -> Result<Self, ConnectError> {
        let client = Self::build(builder)?;
        client.wait_until_connected()?;
        Ok(client)
    }

    /// Creates a client without connecting it. Its calls wait for
    /// [`Client::wait_until_connected`].
    ///
    /// # Errors
    /// The same as [`ClientBuilder::build`]. [`ConnectError::Stopped`] if the system cannot start a
    /// thread.
    pub fn build(builder: ClientBuilder) -> Result<Self, ConnectError> {
        let runtime = tokio::runtime::Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("quorate-client")
            .enable_all()
            .build()
            .map_err(|_| ConnectError::Stopped)?;
        let client = {
            let _guard = runtime.enter();
            builder.build()?
        };
        Ok(Self { client, runtime: Arc::new(BackgroundRuntime(Some(runtime))) })
    }

    /// Blocking form of [`crate::Client::connect`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn wait_until_connected(&self) -> Result<(), ConnectError> {
        self.runtime.block_on(self.client.connect())
    }

    /// Blocking form of [`crate::Client::call_bytes`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn call_bytes(&self, payload: Vec<u8>) -> Result<AppliedCommand, CallError> {
        self.runtime.block_on(self.client.call_bytes(payload))
    }

    /// Blocking form of [`crate::Client::outcome`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn outcome(&self, request_id: RequestId) -> Result<AppliedCommand, CallError> {
        self.runtime.block_on(self.client.outcome(request_id))
    }

    /// Blocking form of [`crate::Client::query_bytes`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn query_bytes(&self, payload: Vec<u8>) -> Result<QueryAnswer, CallError> {
        self.runtime.block_on(self.client.query_bytes(payload))
    }

    /// Blocking form of [`crate::Client::query_stale_bytes`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn query_stale_bytes(&self, payload: Vec<u8>) -> Result<QueryAnswer, CallError> {
        self.runtime.block_on(self.client.query_stale_bytes(payload))
    }

    /// Blocking form of [`crate::Client::topology`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn topology(&self) -> Result<Topology, CallError> {
        self.runtime.block_on(self.client.topology())
    }

    /// Takes the requests from the cluster to this client. Returns `None` if any clone has taken
    /// them before.
    #[must_use]
    pub fn requests(&self) -> Option<ServerRequests> {
        let requests = self.client.requests()?;
        Some(ServerRequests { requests, runtime: Arc::clone(&self.runtime) })
    }

    /// Returns the current state of the connection.
    #[must_use]
    pub fn state(&self) -> ConnectionState {
        *self.client.state().borrow()
    }

    /// The same as [`crate::Client::session_id`].
    #[must_use]
    pub fn session_id(&self) -> Option<SessionId> {
        self.client.session_id()
    }

    /// The same as [`crate::Client::session`].
    #[must_use]
    pub fn session(&self) -> Option<(SessionId, SessionSecret)> {
        self.client.session()
    }

    /// The same as [`crate::Client::session_deadline`]. Call [`SessionDeadline::has_passed`] before each step of work.
    #[must_use]
    pub fn session_deadline(&self) -> SessionDeadline {
        self.client.session_deadline()
    }

    /// Blocking form of [`crate::Client::pending`].
    #[must_use]
    pub fn pending(&self) -> usize {
        self.runtime.block_on(self.client.pending())
    }

    /// Blocking form of [`crate::Client::disconnect`].
    pub fn disconnect(&self) {
        self.runtime.block_on(self.client.disconnect());
    }

    /// Blocking form of [`crate::Client::close`].
    ///
    /// # Errors
    /// The same as the async method.
    pub fn close(&self) -> Result<(), CloseError> {
        self.runtime.block_on(self.client.close())
    }

    pub(crate) fn block_on<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    /// Returns the async client, for methods that have no blocking form.
    #[must_use]
    pub fn inner(&self) -> &crate::Client {
        &self.client
    }
}

/// Iterator over requests from the cluster, in order. From [`Client::requests`].
#[derive(Debug)]
pub struct ServerRequests {
    requests: crate::ServerRequests,
    runtime: Arc<BackgroundRuntime>,
}

impl Iterator for ServerRequests {
    type Item = ServerRequest;

    /// Waits for the next request. Returns `None` once the session has ended.
    fn next(&mut self) -> Option<ServerRequest> {
        self.runtime.block_on(self.requests.next())
    }
}
