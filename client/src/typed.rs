//! Commands and queries with the Rust types of a module, instead of bytes. Only with the feature `typed`.
//!
//! There are two ways to call a module. With `#[module]`, each function becomes a method of the client, through the
//! trait `Caller`. `Client::call` and `Client::query` instead take a value of the module's type `Command` or `Query`.

mod callers;
mod requests;

use std::panic::{RefUnwindSafe, UnwindSafe};

use futures::future::BoxFuture;
use quorate_guest::{Caller, Codec, Error, Malformed, Module, NamedError, TypedCall};

pub use self::callers::{OutcomeOf, StaleQueries};
pub use self::requests::{TypedRequest, TypedRequests, UnreadableRequest};
use crate::error::printable;
use crate::{
    AppliedCommand, CallError, CallRejection, Client, Idempotent, QueryAnswer, ServerRequest,
    StaleQueryError,
};

/// Error of a typed call.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum TypedCallError {
    /// The call failed. A named error of the module is displayed as its message.
    #[error("{}", self.named_message().unwrap_or_else(|| .0.to_string()))]
    Call(CallError),
    /// The codec of the module cannot encode the command or query. Nothing was sent.
    #[error("the module's codec cannot encode the payload")]
    NotEncodable,
    /// The response cannot be decoded. Probably the cluster runs a different version of the module. A
    /// command WAS applied.
    #[error("cannot decode the response of {} bytes: {reason}", bytes.len())]
    Undecodable {
        /// The response.
        bytes: Vec<u8>,
        /// Error text of the codec.
        reason: String,
    },
    /// The function has no partition key, so a [`PartitionedClient`](crate::PartitionedClient) cannot choose a
    /// partition. Nothing was sent.
    #[error("the function has no key; call it on one of `partitions()`")]
    NoKey,
    /// A command was called on [`StaleQueries`] of a builder. Nothing was sent.
    #[error("a command needs a session; connect the client first")]
    NoSession,
    /// No node has answered a query without a session.
    #[error(transparent)]
    Unanswered(StaleQueryError),
}

// Released programs rely on these traits. The boxed cause in `Unanswered` is only displayed.
impl UnwindSafe for TypedCallError {}
impl RefUnwindSafe for TypedCallError {}

impl From<CallError> for TypedCallError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

impl From<StaleQueryError> for TypedCallError {
    fn from(error: StaleQueryError) -> Self {
        match error {
            StaleQueryError::Refused(error) => Self::Call(error),
            other => Self::Unanswered(other),
        }
    }
}

impl TypedCallError {
    /// Returns the message of a named error, if it is safe to print.
    fn named_message(&self) -> Option<String> {
        let error = self.module_error().filter(|error| error.name().is_some())?;
        printable(error.message().as_bytes()).map(str::to_owned)
    }

    /// Returns the error of the module as a variant of `E`, if it is one.
    ///
    /// ```
    /// # use quorate_client::{CallError, CallRejection, TypedCallError};
    /// #[derive(Debug, PartialEq, quorate_guest::ModuleError)]
    /// enum BankError {
    ///     #[error(code = 1, "only {available} are available")]
    ///     InsufficientFunds { available: u64 },
    /// }
    /// # let sent = quorate_guest::Error::from(BankError::InsufficientFunds { available: 5 });
    /// # let rejection = CallRejection::Application { code: 1, payload: sent.into_payload().into() };
    /// # let failure = CallError::Rejected { request_id: None, commit_index: None, rejection };
    /// # let failure = TypedCallError::from(failure);
    /// assert_eq!(failure.error(), Some(BankError::InsufficientFunds { available: 5 }));
    /// ```
    #[must_use]
    pub fn error<E: NamedError>(&self) -> Option<E> {
        self.module_error()?.to_named()
    }

    /// Returns the code and the message, if the module returned an error.
    #[must_use]
    pub fn module_error(&self) -> Option<Error> {
        match self {
            Self::Call(CallError::Rejected {
                rejection: CallRejection::Application { code, payload },
                ..
            }) => Some(Error::from_payload(*code, payload)),
            _ => None,
        }
    }
}

/// Gives the client the methods of a `#[module]`: `client.transfer("ann", "bob", 5).await`. They work like
/// [`Client::call`] and [`Client::query`].
impl<'a, M: Module> Caller<M> for &'a Client {
    type Response<T: Send + 'static> = BoxFuture<'a, Result<AppliedCommand<T>, TypedCallError>>;
    type Answer<T: Send + 'static> = BoxFuture<'a, Result<QueryAnswer<T>, TypedCallError>>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        Box::pin(async move { decode_response(&call, self.call_bytes(payload(&call)?).await?) })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        Box::pin(async move { decode_answer(&call, self.query_bytes(payload(&call)?).await?) })
    }
}

/// Gives the client the methods of a `#[module]`: `client.transfer("ann", "bob", 5)`.
#[cfg(feature = "blocking")]
impl<M: Module> Caller<M> for &crate::blocking::Client {
    type Response<T: Send + 'static> = Result<AppliedCommand<T>, TypedCallError>;
    type Answer<T: Send + 'static> = Result<QueryAnswer<T>, TypedCallError>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Response<T> {
        decode_response(&call, self.call_bytes(payload(&call)?)?)
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Self::Answer<T> {
        decode_answer(&call, self.query_bytes(payload(&call)?)?)
    }
}

