//! This node's side of the credit on its [link](quorate_gateway::links) to the leader.

use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use quorate_client::NodeConnection;
use quorate_client::sessionless::CallConnection;
use quorate_gateway::answer_budget::{AnswerBudget, HeldBytes};
use quorate_gateway::channels::ChannelFrame;
use quorate_gateway::links::{LINK_CHANNEL, LinkMessage, takes_credit};
use quorate_gateway::negotiation::offer_link;
use quorate_raft::types::NodeId;
use quorate_runtime::drive::Driver;
use tokio::sync::Notify;
use tokio::time::timeout;

/// Time for which a command without a caller keeps its credit. Nobody probes its connection, which may be dead.
const ABANDONED_TIME_MAX: Duration = Duration::from_secs(5);

/// The window that this node grants to its leader.
#[derive(Debug, Clone)]
pub(super) struct Window {
    pub(super) node: NodeId,
    pub(super) budget: AnswerBudget,
}

/// The part of a connection that has the messages of the link.
#[derive(Debug, Clone, Copy)]
pub(super) enum Framing {
    Whole,
    /// The connection is a carrier whose [`LINK_CHANNEL`] is open.
    LinkChannel,
}

impl Framing {
    fn wrap(self, message: Vec<u8>) -> Vec<u8> {
        match self {
            Self::Whole => message,
            Self::LinkChannel => ChannelFrame::Data(LINK_CHANNEL, &message).encode(),
        }
    }

    fn message_in(self, frame: &[u8]) -> Option<LinkMessage> {
        match (self, ChannelFrame::decode(frame)) {
            (Self::Whole, _) => LinkMessage::decode(frame),
            (_, Some(ChannelFrame::Data(LINK_CHANNEL, message))) => LinkMessage::decode(message),
            _ => None,
        }
    }
}

impl Window {
    /// Makes a new connection a part of the link. Returns `None` if the connection has ended.
    pub(super) async fn join(
        &self,
        connection: &mut NodeConnection,
        framing: Framing,
    ) -> Option<OwedCredit> {
        connection.outgoing.send(framing.wrap(offer_link())).await.ok()?;
        let mut answer = Vec::new();
        // An empty frame only says that a longer one is arriving.
        while answer.is_empty() {
            answer = connection.incoming.recv().await?;
        }
        let mut is_granted = false;
        if let Some(LinkMessage::Grant { window, .. }) = framing.message_in(&answer) {
            self.budget.set_leader_window(window as usize);
            let grant = LinkMessage::grant(self.node, self.budget.window());
            connection.outgoing.send(framing.wrap(grant.encode())).await.ok()?;
            is_granted = true;
        }
        Some(OwedCredit {
            budget: self.budget.clone(),
            framing,
            is_granted,
            frames: AtomicU32::new(0),
            has_grown: Notify::new(),
        })
    }
}

/// The credit that one connection has to return.
#[derive(Debug)]
pub(super) struct OwedCredit {
    budget: AnswerBudget,
    framing: Framing,
    /// False if the leader has release 0.2.0, which knows no credit.
    pub(super) is_granted: bool,
    frames: AtomicU32,
    has_grown: Notify,
}

impl OwedCredit {
    /// Call this for each frame from the leader. On a carrier, call it for the data of each channel.
    pub(super) fn count(&self, frame: &[u8]) {
        if self.is_granted && takes_credit(frame) {
            self.frames.fetch_add(1, Relaxed);
            self.has_grown.notify_one();
        }
    }

    /// Waits until credit is owed, and this node has room for more. Returns the frame to send. Cancel-safe.
    pub(super) async fn next_return(&self) -> Vec<u8> {
        while self.frames.load(Relaxed) == 0 {
            self.has_grown.notified().await;
        }
        self.budget.wait_for_spare_room().await;
        self.framing.wrap(LinkMessage::Credit { frames: self.frames.swap(0, Relaxed) }.encode())
    }
}

/// The credit of a command, which returns with the response even if the caller gives up first. Otherwise callers that
/// time out would fill a slow link with commands that nobody waits for.
pub(crate) struct CommandCredit<'a> {
    pub(crate) driver: &'a Driver,
    pub(crate) connection: &'a CallConnection,
    pub(crate) correlation: u64,
    /// `None` until the command is sent, and for a command that needs no credit.
    pub(crate) held: Option<HeldBytes>,
}

impl Drop for CommandCredit<'_> {
    fn drop(&mut self) {
        if let Some(held) = self.held.take()
            && let Some(response) = self.connection.take_over(self.correlation)
        {
            self.driver.task(async move {
                let _ = timeout(ABANDONED_TIME_MAX, response).await;
                drop(held);
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;
    use quorate_gateway::answer_budget::SMALL_BYTES;
    use tokio::sync::mpsc;

    use super::*;

    const BUDGET: usize = 64 << 20;
    const LARGE: &[u8] = &[0; SMALL_BYTES + 1];

    /// Joins a leader that gives this answer to the offer. Also returns the frames that it gets after the offer.
    async fn join(budget: &AnswerBudget, answer: Vec<u8>) -> (OwedCredit, mpsc::Receiver<Vec<u8>>) {
        let (outgoing, mut sent) = mpsc::channel(2);
        let (answers, incoming) = mpsc::channel(1);
        answers.send(answer).await.unwrap();
        let window = Window { node: 2, budget: budget.clone() };
        let mut connection = NodeConnection { outgoing, incoming };
        let owed = window.join(&mut connection, Framing::Whole).await.unwrap();
        assert_eq!(sent.recv().await, Some(offer_link()));
        (owed, sent)
    }

    #[tokio::test]
    async fn credit_returns_only_while_the_node_has_room() {
        let budget = AnswerBudget::new(BUDGET);
        let (owed, mut sent) = join(&budget, LinkMessage::grant(1, 1 << 20).encode()).await;
        assert_eq!(sent.recv().await, Some(LinkMessage::grant(2, budget.window()).encode()));
        let unread = budget.request_reader(Arc::new(|| {})).hold(BUDGET);
        for frame in [LARGE, &b"small"[..], LARGE] {
            owed.count(frame);
        }
        assert_eq!(owed.next_return().now_or_never(), None);
        drop(unread);
        assert_eq!(owed.next_return().await, LinkMessage::Credit { frames: 2 }.encode());
        assert_eq!(owed.next_return().now_or_never(), None);
    }

    #[tokio::test]
    async fn abandoned_command_keeps_its_credit_until_its_connection_ends() {
        let budget = AnswerBudget::new(BUDGET);
        let reader = budget.request_reader(Arc::new(|| {}));
        let (outgoing, _sent) = mpsc::channel(1);
        let (answers, incoming) = mpsc::channel(1);
        let connection = CallConnection::spawn(NodeConnection { outgoing, incoming });
        let held = Some(reader.reserve_credit(budget.window()).await);
        assert!(connection.ask(|_| Ok(Vec::new()), || {}, || true).now_or_never().is_none());
        let driver = Driver::node().unwrap();
        drop(CommandCredit { driver: &driver, connection: &connection, correlation: 1, held });
        assert!(reader.reserve_credit(1).now_or_never().is_none());
        drop(answers);
        assert!(timeout(ABANDONED_TIME_MAX / 2, reader.reserve_credit(1)).await.is_ok());
    }

    #[tokio::test]
    async fn older_leader_gets_no_message_of_the_link() {
        let (owed, mut sent) = join(&AnswerBudget::new(BUDGET), b"topology".to_vec()).await;
        owed.count(LARGE);
        assert_eq!(owed.next_return().now_or_never(), None);
        assert_eq!(sent.recv().await, None);
    }
}
