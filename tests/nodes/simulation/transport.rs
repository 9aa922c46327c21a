//! Calls and streams between nodes over the simulated network.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use quorate_raft::encoding::to_stored_vote;
use quorate_raft::network::{Caller, Lane, Link, LinkError, Transport};
use quorate_raft::rpc::{self, Envelope, Kind};
use quorate_raft::types::Member;
use quorate_runtime::drive::Driver;
use tokio::sync::oneshot;

use crate::simulation::invariants::Invariants;
use crate::simulation::network::{BreakSignal, Network, NodeEnd, Packet, PipeReceiver};
use crate::simulation::trace::Party;

/// Time limits of the TCP transport.
const CONTROL_TIME: Duration = Duration::from_secs(5);
const SNAPSHOT_TIME: Duration = Duration::from_secs(60);

/// Time until a node learns that nobody listens at an address.
const REFUSAL_TIME: Duration = Duration::from_millis(1);

/// Creates the links of one node.
pub struct SimulatedTransport {
    pub network: Network,
    pub invariants: Invariants,
    pub node: u64,
    pub driver: Driver,
}

impl fmt::Debug for SimulatedTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedTransport({})", self.node)
    }
}

#[derive(Clone)]
struct SimulatedLink {
    network: Network,
    invariants: Invariants,
    from: u64,
    /// Raft address of the peer.
    address: String,
    driver: Driver,
}

impl fmt::Debug for SimulatedLink {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SimulatedLink({} to {})", self.from, self.address)
    }
}

impl Transport for SimulatedTransport {
    fn link(&self, _node: u64, member: &Member) -> Arc<dyn Link> {
        Arc::new(SimulatedLink {
            network: self.network.clone(),
            invariants: self.invariants.clone(),
            from: self.node,
            address: member.raft.clone(),
            driver: self.driver.clone(),
        })
    }
}

impl SimulatedLink {
    fn broken(&self, reason: impl Into<String>) -> LinkError {
        LinkError::Broken { address: self.address.clone(), reason: reason.into() }
    }

    /// Waits until a message of this many bytes arrives at the address. Returns the node that
    /// listens there.
    async fn reach(&self, bytes: usize) -> Result<(u64, NodeEnd), LinkError> {
        let node = self.network.node_at(&self.address);
        match node {
            Some(node) => {
                let (from, to) = (Party::Node(self.from), Party::Node(node));
                self.network.deliver(from, to, bytes).await;
            }
            None => tokio::time::sleep(REFUSAL_TIME).await,
        }
        let end = node.and_then(|node| Some((node, self.network.node(node)?)));
        end.ok_or_else(|| LinkError::Unreachable {
            address: self.address.clone(),
            reason: "no node listens there".to_owned(),
        })
    }

    async fn call_node(&self, frame: Bytes) -> Result<Bytes, LinkError> {
        let (node, target) = self.reach(frame.len()).await?;
        if self.network.is_duplicated() {
            let (service, again) = (target.service.clone(), frame.clone());
            // The answer to the duplicate is lost.
            target.driver.task(async move { drop(service.call(Caller::Unproven, again).await) });
        }
        let (result, answer) = oneshot::channel();
        let link = self.clone();
        target.driver.task(async move {
            let answer = target.service.call(Caller::Unproven, frame.clone()).await;
            if let Ok(answer) = &answer {
                link.record_vote(node, &frame, answer);
            }
            // The caller may have timed out.
            let _ = result.send(answer);
        });
        let answer = answer.await.map_err(|_| self.broken("the node has just ended"))?;
        let bytes = answer.as_ref().map_or(0, Bytes::len);
        self.network.deliver(Party::Node(node), Party::Node(self.from), bytes).await;
        answer.map_err(|refused| self.broken(refused.reason))
    }

    /// Records a granted vote before the answer leaves. From then on the vote binds the node.
    fn record_vote(&self, voter: u64, frame: &Bytes, answer: &[u8]) {
        let Ok((envelope, _)) = Envelope::decode(frame) else {
            return;
        };
        if envelope.kind == Kind::Vote
            && let Ok(response) = rpc::decode_vote_response(answer)
            && response.vote_granted
        {
            self.invariants.vote_granted(voter, &to_stored_vote(&response.vote));
            self.network.vote_granted(voter);
        }
    }

