//! `quorate module deploy` for a service: checks the places, and deploys to all partitions.
//!
//! Each step finds out what an earlier run has done, so the command can be repeated after an interruption.

use std::collections::BTreeMap;

use bytes::Bytes;
use futures::future::try_join_all;
use quorate_admin_api::Mode;
use quorate_core::stored_modules::hash_of;
use quorate_schema::Schema;
use tokio::time::Instant;

use super::{ModuleDeployArgs, active_before, dry_run};
use crate::client::admin_api::AdminClient;
use crate::client::deployment::{DeployOutput, Deployment};
use crate::client::leader::{LeaderClient, UnconfirmedPolicy, ask_leader};
use crate::client::partitions::{on_cluster, print_partitions, wrong_place};
use crate::client::place::{check_partitionable, check_stored, is_unused, service_info, set_place};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::{Format, GlobalArgs};
use crate::services::Place;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print;

/// Checks that a cluster is where the file of services has it. Returns the place that it needs after the activation.
pub(super) async fn check_place(
    code: &[u8],
    mode: Mode,
    cluster: &GlobalArgs,
) -> Result<Option<Place>> {
    let Some(place) = cluster.place() else { return Ok(None) };
    // The leader says what is wrong with an invalid module.
    let schema = Schema::of_module(code).ok().flatten();
    if place.count > 1 {
        check_partitionable(schema.as_ref())?;
    }
    let leader = LeaderClient::new(cluster, Instant::now() + cluster.timeout);
    match service_info(leader).await?.place {
        Some(stored) => check_stored(&place, &stored).map_err(wrong_place)?,
        None if place.count > 1 && !is_unused(cluster).await? => {
            let get = async |admin: AdminClient| admin.modules().await;
            let active = ask_leader(cluster, UnconfirmedPolicy::Retry, get).await?.active;
            if mode != Mode::Reinstall || active == Some(hash_of(code).to_string()) {
                let text = "the cluster has no place, but data that may belong to other partitions";
                return Err(wrong_place(text).hint(
                    "start with empty clusters, and import the data with `quorate call --lines`",
                ));
            }
        }
        None => {}
    }
    Ok((place.count > 1 || schema.is_some_and(|schema| schema.has_messages())).then_some(place))
}

/// Deploys to several partitions. Nothing is activated unless all of them pass the checks.
pub(super) async fn deploy(
    first: &Deployment<'_>,
    code: &Bytes,
    args: &ModuleDeployArgs,
    clusters: &[GlobalArgs],
    options: &GlobalArgs,
) -> Result {
    let mode = Mode::from(args.mode);
    check_clusters_differ(clusters).await?;
    let checks = clusters.iter().map(|it| on_cluster(it, check_place(code, mode, it)));
    let places: Vec<Place> = try_join_all(checks).await?.into_iter().flatten().collect();
    if args.dry_run || args.plan {
        return dry_runs(first, code, args, clusters, options).await;
    }
    let expected = check_all(first, code, mode, clusters, options).await?;

    let mut outputs = Vec::new();
    for ((cluster, place), expected) in clusters.iter().zip(&places).zip(expected) {
        let deploy = async {
            let deployment = placed(first, cluster, code, mode).await?;
            let output = deployment.deploy(code, mode, expected).await?;
            // An upgrade runs no `init`, so its cluster may still lack a place.
            set_place(cluster, place).await?;
            Ok(output)
        };
        let output = on_cluster(cluster, deploy).await.map_err(|error| {
            let text = format!("{} of {} partitions are done", outputs.len(), clusters.len());
            let rest = CliError::new(error.exit(), error.slug(), text);
            error.and(rest.hint("the same command continues the deployment"))
        })?;
        if options.output == Format::Text {
            // The deployment goes on if nobody reads this.
            let _ = print(&format!("{place}: {}", output.text()));
        }
        outputs.push(output);
    }
    match options.output {
        Format::Text => Ok(Exit::OK),
        Format::Json => print_partitions(&outputs, |_, it: &DeployOutput| it.text(), options),
    }
}

/// Begins the deployment at a partition.
async fn placed<'a>(
    first: &Deployment<'a>,
    cluster: &'a GlobalArgs,
    code: &[u8],
    mode: Mode,
) -> Result<Deployment<'a>> {
    first.for_cluster(cluster).with_place(cluster.place().as_ref(), code, mode).await
}

/// Refuses a cluster that the file has twice, under different addresses.
async fn check_clusters_differ(clusters: &[GlobalArgs]) -> Result<()> {
    let get = async |admin: AdminClient| admin.status().await;
    let statuses =
        clusters.iter().map(|it| on_cluster(it, ask_leader(it, UnconfirmedPolicy::Retry, get)));
    let mut seen = BTreeMap::new();
    for (number, status) in (1..).zip(try_join_all(statuses).await?) {
        if let Some(other) = status.cluster_id.and_then(|id| seen.insert(id, number)) {
            return Err(wrong_place(format!(
                "partitions {other} and {number} are the same cluster"
            )));
        }
    }
    Ok(())
}

/// Uploads the module to each partition, and checks the clients, the data and the migration. Returns the active module
/// of each.
async fn check_all(
    first: &Deployment<'_>,
    code: &Bytes,
    mode: Mode,
    clusters: &[GlobalArgs],
    options: &GlobalArgs,
) -> Result<Vec<Option<String>>> {
    let hash = Some(hash_of(code).to_string());
    let (mut expected, mut to_try) = (Vec::new(), Vec::new());
    for cluster in clusters {
        let check = async {
            let mut deployment = placed(first, cluster, code, mode).await?;
            let before = active_before(&mut deployment, code).await?;
            if before.active != hash {
                deployment.check_only(code, mode, before.active.clone()).await?;
                // An interrupted run may have begun the migration.
                to_try.extend(before.migration.is_none().then_some(cluster));
            }
            Ok(before.active)
        };
        expected.push(on_cluster(cluster, check).await?);
    }
    let trials = to_try.iter().map(|&cluster| {
        on_cluster(cluster, async move {
            let deployment = placed(first, cluster, code, mode).await?;
            let report = dry_run::request(deployment, code, mode).await?;
            // A migration may take longer than a dry run, and the operator may want other answers.
            let problem = dry_run::migration_problem(&report);
            problem.filter(|it| it.slug() != Slug::ModuleDryRunUnfinished).map_or(Ok(()), Err)
        })
    });
    try_join_all(trials).await?;
    if mode == Mode::Reinstall && !to_try.is_empty() {
        confirm(&format!("this deletes the data of {} partitions", to_try.len()), options)?;
    }
    Ok(expected)
}

async fn dry_runs(
    first: &Deployment<'_>,
    code: &Bytes,
    args: &ModuleDeployArgs,
    clusters: &[GlobalArgs],
    options: &GlobalArgs,
) -> Result {
    let mode = Mode::from(args.mode);
    let request =
        async |it| dry_run::request(placed(first, it, code, mode).await?, code, mode).await;
    let reports = try_join_all(clusters.iter().map(|it| on_cluster(it, request(it)))).await?;
    let text = |number, it: &_| format!("partition {number}\n{}\n", dry_run::format_report(it));
    print_partitions(&reports, text, options)?;
    let problems = (1..).zip(&reports).filter_map(|(number, report)| {
        Some(args.problem(report)?.about(&format!("partition {number}")))
    });
    problems.reduce(CliError::and).map_or(Ok(Exit::OK), Err)
}
