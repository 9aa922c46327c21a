//! `quorate service list`: the verdict of `quorate cluster status` for each cluster in the file.

use futures::future::join_all;
use serde::Serialize;
use tokio::time::Instant;

use crate::client::identity;
use crate::commands::cluster::status::ClusterReport;
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;
use crate::services::{Partition, Place, Services};
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Asks all clusters in the file of services at once, also if --service chooses one. Exit code 5 if a
cluster has a problem, or if its health is unknown (docs/reference/services.md).

Examples:
  quorate service list
  quorate service list --services production.toml -o json";

#[derive(Debug, Serialize)]
struct ServiceList {
    healthy: bool,
    clusters: Vec<ClusterRow>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct ClusterRow {
    service: String,
    partition: u32,
    partitions: u32,
    health: Health,
    problems: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    module: Option<String>,
    endpoints: Vec<String>,
    http: Vec<String>,
    #[serde(skip)]
    place: Place,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Health {
    Healthy,
    Unhealthy,
    /// No node has given its status.
    Unknown,
}

pub(super) async fn run(options: &GlobalArgs) -> Result {
    let services = Services::read(options)?;
    let deadline = Instant::now() + options.timeout;
    let rows = services.services.iter().flat_map(|service| {
        let clusters = (1..).zip(&service.partitions).zip(service.clusters(options));
        clusters.map(move |((number, partition), options)| {
            ClusterRow::ask(service.place(number), partition, options, deadline)
        })
    });
    let mut clusters = join_all(rows).await;
    mark_shared_clusters(&mut clusters);
    mark_mixed_modules(&mut clusters);
    let healthy = clusters.iter().all(|row| row.health == Health::Healthy);
    let list = ServiceList { healthy, clusters };
    print_result(&list, ServiceList::text, options)?;
    if list.healthy {
        return Ok(Exit::OK);
    }
    let problems: Vec<_> = list.clusters.iter().flat_map(ClusterRow::problem_lines).collect();
    Err(CliError::new(Exit::UNHEALTHY, Slug::ClusterUnhealthy, problems.join("\n  "))
        .hint("`quorate --service NAME --partition N cluster status` shows the nodes of one"))
}

/// Finds different addresses that lead to one cluster, which the file alone does not show.
fn mark_shared_clusters(rows: &mut [ClusterRow]) {
    let ids: Vec<_> = rows.iter().map(|row| (row.cluster_id.clone(), row.place.clone())).collect();
    for row in rows.iter_mut().filter(|row| row.cluster_id.is_some()) {
        let other = ids.iter().find(|(id, place)| *id == row.cluster_id && *place != row.place);
        if let Some((_, other)) = other {
            row.health = Health::Unhealthy;
            row.problems.push(format!("this is the same cluster as {other}"));
        }
    }
}

/// Finds the partitions that a deployment to their service has not reached.
fn mark_mixed_modules(rows: &mut [ClusterRow]) {
    for partitions in rows.chunk_by_mut(|one, next| one.service == next.service) {
        let mut known = partitions.iter_mut().filter(|row| row.module.is_some());
        let Some(first) = known.next() else { continue };
        for row in known.filter(|row| row.module != first.module) {
            row.health = Health::Unhealthy;
            row.problems.push(format!(
                "it runs another module than partition {}: complete the deployment",
                first.partition
            ));
        }
    }
}

impl ClusterRow {
    async fn ask(place: Place, partition: &Partition, options: GlobalArgs, until: Instant) -> Self {
        let report = async {
            let ask = async {
                identity::check_operator()?;
                ClusterReport::ask(&options, until).await
            };
            identity::scope(&options, Box::pin(ask))?.await
        };
        let report: Result<ClusterReport> = report.await;
        let status = report.as_ref().ok().and_then(ClusterReport::newest_status);
        let problems =
            report.as_ref().map_or_else(|error| vec![error.message()], ClusterReport::all_problems);
        let health = match status {
            Some(_) if problems.is_empty() => Health::Healthy,
            Some(_) => Health::Unhealthy,
            None => Health::Unknown,
        };
        let module = status.and_then(|status| status.module.as_ref());
        Self {
            service: place.service.clone(),
            partition: place.partition,
            partitions: place.count,
            health,
            problems,
            cluster_id: status.and_then(|status| status.cluster_id.clone()),
            module: module.map(|it| format!("{} {} ({:.8})", it.name, it.version, it.hash)),
            endpoints: options.endpoints(),
            http: partition.http.clone(),
            place: place.clone(),
        }
    }

    fn problem_lines(&self) -> impl Iterator<Item = String> {
        self.problems.iter().map(|it| format!("{}: {}", self.place, it.replace('\n', "\n  ")))
    }
}

impl ServiceList {
    fn text(&self) -> String {
        let or_dash = |text: Option<&String>| text.map_or("-", String::as_str).to_owned();
        let rows = self.clusters.iter().map(|row| {
            let health = match row.health {
                Health::Healthy => "healthy",
                Health::Unhealthy => "unhealthy",
                Health::Unknown => "unknown",
            };
            vec![
                row.service.clone(),
                format!("{} of {}", row.partition, row.partitions),
                health.to_owned(),
                or_dash(row.module.as_ref()),
                or_dash(row.http.first()),
            ]
        });
        format_table(&["SERVICE", "PARTITION", "HEALTH", "MODULE", "HTTP"], rows)
    }
}
