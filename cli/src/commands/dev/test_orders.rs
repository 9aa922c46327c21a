//! The orders of `quorate dev --test`. Each calls the method of [`Cluster`] that has its name.
//!
//! An order is a line of words. A JSON array of strings works too, for words with spaces.

use std::path::PathBuf;

use clap::Parser;
use clap::error::ErrorKind;
use quorate_cluster::{Cluster, HashAt, NodeId, SessionId};
use serde_json::json;

use super::event::Event;
use crate::error::Slug;

#[derive(Parser)]
#[command(multicall = true, about = None, help_template = "{subcommands}")]
enum Order {
    /// Kill a node with SIGKILL
    Kill {
        #[arg(value_parser = parse_node)]
        node: ChosenNode,
    },
    /// Stop a node with SIGTERM
    Stop {
        #[arg(value_parser = parse_node)]
        node: ChosenNode,
    },
    /// Start a node again
    Start { node: u64 },
    /// Drop the Raft traffic between a node and the others
    CutOff {
        #[arg(value_parser = parse_node)]
        node: ChosenNode,
    },
    /// Connect a node that was cut off
    Rejoin { node: u64 },
    /// Wait until a node leads
    WaitForLeader,
    /// End a session as if its timeout had passed
    Expire { session: SessionId },
    /// Deploy a compiled module, or build and deploy a project
    Upgrade {
        path: PathBuf,
        /// Argument for the migration
        #[arg(long, default_value = "")]
        argument: String,
    },
    /// Activate the previous module again
    Rollback,
    /// Let later deployments go on despite the objection with this name
    AcceptChange {
        #[arg(required = true)]
        name: Vec<String>,
    },
    /// Let later deployments break clients
    BreakClients,
    /// Check that all nodes have the same data
    Hash,
    /// Check that the data meets the invariants of the module
    CheckInvariants,
    /// List the failed calls of timers and other hooks
    FailedHooks,
    /// Show the end of each node's log
    NodeLogs,
}

#[derive(Clone, Copy)]
enum ChosenNode {
    Leader,
    Id(u64),
}

fn parse_node(text: &str) -> Result<ChosenNode, &'static str> {
    match text {
        "leader" => Ok(ChosenNode::Leader),
        id => id.parse().map(ChosenNode::Id).map_err(|_| "expected the id of a node, or `leader`"),
    }
}

/// Executes the order in `line`. A failure is an event too, so each order has exactly one answer.
pub(super) async fn answer(line: &str, cluster: &mut Cluster) -> Event {
    let words: Vec<String> = serde_json::from_str(line)
        .unwrap_or_else(|_| line.split_whitespace().map(str::to_owned).collect());
    match Order::try_parse_from(words) {
        Ok(order) => match execute(order, cluster).await {
            Ok(event) => event,
            Err(error) => failure(error.code(), &error.to_string()),
        },
        Err(help) if help.kind() == ErrorKind::DisplayHelp => {
            let text = help.to_string();
            Event { json: json!({ "event": "help", "text": text }), text }
        }
        Err(error) => {
            // clap's further paragraphs describe a command line.
            let text = error.to_string();
            let cause = text.split("\n\n").next().unwrap_or_default().trim_start_matches("error: ");
            failure(Slug::InvalidInput.text(), &format!("{cause}\n  hint: `help` lists the orders"))
        }
    }
}

async fn execute(order: Order, cluster: &mut Cluster) -> quorate_cluster::Result<Event> {
    Ok(match order {
        Order::Kill { node } => {
            let node = resolve(node, cluster).await?;
            cluster.kill(node).await?;
            node_event("killed", node, cluster).await?
        }
        Order::Stop { node } => {
            let node = resolve(node, cluster).await?;
            cluster.stop(node).await?;
            node_event("stopped", node, cluster).await?
        }
        Order::Start { node } => {
            cluster.start(NodeId(node)).await?;
            node_event("started", NodeId(node), cluster).await?
        }
        Order::CutOff { node } => {
            let node = resolve(node, cluster).await?;
            cluster.cut_off(node).await?;
            node_event("cut-off", node, cluster).await?
        }
        Order::Rejoin { node } => {
            cluster.rejoin(NodeId(node)).await?;
            node_event("rejoined", NodeId(node), cluster).await?
        }
        Order::WaitForLeader => {
            let leader = cluster.wait_for_leader().await?.to_string();
            let text = format!("node {leader} leads");
            Event { json: json!({ "event": "leader", "leader": leader }), text }
        }
        Order::Expire { session } => {
            cluster.expire_session(session).await?;
            plain_event("expired")
        }
        Order::Upgrade { path, argument } => {
            cluster.upgrade_to_code(path, argument.as_bytes()).await?;
            plain_event("upgraded")
        }
        Order::Rollback => {
            cluster.rollback().await?;
            plain_event("rolled-back")
        }
        Order::AcceptChange { name } => {
            cluster.accept_change(&name.join(" "));
            plain_event("accepted")
        }
        Order::BreakClients => {
            cluster.break_clients();
            plain_event("accepted")
        }
        Order::Hash => {
            let HashAt { index, hash, .. } = cluster.hash().await?;
            let text = format!("all nodes have the hash {hash} at index {index}");
            Event {
                json: json!({ "event": "hash", "index": index.to_string(), "hash": hash }),
                text,
            }
        }
        Order::CheckInvariants => {
            cluster.check_invariants().await?;
            plain_event("invariants-hold")
        }
        Order::FailedHooks => {
            let hooks = cluster.failed_hooks().await?;
            let text =
                if hooks.is_empty() { "no hook has failed".to_owned() } else { hooks.join("\n") };
            Event { json: json!({ "event": "failed-hooks", "hooks": hooks }), text }
        }
        Order::NodeLogs => {
            let text = cluster.node_logs();
            Event { json: json!({ "event": "node-logs", "text": text }), text }
        }
    })
}

async fn resolve(node: ChosenNode, cluster: &mut Cluster) -> quorate_cluster::Result<NodeId> {
    match node {
        ChosenNode::Leader => cluster.wait_for_leader().await,
        ChosenNode::Id(id) => Ok(NodeId(id)),
    }
}

/// Waits for a leader, unless the order has left no majority.
async fn node_event(
    done: &str,
    node: NodeId,
    cluster: &mut Cluster,
) -> quorate_cluster::Result<Event> {
    let leader = match cluster.wait_for_leader().await {
        Ok(leader) => Ok(leader.0),
        Err(error) if error.code() == Slug::NoLeader.text() => Err(error.to_string()),
        Err(error) => return Err(error),
    };
    Ok(Event::of_node(done, node.0, leader))
}

fn plain_event(name: &str) -> Event {
    Event { json: json!({ "event": name }), text: name.to_owned() }
}

fn failure(code: &str, message: &str) -> Event {
    Event {
        json: json!({ "event": "error", "code": code, "message": message }),
        text: format!("error[{code}]: {message}"),
    }
}
