//! Requests from the cluster, with the Rust type of their module.

use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::{Stream, StreamExt};
use quorate_guest::{Codec, Malformed, Module};

use crate::{ServerRequest, ServerRequests};

/// Stream of the decoded requests of module `M`, in order. From [`ServerRequests::typed`].
pub struct TypedRequests<M> {
    requests: ServerRequests,
    module: PhantomData<fn() -> M>,
}

/// A decoded request. If it is dropped without an acknowledgement, it is delivered again.
#[derive(Debug)]
#[non_exhaustive]
pub struct TypedRequest<R> {
    /// The value that the module has sent.
    pub payload: R,
    /// The request as it has arrived, with its id and time.
    pub raw: ServerRequest,
}

/// A request that this program cannot decode, although its kind may be known.
///
/// The request is not acknowledged, so it is delivered again. To go on without it, call `error.raw.ack()`.
#[derive(Debug, thiserror::Error)]
#[error("cannot decode request {}, which may be from a different version of the module: {reason}", raw.id)]
#[non_exhaustive]
pub struct UnreadableRequest {
    /// The request as it has arrived.
    pub raw: ServerRequest,
    /// Error of the codec.
    pub reason: Malformed,
}

type Decoded<M> = Result<TypedRequest<<M as Module>::Request>, UnreadableRequest>;

impl ServerRequests {
    /// Decodes the requests as those of module `M`.
    ///
    /// A different version of the module may send a variant that the enum `M::Request` lacks. The stream acknowledges
    /// and skips such a request, and logs a warning. This needs JSON, and an enum without serde's `tag` or `untagged`.
    /// Any other request that cannot be decoded is an [`UnreadableRequest`].
    ///
    /// ```no_run
    /// # async fn example<Kv: quorate_guest::Module<Request = String>>(client: quorate_client::Client)
    /// # -> Result<(), Box<dyn std::error::Error>> {
    /// let mut requests = client.requests().expect("nothing else took them").typed::<Kv>();
    /// while let Some(request) = requests.next().await {
    ///     let request = request?;
    ///     println!("{:?}", request.payload);
    ///     request.ack();
    /// }
    /// # Ok(())
    /// # }
    /// ```
    #[must_use]
    pub fn typed<M: Module>(self) -> TypedRequests<M> {
        TypedRequests { requests: self, module: PhantomData }
    }
}

#[cfg(feature = "blocking")]
impl crate::blocking::ServerRequests {
    /// Blocking form of [`ServerRequests::typed`].
    pub fn typed<M: Module>(self) -> impl Iterator<Item = Decoded<M>> {
        self.filter_map(decode_or_skip::<M>)
    }
}

impl<M: Module> TypedRequests<M> {
    /// Waits for the next request, as [`ServerRequests::next`] does. Cancel-safe.
    pub async fn next(&mut self) -> Option<Decoded<M>> {
        StreamExt::next(self).await
    }
}

impl<M: Module> Stream for TypedRequests<M> {
    type Item = Decoded<M>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while let Some(raw) = ready!(self.requests.poll_next_unpin(context)) {
            if let Some(decoded) = decode_or_skip::<M>(raw) {
                return Poll::Ready(Some(decoded));
            }
        }
        Poll::Ready(None)
    }
}

impl<M> fmt::Debug for TypedRequests<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("TypedRequests").field(&self.requests).finish()
    }
}

impl<R> TypedRequest<R> {
    /// Acknowledges the request as [`ServerRequest::ack`] does, and returns its payload.
    pub fn ack(self) -> R {
        self.raw.ack();
        self.payload
    }
}

fn decode_or_skip<M: Module>(raw: ServerRequest) -> Option<Decoded<M>> {
    match raw.decode::<M>() {
        Ok(payload) => Some(Ok(TypedRequest { payload, raw })),
        Err(reason) if <M::Codec as Codec<M::Request>>::__is_unknown_variant(&raw.payload) => {
            tracing::warn!(id = %raw.id, %reason, "a request of an unknown kind was skipped");
            raw.ack();
            None
        }
        Err(reason) => Some(Err(UnreadableRequest { raw, reason })),
    }
}
