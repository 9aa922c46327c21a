//! A command or query on its way to a partition, and the rule that chooses that partition.

use quorate_guest::{TypedCall, partition_of};
use quorate_protocol::RequestId;

use crate::{AppliedCommand, CallError, Client, TypedCallError};

/// The result of a [`Request`]. A query has no id, so its answer gets the id 0.
pub(super) type Outcome = Result<AppliedCommand, TypedCallError>;

#[derive(Debug, Clone)]
pub(super) struct Request {
    pub(super) kind: Kind,
    pub(super) route: Route,
    pub(super) payload: Vec<u8>,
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
    /// The hash of a row's owner. If a split has moved a row away from its id, the id's partition refuses the call, and
    /// names this hash.
    Hash(u32),
    /// The request has no key, so it needs a service with a single partition.
    None,
}

impl Route {
    /// Returns the number of the partition among `count`, from 1.
    pub(super) fn partition(&self, count: u32) -> Result<u32, TypedCallError> {
        match self {
            Self::Key(key) => Ok(partition_of(key, count)),
            Self::Hash(hash) => Ok(hash % count + 1),
            Self::None if count == 1 => Ok(1),
            Self::None => Err(TypedCallError::NoKey),
        }
    }
}

impl Request {
    pub(super) fn of<T: 'static>(kind: Kind, call: &TypedCall<T>) -> Result<Self, TypedCallError> {
        let payload = call.payload().map_err(|_| TypedCallError::NotEncodable)?;
        let route = match call.key() {
            Some(key) => Route::Key(key.to_owned()),
            // This client is not a user, so any partition refuses the call, as a single cluster does.
            None if call.is_keyed_by_user() => Route::Hash(0),
            None => Route::None,
        };
        Ok(Self { kind, route, payload })
    }

    pub(super) async fn send_to(&self, client: &Client) -> Result<AppliedCommand, CallError> {
        let payload = self.payload.clone();
        if self.kind == Kind::Command {
            return client.call_bytes(payload).await;
        }
        let answered = client.query_bytes(payload).await?;
        Ok(AppliedCommand {
            request_id: RequestId(0),
            commit_index: answered.applied_index,
            response: answered.answer,
        })
    }
}
