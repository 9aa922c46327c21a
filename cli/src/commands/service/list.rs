//! `quorate service list`: the verdict of `quorate cluster status` for each cluster in the services file.

use quorate_operator::health::{ClusterHealth, ClusterSummary, ListedPartition, ServiceList};
use tokio::time::Instant;

use crate::cluster_choice::ListedCluster;
use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::output::{format_table, print_result};

pub(crate) const HELP: &str = "\
Asks all clusters in the services file at once, also if --service chooses one. Exit code 5 if a
cluster has a problem, or if its health is unknown.

Examples:
  quorate service list
  quorate service list --services production.toml -o json";

pub(super) async fn run(options: &GlobalArgs) -> Result {
    let mut partitions = Vec::new();
    let mut spares = Vec::new();
    for (service, error) in &options.all_services().await? {
        let mut listed = options.clusters_and_spares(service);
        if let Some(error) = error {
            // They may be spares, which must not be judged as partitions.
            for other in &mut listed[1..] {
                other.cluster = Err(error.clone());
            }
        }
        let mut clusters = listed.into_iter().map(listed_partition);
        partitions.extend(clusters.by_ref().take(service.count() as usize));
        spares.extend(clusters);
    }
    let deadline = Instant::now() + options.timeout;
    let list = ServiceList::ask(partitions, spares, deadline).await;
    print_result(&list, format_list, options)?;
    for cluster in &list.clusters {
        for warning in &cluster.warnings {
            eprintln!("warning: {}: {warning}", cluster.place.label());
        }
    }
    // Fails if a cluster is unhealthy, or if its health is unknown.
    list.verdict()?;
    Ok(Exit::OK)
}

fn listed_partition(listed: ListedCluster) -> ListedPartition {
    ListedPartition {
        place: listed.place,
        endpoints: listed.addresses.endpoint_list(),
        http: listed.addresses.http,
        cluster: listed.cluster,
    }
}

fn format_list(list: &ServiceList) -> String {
    let header = ["SERVICE", "PARTITION", "HEALTH", "MODULE", "HTTP"];
    let mut text = format_table(&header, list.clusters.iter().map(cluster_row));
    for cluster in &list.clusters {
        if let Some(split) = &cluster.split {
            text += &format!("\n{}: {split}", cluster.place.label());
        }
    }
    for spares in list.spares.chunk_by(|one, next| one.service == next.service) {
        let numbers: Vec<_> = spares.iter().map(|spare| spare.partition.to_string()).collect();
        text += &format!("\n{}: spares for a split: {}", spares[0].service, numbers.join(", "));
    }
    text
}

fn cluster_row(cluster: &ClusterSummary) -> Vec<String> {
    let health = match cluster.health {
        ClusterHealth::Healthy => "healthy",
        ClusterHealth::Unhealthy => "unhealthy",
        ClusterHealth::Unknown => "unknown",
    };
    let module = cluster.module.as_deref();
    let first_url = cluster.http.first().map(String::as_str);
    vec![
        cluster.service.clone(),
        format!("{} of {}", cluster.partition, cluster.partitions),
        health.to_owned(),
        module.unwrap_or("-").to_owned(),
        first_url.unwrap_or("-").to_owned(),
    ]
}
