//! Finds all reasons against a *doubling* (one split of every partition of a service), before anything has changed.
//!
//! The *sources* are the present partitions. The *spares* are all other clusters that the services file lists for this
//! service, also those that only a later doubling will use. A *neighbour* is another service, which may send messages
//! to this one.

use std::collections::BTreeMap;

use futures::future::join_all;
use quorate_admin_api::PlanInfo;
use quorate_core::split::SplitPlan;
use quorate_schema::Schema;

use super::clusters::{Clusters, Doubling};
use super::participant::Participant;
use super::{SplitOrder, set_up};
use crate::deployment::check_partitionable;
use crate::{AdminClient, Cluster, Result, Slug};

/// Returns a sentence for each problem. Fails if a cluster does not answer.
pub(super) async fn problems(
    order: &SplitOrder<'_>,
    clusters: &mut Clusters,
    doubling: Doubling,
) -> Result<Vec<String>> {
    clusters.read(clusters.listed_count()).await?;
    // Each source has its own plan, which describes its split.
    let plans = set_up::plans(clusters, doubling).await?;
    let mut problems = duplicate_clusters(clusters).await?;
    problems.extend(module_problems(order, &mut clusters.participants[0]).await?);
    problems.extend(neighbour_problems(order, clusters.service()).await);

    let is_secure = clusters.first().cluster.identity().is_some();
    let (sources, spares) = clusters.participants.split_at_mut(doubling.count);
    problems.extend(url_problems(order, sources, spares));
    for (spare, source) in spares.iter().zip(sources.iter().cycle()) {
        problems.extend(spare.level_problem(source));
    }
    let source_checks =
        sources.iter_mut().zip(&plans).map(|(source, plan)| source_problems(source, plan));
    for found in join_all(source_checks).await {
        problems.extend(found?);
    }
    let spare_checks = spares.iter_mut().map(|spare| spare_problems(spare, &plans[0], is_secure));
    for found in join_all(spare_checks).await {
        problems.extend(found?);
    }
    Ok(problems)
}

/// Finds the spares without `http`. If no source has one either, the service may have no clients over HTTP, and a
/// warning is enough.
fn url_problems(
    order: &SplitOrder<'_>,
    sources: &[Participant],
    spares: &[Participant],
) -> Vec<String> {
    let has_urls = sources.iter().any(|source| !source.http.is_empty());
    let mut problems = Vec::new();
    for spare in spares.iter().filter(|spare| spare.http.is_empty()) {
        let text = format!(
            "partition {} has no `http` in the services file, so clients over HTTP cannot find it by themselves",
            spare.number
        );
        if has_urls {
            problems.push(text);
        } else {
            order.dialog.warn(&text);
        }
    }
    problems
}

/// Finds clusters that the file lists twice, under different addresses.
async fn duplicate_clusters(clusters: &mut Clusters) -> Result<Vec<String>> {
    let mut problems = Vec::new();
    let mut numbers_by_cluster_id = BTreeMap::new();
    for participant in &mut clusters.participants {
        let status = participant.ask(async |node: AdminClient| node.status().await).await?;
        let number = participant.number;
        if let Some(earlier) = numbers_by_cluster_id.insert(status.cluster_id, number) {
            problems.push(format!("partitions {earlier} and {number} are the same cluster"));
        }
    }
    Ok(problems)
}

/// Finds the problems that the module's schema shows. In [`source_problems`], each source also asks the module itself.
async fn module_problems(order: &SplitOrder<'_>, first: &mut Participant) -> Result<Vec<String>> {
    let schema = match first.ask(async |node: AdminClient| node.module_schema(None).await).await {
        Ok(json) => Schema::parse(&json).ok(),
        Err(error) if error.is_missing_schema() => None,
        Err(error) => return Err(error),
    };
    let mut problems = Vec::new();
    if let Err(error) = check_partitionable(schema.as_ref()) {
        problems.push(error.message());
    }
    // The filter skips a module with neither a partition key nor messages, because the check above has reported it.
    if let Some(schema) = schema.filter(Schema::takes_a_place) {
        // With *strict keys*, an id that a command generates belongs to the same partition as the command's key.
        if !schema.has_strict_keys() {
            problems.push(
                "the module lacks strict keys (see \"Strict keys\" in the manual)".to_owned(),
            );
        }
        problems.extend(schema.split_problems());
        if !schema.lists_owners() {
            order.dialog.warn(
                "the module's library is that of 0.1.4: it can repeat imported ids after a split, and hides whether the \
                 keys of its collections are ids; first run `quorate module update-sdk`, and deploy",
            );
        }
    }
    Ok(problems)
}

