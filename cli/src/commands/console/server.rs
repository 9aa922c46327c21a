//! Checks and routes the HTTP requests of the console's page.
//!
//! The console acts with the rights of an operator, so two checks keep others out:
//!
//! - Any page in the browser can send requests to this port. So the headers `Host` and `Origin` must name the console.
//! - Other users of this machine can connect, too. So the address of the page has a secret, which the page sends with
//!   each request. Only the static files need no secret.
//!
//! This file serves the static files, and three routes: `/clusters` (the menu), `/dry-run-problem` and `/history` (the
//! changes of a row). It passes all other requests to the [`ClusterProxy`] of the cluster that they name.

use std::convert::Infallible;

use bytes::Bytes;
use http_body_util::{BodyExt as _, Limited};
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, ORIGIN};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, StatusCode};
use hyper_util::rt::TokioIo;
use quorate_operator::deployment::{Consent, dry_run_problem};
use serde_json::json;
use tokio::net::TcpStream;

use super::answer::Answer;
use super::files;
use super::proxy::ClusterProxy;
use crate::commands::backup::row_history::RowHistories;
use crate::error::{CliError, Result, Slug};

/// Maximum size of the body of a request: 64 MiB. The largest bodies are modules.
const BODY_BYTES_MAX: usize = 64 << 20;
/// Names the cluster that a request is for, so that each tab can show a different one.
const CLUSTER_HEADER: &str = "quorate-cluster";

pub(super) struct ConsoleServer {
    pub(super) port: u16,
    /// The page sends it as a bearer token.
    pub(super) secret: String,
    /// In the order of the menu. Never empty.
    pub(super) clusters: Vec<ClusterProxy>,
    pub(super) histories: RowHistories,
}

impl ConsoleServer {
    /// Serves one connection of the browser.
    pub(super) async fn serve(&self, stream: TcpStream) {
        let service = service_fn(async |request| {
            let answer = match self.answer(request).await {
                Ok(answer) => answer,
                Err(error) => Answer::error(StatusCode::BAD_GATEWAY, error.json()),
            };
            Ok::<_, Infallible>(answer.into_response())
        });
        let served = http1::Builder::new().serve_connection(TokioIo::new(stream), service).await;
        if let Err(error) = served {
            tracing::debug!(%error, "a connection of the browser broke");
        }
    }

    async fn answer(&self, request: Request<Incoming>) -> Result<Answer> {
        let (head, body) = request.into_parts();
        if !is_own_page(&head.headers, self.port) {
            return Err(not_allowed("only the page of this console may send requests here"));
        }
        if let Some(file) = files::find(head.uri.path()) {
            return Ok(Answer::ok(file.content_type, file.content));
        }
        if !has_secret(&head.headers, &self.secret) {
            return Err(not_allowed("open the address that `quorate console` has printed"));
        }

        let body = read_body(body).await?;
        let path_and_query = head.uri.path_and_query().map_or("/", |path| path.as_str());
        match path_and_query {
            "/clusters" => {
                let names: Vec<_> = self.clusters.iter().map(ClusterProxy::name).collect();
                Ok(Answer::json(&json!(names)))
            }
            "/correction" => self.cluster(&head.headers)?.correct(&body, &self.clusters).await,
            "/dry-run-problem" => judge_dry_run(&body),
            // This route has a query string, so only its path is compared.
            _ if head.uri.path() == "/history" => {
                let cluster = self.cluster(&head.headers)?.cluster()?;
                let query = head.uri.query().unwrap_or_default();
                Ok(Answer::json(&self.histories.answer(cluster, query).await?))
            }
            _ => self.cluster(&head.headers)?.answer(&head, body).await,
        }
    }

    /// Returns the cluster that a request names, or the first one if it names none.
    fn cluster(&self, headers: &HeaderMap) -> Result<&ClusterProxy> {
        let Some(name) = headers.get(CLUSTER_HEADER) else { return Ok(&self.clusters[0]) };
        let found = self.clusters.iter().find(|cluster| *name == cluster.name());
        found.ok_or_else(|| CliError::input(format!("this console has no cluster {name:?}")))
    }
}

async fn read_body(body: Incoming) -> Result<Bytes> {
    match Limited::new(body, BODY_BYTES_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) => Err(CliError::input(error.to_string())),
    }
}

/// Answers with the error that `quorate module deploy --dry-run` would give for this report, or with null.
fn judge_dry_run(report: &[u8]) -> Result<Answer> {
    let report = serde_json::from_slice(report).map_err(|error| {
        CliError::input(format!("this is not the report of a dry run: {error}"))
    })?;
    let problem = dry_run_problem(&report, &Consent::default()).map(|error| error.message());
    Ok(Answer::json(&json!(problem)))
}

fn not_allowed(text: &str) -> CliError {
    CliError::refused(Slug::NotAllowed, text)
}

fn has_secret(headers: &HeaderMap, secret: &str) -> bool {
    headers.get(AUTHORIZATION).is_some_and(|sent| *sent == format!("Bearer {secret}"))
}

/// Returns false for a request that another page has caused.
fn is_own_page(headers: &HeaderMap, port: u16) -> bool {
    let own_hosts = [format!("127.0.0.1:{port}"), format!("localhost:{port}")];
    let Some(host) = headers.get(HOST) else { return false };
    let is_own_host = own_hosts.iter().any(|own| *host == *own);
    let is_own_origin = match headers.get(ORIGIN) {
        Some(origin) => own_hosts.iter().any(|own| *origin == format!("http://{own}")),
        // A browser leaves out the origin when a page gets something from its own host.
        None => true,
    };
    is_own_host && is_own_origin
}

#[cfg(test)]
mod tests {
    use super::*;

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
