//! Executes the orders that the user types while `quorate dev` runs. An order stops or starts one node, or splits
//! a service.
//!
//! With a single cluster, an order names a node: `stop 1`, `stop leader`, `start 1`. With services, it names a cluster,
//! and then the node, which is 1 by default. So `stop billing` stops node 1 of that service, and `start bank/2 3`
//! starts node 3 in partition 2 of the service `bank`. `split bank` doubles its partitions.

use futures::future::{join_all, select_all};
use quorate_layout::place::{PARTITIONS_MAX, Place};
use quorate_node::Node;
use quorate_operator::escape::one_line;

use super::event::Event;
use super::input::Input;
use super::local_cluster::LocalCluster;
use crate::error::{CliError, Result, report};
use crate::options::GlobalArgs;
use crate::terminal::signals::Signals;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Verb {
    Stop,
    Start,
}

struct Order<'a> {
    verb: Verb,
    /// The index of the cluster in the list of all clusters.
    cluster: usize,
    /// The id of a node as the user has typed it, or `leader`.
    node: &'a str,
}

/// The reason why no further orders are executed.
pub(super) enum Ending {
    /// A signal has arrived, or a node has failed.
    Stop,
    /// The user wants to split the service with this name.
    Split(String),
}

/// Waits until the clusters are ready, and then executes the orders `stop` and `start`. After each, prints which node
/// leads. A valid order `split` is returned to the caller instead.
///
/// Neither a signal nor a failure interrupts an order, so no node is left half started or half stopped.
pub(super) async fn execute_until_end(
    clusters: &mut [LocalCluster],
    input: &Input,
    signals: &mut Signals,
    options: &GlobalArgs,
) -> Result<Ending> {
    let become_ready = async {
        join_all(clusters.iter().flat_map(LocalCluster::nodes).map(Node::ready)).await;
        // This lets the other tasks begin. One of them prints `ready`, which the next line waits for.
        clusters.iter().for_each(LocalCluster::publish_nodes);
        input.wait_until_ready().await;
    };
    if unless_ended(clusters, signals, become_ready).await.is_none() {
        return Ok(Ending::Stop);
    }
    while let Some(line) = unless_ended(clusters, signals, input.next_order()).await {
        let words: Vec<&str> = line.split_whitespace().collect();
        if let ["split", names @ ..] = words.as_slice() {
            match service_to_split(names, clusters) {
                Ok(name) => return Ok(Ending::Split(name)),
                Err(error) => report(&error, options),
            }
            continue;
        }
        let Some(order) = parse_order(&words, clusters) else {
            let text = format!("`{}` is not an order", one_line(line.trim()));
            report(&CliError::input(text).hint(format!("type {}", input.examples())), options);
            continue;
        };
        let id = match execute(&order, &mut clusters[order.cluster]).await {
            Ok(id) => id,
            Err(error) => {
                report(&error, options);
                continue;
            }
        };
        let cluster = &clusters[order.cluster];
        let Some(leader) = unless_ended(clusters, signals, cluster.wait_for_leader()).await else {
            break;
        };
        let done = match order.verb {
            Verb::Stop => "stopped",
            Verb::Start => "started",
        };
        let Event { json, text } = Event::of_node(done, id.into(), leader.map(u64::from));
        cluster.plan.announce(json, &text)?;
    }
    Ok(Ending::Stop)
}

/// Returns the name of the service that an order `split` means, or the reason why it cannot be split now.
///
/// `names` are the words after `split`. They may be empty if only one service runs.
fn service_to_split(names: &[&str], clusters: &[LocalCluster]) -> Result<String> {
    if !clusters[0].plan.args.runs_services() {
        return Err(CliError::input("only a service can be split")
            .hint("start this command with --watch --partitions 1"));
    }
    let places = clusters.iter().map(|cluster| &cluster.plan.place);
    // Each service is represented by its partition 1.
    let first_places: Vec<&Place> = places.filter(|place| place.partition == 1).collect();
    let meant = match names {
        [] if first_places.len() == 1 => first_places.first(),
        [name] => first_places.iter().find(|place| place.service == *name),
        _ => None,
    };
    let Some(place) = meant else {
        let known: Vec<&str> = first_places.iter().map(|place| place.service.as_str()).collect();
        return Err(CliError::input("`split` needs the name of one service")
            .hint(format!("the services are: {}", known.join(", "))));
    };
    if 2 * place.count > PARTITIONS_MAX {
        return Err(CliError::input(format!("a service has at most {PARTITIONS_MAX} partitions")));
    }
    if clusters.iter().any(LocalCluster::has_stopped_nodes) {
        return Err(CliError::input("a split needs all nodes").hint("start the stopped ones first"));
    }
    Ok(place.service.clone())
}

fn parse_order<'a>(words: &[&'a str], clusters: &[LocalCluster]) -> Option<Order<'a>> {
    let verb = match *words.first()? {
        "stop" => Verb::Stop,
        "start" => Verb::Start,
        _ => return None,
    };
    let find = |name: &str| clusters.iter().position(|cluster| has_name(&cluster.plan.place, name));
    let runs_services = clusters[0].plan.args.runs_services();
    match words[1..] {
        [node] if !runs_services => Some(Order { verb, cluster: 0, node }),
        [name] => Some(Order { verb, cluster: find(name)?, node: "1" }),
        [name, node] => Some(Order { verb, cluster: find(name)?, node }),
        _ => None,
    }
}

/// A cluster is named `SERVICE/PARTITION`. If its service has no other partition, `SERVICE` is enough.
fn has_name(place: &Place, name: &str) -> bool {
    let full_name = format!("{}/{}", place.service, place.partition);
    name == full_name || (place.count == 1 && name == place.service)
}

/// Returns the id of the node.
async fn execute(order: &Order<'_>, cluster: &mut LocalCluster) -> Result<u16> {
    let id = if order.verb == Verb::Stop && order.node == "leader" {
        cluster.wait_for_leader().await.map_err(CliError::input)?
    } else {
        parse_id(order.node, cluster.plan.args.nodes)?
    };
    match order.verb {
        Verb::Stop => cluster.stop_node(id).await?,
        Verb::Start => cluster.restart_node(id).await?,
    }
    Ok(id)
}

fn parse_id(text: &str, last_id: u16) -> Result<u16> {
    match text.parse::<u16>() {
        Ok(id) if (1..=last_id).contains(&id) => Ok(id),
        _ => {
            let text = one_line(text);
            Err(CliError::input(format!("there is no node `{text}`: the ids are 1 to {last_id}")))
        }
    }
}

/// Runs `work`. Returns `None` if a signal arrives first, or if a node fails.
pub(super) async fn unless_ended<T>(
    clusters: &[LocalCluster],
    signals: &mut Signals,
    work: impl Future<Output = T>,
) -> Option<T> {
    let nodes: Vec<&Node> = clusters.iter().flat_map(LocalCluster::nodes).collect();
    // The user may have stopped all nodes, and `select_all` panics on an empty list. Inside an async block, it is
    // called only when the block is polled. The `if` in the branch below prevents that for an empty list.
    let any_failure = async { select_all(nodes.iter().map(|node| node.failed())).await };
    tokio::select! {
        biased;
        _ = signals.next() => None,
        _ = any_failure, if !nodes.is_empty() => None,
        result = work => Some(result),
    }
}
