//! A client of a service with partitions.
//!
//! Each partition is a cluster of its own, and has a part of the keys. The *place* of a cluster is
//! its position in the service, such as partition 2 of 4. The client tells each cluster which place
//! it expects, so that a wrong list of endpoints cannot send a key to the wrong partition.
//!
//! A *split* doubles the partitions. After it, a client with a fixed list of partitions fails. A *growing* client finds
//! the new partitions by itself.

mod growing;
mod lane;
pub(crate) mod place;
mod request;
mod sessions;

use std::sync::Arc;

use futures::future::{BoxFuture, join_all, try_join_all};
use quorate_guest::{Caller, Module, TypedCall, partition_of};
use quorate_layout::place::ExpectedPlace;

use self::growing::Growing;
use self::place::{check_partition_count, expecting};
use self::request::{Kind, Outcome, Reply, Request, Route};
use crate::idempotent::public_error;
use crate::typed::{decode_answer, decode_response};
use crate::{
    AppliedCommand, CallError, Client, ClientBuilder, CloseError, ConnectError, Idempotent,
    QueryAnswer, TypedCallError,
};

/// A [`Client`] for each partition of a service. Cheap to clone, and clones share the sessions.
///
/// It has the methods of a `#[module]`, and sends each call to the partition that owns the call's partition key. Each
/// cluster checks that it has the right position in the list.
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use quorate_client::{Client, PartitionedClient};
///
/// let endpoints = [["tcp://10.0.1.1:7400"], ["tcp://10.0.2.1:7400"]];
/// let bank = PartitionedClient::new(endpoints.map(Client::builder))?;
/// bank.connect().await?;
///
/// let deposit = br#"{"deposit":{"account":"ann","amount":5}}"#;
/// bank.for_key("ann").call_bytes(deposit.to_vec()).await?;
/// for partition in bank.partitions() {
///     println!("{:?}", partition.query_bytes(br#""total""#.to_vec()).await?.answer);
/// }
/// bank.close().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct PartitionedClient {
    partitions: Partitions,
}

#[derive(Debug, Clone)]
enum Partitions {
    /// Partition 1 comes first.
    Fixed(Arc<[Client]>),
    Growing(Arc<Growing>),
}

impl PartitionedClient {
    /// Creates the clients without connecting them. The builder of partition 1 comes first.
    ///
    /// # Errors
    /// [`ConnectError`] if a setting is invalid, or if the number of builders is not from 1 to 64.
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn new(partitions: impl IntoIterator<Item = ClientBuilder>) -> Result<Self, ConnectError> {
        let builders: Vec<_> = partitions.into_iter().collect();
        let count = check_partition_count(builders.len())?;
        let mut clients = Vec::with_capacity(builders.len());
        for (place, builder) in ExpectedPlace::all(count).zip(builders) {
            clients.push(expecting(place, builder).build()?);
        }
        Ok(Self { partitions: Partitions::Fixed(clients.into()) })
    }

    /// Creates a client that follows `quorate service split`, and begins to connect it.
    ///
    /// The list has all partitions that the service may ever get, so a list of four serves one, two or four. The client
    /// does not contact a cluster before the service uses it.
    ///
    /// During a split, calls wait, for at most the call timeout of the first builder. The client sends again only what
    /// has certainly had no effect. A command that is on its way when the split ends the sessions fails with an
    /// [unknown outcome](crate::CallError::is_outcome_unknown).
    ///
    /// The client replaces each session that expires, so do not hold locks or subscriptions in its sessions. It does not
    /// [resume](ClientBuilder::resume) a session.
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
    /// use quorate_client::{Client, PartitionedClient};
    ///
    /// let builder = |number| Client::builder([format!("tcp://bank-{number}:7400")]);
    /// let bank = PartitionedClient::growing((1..=4).map(builder))?;
    /// bank.connect().await?;
    /// bank.call_bytes("ann", br#"{"deposit":{"account":"ann","amount":5}}"#.to_vec()).await?;
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// As [`PartitionedClient::new`].
    ///
    /// # Panics
    /// Panics outside a tokio runtime.
    pub fn growing(
        partitions: impl IntoIterator<Item = ClientBuilder>,
    ) -> Result<Self, ConnectError> {
        let builders: Vec<_> = partitions.into_iter().collect();
        check_partition_count(builders.len())?;
        Ok(Self { partitions: Partitions::Growing(Arc::new(Growing::start(builders)?)) })
    }

    /// Waits until all partitions are connected. Cancel-safe.
    ///
    /// A program that must start while a partition is down calls [`Client::connect`] for each partition instead.
    ///
    /// # Errors
    /// The first [`ConnectError`] of a partition. If the list is wrong, the session is
    /// [refused](crate::SessionEndReason::Refused) with a [`wrong_place`](crate::SessionEndReason::wrong_place).
    pub async fn connect(&self) -> Result<(), ConnectError> {
        match &self.partitions {
            Partitions::Fixed(clients) => {
                try_join_all(clients.iter().map(Client::connect)).await?;
                Ok(())
            }
            Partitions::Growing(growing) => growing.connect().await,
        }
    }

