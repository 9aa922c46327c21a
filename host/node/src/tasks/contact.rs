//! The task that calls all other members about once a second, on leaders and followers alike.
//!
//! The node always tells them its addresses, because its own copy of the membership may be outdated. Their answers
//! show:
//!
//! - which members this node can reach, for its health;
//! - whether it was removed, or runs on an outdated copy of its data;
//! - whether it has a *twin*, another process with a copy of its data directory;
//! - whether another cluster uses the addresses of this one.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use quorate_core::seat::seat_of;
use quorate_core::state::Fault;
use quorate_raft::network::announced::AnnouncedAddresses;
use quorate_raft::network::other_cluster::Sighting;
use quorate_raft::network::peer_client::announce;
use quorate_raft::types::{Member, NodeId};

use crate::context::{NO_CLUSTER, NodeContext};
use crate::start::exclusion::Exclusion;
use crate::start::stale_data_check::{self, Addresses, Answers};

const PAUSE: Duration = Duration::from_secs(1);
/// Time for the answer of a member.
const ANSWER_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Contact {
    node: NodeContext,
    /// The addresses that each member has last told this node.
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
            if !self.node.has_cluster() {
                self.node.driver.sleep(PAUSE).await;
            } else if let Err(exclusion) = self.round().await {
                let NodeContext { driver, disk, log, failure, .. } = &self.node;
                exclusion.remember(driver, disk, log).await;
                return failure.set(Fault::for_operator(exclusion.to_string()));
            }
        }
    }

    /// Calls the other members once, records who has answered, and tells them the addresses of this node. Pauses for
    /// [`PAUSE`] before it checks the answers against this node's log.
    ///
    /// # Errors
    /// If the answers show that this node must stop.
    async fn round(&mut self) -> Result<(), Exclusion> {
        let mut answers = self.ask_members().await;
        // This process may have called itself, at another of its addresses, so drop its own answers. Their *name* (the
        // node's id, and the random id of its data directory) is not enough to recognise them, because a twin has the
        // same name. So also compare the address for clients.
        let own_name = self.node.local_node.name();
        let own_client_address = &self.node.settings.member.client;
        answers.retain(|_, answer| answer.name != own_name || answer.client != *own_client_address);

        let reached = self.members_among(&answers);
        self.met.extend(&reached);
        *self.node.health_signs.reached.lock() = reached;
        self.check_not_superseded(&answers)?;
        self.announce(&answers).await;
        self.record_other_clusters(&answers);

        // The answers say how much of the log this node has acknowledged. If it has just acknowledged a snapshot, its
        // log may not show that yet, and would look like an outdated copy. So pause first.
        self.node.driver.sleep(PAUSE).await;
        let log_end = stale_data_check::log_end(&self.node.log);
        stale_data_check::check(&self.node.local_node, log_end, &answers)
    }

    /// Returns the nodes that have answered for this cluster.
    fn members_among(&self, answers: &Answers) -> BTreeSet<NodeId> {
        let cluster = self.node.local_node.cluster();
        let of_this_cluster = answers.values().filter(|answer| answer.cluster == cluster);
        of_this_cluster.map(|answer| answer.name.node).collect()
    }

    /// Fails if `quorate repair quorum` has replaced this cluster, by making one of its members the first node of a new
    /// cluster. The same check runs when this node starts, but the repaired member may not be running then.
    ///
    /// The check leaves out the members in `met`. Such a member was repaired while this node was running, which may be
    /// a mistake, so this node does not stop. [`Contact::record_other_clusters`] reports that case.
    fn check_not_superseded(&self, answers: &Answers) -> Result<(), Exclusion> {
        let mut unmet = self.node.consensus.members();
        unmet.retain(|node, _| !self.met.contains(node));
        match stale_data_check::repaired_member(&self.node.local_node, &unmet, answers) {
            Some(node) => Err(Exclusion::Superseded { node }),
            None => Ok(()),
        }
    }

    /// Records each address of a member or an empty seat at which a node of another cluster has answered. A *seat* is
    /// a stable position in the cluster (`node.seat`), and it is *empty* if no member has it.
    fn record_other_clusters(&self, answers: &Answers) {
        let NodeContext { consensus, local_node, other_cluster, driver, .. } = &self.node;
        let members = consensus.members().into_iter().map(|(id, member)| (member.raft, id));
        for (address, member) in members.chain(self.empty_seats()) {
            let Some(answer) = answers.get(&address) else { continue };
            if answer.cluster != NO_CLUSTER && answer.cluster != local_node.cluster() {
                other_cluster.seen(Sighting::Answered { member, address }, driver.now());
            }
        }
    }

    /// Returns the addresses of the empty seats. A repair or restore may have started a different cluster there.
    fn empty_seats(&self) -> Addresses {
        let NodeContext { settings, consensus, .. } = &self.node;
        if settings.seat.is_none() {
            return Addresses::new();
        }
        let occupied: BTreeSet<u64> = consensus.members().into_keys().map(seat_of).collect();
        let empty = settings.peers.iter().filter(|(seat, _)| !occupied.contains(*seat));
        empty.map(|(seat, address)| (address.clone(), *seat)).collect()
    }

    /// Asks at the addresses of all members and empty seats, and at the former addresses of this node. Unless all
    /// members answer, also tries the remaining addresses in the configuration, to which they may have moved.
    async fn ask_members(&mut self) -> Answers {
        let consensus = &self.node.consensus;
        let mut other_members = consensus.members();
        // The membership may still have an earlier address of this node, so remember it. The address is empty right
        // after a repair.
        if let Some(own) = other_members.remove(&self.node.id())
            && !own.raft.is_empty()
        {
            self.former_addresses.insert(own.raft, self.node.id());
        }

        let addresses = self.known_addresses(&other_members);
        let fallback_addresses = self.fallback_addresses(&addresses);
        let mut answers = self.ask(addresses).await;
        let reached = self.members_among(&answers);
        let have_all_answered = other_members.keys().all(|node| reached.contains(node));
        // A node that has just joined knows no members, so it has only the configured addresses to try.
        if !have_all_answered || consensus.members().is_empty() {
            answers.extend(self.ask(fallback_addresses).await);
        }
        answers
    }

    /// Returns the addresses at which every round asks.
    fn known_addresses(&self, other_members: &BTreeMap<NodeId, Member>) -> Addresses {
        let mut addresses = self.empty_seats();
        addresses.extend(self.former_addresses.clone());
        for (node, member) in other_members {
            // Try both the address that the member has told this node last, and the one in the membership.
            let announced = self.announced.newest(*node, member);
            addresses.insert(announced.raft, *node);
            addresses.insert(member.raft.clone(), *node);
        }
        addresses.remove(&self.node.settings.member.raft);
        addresses
    }

    /// Returns the addresses in the configuration, except the `known` ones and that of this node.
    fn fallback_addresses(&self, known: &Addresses) -> Addresses {
        let settings = &self.node.settings;
        let mut addresses = stale_data_check::configured_addresses(settings);
        addresses.retain(|address, _| !known.contains_key(address));
        addresses.remove(&settings.member.raft);
        addresses
    }

    async fn ask(&self, addresses: Addresses) -> Answers {
        let NodeContext { local_node, transport, driver, .. } = &self.node;
        stale_data_check::ask(driver, local_node, &**transport, addresses, ANSWER_TIME_MAX).await
    }

    /// Tells the addresses of this node to the members that have answered.
    async fn announce(&self, answers: &Answers) {
        let NodeContext { local_node, transport, settings, driver, .. } = &self.node;
        // The incarnation is the random id of the data directory.
        let own = Member { incarnation: local_node.name().incarnation, ..settings.member.clone() };
        // Also record the addresses here: if this node leads, it writes them into the membership.
        self.announced.heard(self.node.id(), own.clone(), driver.now());
        let members = answers.iter().filter(|(_, answer)| {
            answer.cluster == local_node.cluster() && answer.name.node != self.node.id()
        });
        join_all(members.map(async |(address, answer)| {
            tokio::select! {
                told = announce(local_node, &**transport, answer.name, address, &own) => {
                    if let Err(error) = told {
                        tracing::debug!(address, %error, "a member did not take the addresses");
                    }
                }
                () = driver.sleep(ANSWER_TIME_MAX) => {}
            }
        }))
        .await;
    }
}
