//! Serves one HTTP/1.1 connection, after its handshake.
//!
//! At first, hyper reads the requests and writes the responses. That phase ends in one of three ways:
//!
//! - The connection ends after a success. Nothing is left to do.
//! - It ends after a refusal. The server then *lingers*: it discards the rest of the request before it closes. Closing
//!   a connection with unread bytes resets it, and the client would lose the refusal.
//! - A response is [`Detached`]. The server drops hyper's state, and itself writes the response's server-sent events,
//!   or runs its [`Tunnel`], which passes all bytes between the client and another server. A stream of live queries is
//!   detached, because hyper's buffers would be most of its memory.
//!
//! During an event stream, the server also watches for the client to close the connection, and then stops at once.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use axum::http::{HeaderValue, Request, StatusCode, header};
use axum::response::{IntoResponse as _, Response};
use futures::future::{Either, pending, ready};
use futures::{FutureExt as _, StreamExt as _};
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use parking_lot::Mutex;
use quorate_runtime::drive::Driver;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::Notify;
use tokio::time::timeout;

use super::{
    ByteStream, ConnectionPermit, ConnectionServer, Detached, Handler, Handshake, REQUEST_TIME_MAX,
    Tunnel, wait_unless_stopping,
};

/// Time for the head of a request, including the idle time before it.
const HEADER_TIME_MAX: Duration = Duration::from_secs(30);
/// Time at shutdown in which an idle connection still takes a request, which may be on its way.
const LAST_REQUEST_TIME: Duration = Duration::from_millis(250);
/// Time for which the rest of a refused request is discarded.
const LINGER_TIME_MAX: Duration = Duration::from_secs(30);
/// Limits the head of a request, and the bytes that wait for a slow client.
const BUFFER_BYTES_MAX: usize = 128 << 10;

type Writer = WriteHalf<Box<dyn ByteStream>>;

/// The state of a connection. It is shared between the service that hyper calls and the code around hyper.
struct Connection {
    reader: SharedReader,
    /// Signals the start of an event stream. From then on, the stream stops if the client closes its sending side.
    stream_began: Notify,
    /// Signals that `detached_response` is set.
    detach: Notify,
    detached_response: Mutex<Option<Response>>,
    /// True if the last response had an error status.
    was_refused: AtomicBool,
}

impl Connection {
    /// Makes `serve_phases` end the phase of hyper, and serve this response itself.
    fn take_from_hyper(&self, response: Response) {
        *self.detached_response.lock() = Some(response);
        self.detach.notify_one();
    }

    /// Makes `serve` stop the event stream when the client closes its sending side. Does nothing if the client has
    /// closed that side already, right after its request, because such a client still wants the stream.
    fn stop_when_client_closes(&self) {
        let is_half_closed = self.reader.discard_until_closed().now_or_never().is_some();
        if !is_half_closed {
            self.stream_began.notify_one();
        }
    }
}

impl<H: Handshake, R: Handler<H::Peer>> ConnectionServer<H, R> {
    /// Serves a connection until it ends. `permit` is the connection's right to stay open, which the server may
    /// take away between two requests to make room for a new connection.
    pub async fn serve(
        self,
        stream: Box<dyn ByteStream>,
        peer: H::Peer,
        permit: &ConnectionPermit,
    ) {
        let (reader, mut writer) = tokio::io::split(stream);
        let connection = Connection {
            reader: SharedReader(Arc::new(Mutex::new(reader))),
            stream_began: Notify::new(),
            detach: Notify::new(),
            detached_response: Mutex::new(None),
            was_refused: AtomicBool::new(false),
        };
        let serving = self.serve_phases(&connection, &mut writer, &peer, permit);
        let client_has_left_stream = async {
            connection.stream_began.notified().await;
            connection.reader.discard_until_closed().await;
        };
        tokio::select! {
            biased;
            () = serving => {}
            () = client_has_left_stream => {}
        }
    }

    /// Runs the phase of hyper, and then serves a detached response or lingers, if either is needed.
    async fn serve_phases(
        &self,
        connection: &Connection,
        writer: &mut Writer,
        peer: &H::Peer,
        permit: &ConnectionPermit,
    ) {
        // Boxed, so that the memory of hyper is freed when a response is detached.
        let requests = Box::pin(self.serve_requests(connection, writer, peer, permit));
        tokio::select! {
            biased;
            () = requests => {}
            () = connection.detach.notified() => {}
        }
        let detached_response = connection.detached_response.lock().take();
        if let Some(response) = detached_response {
            self.serve_detached(response, &connection.reader, writer).await;
        } else if connection.was_refused.load(Relaxed) {
            self.linger(&connection.reader, writer).await;
        }
    }

