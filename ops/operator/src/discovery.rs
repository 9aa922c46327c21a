//! Finds the members of a cluster and its leader, by asking all endpoints at once. This needs no session.
//!
//! Each node answers with a *topology*: the members and the leader that it knows. Usually it is asked at its client
//! endpoint. With `--via`, only the admin port of one node is reachable. That node opens *tunnels* to the other
//! members, which are then asked through their admin API.

use std::time::Duration;
use std::{fmt, io};

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use quorate_client::sessionless::CallConnection;
use quorate_client::{Topology, TransportError};
use quorate_protocol::v2::Member;
use quorate_protocol::{NodeId, Nonce};
use quorate_zmtp::ProtocolError;
use tokio::time::{Instant, timeout_at};

use crate::any_node::ADMIN_HINT;
use crate::cluster::tunnel_not_allowed;
use crate::http::TIMED_OUT;
use crate::identity::NEEDS_IDENTITY;
use crate::survey::members_in;
use crate::waiting::Wait;
use crate::{AdminClient, CliError, Cluster, ErrorKind, Identity, RequestError, Result, Slug};

/// Time that the other endpoints still get to answer, once one endpoint has named the members.
const GRACE_TIME: Duration = Duration::from_secs(2);

/// A cluster, and the members that it had a moment ago. There is at least one member.
#[derive(Debug)]
pub struct Discovery {
    pub(crate) cluster: Cluster,
    /// The best answer: with a leader, or at least with members.
    pub topology: Topology,
    /// In the order of their arrival.
    pub(crate) answers: Vec<EndpointAnswer>,
}

#[derive(Debug)]
pub(crate) struct EndpointAnswer {
    pub(crate) endpoint: String,
    pub(crate) result: Result<Topology, EndpointError>,
}

/// The reason why a client endpoint gives no answer.
#[derive(Debug)]
pub(crate) enum EndpointError {
    /// The node accepts only encrypted connections.
    NeedsIdentity,
    /// The node does not accept the key of the identity.
    KeyRefused,
    Other(String),
}

/// Collects the answers of the endpoints, and keeps the best one.
struct AnswerCollector<F> {
    /// Returns true for a topology that makes further answers unnecessary.
    is_enough: F,
    best: Option<Topology>,
    answers: Vec<EndpointAnswer>,
}

/// Orders the answers: the greatest value is the best. The fields are compared from top to bottom.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_enough: bool,
    has_leader: bool,
    has_members: bool,
}

impl<F: Fn(&Topology) -> bool> AnswerCollector<F> {
    fn has_enough(&self) -> bool {
        self.best.as_ref().is_some_and(&self.is_enough)
    }

    fn add(&mut self, answer: EndpointAnswer) {
        if let Ok(topology) = &answer.result
            && self.best.as_ref().is_none_or(|best| self.rank(best) < self.rank(topology))
        {
            self.best = Some(topology.clone());
        }
        self.answers.push(answer);
    }

    /// Records a timeout for each of the endpoints that has not answered.
    fn add_timeouts(&mut self, endpoints: &[String]) {
        for endpoint in endpoints {
            if self.answers.iter().all(|answer| answer.endpoint != *endpoint) {
                let result = Err(EndpointError::Other(TIMED_OUT.to_owned()));
                self.answers.push(EndpointAnswer { endpoint: endpoint.clone(), result });
            }
        }
    }

    fn rank(&self, topology: &Topology) -> Rank {
        Rank {
            is_enough: (self.is_enough)(topology),
            has_leader: leader_of(topology).is_some(),
            has_members: has_members(topology),
        }
    }
}

impl Cluster {
    /// Finds the members and the leader. It is no error if no node knows a leader.
    pub async fn discover(&self, deadline: Instant) -> Result<Discovery> {
        self.discover_leader(self.endpoints(), None, deadline).await
    }

