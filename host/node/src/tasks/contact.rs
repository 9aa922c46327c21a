//! Keeps in touch with the other members, whoever leads.
//!
//! A node always tells the others its addresses, because its own copy of the membership may be old. Their
//! answers show if it was removed, if it has a twin, and if another cluster uses the addresses of this one.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use quorate_core::state::Fault;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::other_cluster::Sighting;
use quorate_raft::network::peer_client::announce;
use quorate_raft::seat::seat_of;
use quorate_raft::types::{Member, NodeId};

use crate::context::NodeContext;
use crate::start::error::StartError;
use crate::start::stale_data_check::{self, Addresses, Answers};

const PAUSE: Duration = Duration::from_secs(1);
/// Time for the answer of a member.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Contact {
    node: NodeContext,
    announced: AnnouncedAddresses,
    /// Other addresses that this node has had in the membership. A twin would run there.
    former_addresses: Addresses,
    /// The members that have answered for this cluster since this node started.
    met: BTreeSet<NodeId>,
}

impl Contact {
    pub(crate) fn new(node: NodeContext, announced: AnnouncedAddresses) -> Self {
        Self { node, announced, former_addresses: Addresses::new(), met: BTreeSet::new() }
    }

    pub(crate) async fn run(mut self) {
        loop {
            if self.node.local_node.cluster() == [0; 16] {
                self.node.driver.sleep(PAUSE).await;
            } else if let Err(error) = self.round().await {
                return self.node.failure.set(Fault::for_operator(error.to_string()));
            }
        }
    }

    async fn round(&mut self) -> Result<(), StartError> {
        let mut answers = self.ask_members().await;
        let NodeContext { local_node, settings, driver, log, .. } = &self.node;
        let (own, cluster) = (local_node.name(), local_node.cluster());
        // This process may have several addresses.
        answers.retain(|_, answer| answer.name != own || answer.client != settings.member.client);
        let reached = answers.values().filter(|answer| answer.cluster == cluster);
        let reached: BTreeSet<_> = reached.map(|answer| answer.name.node).collect();
        self.met.extend(&reached);
        *self.node.health_signs.reached.lock() = reached;
        // The check at the start misses a member that starts at the same time, or later. A repair beside nodes that
        // have run all the time may be a mistake, so it only counts as a sighting.
        let mut unmet = self.node.consensus.members();
        unmet.retain(|node, _| !self.met.contains(node));
        if let Some(node) = stale_data_check::repaired_member(local_node, &unmet, &answers) {
            return Err(StartError::Superseded { node });
        }
        self.announce(&answers).await;
        let members = self.node.consensus.members().into_iter().map(|(id, it)| (it.raft, id));
        for (address, member) in members.chain(self.empty_seats()) {
            if answers.get(&address).is_some_and(|it| ![[0; 16], cluster].contains(&it.cluster)) {
                self.node.other_cluster.seen(Sighting::Answered { member, address }, driver.now());
            }
        }
        // The log may take a moment to show a snapshot that this node has acknowledged.
        driver.sleep(PAUSE).await;
        stale_data_check::check(local_node, stale_data_check::log_end(log), &answers)
    }

    /// Returns the configured seats without a member. Another repair or restore may have started a cluster there.
    fn empty_seats(&self) -> Addresses {
        let NodeContext { settings, consensus, .. } = &self.node;
        let members = consensus.members();
        let is_empty = |seat: &NodeId| members.keys().all(|node| seat_of(*node) != *seat);
        let seats =
            settings.peers.iter().filter(|(seat, _)| settings.seat.is_some() && is_empty(seat));
        seats.map(|(seat, address)| (address.clone(), *seat)).collect()
    }

    /// Asks all members and empty seats. Also tries the other addresses in the configuration, unless all members answer.
    async fn ask_members(&mut self) -> Answers {
        let NodeContext { local_node, settings, consensus, .. } = &self.node;
        let mut members = consensus.members();
        if let Some(known) = members.remove(&self.node.id()).filter(|it| !it.raft.is_empty()) {
            self.former_addresses.insert(known.raft, self.node.id());
        }
        let mut addresses = self.empty_seats();
        addresses.extend(self.former_addresses.clone());
        for (node, member) in &members {
            let newest = self.announced.newest(*node, member);
            addresses.extend([(newest.raft, *node), (member.raft.clone(), *node)]);
        }
        addresses.remove(&settings.member.raft);
        let mut others = stale_data_check::configured_addresses(settings);
        others.retain(|address, _| !addresses.contains_key(address));
        others.remove(&settings.member.raft);
        let mut answers = self.ask(addresses).await;
        let has_answered = |node| {
            let mut answers = answers.values();
            answers.any(|answer| answer.cluster == local_node.cluster() && answer.name.node == node)
        };
        // A node that has just joined knows no members.
        if !members.keys().copied().all(has_answered) || consensus.members().is_empty() {
            answers.extend(self.ask(others).await);
        }
        answers
    }

    async fn ask(&self, addresses: Addresses) -> Answers {
        let NodeContext { local_node, transport, driver, .. } = &self.node;
        stale_data_check::ask(driver, local_node, &**transport, addresses, ANSWER_TIME_MAX).await
    }

    /// Tells the addresses of this node to the members that have answered.
    async fn announce(&self, answers: &Answers) {
        let NodeContext { local_node, transport, settings, driver, .. } = &self.node;
        let own = Member { incarnation: local_node.name().incarnation, ..settings.member.clone() };
        // This node may be the leader.
        self.announced.heard(self.node.id(), own.clone(), driver.now());
        let members = answers.iter().filter(|(_, answer)| {
            answer.cluster == local_node.cluster() && answer.name.node != self.node.id()
        });
        join_all(members.map(async |(address, answer)| {
            tokio::select! {
                told = announce(local_node, &**transport, answer.name, address, &own) => {
                    if let Err(error) = told {
                        tracing::debug!(address, error, "a member did not take the addresses");
                    }
                }
                () = driver.sleep(ANSWER_TIME_MAX) => {}
            }
        }))
        .await;
    }
}