    /// Lets hyper serve requests until the connection ends. Never returns if a response is detached.
    async fn serve_requests(
        &self,
        connection: &Connection,
        writer: &mut Writer,
        peer: &H::Peer,
        permit: &ConnectionPermit,
    ) {
        let service = service_fn(move |request: Request<Incoming>| {
            let handling = if head_bytes(&request) > BUFFER_BYTES_MAX {
                Either::Left(ready(StatusCode::REQUEST_HEADER_FIELDS_TOO_LARGE.into_response()))
            } else {
                Either::Right(self.handler.handle(request, peer, permit))
            };
            handling.then(move |mut response| {
                self.before_sending(&mut response, connection, permit);
                if response.extensions().get::<Detached>().is_some() {
                    connection.take_from_hyper(response);
                    // hyper never gets this response. It keeps waiting, until `serve_phases` drops hyper.
                    Either::Right(pending())
                } else {
                    Either::Left(ready(Ok::<_, Infallible>(response)))
                }
            })
        });
        let io = TokioIo::new(tokio::io::join(connection.reader.clone(), writer));
        let http = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(HEADER_TIME_MAX)
            .max_buf_size(BUFFER_BYTES_MAX)
            .half_close(self.options.answers_half_closed)
            .serve_connection(io, service);
        let mut http = std::pin::pin!(http);
        let time_max = self.options.connection_time_max;
        tokio::select! {
            ended = http.as_mut() => {
                if let Err(error) = ended {
                    tracing::debug!(%error, "an {} connection broke", self.options.name);
                }
            }
            // The connection is too old, or the server stops. Let the running request finish, and take no more.
            () = wait_unless_stopping(self.stopping.clone(), time_max, LAST_REQUEST_TIME) => {
                http.as_mut().graceful_shutdown();
                let _ = timeout(REQUEST_TIME_MAX, http).await;
            }
        }
    }

    /// Updates the state of the connection for a response, and tells the client if this response is the last one.
    fn before_sending(
        &self,
        response: &mut Response,
        connection: &Connection,
        permit: &ConnectionPermit,
    ) {
        connection.was_refused.store(response.status().as_u16() >= 400, Relaxed);
        let content_type = response.headers().get(header::CONTENT_TYPE);
        let is_stream = content_type.is_some_and(|value| value == "text/event-stream");
        // An event stream keeps its connection busy. After any other response, the server may close the connection to
        // make room for a new one.
        if !is_stream {
            permit.end_request();
        } else if self.options.answers_half_closed {
            // With this option, hyper does not notice when the client leaves the stream by closing its sending side.
            connection.stop_when_client_closes();
        }
        if is_stream || *self.stopping.borrow() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
    }

    /// Closes the sending side, and discards the client's bytes until it closes too.
    async fn linger(&self, reader: &SharedReader, writer: &mut Writer) {
        let after_stop = Duration::ZERO;
        tokio::select! {
            _ = futures::future::join(writer.shutdown(), reader.discard_until_closed()) => {}
            () = wait_unless_stopping(self.stopping.clone(), Some(LINGER_TIME_MAX), after_stop) => {}
        }
    }

    /// Serves a [`Detached`] response: runs its tunnel if it has one, and otherwise writes its events.
    async fn serve_detached(
        &self,
        mut response: Response,
        reader: &SharedReader,
        writer: &mut Writer,
    ) {
        let served = match response.extensions_mut().remove::<Tunnel>() {
            Some(tunnel) => tokio::select! {
                ended = tunnel.run(reader.clone(), writer) => ended,
                () = wait_unless_stopping(self.stopping.clone(), None, LAST_REQUEST_TIME) => Ok(()),
            },
            None => write_response(response, writer, &self.driver).await,
        };
        if let Err(error) = served {
            tracing::debug!(%error, "an {} connection broke", self.options.name);
        }
    }
}

/// Returns the size of the path and the headers. hyper checks its limit only between two reads, so it may let twice as
/// much through, depending on how the packets arrive.
fn head_bytes(request: &Request<Incoming>) -> usize {
    let path = request.uri().path_and_query().map_or(0, |path| path.as_str().len());
    let headers = request.headers().iter().map(|(name, value)| name.as_str().len() + value.len());
    path + headers.sum::<usize>()
}

/// Writes a response without hyper. Its body has no length, and ends with the connection.
async fn write_response(
    response: Response,
    writer: &mut Writer,
    driver: &Driver,
) -> io::Result<()> {
    let date = httpdate::fmt_http_date(UNIX_EPOCH + Duration::from_micros(driver.wall_us()));
    let mut head = format!("HTTP/1.1 {}\r\ndate: {date}\r\n", response.status()).into_bytes();
    for (name, value) in response.headers() {
        head.extend([name.as_str().as_bytes(), b": ", value.as_bytes(), b"\r\n"].concat());
    }
    head.extend(b"\r\n");
    let body = response.into_body().into_data_stream();
    let mut parts = futures::stream::iter([Ok(head.into())]).chain(body);
    while let Some(part) = parts.next().await {
        writer.write_all(&part.map_err(io::Error::other)?).await?;
        writer.flush().await?;
    }
    writer.shutdown().await
}

/// The receiving side of a connection, which both hyper and the server read.
#[derive(Clone)]
struct SharedReader(Arc<Mutex<ReadHalf<Box<dyn ByteStream>>>>);

impl SharedReader {
    async fn discard_until_closed(&self) {
        let mut reader = self.clone();
        // An event stream spends its whole life waiting here, and `copy` allocates a large buffer. So call `copy` only
        // after the client has sent a byte.
        if reader.read(&mut [0; 1]).await.is_ok_and(|bytes| bytes > 0) {
            let _ = tokio::io::copy(&mut reader, &mut tokio::io::sink()).await;
        }
    }
}

impl AsyncRead for SharedReader {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut *self.0.lock()).poll_read(cx, buffer)
    }
}