    /// Like [`Self::discover`], but asks `endpoints`. `failed` is the admin address at which a request has just failed.
    /// The node there may be cut off and still name itself, so an answer with a different leader is preferred.
    pub(crate) async fn discover_leader(
        &self,
        endpoints: &[String],
        failed: Option<&str>,
        deadline: Instant,
    ) -> Result<Discovery> {
        let has_other_leader = |topology: &Topology| {
            leader_of(topology).is_some_and(|leader| Some(leader.admin.as_str()) != failed)
        };
        self.discover_until(endpoints, deadline, GRACE_TIME, has_other_leader).await
    }

    /// Finds the members, from the first node that knows them.
    pub async fn discover_members(&self, deadline: Instant) -> Result<Discovery> {
        self.discover_until(self.endpoints(), deadline, GRACE_TIME, has_members).await
    }

    /// Collects the answers of all endpoints. Once one has named the members, the others have at most half of the
    /// original time limit to answer.
    pub(crate) async fn discover_all(&self, deadline: Instant) -> Result<Discovery> {
        let grace = deadline.saturating_duration_since(Instant::now()) / 2;
        self.discover_until(self.endpoints(), deadline, grace, |_| false).await
    }

    /// Asks all endpoints at once, and keeps the best answer. Stops at the first answer that `is_enough`, or `grace`
    /// after the first answer that names any members.
    async fn discover_until(
        &self,
        endpoints: &[String],
        deadline: Instant,
        grace: Duration,
        is_enough: impl Fn(&Topology) -> bool,
    ) -> Result<Discovery> {
        let mut collector = AnswerCollector { is_enough, best: None, answers: Vec::new() };
        let mut endpoints = endpoints.to_vec();
        let mut tunnelled_members = Vec::new();
        if let Some(via) = self.tunnel() {
            // Tunnels lead only to the members that the node at `via` knows, so these replace the given endpoints.
            let topology = self.ask_tunnel_node(via, deadline).await?;
            endpoints = client_endpoints(&topology.members);
            tunnelled_members.clone_from(&topology.members);
            collector.best = Some(topology);
        }
        let mut pending = FuturesUnordered::new();
        for endpoint in &endpoints {
            let tunnelled = tunnelled_members.iter().find(|member| member.client == *endpoint);
            pending.push(self.ask_for_topology(endpoint, tunnelled, deadline));
        }

        let mut wait_until = deadline;
        while !collector.has_enough() {
            let Ok(Some(answer)) = timeout_at(wait_until, pending.next()).await else {
                // The time is up, or all endpoints have answered.
                collector.add_timeouts(&endpoints);
                break;
            };
            if answer.result.as_ref().is_ok_and(has_members) {
                wait_until = wait_until.min(Instant::now() + grace);
            }
            collector.add(answer);
        }

        let AnswerCollector { best, answers, .. } = collector;
        match best {
            None => Err(no_answer(&answers)),
            Some(topology) if topology.members.is_empty() => Err(self.no_members()),
            Some(topology) => Ok(Discovery { cluster: self.clone(), topology, answers }),
        }
    }

    /// `tunnelled` is the member at `endpoint`, if it must be asked through a tunnel.
    pub(crate) async fn ask_for_topology(
        &self,
        endpoint: &str,
        tunnelled: Option<&Member>,
        deadline: Instant,
    ) -> EndpointAnswer {
        let _wait = Wait::for_answer(format!("an answer from {endpoint}"));
        let result = match tunnelled {
            Some(member) => {
                let answer = ask_admin_api(self.node(&member.admin, deadline)).await;
                answer.map_err(|error| EndpointError::Other(error.to_string()))
            }
            None => self.ask_endpoint(endpoint).await,
        };
        EndpointAnswer { endpoint: endpoint.to_owned(), result }
    }

    async fn ask_tunnel_node(&self, via: &str, deadline: Instant) -> Result<Topology> {
        if !self.identity().is_none_or(Identity::is_operator) {
            return Err(tunnel_not_allowed("--via needs the identity of an operator"));
        }
        ask_admin_api(self.node(via, deadline)).await.map_err(|error| match error {
            RequestError::Refused(_, error) => error.into(),
            error => CliError::unreachable(format!("{via}: {error}"))
                .hint("--via must lead to the admin port of a running node, by default 7402"),
        })
    }

