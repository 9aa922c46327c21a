//! `quorate console`: a web page that shows and controls the cluster.
//!
//! A browser cannot use the keys of an operator, so this process passes the requests of the page on to
//! the nodes. Other users of this computer can connect, too. So the address of the page has a secret, and
//! the page sends it with each request.

mod files;

use std::cell::RefCell;
use std::convert::Infallible;
use std::io::ErrorKind;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use clap::Args;
use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::header::{
    AUTHORIZATION, CACHE_CONTROL, CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST, ORIGIN,
};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_admin_api::ApiError;
use quorate_protocol::v2::Member;
use serde_json::json;
use serde_json::value::RawValue;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::{Duration, Instant};

use crate::client::admin_api::AdminClient;
use crate::client::http::RequestError;
use crate::client::session::Session;
use crate::client::topology::discover;
use crate::commands::cluster::status::ClusterReport;
use crate::commands::module::dry_run;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::payload::UserPayload;
use crate::payload::by_name::CallKind;
use crate::terminal::output::print;
use crate::terminal::signals::Signals;

/// Longest body of a request: a module.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Time for a node to answer. Activating a module can take this long.
const NODE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time for the status of all nodes. Meanwhile the page shows the previous one.
const STATUS_TIME_MAX: Duration = Duration::from_secs(5);

/// `quorate dev` uses this port, too.
const DEFAULT_PORT: u16 = 7451;

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// Port of the page; if the default port is in use, a free one
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
}

pub(crate) async fn run(args: &ConsoleArgs, options: &GlobalArgs) -> Result {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, args.port));
    let cannot_listen = |error| {
        CliError::new(Exit::REFUSED, Slug::CannotListen, format!("listen on {address}: {error}"))
            .hint("choose another port with --port")
    };
    let listener = listen(address, DEFAULT_PORT).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let secret = hex::encode(driver()?.random::<16>());
    print(&format!("console http://{address}/?key={secret}"))?;
    let mut signals = Signals::new()?;
    let console = Console { options, port: address.port(), secret, members: RefCell::default() };
    let mut connections = FuturesUnordered::new();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => connections.push(console.serve(stream)),
                Err(error) => return Err(CliError::host(format!("accept a connection: {error}"))),
            },
            Some(()) = connections.next() => {}
            _ = signals.next() => return Ok(Exit::OK),
        }
    }
}

/// Listens on `address`. If its port is the default one and is in use, takes a free port.
async fn listen(address: SocketAddr, default_port: u16) -> std::io::Result<TcpListener> {
    match TcpListener::bind(address).await {
        Err(error) if error.kind() == ErrorKind::AddrInUse && address.port() == default_port => {
            TcpListener::bind((address.ip(), 0)).await
        }
        bound => bound,
    }
}

struct Console<'a> {
    options: &'a GlobalArgs,
    port: u16,
    secret: String,
    /// The members, as of the last time that the page asked for them.
    members: RefCell<Vec<Member>>,
}

