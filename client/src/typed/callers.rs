//! Further ways to call the functions of a `#[module]`.
//!
//! They wrap the client, because each new method of the client could hide a function of a module.

use futures::future::BoxFuture;
use quorate_guest::{Caller, Module, TypedCall};
use quorate_protocol::RequestId;

use super::{TypedCallError, decode_answer, decode_response, payload};
use crate::{AppliedCommand, Client, ClientBuilder, Idempotent, QueryAnswer};

/// Runs the queries of a `#[module]` as [`Client::query_stale_bytes`] does: `StaleQueries(&client).balance("ann")`.
/// Commands run as usual.
///
/// With a [`ClientBuilder`] in place of the client, a query needs neither a session nor a leader. A command then fails
/// with [`TypedCallError::NoSession`].
#[derive(Debug, Clone, Copy)]
pub struct StaleQueries<C>(pub C);

/// Waits for the outcome of a command of a `#[module]`, as [`Client::outcome`] does:
/// `OutcomeOf(&client, request_id).deposit("ann", 5)`.
///
/// Repeat the call that has failed with [`OutcomeUnknown`](crate::CallError::OutcomeUnknown). The repeat only selects
/// the type of the result, and its arguments are not sent. Queries run as usual.
#[derive(Debug, Clone, Copy)]
pub struct OutcomeOf<C>(pub C, pub RequestId);

impl<'a, M: Module> Caller<M> for StaleQueries<&'a Client> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Caller::<M>::send_command(self.0, call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(
            async move { decode_answer(&call, self.0.query_stale_bytes(payload(&call)?).await?) },
        )
    }
}

impl<M: Module> Caller<M> for StaleQueries<ClientBuilder> {
    type Response<T: Send + 'static> =
        BoxFuture<'static, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'static, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, _: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async { Err(TypedCallError::NoSession) })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(
            async move { decode_answer(&call, self.0.query_stale_bytes(payload(&call)?).await?) },
        )
    }
}

#[cfg(feature = "blocking")]
impl<M: Module> Caller<M> for StaleQueries<&crate::blocking::Client> {
    type Response<T: Send + 'static> = Result<AppliedCommand<T>, TypedCallError>;
    type Answer<T: Send + 'static> = Result<QueryAnswer<T>, TypedCallError>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Caller::<M>::send_command(self.0, call)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        decode_answer(&call, self.0.query_stale_bytes(payload(&call)?)?)
    }
}

impl<'a, M: Module> Caller<M> for OutcomeOf<&'a Client> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async move { decode_response(&call, self.0.outcome(self.1).await?) })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Caller::<M>::send_query(self.0, call)
    }
}

#[cfg(feature = "blocking")]
impl<M: Module> Caller<M> for OutcomeOf<&crate::blocking::Client> {
    type Response<T: Send + 'static> = Result<AppliedCommand<T>, TypedCallError>;
    type Answer<T: Send + 'static> = Result<QueryAnswer<T>, TypedCallError>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        decode_response(&call, self.0.outcome(self.1)?)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Caller::<M>::send_query(self.0, call)
    }
}

impl<'a, M: Module> Caller<M> for Idempotent<'a, Client> {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async move { decode_response(&call, self.call_bytes(payload(&call)?).await?) })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Caller::<M>::send_query(self.0, call)
    }
}

#[cfg(feature = "blocking")]
impl<M: Module> Caller<M> for Idempotent<'_, crate::blocking::Client> {
    type Response<T: Send + 'static> = Result<AppliedCommand<T>, TypedCallError>;
    type Answer<T: Send + 'static> = Result<QueryAnswer<T>, TypedCallError>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        decode_response(&call, self.call_bytes(payload(&call)?)?)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Caller::<M>::send_query(self.0, call)
    }
}
