//! `quorate pair` and its subcommands, which show and mend the messages between services. docs/run/pairs.md explains it.
//!
//! A *pair* is the sequence of messages from one partition to another. The global flags choose the sender, and an
//! argument such as `billing/1` names the receiver. The messages are numbered, and wait at the sender until the *relay*
//! has delivered them. If one side is restored from a backup, the two *disagree* on what was delivered, and the pair
//! stops.

mod give_up;
mod list;
mod lost;
mod resume;
mod show;

use clap::{Args, Subcommand};
use quorate_layout::place::PARTITIONS_MAX;
use quorate_operator::Cluster;
use quorate_operator::pairs::{Peer, Verdict};

use super::backup::replay::on_module_thread;
use crate::cluster_choice::ListedCluster;
use crate::error::Result;
use crate::online::online;
use crate::options::GlobalArgs;

#[derive(Debug, Subcommand)]
pub(crate) enum PairCommand {
    /// Show the pairs, how many messages wait, and why a pair has stopped
    #[command(after_help = list::HELP)]
    List,
    /// Show the first waiting messages of a pair
    #[command(after_help = show::HELP)]
    Show(show::PairShowArgs),
    /// Send waiting messages back to their sender as refused; asks first
    #[command(after_help = give_up::RETURN_HELP)]
    Return(give_up::GiveUpArgs),
    /// Drop waiting messages; asks first
    #[command(after_help = give_up::SKIP_HELP)]
    Skip(give_up::GiveUpArgs),
    /// Show the messages that a restored or replaced side of a pair has lost
    #[command(after_help = lost::HELP)]
    Lost(lost::PairLostArgs),
    /// Let a pair go on after one side was restored or replaced; asks first
    #[command(after_help = resume::HELP)]
    Resume(resume::PairResumeArgs),
}

#[derive(Debug, Args)]
struct ReceiverArgs {
    /// The receiver as `quorate pair list` shows it, such as billing/1 or self/2
    #[arg(value_parser = parse_receiver)]
    receiver: Peer,
}

/// `online` runs a command with an async runtime. `on_module_thread` adds the large stack that `lost` needs, because it
/// replays a backup.
pub(crate) fn run(command: &PairCommand, options: &GlobalArgs) -> Result {
    match command {
        PairCommand::List => online(list::run(options), options),
        PairCommand::Show(args) => online(show::run(args, options), options),
        PairCommand::Return(args) => online(give_up::run(args, Verdict::Return, options), options),
        PairCommand::Skip(args) => online(give_up::run(args, Verdict::Skip, options), options),
        PairCommand::Lost(args) => on_module_thread(|| lost::run(args, options), options),
        PairCommand::Resume(args) => online(resume::run(args, options), options),
    }
}

/// Parses `SERVICE/PARTITION`. The service `self` is the sender's own. Real partitions count from 1. The number 0
/// stands for the messages that have no partition yet, because the sender does not know how many the receiver has.
fn parse_receiver(text: &str) -> Result<Peer, String> {
    if let Some((service, number)) = text.split_once('/')
        && let Ok(partition) = number.parse::<u32>()
        && partition <= PARTITIONS_MAX
    {
        return Ok(Peer { service: service.to_owned(), partition });
    }
    Err("expected a service and a partition, such as billing/1".to_owned())
}

/// Returns the clusters that the global flags choose, or else all in the services file. Each cluster has its own
/// `Result`, so that a problem with one does not hide the others.
async fn chosen_senders(options: &GlobalArgs) -> Result<Vec<Result<Cluster>>> {
    let listed = match options.listed_partitions().await? {
        Some(partitions) => partitions,
        // The flags choose no service, but a single cluster, for example with `--endpoints`.
        None if options.names_a_cluster() => return Ok(vec![options.cluster().await]),
        None => options.all_clusters().await?,
    };
    let with_named_error = |ListedCluster { place, cluster, .. }: ListedCluster| {
        cluster.map_err(|error| error.about(&place.label()))
    };
    Ok(listed.into_iter().map(with_named_error).collect())
}

/// Names a sender as `bank/2`. A cluster that is in no services file has no name.
fn show_sender(sender: &Cluster) -> String {
    match sender.place() {
        Some(place) => format!("{}/{}", place.service, place.partition),
        None => "this cluster".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn receiver_is_a_service_and_a_partition() {
        assert_eq!(parse_receiver("self/2"), Ok(Peer { service: "self".to_owned(), partition: 2 }));
        // A service has at most 64 partitions, so `billing/65` is invalid too.
        for text in ["billing", "billing/", "billing/65", "billing/-1", "billing 1"] {
            assert!(parse_receiver(text).is_err(), "{text}");
        }
    }
}