/// The status, content type and body of a response.
type Answer = (StatusCode, &'static str, Bytes);

impl Console<'_> {
    async fn serve(&self, stream: TcpStream) {
        let service = service_fn(async |request| {
            let (status, content_type, body) = self.answer(request).await.unwrap_or_else(|error| {
                (StatusCode::BAD_GATEWAY, "application/json", error.json().into())
            });
            let response = Response::builder()
                .status(status)
                .header(CONTENT_TYPE, content_type)
                .header(CACHE_CONTROL, "no-store")
                .header(CONTENT_SECURITY_POLICY, "default-src 'self'")
                .body(Full::new(body));
            Ok::<_, Infallible>(response.expect("the headers are valid"))
        });
        let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        if let Err(error) = served {
            tracing::debug!(%error, "a connection of the browser broke");
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Answer> {
        if !is_own_page(request.headers(), self.port) {
            let text = "only the page of this console may send requests here";
            return Err(CliError::new(Exit::REFUSED, Slug::NotAllowed, text));
        }
        let uri = request.uri();
        if let Some((content_type, text)) = files::find(uri.path()) {
            return Ok((StatusCode::OK, content_type, Bytes::from_static(text.as_bytes())));
        }
        if !has_secret(request.headers(), &self.secret) {
            let text = "open the address that `quorate console` has printed";
            return Err(CliError::new(Exit::REFUSED, Slug::NotAllowed, text));
        }
        let path = uri.path_and_query().map_or("/", |path| path.as_str()).to_owned();
        let method = request.method().clone();
        let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| CliError::input(error.to_string()))?.to_bytes();
        if let Some(path) = path.strip_prefix("/nodes/") {
            return self.ask_node(path, method, body).await;
        }
        let answer = match &*path {
            "/status" => self.status().await?,
            "/dry-run-problem" => dry_run_problem(&body)?,
            "/command" => self.call(&body, CallKind::Command).await?,
            "/query" => self.call(&body, CallKind::Query).await?,
            _ => return Err(CliError::input(format!("there is no {path}"))),
        };
        Ok((StatusCode::OK, "application/json", answer.to_string().into()))
    }

    /// Returns the report of `quorate cluster status`.
    async fn status(&self) -> Result<serde_json::Value> {
        let deadline = Instant::now() + self.options.timeout.min(STATUS_TIME_MAX);
        let report = ClusterReport::ask(self.options, deadline).await?;
        self.members.replace(report.addresses());
        let mut status = json!(report);
        if let Some(place) = self.options.place() {
            status["service"] = place.to_string().into();
        }
        Ok(status)
    }

    /// Passes a request on to the admin API of a node. `path` begins with its id.
    async fn ask_node(&self, path: &str, method: Method, body: Bytes) -> Result<Answer> {
        let (node, path) = path.split_at(path.find('/').unwrap_or(path.len()));
        let admin = self
            .members
            .borrow()
            .iter()
            .find_map(|member| (member.node.to_string() == node).then(|| member.admin.clone()));
        let admin = admin.ok_or_else(|| CliError::input(format!("there is no node {node}")))?;
        let client = AdminClient::new(&admin, Instant::now() + NODE_TIME_MAX);
        match client.request(method, path, body).await {
            Ok(body) if path == "/metrics" => Ok((StatusCode::OK, "text/plain", body)),
            Ok(body) => Ok((StatusCode::OK, "application/json", body)),
            Err(RequestError::Refused(status, error)) => {
                let body = serde_json::to_vec(&ApiError { error }).expect("texts become JSON");
                Ok((status, "application/json", body.into()))
            }
            Err(error) => Err(CliError::new(
                Exit::UNREACHABLE,
                Slug::Unreachable,
                format!("node {node} does not answer at {admin}: {error}"),
            )),
        }
    }

    /// Sends a command or query in a session of its own. The body is its JSON.
    async fn call(&self, body: &[u8], kind: CallKind) -> Result<serde_json::Value> {
        let deadline = Instant::now() + self.options.timeout;
        let json: Box<RawValue> = serde_json::from_slice(body)
            .map_err(|error| CliError::input(format!("this is not JSON: {error}")))?;
        let topology = discover(self.options, deadline).await?;
        let session = Session::open(self.options, &topology, deadline, |builder| builder).await?;
        let payload = UserPayload::Json(json);
        let payload = session.converter.to_bytes(kind.payload_kind(), payload, deadline).await?;
        let (index, answer) = session.run(kind, payload, true, deadline).await?;
        Ok(json!({ "index": index.to_string(), "answer": answer.text() }))
    }
}

/// Returns the error of `quorate module deploy --dry-run` for this report, or null.
fn dry_run_problem(report: &[u8]) -> Result<serde_json::Value> {
    let report = serde_json::from_slice(report)
        .map_err(|error| CliError::input(format!("this is no report of a dry run: {error}")))?;
    Ok(json!(dry_run::problem(&report).map(|error| error.message())))
}

fn has_secret(headers: &HeaderMap, secret: &str) -> bool {
    headers.get(AUTHORIZATION).is_some_and(|sent| *sent == format!("Bearer {secret}"))
}

/// Returns false for a request that another page has caused. A browser sends such requests, too.
fn is_own_page(headers: &HeaderMap, port: u16) -> bool {
    let text = |name| headers.get(name).and_then(|value| value.to_str().ok());
    let names = [format!("127.0.0.1:{port}"), format!("localhost:{port}")];
    let is_own_host = text(HOST).is_some_and(|host| names.iter().any(|name| name == host));
    let origin = headers.contains_key(ORIGIN).then(|| text(ORIGIN).unwrap_or_default());
    let is_own_origin =
        |origin: &str| names.iter().any(|name| origin.strip_prefix("http://") == Some(name));
    is_own_host && origin.is_none_or(is_own_origin)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn only_the_default_port_gives_way_to_another_program() {
        let other = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await.expect("a free port");
        let taken = other.local_addr().expect("an address");
        let console = listen(taken, taken.port()).await.expect("another port");
        assert_ne!(console.local_addr().ok(), Some(taken));
        let refused = listen(taken, 0).await.map(drop).map_err(|error| error.kind());
        assert_eq!(refused, Err(ErrorKind::AddrInUse));
    }

    #[test]
    fn requests_need_the_secret() {
        let mut headers = HeaderMap::new();
        assert!(!has_secret(&headers, "ab12"));
        headers.insert(AUTHORIZATION, "Bearer ab12".parse().expect("a valid value"));
        assert!(has_secret(&headers, "ab12"));
        assert!(!has_secret(&headers, "ab13"));
    }

    #[test]
    fn requests_of_other_pages_are_refused() {
        let is_allowed = |host: &'static str, origin: Option<&'static str>| {
            let mut headers = HeaderMap::new();
            headers.insert(HOST, host.parse().expect("a valid value"));
            if let Some(origin) = origin {
                headers.insert(ORIGIN, origin.parse().expect("a valid value"));
            }
            is_own_page(&headers, 7451)
        };
        assert!(is_allowed("localhost:7451", None));
        assert!(is_allowed("127.0.0.1:7451", Some("http://127.0.0.1:7451")));
        assert!(!is_allowed("127.0.0.1:7451", Some("http://example.org")));
        assert!(!is_allowed("127.0.0.1:7451", Some("null")));
        assert!(!is_allowed("example.org:7451", None));
    }
}
