//! The HTTP client through which the crate object_store talks to S3. It pools connections, enforces timeouts, and
//! supports proxies.
//!
//! object_store asks the [`Connector`] for two kinds of [`Client`]: one for S3, and one for the *local service* that
//! hands out the credentials of a container or a virtual machine.
//!
//! The built-in client of object_store would add HTTP/2, and has neither a limit for responses nor the two corrections
//! below, for the container's token and for listings.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use humantime_serde::re::humantime::parse_duration;
use hyper::header::{AUTHORIZATION, HeaderValue};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientConfigKey, ClientOptions};
use quorate_network::outbound::{self, AnyError, Authorities};
use quorate_runtime::error_chain::ErrorChain;
use reqwest::{Body, Proxy};
use tokio::time::timeout;

use super::OBJECT_BYTES_MAX;
use super::s3::listing::without_foreign_keys;

/// Timeout for a request to the local service.
const LOCAL_SERVICE_TIMEOUT: Duration = Duration::from_secs(5);
/// Amazon closes an idle connection after about 20 s.
const IDLE_TIME_MAX: Duration = Duration::from_secs(15);

#[derive(Debug)]
pub(super) struct Connector {
    pub(super) authorities: Authorities,
    pub(super) proxies: Vec<Proxy>,
    /// The value of `AWS_CONTAINER_AUTHORIZATION_TOKEN`, with which a container asks the local service for credentials.
    /// object_store can read such a token only from a file.
    pub(super) container_token: Option<HeaderValue>,
}

impl HttpConnector for Connector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        // object_store sets this option only for the local service, so the option tells the two clients apart.
        let allow_http = options.get_config_value(&ClientConfigKey::AllowHttp);
        let is_local = allow_http.is_some_and(|value| value == "true");
        let connect_timeout = duration_option(options, ClientConfigKey::ConnectTimeout)?;
        let builder = self.authorities.clone().client_builder();
        let mut builder = builder.connect_timeout(connect_timeout).pool_idle_timeout(IDLE_TIME_MAX);
        // No proxy can reach the local service.
        if !is_local {
            for proxy in &self.proxies {
                builder = builder.proxy(proxy.clone());
            }
        }
        let pool = builder.build().map_err(|error| setup_error(ErrorChain(&error).to_string()))?;
        let request_timeout = if is_local {
            LOCAL_SERVICE_TIMEOUT
        } else {
            duration_option(options, ClientConfigKey::Timeout)?
        };
        let token = if is_local { self.container_token.clone() } else { None };
        Ok(HttpClient::new(Client { pool, request_timeout, token }))
    }
}

fn duration_option(
    options: &ClientOptions,
    key: ClientConfigKey,
) -> object_store::Result<Duration> {
    let value = options.get_config_value(&key).unwrap_or_default();
    parse_duration(&value)
        .map_err(|error| setup_error(format!("AWS_{}: {error}", key.as_ref().to_uppercase())))
}

fn setup_error(text: String) -> object_store::Error {
    object_store::Error::Generic { store: "S3", source: text.into() }
}

#[derive(Debug)]
struct Client {
    pool: reqwest::Client,
    /// Includes the time to read the response.
    request_timeout: Duration,
    /// The container's token. Only a client for the local service has it.
    token: Option<HeaderValue>,
}

impl Client {
    /// Adds the container's token, if a request needs it.
    fn authorize(&self, request: &mut HttpRequest) {
        let headers = request.headers_mut();
        // object_store insists on a file for the container's token. If there is none, `variables.rs` names `/dev/null`,
        // so the header is empty. Replace it with the real token, or drop it.
        if headers.get(AUTHORIZATION).is_some_and(HeaderValue::is_empty) {
            headers.remove(AUTHORIZATION);
            if let Some(token) = &self.token {
                headers.insert(AUTHORIZATION, token.clone());
            }
        }
    }
}

#[async_trait]
impl HttpService for Client {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        self.authorize(&mut request);
        // This parameter marks S3's request `ListObjectsV2`.
        let is_listing = request.uri().query().is_some_and(|query| query.contains("list-type=2"));
        let exchange = async {
            let response = outbound::send(&self.pool, request.map(Body::wrap)).await?;
            let mut response = outbound::receive(response, OBJECT_BYTES_MAX as usize).await?;
            if is_listing {
                // Other programs may have stored keys in the bucket that object_store cannot parse.
                response = response
                    .map(|body| without_foreign_keys(&String::from_utf8_lossy(&body)).into());
            }
            Ok::<_, AnyError>(response.map(Into::into))
        };
        let why = match timeout(self.request_timeout, exchange).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(error)) => ErrorChain(&*error).to_string(),
            Err(_) => format!("no answer in {:?}", self.request_timeout),
        };
        // object_store repeats a request after this kind of error. All requests of an archive may be repeated.
        Err(HttpError::new(HttpErrorKind::Request, io::Error::other(why)))
    }
}
