//! Generates docs/reference/metrics.md from the output of `/metrics`, and checks that the page is up to date. So the
//! page has exactly the names, kinds, labels and help texts that Prometheus sees.

use std::hash::Hash;
use std::path::Path;
use std::{env, fs};

use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::{Family, MetricConstructor};
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;

use super::{Metrics, Stage};

/// The command that writes the page again.
const UPDATE: &str = "QUORATE_UPDATE_DOCS=1 cargo test -p quorate-runtime --lib manual";

const BEFORE_METRICS: &str = "\
[Watch a cluster](../run/monitoring.md) shows how to scrape these metrics, and has the alerts.

Times are in seconds, and sizes in bytes. Each node counts only its own events, so add up the counters of all nodes.
Some metrics exist only on the leader. A metric with labels appears with its first value.

| name | kind | labels | meaning |
|---|---|---|---|
";

const BEFORE_STAGES: &str = "
## Where the time goes

The average fuel of a command is `rate(quorate_module_fuel_consumed_total[5m]) / rate(quorate_module_calls_total[5m])`.

`quorate_stage_duration_seconds` shows how long each stage in the life of a command takes. All nodes measure the stages
from `core` to `hash` when they apply entries. The other stages exist only on the leader.

| stage | measures |
|---|---|
";

/// A metric that can be made to appear in the output. Only a family needs this, because it is absent until it has a
/// value for some labels.
pub(super) trait Expose {
    fn expose(&self) {}
}

impl Expose for Counter {}
impl Expose for Gauge {}
impl Expose for Histogram {}

impl<Labels, Metric, Constructor> Expose for Family<Labels, Metric, Constructor>
where
    Labels: Clone + Default + Eq + Hash,
    Constructor: MetricConstructor<Metric>,
{
    fn expose(&self) {
        drop(self.get_or_create(&Labels::default()));
    }
}

fn page() -> String {
    let metrics = Metrics::new();
    metrics.expose_all();
    let mut page = format!(
        "# Metrics\n\n<!-- Generated from `host/runtime/src/metrics.rs`. Do not edit; run `{UPDATE}`. -->\n\n"
    );
    page += BEFORE_METRICS;
    for metric in metrics.encode().split("# HELP ").skip(1) {
        page += &row(metric).unwrap_or_else(|| panic!("unexpected output: {metric}"));
    }
    page += BEFORE_STAGES;
    for stage in Stage::ALL {
        page += &format!("| `{}` | {} |\n", stage.slug(), stage.meaning());
    }
    page
}

/// Returns the row of the table for one metric. `metric` is its part of the output, after `# HELP `:
///
/// ```text
/// quorate_sessions_rejected Rejected requests for a session.
/// # TYPE quorate_sessions_rejected counter
/// quorate_sessions_rejected_total{reason=""} 0
/// ```
fn row(metric: &str) -> Option<String> {
    let mut lines = metric.lines();
    let (name, help) = lines.next()?.split_once(' ')?;
    let (_, kind) = lines.next()?.rsplit_once(' ')?;
    let labels = label_names(lines.next()?).join(", ");
    let suffix = match kind {
        "counter" => "_total",
        "info" => "_info",
        _ => "",
    };
    let meaning = help.trim_end_matches('.');
    Some(format!("| `{name}{suffix}` | {kind} | {labels} | {meaning} |\n"))
}

/// Returns the names of the labels in a sample, such as `kind` and `outcome` in `calls{kind="",outcome=""} 0`.
fn label_names(sample: &str) -> Vec<&str> {
    let Some((_, labels)) = sample.split_once('{') else {
        return Vec::new();
    };
    labels.split(',').filter_map(|label| label.split_once('=')).map(|(name, _)| name).collect()
}

#[test]
fn manual_describes_every_metric() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs/reference/metrics.md");
    let page = page();
    if env::var_os("QUORATE_UPDATE_DOCS").is_some() {
        fs::write(&path, &page).expect("the page can be written");
    }
    let is_current = fs::read_to_string(&path).is_ok_and(|written| written == page);
    assert!(is_current, "docs/reference/metrics.md is out of date; run `{UPDATE}`");
}
