//! `quorate data retry` and `discard`: the two ways in which an operator ends the stay of a failed job.

use clap::Args;
use quorate_admin_api::{CorrectionAction, CorrectionRequest};
use quorate_operator::Cluster;

use super::correct::new_request;
use super::parse_collection;
use crate::error::{Exit, Result};
use crate::options::GlobalArgs;
use crate::terminal::confirm::confirm;
use crate::terminal::output::print_result;

pub(crate) const RETRY_HELP: &str = "\
The job gets one more attempt, with the same id and idempotency key. If the module has a function
for failed jobs, it must allow this. The console lists the failed jobs.

Examples:
  quorate data retry mails 12
  quorate data retry mails --all";

pub(crate) const DISCARD_HELP: &str = "\
The job is deleted with its payload, and no function of the module runs. The console lists the
failed jobs.

Examples:
  quorate data discard mails 12
  quorate data discard mails --all";

#[derive(Debug, Args)]
pub(crate) struct FailedJobsArgs {
    /// Name of the jobs
    #[arg(value_parser = parse_collection)]
    jobs: String,
    /// Id of the failed job
    #[arg(required_unless_present = "all")]
    id: Option<u64>,
    /// Take all failed jobs, one after the other
    #[arg(long, conflicts_with = "id")]
    all: bool,
    /// Go on although that breaks 'invariant NAME'
    #[arg(long, value_name = "INVARIANT")]
    accept: Vec<String>,
}

pub(super) async fn retry(args: &FailedJobsArgs, options: &GlobalArgs) -> Result {
    let cluster = options.partition().await?;
    let ids = chosen_ids(args, &cluster).await?;
    correct_each(args, &ids, CorrectionAction::Retry, &cluster, options).await
}

pub(super) async fn discard(args: &FailedJobsArgs, options: &GlobalArgs) -> Result {
    let cluster = options.partition().await?;
    let ids = chosen_ids(args, &cluster).await?;
    match ids[..] {
        [] => {}
        [id] => confirm(&format!("this deletes job {id} of {}", args.jobs), options)?,
        _ => confirm(&format!("this deletes {} failed jobs of {}", ids.len(), args.jobs), options)?,
    }
    correct_each(args, &ids, CorrectionAction::Delete, &cluster, options).await
}

async fn chosen_ids(args: &FailedJobsArgs, cluster: &Cluster) -> Result<Vec<u64>> {
    match args.id {
        Some(id) => Ok(vec![id]),
        None => cluster.failed_jobs(&args.jobs).await,
    }
}

/// Prints a line for each job, and stops at the first error.
async fn correct_each(
    args: &FailedJobsArgs,
    ids: &[u64],
    action: CorrectionAction,
    cluster: &Cluster,
    options: &GlobalArgs,
) -> Result {
    if ids.is_empty() {
        eprintln!("no job of {} has failed", args.jobs);
    }
    let effect =
        if action == CorrectionAction::Retry { "gets another attempt" } else { "is deleted" };
    for id in ids {
        let request = CorrectionRequest {
            accept: args.accept.clone(),
            ..new_request(action, &args.jobs, Some(id.to_string()))?
        };
        let corrected = cluster.correct(&request).await?;
        let text = format!("job {id} {effect}, as of entry {}", corrected.index);
        print_result(&corrected, |_| text, options)?;
    }
    Ok(Exit::OK)
}
