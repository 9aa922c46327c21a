//! Serves the few metrics of a process that is not a node, in the text format of Prometheus.

use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use prometheus_client::collector::Collector;
use prometheus_client::encoding::DescriptorEncoder;
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;
use prometheus_client::registry::{Metric, Registry};
use quorate_node::admin::{HttpServer, serve};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::{CLASSIC_CONTENT_TYPE, classic_text};

use crate::error::{CliError, Result, Slug};

/// Listens at the address of `--metrics` until the returned server is dropped. Each scrape calls `page`.
pub(crate) async fn serve_page(
    address: SocketAddr,
    driver: &Driver,
    page: impl Fn() -> MetricsPage + Clone + Send + Sync + 'static,
) -> Result<HttpServer> {
    listen(address, "--metrics", metrics_router(page), driver).await
}

/// Returns the route `/metrics`. Each scrape calls `page`.
pub(crate) fn metrics_router(
    page: impl Fn() -> MetricsPage + Clone + Send + Sync + 'static,
) -> Router {
    let scrape = move || {
        let text = page().text();
        async { ([(CONTENT_TYPE, CLASSIC_CONTENT_TYPE)], text) }
    };
    Router::new().route("/metrics", get(scrape))
}

/// Listens until the returned server is dropped. `option` is the option of the command line that has given `address`.
pub(crate) async fn listen(
    address: SocketAddr,
    option: &str,
    router: Router,
    driver: &Driver,
) -> Result<HttpServer> {
    // This server has no host name of its own, and no TLS.
    serve(address, "", router, None, driver.clone()).await.map_err(|error| {
        let text = format!("cannot listen on {address} ({option}): {error}");
        CliError::refused(Slug::CannotListen, text)
    })
}

/// Names and values.
pub(crate) type Labels = Vec<(&'static str, String)>;

/// The samples of one scrape.
#[derive(Debug)]
pub(crate) struct MetricsPage {
    /// Begins each name, before an underscore.
    prefix: &'static str,
    /// The labels of the next samples.
    labels: Labels,
    /// In the order in which they were added.
    families: Vec<Family>,
}

/// All samples with one name. There is at least one.
#[derive(Debug)]
struct Family {
    name: &'static str,
    help: &'static str,
    samples: Vec<(Labels, Box<dyn Metric>)>,
}

impl MetricsPage {
    pub(crate) fn new(prefix: &'static str) -> Self {
        Self { prefix, labels: Labels::new(), families: Vec::new() }
    }

    /// Labels the samples that are added from now on.
    pub(crate) fn set_labels(&mut self, labels: Labels) {
        self.labels = labels;
    }

    pub(crate) fn gauge(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.add(name, help, Box::new(ConstGauge::new(value)));
    }

    /// Adds a gauge in seconds. An unknown age is infinite, so that it raises the same alerts as a high one.
    pub(crate) fn age(&mut self, name: &'static str, help: &'static str, age: Option<Duration>) {
        let seconds = age.map_or(f64::INFINITY, |age| age.as_millis() as f64 / 1000.0);
        self.add(name, help, Box::new(ConstGauge::new(seconds)));
    }

    /// The name gets the suffix `_total`.
    pub(crate) fn counter(&mut self, name: &'static str, help: &'static str, value: u64) {
        self.add(name, help, Box::new(ConstCounter::new(value)));
    }

    fn add(&mut self, name: &'static str, help: &'static str, value: Box<dyn Metric>) {
        let sample = (self.labels.clone(), value);
        match self.families.iter_mut().find(|family| family.name == name) {
            Some(family) => family.samples.push(sample),
            None => self.families.push(Family { name, help, samples: vec![sample] }),
        }
    }

    pub(crate) fn text(self) -> String {
        let mut registry = Registry::with_prefix(self.prefix);
        for family in self.families {
            registry.register_collector(Box::new(family));
        }
        classic_text(&registry)
    }
}

impl Collector for Family {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> fmt::Result {
        let (_, first) = &self.samples[0];
        let mut encoder =
            encoder.encode_descriptor(self.name, self.help, None, first.metric_type())?;
        for (labels, value) in &self.samples {
            value.encode(encoder.encode_family(labels)?)?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn samples_of_a_name_stay_together() {
        let mut page = MetricsPage::new("copy");
        page.age("age_seconds", "Age.", None);
        page.counter("failures", "Failures.", 2);
        page.set_labels(vec![("of", "\"é\t".to_owned())]);
        page.age("age_seconds", "Age.", Some(Duration::from_micros(1_500_001)));
        page.gauge("gaps", "Gaps.", 3);
        let expected = "\
# HELP copy_age_seconds Age.
# TYPE copy_age_seconds gauge
copy_age_seconds +Inf
copy_age_seconds{of=\"\\\"é\t\"} 1.5
# HELP copy_failures_total Failures.
# TYPE copy_failures_total counter
copy_failures_total 2
# HELP copy_gaps Gaps.
# TYPE copy_gaps gauge
copy_gaps{of=\"\\\"é\t\"} 3
";
        assert_eq!(page.text(), expected);
    }
}
