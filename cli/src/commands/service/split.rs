//! `quorate service split`: doubles the partitions of a running service. [`quorate_operator::split`] does the work.

use std::time::Duration;

use clap::Args;
use quorate_operator::Cluster;
use quorate_operator::split::{
    PAUSE_MAX, SplitCluster, SplitEnding, SplitMode, SplitOrder, SplitOutcome, describe_count,
    split,
};

use crate::error::{CliError, Result};
use crate::options::{GlobalArgs, parse_timeout};
use crate::services::{Service, Services};
use crate::terminal::dialog::TerminalDialog;
use crate::terminal::output::print_result;
use crate::terminal::signals::Signals;

pub(crate) const HELP: &str = "\
First start empty clusters with the settings of the old ones, add them to the partitions in the
services file, and let the backup copy them too. The command doubles the service until it uses all
of them.

The data is copied while the service runs. Commands wait only for the last changes, and the command
says beforehand how long. After an interruption, run it again. --timeout is for each request.

Examples:
  quorate --service bank service split --dry-run
  quorate --service bank service split
  quorate --service bank service split --prepare
  quorate --service bank service split --undo";

#[derive(Debug, Args)]
pub(crate) struct SplitArgs {
    /// Only check the module and the clusters, but no row
    #[arg(long, conflicts_with_all = ["prepare", "undo"])]
    dry_run: bool,
    /// Copy the data for the next doubling, and stop before commands have to wait
    #[arg(long, conflicts_with = "undo")]
    prepare: bool,
    /// Cancel the doubling that is in progress, and delete its copy
    #[arg(long)]
    undo: bool,
    /// Longest time for which commands may wait in each doubling, up to 60s
    #[arg(long, value_name = "TIME", default_value = "20s", value_parser = parse_pause)]
    max_pause: Duration,
    /// Go on although a backup that the nodes know of does not copy all clusters
    #[arg(long)]
    without_backup: bool,
}

impl SplitArgs {
    fn mode(&self) -> SplitMode {
        if self.dry_run {
            SplitMode::Check
        } else if self.prepare {
            SplitMode::Prepare
        } else if self.undo {
            SplitMode::Undo
        } else {
            SplitMode::Complete
        }
    }
}

fn parse_pause(text: &str) -> Result<Duration, String> {
    let pause = parse_timeout(text)?;
    if pause > PAUSE_MAX {
        return Err(format!("expected at most {}s", PAUSE_MAX.as_secs()));
    }
    Ok(pause)
}

pub(super) async fn run(args: &SplitArgs, options: &GlobalArgs) -> Result {
    let service = match options.chosen_service()? {
        Some(service) if options.partition.is_none() => service,
        _ => {
            return Err(CliError::input("a split needs --service, and no --partition").hint(
                "list the clusters in a services file; see \"Split a service\" in the manual",
            ));
        }
    };
    let dialog = TerminalDialog::new(options);
    let order = SplitOrder {
        listed: listed_clusters(&service, options)?,
        neighbours: neighbours_of(&service, options)?,
        mode: args.mode(),
        max_pause: args.max_pause,
        without_backup: args.without_backup,
        dialog: &dialog,
    };
    let mut signals = Signals::new()?;
    let interrupted = async {
        signals.next().await;
    };
    let outcome = split(&order, interrupted).await?;
    print_result(&outcome, describe, options)
}

/// Returns the partitions of the service, and then its *spares*: the empty clusters that the services file lists for a
/// split.
pub(super) fn listed_clusters(
    service: &Service,
    options: &GlobalArgs,
) -> Result<Vec<SplitCluster>> {
    let mut clusters = Vec::new();
    for listed in options.clusters_and_spares(service) {
        let http = listed.addresses.http.clone();
        clusters.push(SplitCluster { cluster: listed.into_cluster()?, http });
    }
    Ok(clusters)
}

/// Returns partition 1 of each other service in the file. The split checks these services, because they may send
/// messages to `service`.
fn neighbours_of(service: &Service, options: &GlobalArgs) -> Result<Vec<Cluster>> {
    let mut neighbours = Vec::new();
    for other in &Services::read(options)?.services {
        let name = &other.name;
        if *name == service.name {
            continue;
        }
        match options.clusters_and_spares(other).remove(0).cluster {
            Ok(cluster) => neighbours.push(cluster),
            Err(error) => eprintln!("warning: cannot check {name}: {}", error.message()),
        }
    }
    Ok(neighbours)
}

/// Returns the text output. `from` and `to` are the numbers of partitions before and after the split.
fn describe(outcome: &SplitOutcome) -> String {
    let SplitOutcome { service: name, from, to, phase, .. } = outcome;
    let present = describe_count(name, *from);
    let completed = if outcome.has_switched {
        format!(
            "\nit is too late to undo the doubling to {from} partitions, because a completed doubling stays"
        )
    } else {
        String::new()
    };
    match phase {
        SplitEnding::Undone if outcome.has_cancelled => {
            format!("the split was undone; {present}, and no split is in progress{completed}")
        }
        SplitEnding::Undone => {
            format!("there was nothing to undo; {present}, and no split is in progress{completed}")
        }
        SplitEnding::Prepared => format!(
            "{name} is copied for {to} partitions\n\
             run the command again without --prepare, or with --undo; until then, {name} refuses deployments"
        ),
        SplitEnding::Checked if from < to => format!(
            "the module and the clusters allow {to} partitions of {name}\n{NOT_CHECKED}{}",
            backup_advice(outcome)
        ),
        SplitEnding::Checked | SplitEnding::Done if from == to => {
            format!("{present}, and the services file lists no further cluster")
        }
        SplitEnding::Checked | SplitEnding::Done => {
            format!("{}\n{NEXT_STEPS}{}", describe_count(name, *to), backup_advice(outcome))
        }
    }
}

fn backup_advice(outcome: &SplitOutcome) -> &'static str {
    if outcome.has_backup {
        return "";
    }
    "\n  - A backup. If you need one, run `quorate backup run` with --service,\n    \
     and with {name} in --to."
}

const NOT_CHECKED: &str = "\
Not checked:
  - The rows. The split checks them while it copies, and undoes itself if one is wrong.
  - Whether clients reach the new partitions at their `http`.";

const NEXT_STEPS: &str = "\
Next steps:
  - In a secure service, repeat `quorate --service NAME access add CLIENT --out DIR` with each
    client's directory. Until then, that identity cannot reach the new partitions over ZeroMQ.
  - Give your programs the addresses of all partitions, when it is convenient.";
