//! A command or query on its way to a partition, and the rule that chooses that partition.

use quorate_guest::{TypedCall, partition_of};
use quorate_layout::place::partition_of_hash;

use crate::{AppliedCommand, CallError, Client, QueryAnswer, TypedCallError, idempotent};

pub(super) type Outcome = Result<Reply, TypedCallError>;

/// The result of a [`Request`] that has succeeded. It has the [`Kind`] of the request.
#[derive(Debug)]
pub(super) enum Reply {
    Command(AppliedCommand),
    Query(QueryAnswer),
}

impl Reply {
    pub(super) fn into_applied(self) -> AppliedCommand {
        let Self::Command(applied) = self else { unreachable!("the request was a command") };
        applied
    }

    pub(super) fn into_answer(self) -> QueryAnswer {
        let Self::Query(answer) = self else { unreachable!("the request was a query") };
        answer
    }
}

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) kind: Kind,
    pub(super) route: Route,
    pub(super) payload: Vec<u8>,
    pub(super) idempotency_key: Option<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Command,
    Query,
}

/// The value that chooses the partition of a request.
#[derive(Debug, Clone)]
pub(super) enum Route {
    Key(String),
    /// The hash of a partition key, with which a refused call is sent again.
    ///
    /// For example, a call has the id of an order as its key, but a split has moved the order together with its
    /// customer. The id then selects the wrong partition. That partition refuses the call, and its error has the hash
    /// of the customer's key.
    Hash(u32),
    /// The request has no key, so it needs a service with a single partition.
    None,
}

impl Route {
    /// Returns the number of the partition among `count`, from 1.
    pub(super) fn partition(&self, count: u32) -> Result<u32, TypedCallError> {
        match self {
            Self::Key(key) => Ok(partition_of(key, count)),
            Self::Hash(hash) => Ok(partition_of_hash(*hash, count)),
            Self::None if count == 1 => Ok(1),
            Self::None => Err(TypedCallError::NoKey),
        }
    }
}

impl Request {
    pub(super) fn with_partition_key(kind: Kind, key: &str, payload: Vec<u8>) -> Self {
        Self { kind, route: Route::Key(key.to_owned()), payload, idempotency_key: None }
    }

    pub(super) fn of<T: 'static>(kind: Kind, call: &TypedCall<T>) -> Result<Self, TypedCallError> {
        let payload = call.payload().map_err(|_| TypedCallError::NotEncodable)?;
        let route = match call.key() {
            Some(key) => Route::Key(key.to_owned()),
            // The partition key is the id of the calling user, but this client is not a user. Send the call to
            // partition 1, which refuses it with the same error as a single cluster would.
            None if call.is_keyed_by_user() => Route::Hash(0),
            None => Route::None,
        };
        Ok(Self { kind, route, payload, idempotency_key: None })
    }

    pub(super) async fn send_to(&self, client: &Client) -> Result<Reply, CallError> {
        let payload = self.payload.clone();
        match (self.kind, &self.idempotency_key) {
            (Kind::Command, None) => client.call_bytes(payload).await.map(Reply::Command),
            (Kind::Command, Some(key)) => {
                idempotent::send(client, key, payload).await.map(Reply::Command)
            }
            (Kind::Query, _) => client.query_bytes(payload).await.map(Reply::Query),
        }
    }
}