    async fn open(
        &self,
        mut frames: BoxStream<'static, Bytes>,
    ) -> Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError> {
        let (node, target) = self.reach(0).await?;
        let connection = self.network.connect(Party::Node(self.from), Party::Node(node));
        let (mut outgoing, answers) = connection.near;
        let (mut answering, requests) = connection.far;
        let broken = connection.broken.clone();
        self.driver.task(async move {
            let send = async {
                while let Some(frame) = frames.next().await {
                    outgoing.send(Packet::Frame(frame));
                }
                outgoing.send(Packet::End);
            };
            tokio::select! {
                biased;
                () = broken.wait() => {}
                () = send => {}
            }
        });
        let broken = connection.broken.clone();
        target.driver.task(async move {
            let answer = async {
                let mut answers =
                    match target.service.stream(Caller::Unproven, received(requests)).await {
                        Ok(answers) => answers,
                        Err(refused) => return answering.send(Packet::Refused(refused.reason)),
                    };
                while let Some(answer) = answers.next().await {
                    answering.send(match answer {
                        Ok(frame) => Packet::Frame(frame),
                        Err(refused) => Packet::Refused(refused.reason),
                    });
                }
                answering.send(Packet::End);
            };
            tokio::select! {
                biased;
                () = broken.wait() => {}
                () = answer => {}
            }
        });
        Ok(self.clone().answers(answers, connection.broken))
    }

    fn answers(
        self,
        answers: PipeReceiver,
        broken: BreakSignal,
    ) -> BoxStream<'static, Result<Bytes, LinkError>> {
        let state = Some((answers, BreakOnDrop(broken)));
        stream::unfold(state, move |state| {
            let link = self.clone();
            async move {
                let (mut answers, guard) = state?;
                match answers.receive().await {
                    Some(Packet::Frame(frame)) => Some((Ok(frame), Some((answers, guard)))),
                    Some(Packet::Refused(reason)) => Some((Err(link.broken(reason)), None)),
                    Some(Packet::End) => None,
                    None => Some((Err(link.broken("the connection broke")), None)),
                }
            }
        })
        .boxed()
    }
}

struct BreakOnDrop(BreakSignal);

impl Drop for BreakOnDrop {
    fn drop(&mut self) {
        self.0.set();
    }
}

/// Returns the received frames until the connection ends or breaks.
fn received(requests: PipeReceiver) -> BoxStream<'static, Bytes> {
    stream::unfold(requests, |mut requests| async move {
        match requests.receive().await {
            Some(Packet::Frame(frame)) => Some((frame, requests)),
            _ => None,
        }
    })
    .boxed()
}

impl Link for SimulatedLink {
    fn call(&self, lane: Lane, frame: Bytes) -> BoxFuture<'static, Result<Bytes, LinkError>> {
        let limit = match lane {
            Lane::Control => CONTROL_TIME,
            Lane::Snapshot => SNAPSHOT_TIME,
        };
        let link = self.clone();
        if lane == Lane::Snapshot
            && let Some(to) = self.network.node_at(&self.address)
        {
            self.network.count_snapshot_call(self.from, to);
        }
        Box::pin(async move {
            match tokio::time::timeout(limit, link.call_node(frame)).await {
                Ok(answer) => answer,
                Err(_) => Err(LinkError::Timeout { address: link.address }),
            }
        })
    }

    fn stream(
        &self,
        frames: BoxStream<'static, Bytes>,
    ) -> BoxFuture<'static, Result<BoxStream<'static, Result<Bytes, LinkError>>, LinkError>> {
        let link = self.clone();
        Box::pin(async move {
            match tokio::time::timeout(CONTROL_TIME, link.open(frames)).await {
                Ok(opened) => opened,
                Err(_) => Err(LinkError::Timeout { address: link.address }),
            }
        })
    }
}
