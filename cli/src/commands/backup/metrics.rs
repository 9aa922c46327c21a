//! Serves the status of `quorate backup run` as metrics for Prometheus. docs/run/backup.md lists them.

use std::net::SocketAddr;

use quorate_backup::CopyStatus;
use quorate_node::admin::HttpServer;
use quorate_runtime::drive::Driver;
use tokio::sync::watch;

use crate::error::Result;
use crate::metrics_page::{MetricsPage, serve_page};

/// The copier of one cluster.
#[derive(Clone)]
pub(super) struct WatchedCopy {
    /// The label of its metrics, in the backup of a service.
    pub(super) partition: Option<u32>,
    pub(super) status: watch::Receiver<CopyStatus>,
}

/// Listens at `address`, if there is one, until the returned server is dropped.
pub(super) async fn serve_metrics(
    address: Option<SocketAddr>,
    copies: Vec<WatchedCopy>,
    driver: &Driver,
) -> Result<Option<HttpServer>> {
    let Some(address) = address else { return Ok(None) };
    let clock = driver.clone();
    let page = move || {
        let mut page = MetricsPage::new("quorate_backup");
        for copy in &copies {
            if let Some(partition) = copy.partition {
                page.set_labels(vec![("partition", partition.to_string())]);
            }
            add_metrics(&mut page, &copy.status.borrow(), &clock);
        }
        page
    };
    serve_page(address, driver, page).await.map(Some)
}

fn add_metrics(page: &mut MetricsPage, status: &CopyStatus, driver: &Driver) {
    // `newest` is the last entry that can be restored. While there is none, the age is infinite. Otherwise it is
    // the age of that entry, or the time since the archive was last known to be complete, whichever is shorter.
    let age = status.newest.map(|newest| newest.age(driver));
    page.age("age_seconds", "Time for which the archive may lack commands.", age);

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
    page.gauge("gaps", help, status.losses.len() as u64);

    let help = "Failed attempts to read the cluster or to use the archive.";
    page.counter("failures", help, status.failures);
}