/// Finds neighbours that send messages to `service`, but cannot redirect them to its new partitions.
async fn neighbour_problems(order: &SplitOrder<'_>, service: &str) -> Vec<String> {
    let schemas = join_all(order.neighbours.iter().map(schema_of)).await;
    let mut problems = Vec::new();
    for (cluster, schema) in order.neighbours.iter().zip(schemas) {
        let name = cluster.place().map_or("another service", |place| place.service.as_str());
        match schema {
            Ok(schema) if has_outbox_for(&schema, service) && !schema.reroutes() => {
                problems.push(format!(
                    "{name} sends messages to {service}, and cannot follow a split; build it with 0.1.4 or later"
                ));
            }
            Ok(_) => {}
            Err(error) if error.is_missing_schema() => {}
            Err(error) => order.dialog.warn(&format!(
                "it is unknown whether {name} sends messages, and can follow a split: {}",
                error.message()
            )),
        }
    }
    problems
}

async fn schema_of(cluster: &Cluster) -> Result<Schema> {
    let deadline = cluster.deadline();
    cluster.discover_members(deadline).await?.described_schema(deadline).await
}

fn has_outbox_for(schema: &Schema, service: &str) -> bool {
    schema.document()["outboxes"].get(service).is_some()
}

/// Reports a source's stuck messages. Unless the source has begun the split, this also checks that it would accept
/// `plan`.
async fn source_problems(source: &mut Participant, plan: &SplitPlan) -> Result<Vec<String>> {
    let number = source.number;
    let info = source.ask(async |node: AdminClient| node.service().await).await?;
    let mut problems: Vec<String> =
        info.stuck_pairs.iter().map(|pair| format!("partition {number}: {pair}")).collect();
    if source.takes_part_in(plan.id) {
        return Ok(problems);
    }
    if set_up::active_module(source).await? != plan.module {
        problems.push(format!(
            "partition {number} runs a different module from partition 1; complete the deployment"
        ));
    } else if let Err(error) = try_plan(source, plan).await {
        problems.push(error.message());
    }
    Ok(problems)
}

/// Checks that a spare is healthy, empty and unused, and that its nodes support splits.
/// The plan of any source will do.
async fn spare_problems(
    spare: &mut Participant,
    plan: &SplitPlan,
    is_secure: bool,
) -> Result<Vec<String>> {
    if spare.takes_part_in(plan.id) {
        return Ok(Vec::new());
    }
    let mut reasons = spare.cluster.health(spare.cluster.deadline()).await?.problems;
    if spare.cluster.identity().is_some() != is_secure {
        reasons.push("either all partitions must be secure, or none".to_owned());
    }
    let stale = false;
    let found = spare.ask(async |node: AdminClient| node.collections(stale).await).await?;
    // An incomplete list may have left out collections, so it counts as data.
    let has_data = !found.data.collections.is_empty() || !found.data.complete;
    if has_data || spare.status.split.is_some() {
        reasons
            .push("the cluster is not empty; start a new one, and deploy nothing to it".to_owned());
    } else if spare.status.sessions > 0 {
        reasons.push("a client has a session there; `quorate session list` shows it".to_owned());
    }

    let number = spare.number;
    let mut problems: Vec<String> =
        reasons.iter().map(|reason| format!("partition {number}: {reason}")).collect();
    // This only finds out whether all nodes of the spare support splits. A spare is not the source that the plan names,
    // so `SplitRefused` is the expected answer.
    if let Err(error) = try_plan(spare, plan).await
        && error.slug() != Slug::SplitRefused
    {
        problems.push(error.message());
    }
    Ok(problems)
}

/// Fails if the cluster would not begin a split with this plan.
async fn try_plan(participant: &mut Participant, plan: &SplitPlan) -> Result<()> {
    let plan = PlanInfo::from(plan);
    participant.ask(async |node: AdminClient| node.check_split(&plan).await).await
}
