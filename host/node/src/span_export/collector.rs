//! The HTTP client with which the SDK's thread reaches the collector.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use opentelemetry_http::{Bytes, HttpClient, Request, Response};
use quorate_network::outbound::{self, AnyError, Authorities};
use tokio::runtime::Runtime;

use super::variables::ExportSettings;

const RESPONSE_BYTES_MAX: usize = 1 << 20;
/// The runtime stands still between exports, and would miss that the collector has closed an idle connection.
const IDLE_TIME_MAX: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(super) struct CollectorClient {
    client: reqwest::Client,
    /// Runs only on the SDK's thread, so that the node's tasks spend no time on the export.
    runtime: Runtime,
    is_failing: AtomicBool,
}

impl CollectorClient {
    /// Blocks.
    pub(super) fn new(settings: &ExportSettings) -> Result<Self, AnyError> {
        let authorities = match &settings.certificate {
            Some(file) => Authorities::none()
                .and_file(file)
                .ok_or_else(|| format!("cannot read a certificate from {}", file.display()))?,
            None => Authorities::of_system(),
        };
        let builder = authorities.client_builder().pool_idle_timeout(IDLE_TIME_MAX);
        Ok(Self {
            client: builder.timeout(settings.timeout).build()?,
            runtime: tokio::runtime::Builder::new_current_thread().enable_all().build()?,
            is_failing: AtomicBool::new(false),
        })
    }

    async fn exchange(&self, request: Request<Bytes>) -> Result<Response<Bytes>, AnyError> {
        let response = outbound::send(&self.client, request.map(reqwest::Body::from)).await?;
        outbound::receive(response, RESPONSE_BYTES_MAX).await
    }

    /// Logs only the start and the end of an outage.
    fn log_change(&self, failure: Option<String>) {
        if self.is_failing.swap(failure.is_some(), Ordering::Relaxed) == failure.is_some() {
            return;
        }
        match failure {
            Some(cause) => tracing::warn!("cannot export spans: {cause}"),
            None => tracing::info!("the collector takes spans again"),
        }
    }
}

#[async_trait]
impl HttpClient for CollectorClient {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, AnyError> {
        let result = self.runtime.block_on(self.exchange(request));
        self.log_change(match &result {
            Ok(response) if response.status().is_success() => None,
            Ok(response) => Some(format!("the collector has answered {}", response.status())),
            Err(error) => Some(error.to_string()),
        });
        result
    }
}
