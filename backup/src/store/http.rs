//! Lets object_store use the HTTP client of the nodes.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use quorate_http::outbound::{self, AnyError};
use quorate_node::error_chain::ErrorChain;
use tokio::time::timeout;

use super::OBJECT_BYTES_MAX;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for a request with its response. The largest object needs 1.1 Mbit/s.
const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(super) struct Connector;

impl HttpConnector for Connector {
    fn connect(&self, _options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Client(outbound::Connector::with_system_authorities())))
    }
}

#[derive(Debug)]
struct Client(outbound::Connector);

#[async_trait]
impl HttpService for Client {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let stream =
            within(CONNECT_TIMEOUT, HttpErrorKind::Connect, self.0.connect(request.uri())).await?;
        let exchange = outbound::exchange(stream, request, OBJECT_BYTES_MAX as usize);
        Ok(within(EXCHANGE_TIMEOUT, HttpErrorKind::Interrupted, exchange).await?.map(Into::into))
    }
}

/// object_store decides by the `kind` of an error if it repeats the request.
async fn within<T>(
    limit: Duration,
    kind: HttpErrorKind,
    work: impl Future<Output = Result<T, AnyError>>,
) -> Result<T, HttpError> {
    let why = match timeout(limit, work).await {
        Ok(Ok(done)) => return Ok(done),
        Ok(Err(error)) => ErrorChain(&*error).to_string(),
        Err(_) => format!("no answer in {limit:?}"),
    };
    Err(HttpError::new(kind, io::Error::other(why)))
}
