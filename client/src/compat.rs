//! Names of earlier releases.

use std::future::{Ready, ready};

use crate::{
    AppliedCommand, ClientBuilder, ClientEventKind, ClientEvents, MissedEvents, NodeConnection,
    QueryAnswer, RequestHandlers, ServerRequest, ServerRequests, UnhandledRequest,
};

// A type alias cannot import a variant or build a unit struct, so these are re-exports. The compiler
// cannot warn of their use.
#[cfg(feature = "typed")]
#[doc(hidden)]
pub use crate::TypedCallError as TypedError;
#[doc(hidden)]
pub use crate::{
    CallRejection as Rejection, NotAppliedReason as NotApplied, SessionEndReason as SessionEnd,
    ZmqTransport as Dealer,
};

#[doc(hidden)]
#[deprecated(note = "use `QueryAnswer`")]
pub type Answer = QueryAnswer;

#[doc(hidden)]
#[deprecated(note = "use `AppliedCommand`")]
pub type Applied = AppliedCommand;

#[doc(hidden)]
#[deprecated(note = "use `ClientBuilder`")]
pub type Builder = ClientBuilder;

#[doc(hidden)]
#[deprecated(note = "use `ClientEvents`")]
pub type Events = ClientEvents;

#[doc(hidden)]
#[deprecated(note = "use `RequestHandlers`")]
pub type Handlers = RequestHandlers;

#[doc(hidden)]
#[deprecated(note = "use `NodeConnection`")]
pub type Link = NodeConnection;

#[doc(hidden)]
#[deprecated(note = "use `MissedEvents`")]
pub type Missed = MissedEvents;

#[doc(hidden)]
#[deprecated(note = "use `ServerRequests`")]
pub type Requests = ServerRequests;

#[cfg(feature = "typed")]
#[doc(hidden)]
#[deprecated(note = "use `QueryAnswer`")]
pub type TypedAnswer<T> = QueryAnswer<T>;

#[cfg(feature = "typed")]
#[doc(hidden)]
#[deprecated(note = "use `AppliedCommand`")]
pub type TypedApplied<T> = AppliedCommand<T>;

#[doc(hidden)]
#[deprecated(note = "use `UnhandledRequest`")]
pub type Unhandled = UnhandledRequest;

#[cfg(feature = "blocking")]
pub(crate) mod blocking {
    #[doc(hidden)]
    #[deprecated(note = "use `ServerRequests`")]
    pub type Requests = crate::blocking::ServerRequests;
}

#[allow(non_upper_case_globals, reason = "the constants stand for variants")]
impl ClientEventKind {
    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionOpened`")]
    pub const Linked: Self = Self::ConnectionOpened;

    #[doc(hidden)]
    #[deprecated(note = "use `ConnectionLost`")]
    pub const LinkLost: Self = Self::ConnectionLost;
}

impl RequestHandlers {
    #[doc(hidden)]
    #[deprecated(note = "use `fallback`")]
    pub fn otherwise<F>(self, handler: impl Fn(ServerRequest) -> F + Send + 'static) -> Self
    where
        F: Future<Output = ()> + Send + 'static,
    {
        self.fallback(handler)
    }
}

/// Allows `client.events().await`.
#[doc(hidden)]
impl IntoFuture for ClientEvents {
    type Output = Self;
    type IntoFuture = Ready<Self>;

    fn into_future(self) -> Ready<Self> {
        ready(self)
    }
}
