//! Exports the node's spans to an OpenTelemetry collector, if the standard variables `OTEL_*` ask for that.
//!
//! The SDK queues the spans, and sends them from a thread of its own. If the queue is full, it drops them. So a collector
//! never delays a call. A mistake in the variables only turns the export off, because other programs may share them.

mod collector;
mod variables;

use std::time::Duration;

use opentelemetry::KeyValue;
use opentelemetry_otlp::{WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::resource::{EnvResourceDetector, TelemetryResourceDetector};
use opentelemetry_sdk::trace::{SdkTracerProvider, SpanData, SpanExporter};
use quorate_network::outbound::AnyError;
use quorate_raft::types::NodeId;
use quorate_runtime::build::BuildInfo;
use quorate_runtime::drive::Driver;
use quorate_runtime::spans::Tracer;

use self::collector::CollectorClient;
use self::variables::ExportSettings;

/// A node that stops waits this long for the collector to take its last spans.
const STOP_TIME_MAX: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct SpanExport {
    provider: SdkTracerProvider,
    driver: Driver,
}

impl SpanExport {
    /// Returns `None` if this node exports no spans. Does not connect to the collector yet.
    pub(crate) async fn start(cluster: &str, node: NodeId, driver: &Driver) -> Option<Self> {
        let provider = match ExportSettings::read(|name| std::env::var(name).ok()) {
            Ok(None) => return None,
            Ok(Some(settings)) => {
                let resource = resource(&settings, cluster, node);
                driver.blocking(move || provider(&settings, resource)).await
            }
            Err(unsupported) => Err(unsupported.into()),
        };
        match provider {
            Ok(provider) => {
                tracing::info!("this node exports spans");
                Some(Self { provider, driver: driver.clone() })
            }
            Err(error) => {
                tracing::warn!("this node exports no spans: {error}");
                None
            }
        }
    }

    pub(crate) fn tracer(&self) -> Tracer {
        Tracer::new(&self.provider, self.driver.clone())
    }

    /// Sends the queued spans, within [`STOP_TIME_MAX`].
    pub(crate) async fn stop(self) {
        let Self { provider, driver } = self;
        // The SDK logs a timeout itself.
        let _ = driver.blocking(move || provider.shutdown_with_timeout(STOP_TIME_MAX)).await;
    }
}

/// Describes this node. The variables override the defaults.
fn resource(settings: &ExportSettings, cluster: &str, node: NodeId) -> Resource {
    let named = settings.service_name.clone().map(|name| KeyValue::new("service.name", name));
    Resource::builder_empty()
        .with_service_name("quorate")
        .with_attributes([
            KeyValue::new("service.version", BuildInfo::current().version),
            KeyValue::new("service.instance.id", format!("{cluster}/{node}")),
            KeyValue::new("quorate.cluster", cluster.to_owned()),
        ])
        .with_detector(Box::new(TelemetryResourceDetector))
        .with_detector(Box::new(EnvResourceDetector::new()))
        .with_attributes(named)
        .build()
}

/// The libraries read the remaining variables: the endpoint, headers, compression, sampler and queue. Blocks.
fn provider(settings: &ExportSettings, resource: Resource) -> Result<SdkTracerProvider, AnyError> {
    let exporter = opentelemetry_otlp::SpanExporter::builder()
        .with_http()
        .with_http_client(CollectorClient::new(settings)?)
        .with_timeout(settings.timeout)
        .build()?;
    Ok(SdkTracerProvider::builder()
        .with_resource(resource)
        .with_batch_exporter(QuietExporter(exporter))
        .build())
}

/// Hides failures from the SDK, which would log an error for each batch. [`CollectorClient`] logs the first one.
#[derive(Debug)]
struct QuietExporter(opentelemetry_otlp::SpanExporter);

impl SpanExporter for QuietExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let _ = self.0.export(batch).await;
        Ok(())
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.0.set_resource(resource);
    }
}