    /// Returns the client of the partition that owns a partition key. Pass an integer as its decimal digits.
    ///
    /// The returned client is one session, so its calls do not follow a split.
    #[must_use]
    pub fn for_key(&self, key: &str) -> &Client {
        match &self.partitions {
            Partitions::Fixed(clients) => {
                let partition = partition_of(key, clients.len() as u32);
                // Partitions are numbered from 1.
                &clients[partition as usize - 1]
            }
            Partitions::Growing(growing) => growing.sessions.newest().for_key(key),
        }
    }

    /// Returns the clients of all partitions, for calls without a key. Partition 1 comes first.
    ///
    /// Together they cover all data exactly once. After a partition has been split, calls to its old client fail. If
    /// this happens with a [growing](Self::growing) client, call [`Self::connect`], and begin again with the new list.
    #[must_use]
    pub fn partitions(&self) -> &[Client] {
        match &self.partitions {
            Partitions::Fixed(clients) => clients,
            Partitions::Growing(growing) => &growing.sessions.newest().clients,
        }
    }

    /// Closes all sessions, as [`Client::close`] does.
    ///
    /// # Errors
    /// The first [`CloseError`] of a partition. The other sessions are still closed.
    pub async fn close(&self) -> Result<(), CloseError> {
        if let Partitions::Growing(growing) = &self.partitions {
            // Keep the client from replacing the sessions that are closed below.
            growing.sessions.close();
        }
        let results = join_all(self.partitions().iter().map(Client::close)).await;
        results.into_iter().collect()
    }

    /// Runs a command at the partition that owns a partition key. Works like [`Client::call_bytes`], but also follows
    /// splits as the methods of a `#[module]` do.
    ///
    /// # Errors
    /// [`TypedCallError::Call`]
    pub async fn call_bytes(
        &self,
        key: &str,
        payload: Vec<u8>,
    ) -> Result<AppliedCommand, TypedCallError> {
        self.send(Request::with_partition_key(Kind::Command, key, payload))
            .await
            .map(Reply::into_applied)
    }

    /// Runs a query at the partition that owns a partition key. Works like [`Client::query_bytes`], but also follows
    /// splits as the methods of a `#[module]` do.
    ///
    /// # Errors
    /// [`TypedCallError::Call`]
    pub async fn query_bytes(
        &self,
        key: &str,
        payload: Vec<u8>,
    ) -> Result<QueryAnswer, TypedCallError> {
        self.send(Request::with_partition_key(Kind::Query, key, payload))
            .await
            .map(Reply::into_answer)
    }

    /// Sends a request to its partition, and follows at most one redirection.
    ///
    /// A call can name a row by its id, and then goes to the partition of that id. If a split has moved the row
    /// elsewhere, that partition refuses the request. Its error has a hash from which the row's new partition follows,
    /// and the request is sent there.
    async fn send(&self, request: Request) -> Outcome {
        let outcome = self.send_once(&request).await;
        let module_error = outcome.as_ref().err().and_then(TypedCallError::module_error);
        match module_error.and_then(|error| error.moved_hash()) {
            Some(hash) => self.send_once(&Request { route: Route::Hash(hash), ..request }).await,
            None => outcome,
        }
    }

    async fn send_once(&self, request: &Request) -> Outcome {
        match &self.partitions {
            Partitions::Fixed(clients) => {
                let partition = request.route.partition(clients.len() as u32)?;
                Ok(request.send_to(&clients[partition as usize - 1]).await?)
            }
            Partitions::Growing(growing) => growing.send(request.clone()).await,
        }
    }
}

/// Gives the client the methods of a `#[module]`: `bank.deposit("ann", 5).await`.
impl<'a, M: Module> Caller<M> for &'a PartitionedClient {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async move {
            let request = Request::of(Kind::Command, &call)?;
            decode_response(&call, self.send(request).await?.into_applied())
        })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(async move {
            let request = Request::of(Kind::Query, &call)?;
            decode_answer(&call, self.send(request).await?.into_answer())
        })
    }
}

impl Idempotent<'_, PartitionedClient> {
    /// Like [`PartitionedClient::call_bytes`], with the idempotency key. A growing client also repeats the command
    /// across a split.
    ///
    /// # Errors
    /// [`TypedCallError::Call`]
    pub async fn call_bytes(
        self,
        partition_key: &str,
        payload: Vec<u8>,
    ) -> Result<AppliedCommand, TypedCallError> {
        self.send_request(Request::with_partition_key(Kind::Command, partition_key, payload)).await
    }

    async fn send_request(self, request: Request) -> Result<AppliedCommand, TypedCallError> {
        let Self(client, key) = self;
        request.route.partition(client.partitions().len() as u32)?;
        match client.send(Request { idempotency_key: Some(key.to_owned()), ..request }).await {
            Ok(reply) => Ok(reply.into_applied()),
            Err(TypedCallError::Call(error)) => Err(public_error(key, error).into()),
            // The command has no partition key, and a split has left it without a partition since the check above.
            Err(error) => {
                let idempotency_key = key.to_owned();
                Err(CallError::KeyedOutcomeUnknown { idempotency_key, reason: error.to_string() }
                    .into())
            }
        }
    }
}

impl<'a, M: Module> Caller<M> for Idempotent<'a, PartitionedClient> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async move {
            let request = Request::of(Kind::Command, &call)?;
            decode_response(&call, self.send_request(request).await?)
        })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Caller::<M>::send_query(self.0, call)
    }
}