    async fn ask_endpoint(&self, endpoint: &str) -> Result<Topology, EndpointError> {
        // This connection carries only one request, so any nonce will do.
        let nonce = Nonce::new(1).expect("one is not zero");
        let topology = self.connect(endpoint).await?.topology(nonce).await;
        topology.map_err(|failure| EndpointError::Other(failure.reason))
    }

    /// Connects to a client endpoint, without a session.
    pub(crate) async fn connect(&self, endpoint: &str) -> Result<CallConnection, EndpointError> {
        Ok(CallConnection::spawn(self.transport().connect(endpoint.to_owned()).await?))
    }

    fn no_members(&self) -> CliError {
        let no_leader = |text| CliError::new(ErrorKind::Unreachable, Slug::NoLeader, text);
        if self.tunnel().is_some() {
            return no_leader("the node at --via has no data, and knows no member").hint(
                "try another node; the log of this one says what it waits for. Only a new cluster needs\n\
                 `quorate cluster form`, and for lost data see \"Recovery\" in the manual",
            );
        }
        no_leader("no node knows a member, so the cluster is not formed yet").hint(
            "a new cluster needs `quorate cluster form`, after all configured nodes have started.\n\
             If there was a cluster, these nodes lack its data: do not\n\
             form an empty one. Name its other nodes in --endpoints, or see \"Recovery\" in the manual",
        )
    }
}

impl Discovery {
    pub fn leader(&self) -> Option<&Member> {
        leader_of(&self.topology)
    }

    /// Tells the user if an answer from these nodes may be old.
    pub fn warn_if_leaderless(&self) {
        if self.leader().is_none() {
            tracing::warn!("no node leads, so the answer may come from old data");
        }
    }

    /// Returns the endpoints at which a client can open a session: the leader's, and then [`Self::usable_endpoints`].
    pub(crate) fn session_endpoints(&self) -> Vec<String> {
        let leader = self.leader().map(|leader| leader.client.clone());
        without_duplicates(leader.into_iter().chain(self.usable_endpoints()))
    }

    /// Returns the endpoints of all nodes: first those that have just answered, then those that the user has given, and
    /// then those of the other members.
    pub(crate) fn all_endpoints(&self) -> Vec<String> {
        let answers = self.answers.iter().filter(|answer| answer.result.is_ok());
        let answered = answers.map(|answer| answer.endpoint.clone());
        let members = client_endpoints(&self.topology.members);
        without_duplicates(answered.chain(self.usable_endpoints()).chain(members))
    }

    /// Returns the endpoints that the user has given. With `--via`, returns the members' endpoints instead, since
    /// tunnels lead only to members.
    fn usable_endpoints(&self) -> Vec<String> {
        match self.cluster.tunnel() {
            Some(_) => client_endpoints(&self.topology.members),
            None => self.cluster.endpoints().to_vec(),
        }
    }

    /// Returns one line for the answer of each endpoint, for error messages.
    pub fn answer_lines(&self) -> Vec<String> {
        lines_of(&self.answers)
    }

    /// Sends a request to the leader, or to another node if the leader does not answer.
    pub async fn ask_any<T>(
        &self,
        deadline: Instant,
        send: impl AsyncFn(AdminClient) -> Result<T, RequestError>,
    ) -> Result<T> {
        let send = async |node| Ok(send(node).await?);
        self.cluster.ask_in_turn(&self.topology, deadline, ADMIN_HINT, send).await
    }
}

impl From<TransportError> for EndpointError {
    fn from(error: TransportError) -> Self {
        if let Some(io_error) = error.source.downcast_ref::<io::Error>() {
            // The handshake of ZeroMQ fails with this kind if the node demands encryption.
            if io_error.kind() == io::ErrorKind::Unsupported {
                return Self::NeedsIdentity;
            }
            let cause = io_error.get_ref().and_then(|cause| cause.downcast_ref());
            if matches!(cause, Some(ProtocolError::KeyRefused)) {
                return Self::KeyRefused;
            }
        }
        Self::Other(error.source.to_string())
    }
}

