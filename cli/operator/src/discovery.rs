//! Finds the members of the cluster and its leader. This needs no session.

use std::io;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_client::{NodeConnection, Topology, Transport as _};
use quorate_protocol::Nonce;
use quorate_protocol::v2::{ClientMessage, Member, ServerMessage};
use tokio::time::{Instant, timeout_at};

use super::admin_api::AdminClient;
use super::any_node::{ADMIN_HINT, first_answer};
use super::http::RequestError;
use super::identity;
use super::via::{self, ViaTransport};
use crate::error::{CliError, Result, Slug};
use crate::exit_code::Exit;
use crate::options::GlobalArgs;

#[derive(Debug)]
pub(crate) struct DiscoveredTopology {
    /// The best answer: with a leader, or at least with members.
    pub(crate) topology: Topology,
    /// The endpoints with their answers, in the order of the answers.
    pub(crate) answers: Vec<(String, Result<Topology, String>)>,
    /// The results of all endpoints, one per line, for error messages.
    pub(crate) results: Vec<String>,
}

/// Time for the other endpoints, once one has named the members.
const GRACE_TIME: Duration = Duration::from_secs(2);

/// Finds the leader. If no node knows a leader, returns only the members.
pub(crate) async fn discover(
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<DiscoveredTopology> {
    discover_leader(options.endpoints(), &[], deadline).await
}

/// Finds the leader, and prefers one that is not at the admin addresses `failed`. A leader that is cut
/// off still names itself.
pub(crate) async fn discover_leader(
    endpoints: Vec<String>,
    failed: &[String],
    deadline: Instant,
) -> Result<DiscoveredTopology> {
    let is_new =
        |topology: &Topology| leader(topology).is_some_and(|it| !failed.contains(&it.admin));
    discover_until(endpoints, deadline, GRACE_TIME, is_new).await
}

/// Finds the members, from the first node that knows them.
pub(crate) async fn discover_members(
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<DiscoveredTopology> {
    let has_members = |topology: &Topology| !topology.members.is_empty();
    discover_until(options.endpoints(), deadline, GRACE_TIME, has_members).await
}

/// Waits for all endpoints. Silent ones take at most half of the time.
pub(crate) async fn discover_all(
    options: &GlobalArgs,
    deadline: Instant,
) -> Result<DiscoveredTopology> {
    let grace = deadline.saturating_duration_since(Instant::now()) / 2;
    discover_until(options.endpoints(), deadline, grace, |_| false).await
}

/// Asks all endpoints at once, until an answer is enough, or until `grace` after the first answer with
/// members.
async fn discover_until(
    endpoints: Vec<String>,
    mut deadline: Instant,
    grace: Duration,
    is_enough: impl Fn(&Topology) -> bool,
) -> Result<DiscoveredTopology> {
    // With --via, the members that this node knows take the place of the endpoints.
    let mut best = match via::address() {
        Some(via) => Some(via::topology(via, deadline).await?),
        None => None,
    };
    let members = best.as_ref().map(|topology| topology.members.clone()).unwrap_or_default();
    let endpoints = if best.is_some() { clients(&members) } else { endpoints };
    let members = &members;
    let answer = async move |endpoint: &str| match members.iter().find(|it| it.client == endpoint) {
        Some(member) => via::ask(&member.admin, deadline).await.map_err(|error| error.to_string()),
        None => ask(endpoint).await,
    };
    let mut requests: FuturesUnordered<_> =
        endpoints.iter().map(async |endpoint| (endpoint.clone(), answer(endpoint).await)).collect();
    let rank = |it: &Topology| (is_enough(it), leader(it).is_some(), !it.members.is_empty());
    let mut answers = Vec::new();
    while !best.as_ref().is_some_and(&is_enough)
        && let Ok(Some((endpoint, answer))) = timeout_at(deadline, requests.next()).await
    {
        if let Ok(topology) = &answer {
            if !topology.members.is_empty() {
                deadline = deadline.min(Instant::now() + grace);
            }
            if best.as_ref().is_none_or(|best| rank(best) < rank(topology)) {
                best = Some(topology.clone());
            }
        }
        answers.push((endpoint, answer));
    }
    for endpoint in endpoints.iter().filter(|_| !best.as_ref().is_some_and(&is_enough)) {
        if answers.iter().all(|(answered, _)| answered != endpoint) {
            answers.push((endpoint.clone(), Err("no answer in time".to_owned())));
        }
    }
    let result = |(endpoint, answer): &(String, Result<Topology, String>)| match answer {
        Ok(Topology { leader: Some(leader), .. }) => format!("{endpoint}: node {leader} leads"),
        Ok(_) => format!("{endpoint}: knows no leader"),
        Err(error) => format!("{endpoint}: {error}"),
    };
    let mut results: Vec<String> = answers.iter().map(result).collect();
    results.sort();
    let Some(topology) = best else {
        if let Some(refusal) = identity::refused_keys(&results) {
            return Err(refusal);
        }
        let text = format!("no node answers\n  {}", results.join("\n  "));
        return Err(CliError::new(Exit::UNREACHABLE, Slug::Unreachable, text).hint(
            "check that the nodes run, and that --endpoints has their client endpoints, by\n\
             default port 7400 (the ports for raft and admin use other protocols)",
        ));
    };
    if topology.members.is_empty() && via::address().is_some() {
        let text = "the node at --via has no data, and knows no member";
        return Err(CliError::new(Exit::UNREACHABLE, Slug::NoLeader, text).hint(
            "try another node; the log of this one says what it waits for. Only a new cluster needs\n\
             `quorate cluster form`, and lost data needs docs/recovery.md",
        ));
    }
    if topology.members.is_empty() {
        let text = "no node knows a member, so the cluster is not formed yet";
        return Err(CliError::new(Exit::UNREACHABLE, Slug::NoLeader, text)
            .hint("a new cluster forms when all configured nodes have started. With cluster.form = false,\n\
                   it also needs `quorate cluster form`. If there was a cluster, its data is missing: do not form\n\
                   an empty one, and see docs/recovery.md"));
    }
    Ok(DiscoveredTopology { topology, answers, results })
}

fn clients(members: &[Member]) -> Vec<String> {
    members.iter().map(|member| member.client.clone()).collect()
}

fn leader(topology: &Topology) -> Option<&Member> {
    topology.members.iter().find(|member| Some(member.node) == topology.leader)
}

/// Connects to a client endpoint, with the identity of this process.
pub(super) async fn connect(endpoint: &str) -> Result<NodeConnection, String> {
    let inner = identity::transport();
    let connecting = match via::address() {
        Some(via) => ViaTransport { via, inner }.connect(endpoint.to_owned()),
        None => inner.connect(endpoint.to_owned()),
    };
    connecting.await.map_err(|error| match error.source.downcast_ref().map(io::Error::kind) {
        Some(io::ErrorKind::Unsupported) => identity::NEEDS_IDENTITY.to_owned(),
        _ => error.source.to_string(),
    })
}

async fn ask(endpoint: &str) -> Result<Topology, String> {
    let mut link = connect(endpoint).await?;
    let nonce = Nonce::new(1).expect("one is not zero");
    let request = ClientMessage::TopologyRequest { nonce };
    let frame = request.encode().expect("a topology request can always be encoded");
    let ended = || "the connection ended without an answer".to_owned();
    link.outgoing.send(frame).await.map_err(|_| ended())?;
    while let Some(frame) = link.incoming.recv().await {
        match ServerMessage::decode(&frame) {
            Ok(ServerMessage::Topology { leader, members, .. }) => {
                return Ok(Topology { leader, members });
            }
            Ok(_) => {}
            Err(error) => return Err(format!("invalid answer: {error}")),
        }
    }
    Err(ended())
}

impl DiscoveredTopology {
    fn leader(&self) -> Option<&Member> {
        leader(&self.topology)
    }

    /// Returns the leader's admin address.
    pub(crate) fn leader_admin(&self) -> Option<String> {
        self.leader().map(|leader| leader.admin.clone())
    }

    /// Returns the admin addresses of all members, the leader's first.
    pub(crate) fn admins(&self) -> Vec<String> {
        let leader = self.topology.leader;
        let mut members: Vec<&Member> = self.topology.members.iter().collect();
        members.sort_by_key(|member| Some(member.node) != leader);
        members.into_iter().map(|member| member.admin.clone()).collect()
    }

    /// Returns the endpoints at which a client can open a session, the leader's first.
    pub(crate) fn session_endpoints(&self, given: Vec<String>) -> Vec<String> {
        let leader = self.leader().map(|leader| leader.client.clone());
        without_duplicates(leader.into_iter().chain(self.reachable(given)))
    }

    /// Returns the endpoints of all nodes. Those that have just answered come first.
    pub(crate) fn all_endpoints(&self, given: Vec<String>) -> Vec<String> {
        let members = self.topology.members.iter().map(|member| member.client.clone());
        let answered = self.answers.iter().filter(|(_, answer)| answer.is_ok());
        let answered = answered.map(|(endpoint, _)| endpoint.clone());
        without_duplicates(answered.chain(self.reachable(given)).chain(members))
    }

    /// A tunnel leads only to the endpoints of members.
    fn reachable(&self, given: Vec<String>) -> Vec<String> {
        if via::address().is_some() { clients(&self.topology.members) } else { given }
    }

    /// Sends a request to the leader, or to another node if the leader does not answer.
    pub(crate) async fn request<T>(
        &self,
        deadline: Instant,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let send = async |admin| Ok(send(admin).await?);
        first_answer(&self.admins(), deadline, ADMIN_HINT, send).await
    }
}

fn without_duplicates(endpoints: impl Iterator<Item = String>) -> Vec<String> {
    let mut unique = Vec::new();
    for endpoint in endpoints {
        if !unique.contains(&endpoint) {
            unique.push(endpoint);
        }
    }
    unique
}

#[cfg(test)]
mod tests {
    use quorate_protocol::NodeId;

    use super::*;

    #[test]
    fn leader_comes_first_and_once() {
        let member = |id: u64| Member {
            node: NodeId(id),
            client: format!("tcp://node-{id}:7400"),
            admin: format!("node-{id}:7402"),
        };
        let members = vec![member(1), member(2), member(3)];
        let mut discovered = DiscoveredTopology {
            topology: Topology { leader: Some(NodeId(2)), members },
            answers: vec![(
                "tcp://node-9:7400".to_owned(),
                Ok(Topology { leader: None, members: Vec::new() }),
            )],
            results: Vec::new(),
        };
        assert_eq!(discovered.admins(), ["node-2:7402", "node-1:7402", "node-3:7402"]);
        let given = || vec!["tcp://node-1:7400".to_owned(), "tcp://node-2:7400".to_owned()];
        let leader_first = ["tcp://node-2:7400", "tcp://node-1:7400"];
        assert_eq!(discovered.session_endpoints(given()), leader_first);
        assert_eq!(
            discovered.all_endpoints(given()),
            [9, 1, 2, 3].map(|node| format!("tcp://node-{node}:7400"))
        );
        assert_eq!(discovered.leader_admin().as_deref(), Some("node-2:7402"));
        discovered.topology.leader = None;
        assert_eq!(discovered.leader_admin(), None);
        assert_eq!(discovered.session_endpoints(given()), given());
    }
}
