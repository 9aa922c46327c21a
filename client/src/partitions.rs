//! A client of a service with partitions.
//!
//! Each partition is a cluster of its own, and has a part of the keys. The *place* of a cluster is
//! its position in the service, such as partition 2 of 4. The client tells each cluster which place
//! it expects, so that a wrong list of endpoints cannot send a key to the wrong partition.

use std::sync::Arc;

use futures::future::{BoxFuture, join_all, try_join_all};
use quorate_guest::__private::PARTITIONS_MAX;
use quorate_guest::{Caller, Module, TypedCall, partition_of};

use crate::{
    AppliedCommand, Client, ClientBuilder, CloseError, ConnectError, QueryAnswer, TypedCallError,
};

/// With this capability, a cluster refuses the session unless it has the place that the client expects.
const PLACE_CAPABILITY: &str = "quorate.place";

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
    partitions: Arc<[Client]>,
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
        for (partition, builder) in (1..).zip(builders) {
            clients.push(with_expected_place(builder, partition, count).build()?);
        }
        Ok(Self { partitions: clients.into() })
    }

    /// Waits until all partitions are connected. Cancel-safe.
    ///
    /// A program that must start while a partition is down calls [`Client::connect`] for each partition instead.
    ///
    /// # Errors
    /// The first [`ConnectError`] of a partition. If the list is wrong, the session is
    /// [refused](crate::SessionEndReason::Refused) with a message that begins with `wrong-place`.
    pub async fn connect(&self) -> Result<(), ConnectError> {
        try_join_all(self.partitions.iter().map(Client::connect)).await?;
        Ok(())
    }

    /// Returns the client of the partition that owns a partition key. Pass an integer as its decimal digits.
    #[must_use]
    pub fn for_key(&self, key: &str) -> &Client {
        let count = self.partitions.len() as u32;
        let partition = partition_of(key, count);
        // Partitions are numbered from 1.
        &self.partitions[partition as usize - 1]
    }

    /// Returns the clients of all partitions, for calls without a key. Partition 1 comes first.
    #[must_use]
    pub fn partitions(&self) -> &[Client] {
        &self.partitions
    }

    /// Closes all sessions, as [`Client::close`] does.
    ///
    /// # Errors
    /// The first [`CloseError`] of a partition. The other sessions are still closed.
    pub async fn close(&self) -> Result<(), CloseError> {
        let results = join_all(self.partitions.iter().map(Client::close)).await;
        results.into_iter().collect()
    }

    fn for_call<T: 'static>(&self, call: &TypedCall<T>) -> Result<&Client, TypedCallError> {
        if let [only] = &*self.partitions {
            return Ok(only);
        }
        match call.key() {
            Some(key) => Ok(self.for_key(key)),
            // A call whose arguments cannot be encoded may lack its key for that reason. Report the cause.
            None if call.payload().is_err() => Err(TypedCallError::NotEncodable),
            None => Err(TypedCallError::NoKey),
        }
    }
}

/// Gives the client the methods of a `#[module]`: `bank.deposit("ann", 5).await`.
impl<'a, M: Module> Caller<M> for &'a PartitionedClient {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        match self.for_call(&call) {
            Ok(client) => <&Client as Caller<M>>::send_command(client, call),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        match self.for_call(&call) {
            Ok(client) => <&Client as Caller<M>>::send_query(client, call),
            Err(error) => Box::pin(async { Err(error) }),
        }
    }
}

/// Returns `count` if a service can have that many partitions.
pub(crate) fn check_partition_count(count: usize) -> Result<u32, ConnectError> {
    match u32::try_from(count) {
        Ok(valid) if (1..=PARTITIONS_MAX).contains(&valid) => Ok(valid),
        _ => Err(ConnectError::InvalidPartitionCount { count }),
    }
}

/// Makes the cluster refuse the session unless it is partition `partition` of `count`.
pub(crate) fn with_expected_place(
    builder: ClientBuilder,
    partition: u32,
    count: u32,
) -> ClientBuilder {
    builder.capability(PLACE_CAPABILITY, format!("{partition} of {count}"))
}
