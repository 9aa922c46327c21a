//! Serves the status of `quorate backup run` as metrics for Prometheus. docs/run/backup.md lists them.

use std::fmt::Display;
use std::net::SocketAddr;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use quorate_backup::CopyStatus;
use quorate_node::admin::{HttpServer, serve};
use quorate_runtime::drive::Driver;
use quorate_runtime::metrics::CLASSIC_CONTENT_TYPE;
use tokio::sync::watch;

use crate::error::{CliError, Exit, Result, Slug};

/// Listens until the returned server is dropped.
pub(super) async fn serve_metrics(
    address: SocketAddr,
    status: watch::Receiver<CopyStatus>,
    driver: &Driver,
) -> Result<HttpServer> {
    let clock = driver.clone();
    let scrape = move || {
        let text = format_metrics(&status.borrow(), &clock);
        async { ([(CONTENT_TYPE, CLASSIC_CONTENT_TYPE)], text) }
    };
    let router = Router::new().route("/metrics", get(scrape));
    // This server has no host name of its own, and no TLS.
    serve(address, "", router, None, driver.clone()).await.map_err(|error| {
        let text = format!("cannot listen on {address} (--metrics): {error}");
        CliError::new(Exit::REFUSED, Slug::CannotListen, text)
    })
}

fn format_metrics(status: &CopyStatus, driver: &Driver) -> String {
    let mut page = Page::default();
    // `newest` is the last entry that can be restored. While there is none, the age is infinite. Otherwise it is
    // the age of that entry, or the time since the archive was last known to be complete, whichever is shorter.
    let age = match status.newest {
        Some(newest) => format!("{:.3}", newest.age(driver).as_secs_f64()),
        None => "+Inf".to_owned(),
    };
    page.gauge("age_seconds", "Time for which the archive may lack commands.", age);

    let last_index = status.newest.map_or(0, |newest| newest.index);
    page.gauge("last_index", "Index of the newest entry that can be restored.", last_index);

    if let Some(oldest_us) = status.oldest_us {
        let help = "Unix time of the oldest state that can be restored.";
        page.gauge("oldest_time_seconds", help, oldest_us.div_ceil(1_000_000));
    }
    if let Some(keep) = status.keep {
        page.gauge("keep_seconds", "The retention.", keep.as_secs());
    }
    if let Some(went_back_us) = status.went_back_us {
        let help = "Unix time at which the cluster was last found to have lost archived entries.";
        page.gauge("went_back_time_seconds", help, went_back_us / 1_000_000);
    }

    let help = "Ranges of entries that should be in the archive, and are not.";
    page.gauge("gaps", help, status.losses.len());

    let help = "Failed attempts to read the cluster or to use the archive.";
    page.counter("failures_total", help, status.failures);
    page.text
}

/// Metrics in the text format of Prometheus. All names get the prefix `quorate_backup_`.
#[derive(Default)]
struct Page {
    text: String,
}

impl Page {
    fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.add("gauge", name, help, value);
    }

    fn counter(&mut self, name: &str, help: &str, value: impl Display) {
        self.add("counter", name, help, value);
    }

    fn add(&mut self, kind: &str, name: &str, help: &str, value: impl Display) {
        let name = format!("quorate_backup_{name}");
        self.text += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n{name} {value}\n");
    }
}
