//! `quorate console`: a web page that shows and controls the cluster.
//!
//! A browser cannot use the keys of an operator, so this process passes the requests of the page on to
//! the nodes. Other users of this computer can connect, too. So the address of the page has a secret, and
//! the page sends it with each request.

mod files;
mod proxy;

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
use hyper::{HeaderMap, Request, Response, StatusCode};
use hyper_util::rt::TokioIo;
use serde_json::json;
use tokio::net::{TcpListener, TcpStream};

use self::proxy::ClusterProxy;
use crate::client::{online_with_all, online_with_partitions};
use crate::commands::module::dry_run;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::local_node::runtime::driver;
use crate::options::GlobalArgs;
use crate::services::Services;
use crate::terminal::output::print;
use crate::terminal::signals::Signals;

/// Longest body of a request: a module.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Names the cluster that a request is for, so that each tab can show another one.
const CLUSTER_HEADER: &str = "quorate-cluster";

/// `quorate dev` uses this port, too.
const DEFAULT_PORT: u16 = 7451;

#[derive(Debug, Args)]
pub(crate) struct ConsoleArgs {
    /// Port of the page; if the default port is in use, a free one
    #[arg(long, default_value_t = DEFAULT_PORT)]
    port: u16,
    /// Offer all clusters of the file of services in a menu
    #[arg(long)]
    all_services: bool,
}

pub(crate) fn run(args: &ConsoleArgs, options: &GlobalArgs) -> Result {
    if !args.all_services {
        return online_with_partitions(serve(args.port, options.clusters()?), options);
    }
    let mut clusters = Services::read(options)?.clusters(options);
    // The page opens with the first cluster, which must be the one that the user has chosen.
    let chosen: Vec<_> = options.clusters()?.iter().map(GlobalArgs::place).collect();
    clusters.sort_by_key(|cluster| !chosen.contains(&cluster.place()));
    online_with_all(serve(args.port, clusters), options)
}

async fn serve(port: u16, clusters: Vec<GlobalArgs>) -> Result {
    let address = SocketAddr::from((Ipv4Addr::LOCALHOST, port));
    let cannot_listen = |error| {
        CliError::new(Exit::REFUSED, Slug::CannotListen, format!("listen on {address}: {error}"))
            .hint("choose another port with --port")
    };
    let listener = listen(address, DEFAULT_PORT).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    let secret = hex::encode(driver()?.random::<16>());
    print(&format!("console http://{address}/?key={secret}"))?;
    let mut signals = Signals::new()?;
    let clusters = clusters.into_iter().map(ClusterProxy::new).collect();
    let console = Console { port: address.port(), secret, clusters };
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

struct Console {
    port: u16,
    secret: String,
    /// Never empty.
    clusters: Vec<ClusterProxy>,
}

/// The status, content type and body of a response.
type Answer = (StatusCode, &'static str, Bytes);

impl Console {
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
        let (method, cluster) = (request.method().clone(), self.cluster(request.headers()));
        let body = Limited::new(request.into_body(), BODY_BYTES_MAX).collect().await;
        let body = body.map_err(|error| CliError::input(error.to_string()))?.to_bytes();
        match &*path {
            "/clusters" => {
                let names: Vec<_> = self.clusters.iter().map(ClusterProxy::name).collect();
                Ok(json_answer(&json!(names)))
            }
            "/dry-run-problem" => Ok(json_answer(&dry_run_problem(&body)?)),
            _ => cluster?.answer(&path, method, body).await,
        }
    }

    /// Returns the cluster that a request names, or the first one if it names none.
    fn cluster(&self, headers: &HeaderMap) -> Result<&ClusterProxy> {
        let Some(name) = headers.get(CLUSTER_HEADER) else { return Ok(&self.clusters[0]) };
        let found = self.clusters.iter().find(|cluster| *name == cluster.name());
        found.ok_or_else(|| CliError::input(format!("this console has no cluster {name:?}")))
    }
}

fn json_answer(value: &serde_json::Value) -> Answer {
    (StatusCode::OK, "application/json", value.to_string().into())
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