impl fmt::Display for EndpointError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::NeedsIdentity => f.write_str(NEEDS_IDENTITY),
            Self::KeyRefused => ProtocolError::KeyRefused.fmt(f),
            Self::Other(why) => f.write_str(why),
        }
    }
}

/// Returns the members and the leader from the status of a node. Every operator may read that.
async fn ask_admin_api(node: AdminClient) -> Result<Topology, RequestError> {
    let status = node.status().await?;
    Ok(Topology { leader: status.leader.map(NodeId), members: members_in(&status).collect() })
}

/// Returns the error for the case that every endpoint has failed.
fn no_answer(answers: &[EndpointAnswer]) -> CliError {
    let lines = lines_of(answers).join("\n  ");
    let is_refused = answers.iter().any(|answer| {
        matches!(answer.result, Err(EndpointError::NeedsIdentity | EndpointError::KeyRefused))
    });
    if is_refused {
        let text = format!("no node accepts your identity\n  {lines}");
        return CliError::refused(Slug::NotAllowed, text).hint(
            "--identity, or QUORATE_IDENTITY, must name an identity that `quorate access list` shows",
        );
    }
    CliError::unreachable(format!("no node answers\n  {lines}")).hint(
        "check that the nodes run, and that --endpoints has their client endpoints, by\n\
         default port 7400 (the ports for raft and admin use other protocols)",
    )
}

fn lines_of(answers: &[EndpointAnswer]) -> Vec<String> {
    let line = |EndpointAnswer { endpoint, result }: &EndpointAnswer| match result {
        Ok(Topology { leader: Some(leader), .. }) => format!("{endpoint}: node {leader} leads"),
        Ok(_) => format!("{endpoint}: knows no leader"),
        Err(error) => format!("{endpoint}: {error}"),
    };
    let mut lines: Vec<String> = answers.iter().map(line).collect();
    lines.sort();
    lines
}

/// Returns the admin addresses of all members, the leader's first.
pub(crate) fn admins_of(topology: &Topology) -> Vec<String> {
    let mut members: Vec<&Member> = topology.members.iter().collect();
    // The key is false only for the leader, and false sorts first.
    members.sort_by_key(|member| Some(member.node) != topology.leader);
    members.into_iter().map(|member| member.admin.clone()).collect()
}

fn client_endpoints(members: &[Member]) -> Vec<String> {
    members.iter().map(|member| member.client.clone()).collect()
}

fn has_members(topology: &Topology) -> bool {
    !topology.members.is_empty()
}

pub(crate) fn leader_of(topology: &Topology) -> Option<&Member> {
    topology.members.iter().find(|member| Some(member.node) == topology.leader)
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
    use super::*;

    #[test]
    fn leader_comes_first_and_once() {
        let member = |id: u64| Member {
            node: NodeId(id),
            client: format!("tcp://node-{id}:7400"),
            admin: format!("node-{id}:7402"),
        };
        // The user has given nodes 1 and 2, the members are 1 to 3, and only node 9 has answered.
        let given = vec!["tcp://node-1:7400".to_owned(), "tcp://node-2:7400".to_owned()];
        let mut discovery = Discovery {
            cluster: Cluster::new(given.clone(), Duration::ZERO),
            topology: Topology { leader: Some(NodeId(2)), members: [1, 2, 3].map(member).into() },
            answers: vec![EndpointAnswer {
                endpoint: "tcp://node-9:7400".to_owned(),
                result: Ok(Topology { leader: None, members: Vec::new() }),
            }],
        };
        assert_eq!(admins_of(&discovery.topology), ["node-2:7402", "node-1:7402", "node-3:7402"]);
        assert_eq!(discovery.session_endpoints(), ["tcp://node-2:7400", "tcp://node-1:7400"]);
        assert_eq!(
            discovery.all_endpoints(),
            [9, 1, 2, 3].map(|node| format!("tcp://node-{node}:7400"))
        );
        assert_eq!(discovery.leader(), Some(&member(2)));

        discovery.topology.leader = None;
        assert_eq!(discovery.leader(), None);
        assert_eq!(discovery.session_endpoints(), given);
    }
}