pub(crate) fn payload<T: 'static>(call: &TypedCall<T>) -> Result<Vec<u8>, TypedCallError> {
    call.payload().map_err(|_| TypedCallError::NotEncodable)
}

pub(crate) fn decode_response<T: 'static>(
    call: &TypedCall<T>,
    applied: AppliedCommand,
) -> Result<AppliedCommand<T>, TypedCallError> {
    let AppliedCommand { request_id, commit_index, response } = applied;
    let response = decode(response, |bytes| call.decode(bytes))?;
    Ok(AppliedCommand { request_id, commit_index, response })
}

pub(crate) fn decode_answer<T: 'static>(
    call: &TypedCall<T>,
    answered: QueryAnswer,
) -> Result<QueryAnswer<T>, TypedCallError> {
    let answer = decode(answered.answer, |bytes| call.decode(bytes))?;
    Ok(QueryAnswer { applied_index: answered.applied_index, answer })
}

impl Client {
    /// Runs a command of module `M`. Works like [`Client::call_bytes`], and is not cancel-safe
    /// either.
    ///
    /// ```no_run
    /// # use quorate_guest::Module;
    /// # async fn example<Kv: Module>(client: quorate_client::Client, command: Kv::Command)
    /// # -> Result<Kv::Response, quorate_client::TypedCallError> {
    /// let applied = client.call::<Kv>(&command).await?;
    /// println!("took effect at {}", applied.commit_index);
    /// # Ok(applied.response)
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`TypedCallError`]
    pub async fn call<M: Module>(
        &self,
        command: &M::Command,
    ) -> Result<AppliedCommand<M::Response>, TypedCallError> {
        let applied = self.call_bytes(encode::<M::Codec, _>(command)?).await?;
        decode_applied::<M>(applied)
    }

    /// Runs a linearizable query of module `M`. Works like [`Client::query_bytes`], and is
    /// cancel-safe, too.
    ///
    /// ```no_run
    /// # use quorate_guest::Module;
    /// # async fn example<Kv: Module>(client: quorate_client::Client, query: Kv::Query)
    /// # -> Result<Kv::Answer, quorate_client::TypedCallError> {
    /// let answer = client.query::<Kv>(&query).await?;
    /// println!("as of log index {}", answer.applied_index);
    /// # Ok(answer.answer)
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`TypedCallError`]
    pub async fn query<M: Module>(
        &self,
        query: &M::Query,
    ) -> Result<QueryAnswer<M::Answer>, TypedCallError> {
        let answer = self.query_bytes(encode::<M::Codec, _>(query)?).await?;
        Ok(QueryAnswer {
            applied_index: answer.applied_index,
            answer: decode(answer.answer, <M::Codec as Codec<M::Answer>>::decode)?,
        })
    }
}

impl Idempotent<'_, Client> {
    /// Like [`Client::call`], with the idempotency key.
    ///
    /// # Errors
    /// [`TypedCallError`]
    pub async fn call<M: Module>(
        self,
        command: &M::Command,
    ) -> Result<AppliedCommand<M::Response>, TypedCallError> {
        decode_applied::<M>(self.call_bytes(encode::<M::Codec, _>(command)?).await?)
    }
}

fn decode_applied<M: Module>(
    applied: AppliedCommand,
) -> Result<AppliedCommand<M::Response>, TypedCallError> {
    let AppliedCommand { request_id, commit_index, response } = applied;
    let response = decode(response, <M::Codec as Codec<M::Response>>::decode)?;
    Ok(AppliedCommand { request_id, commit_index, response })
}

impl ServerRequest {
    /// Decodes the payload as a request of module `M`. Unlike [`typed`](crate::ServerRequests::typed), this also fails
    /// for a kind of request that only a different version of the module has.
    ///
    /// ```no_run
    /// # use quorate_guest::{Malformed, Module};
    /// # fn example<Kv: Module>(request: quorate_client::ServerRequest)
    /// # -> Result<Kv::Request, Malformed> {
    /// let decoded = request.decode::<Kv>()?;
    /// request.ack();
    /// # Ok(decoded)
    /// # }
    /// ```
    ///
    /// # Errors
    /// [`Malformed`] if the payload is not a request of the module.
    pub fn decode<M: Module>(&self) -> Result<M::Request, Malformed> {
        <M::Codec as Codec<M::Request>>::decode(&self.payload)
    }
}

/// Encodes a command or query. Unlike `Codec::encode`, this also fails if JSON would turn a `Some` into `None`.
/// For example, JSON writes `Some(None)` as null, which the module would read as `None`.
fn encode<C: Codec<T>, T>(value: &T) -> Result<Vec<u8>, TypedCallError> {
    C::__encode_call(value).map_err(|_| TypedCallError::NotEncodable)
}

fn decode<T>(
    bytes: Vec<u8>,
    decoder: impl FnOnce(&[u8]) -> Result<T, Malformed>,
) -> Result<T, TypedCallError> {
    decoder(&bytes)
        .map_err(|malformed| TypedCallError::Undecodable { reason: malformed.to_string(), bytes })
}
