//! A minimal HTTP/1.1 client, for load on Quorate's HTTP API and on Restate, a system that it is compared with.
//!
//! Each connection has one request in flight, and each write has a new idempotency key.

use std::fmt::Write as _;
use std::marker::PhantomData;

use anyhow::{Context, Result, ensure};
use bytes::BytesMut;

use crate::loops::Caller;
use crate::requests::{Request, VALUE};
use crate::wire::Wire;

/// A POST request.
pub(crate) struct Post {
    pub(crate) path: String,
    /// JSON, or empty.
    pub(crate) body: String,
}

/// Says whether a request has the header `Idempotency-Key`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Idempotency {
    NewKey,
    NoKey,
}

/// Maps the requests of a load to the routes of a key-value store.
pub(crate) trait Routes: Send + Sync + 'static {
    fn encode(request: &Request) -> Post;
}

/// The module kv in Quorate's HTTP API.
pub(crate) struct KvRoutes;

impl Routes for KvRoutes {
    fn encode(request: &Request) -> Post {
        match request {
            Request::Set(key) => Post {
                path: "/v1/call/set".to_owned(),
                body: format!(r#"{{"key":"{key}","value":"{VALUE}"}}"#),
            },
            Request::Get(key) => {
                Post { path: "/v1/query/get".to_owned(), body: format!(r#"{{"key":"{key}"}}"#) }
            }
        }
    }
}

pub(crate) struct HttpConnection<R> {
    wire: Wire,
    address: String,
    routes: PhantomData<R>,
}

impl<R> HttpConnection<R> {
    /// Sends a POST request, and fails unless it succeeds.
    pub(crate) async fn post(
        &mut self,
        path: &str,
        body: &str,
        idempotency: Idempotency,
    ) -> Result<()> {
        self.queue_request(path, body, idempotency)?;
        let response = self.wire.read(take_response).await;
        if response.is_err() {
            // The connection is unusable, so the next request needs a new one.
            self.wire = Wire::connect(&self.address).await?;
        }
        let response = response?;
        let succeeded = response.starts_with(b"HTTP/1.1 2");
        ensure!(succeeded, "a request failed: {}", String::from_utf8_lossy(&response));
        Ok(())
    }

    fn queue_request(&mut self, path: &str, body: &str, idempotency: Idempotency) -> Result<()> {
        let out = &mut self.wire.outgoing;
        write!(out, "POST {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n")?;
        if idempotency == Idempotency::NewKey {
            write!(out, "Idempotency-Key: {:x}\r\n", fastrand::u128(..))?;
        }
        if !body.is_empty() {
            write!(out, "Content-Type: application/json\r\n")?;
        }
        Ok(write!(out, "Content-Length: {}\r\n\r\n{body}", body.len())?)
    }
}

impl<R: Routes> Caller for HttpConnection<R> {
    async fn connect(address: &str) -> Result<Self> {
        let wire = Wire::connect(address).await?;
        Ok(Self { wire, address: address.to_owned(), routes: PhantomData })
    }

    /// Callers cannot share this connection, because it has only one request in flight.
    fn share(&self) -> Option<Self> {
        None
    }

    async fn call(&mut self, request: Request) -> Result<()> {
        let Post { path, body } = R::encode(&request);
        let idempotency = match request {
            Request::Set(_) => Idempotency::NewKey,
            Request::Get(_) => Idempotency::NoKey,
        };
        self.post(&path, &body, idempotency).await
    }
}

/// Removes the first response from the received bytes. Returns `None` while it is incomplete.
fn take_response(bytes: &mut BytesMut) -> Result<Option<BytesMut>> {
    let Some(end) = bytes.windows(4).position(|window| window == b"\r\n\r\n") else {
        return Ok(None);
    };
    let head = std::str::from_utf8(&bytes[..end])?;
    let mut headers = head.lines().filter_map(|line| line.split_once(':'));
    let header = headers.find(|(name, _)| name.eq_ignore_ascii_case("content-length"));
    let (_, body_length) = header.with_context(|| format!("a response has no length: {head}"))?;
    // The head, the four bytes that end it, and the body.
    let length = end + 4 + body_length.trim().parse::<usize>()?;
    if bytes.len() < length {
        return Ok(None);
    }
    Ok(Some(bytes.split_to(length)))
}
