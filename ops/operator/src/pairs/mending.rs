//! Asks a sender for its pairs and their waiting messages, gives messages up, and resumes a pair.
//!
//! A *pair* is the numbered sequence of messages from one partition to another. The *relay* is the process that carries
//! them. A pair *stops* if its next message cannot be delivered. An operator can then *give up* that message: drop it,
//! or return it to its sender as refused. A pair also stops if one side was restored from a backup, so that the two
//! sides disagree on what was delivered. An operator can then *resume* it.
//!
//! All requests here are *reserved* calls, which the module's library answers. So they need no admin API. In a secure
//! cluster, only the relay's identity may read waiting messages or change a pair.

use futures::future::join_all;
use quorate_admin_api::STRANDED;
use quorate_layout::messages::{
    Batch, BatchQuery, Command, GiveUp, OutboxStatus, Pair, Peer, Query, UNROUTED,
};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::{receiver_of, show_receiver};
use crate::{CallKind, CallOptions, CliError, Cluster, ErrorKind, Result, Slug, UserPayload};

/// A command gives up at most this many messages, so that the module has the fuel to handle their refusals.
const GIVE_UP_STEP: u64 = 100;
const RELAY_HINT: &str = "in a secure cluster, this needs the identity of the relay: name it with --identity, or the\n\
                          relay's file with --services";

/// An operator's decision on waiting messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Drop the messages.
    Skip,
    /// Send them back as refused.
    Return,
}

/// An order to give up the first waiting messages of a pair.
#[derive(Debug, Clone, Copy)]
pub struct GiveUpOrder {
    pub verdict: Verdict,
    /// The number of the last of these messages.
    pub up_to: u64,
    /// The receiver is gone, so the sender decides alone.
    pub without_receiver: bool,
}

/// The pairs of several senders.
#[derive(Debug)]
pub struct PairList {
    pub pairs: Vec<ListedPair>,
    /// An error for each sender that could not be asked.
    errors: Vec<CliError>,
}

#[derive(Debug)]
pub struct ListedPair {
    pub sender: Cluster,
    pub pair: Pair,
}

impl PairList {
    /// Asks all senders at once. `senders` has an error in place of each cluster whose identity cannot be read.
    pub async fn ask(senders: Vec<Result<Cluster>>) -> Self {
        let mut list = Self { pairs: Vec::new(), errors: Vec::new() };
        for answer in join_all(senders.into_iter().map(pairs_of)).await {
            match answer {
                Ok(pairs) => list.pairs.extend(pairs),
                Err(error) => list.errors.push(error),
            }
        }
        list
    }

    /// Fails if the list is incomplete.
    pub fn verdict(&self) -> Result<()> {
        match self.errors.iter().cloned().reduce(CliError::and) {
            Some(error) => Err(error),
            None => Ok(()),
        }
    }
}

async fn pairs_of(sender: Result<Cluster>) -> Result<Vec<ListedPair>> {
    let sender = sender?;
    let mut pairs = sender.pairs().await.map_err(|error| match sender.place() {
        Some(place) => error.about(&place.label()),
        None => error,
    })?;
    // Until the sender knows how many partitions the receiver has, it queues messages for the placeholder partition
    // `UNROUTED`. Show that pair only if it has messages, or has stopped.
    pairs.retain(|pair| pair.partition != UNROUTED || pair.waiting > 0 || pair.stopped.is_some());
    Ok(pairs.into_iter().map(|pair| ListedPair { sender: sender.clone(), pair }).collect())
}

impl GiveUpOrder {
    /// Returns how many waiting messages of the pair the order concerns. Fails if it does not fit the pair.
    pub fn count_in(&self, pair: &Pair) -> Result<u64> {
        // `done.number` is the number of the last message that has left the queue. The waiting messages follow it.
        let count = self.up_to.saturating_sub(pair.done.number);
        if count > pair.waiting {
            let last = pair.done.number + pair.waiting;
            let text = format!("the pair has no message {}; its last one is {last}", self.up_to);
            return Err(CliError::input(text));
        }
        if count > 0 && pair.stopped.is_none() && !self.without_receiver {
            let text = "the pair has not stopped, so its messages can still arrive";
            return Err(CliError::refused(Slug::NotApplied, text)
                .hint("if the receiver is gone for good, add --without-receiver"));
        }
        Ok(count)
    }

    fn command(&self, receiver: &Peer) -> Command {
        let order = GiveUp {
            service: receiver.service.clone(),
            partition: receiver.partition,
            up_to: self.up_to,
            without_receiver: self.without_receiver,
        };
        match self.verdict {
            Verdict::Skip => Command::Skip(order),
            Verdict::Return => Command::Return(order),
        }
    }
}

impl Cluster {
    /// Returns the pairs of which this cluster is the sender. There are none if its module does not use messages.
    pub async fn pairs(&self) -> Result<Vec<Pair>> {
        if let Some(status) = self.outbox_status().await? {
            return Ok(status.pairs);
        }
        self.check_no_stranded_messages().await?;
        Ok(Vec::new())
    }

    /// Returns `None` if the module does not use messages.
    async fn outbox_status(&self) -> Result<Option<OutboxStatus>> {
        // Such a module does not know the query, so it returns an error or some other answer.
        match self.send_reserved(CallKind::Query, &Query::Outbox(())).await {
            Ok(json) => Ok(serde_json::from_slice(&json).ok()),
            Err(error) if error.slug() == Slug::ApplicationError => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Asks a node whether an earlier module has left messages in the data. The active module does not use messages,
    /// so nothing can deliver such *stranded* ones.
    async fn check_no_stranded_messages(&self) -> Result<()> {
        let deadline = self.deadline();
        let endpoints = self.discover_members(deadline).await?.all_endpoints();
        if self.describe(endpoints, deadline).await?.description.waiting {
            return Err(CliError::new(ErrorKind::Unhealthy, Slug::ClusterUnhealthy, STRANDED));
        }
        Ok(())
    }

    /// Returns the pair from this cluster to `receiver`. Fails if there is none.
    pub async fn pair(&self, receiver: &Peer) -> Result<Pair> {
        let mut other_receivers = Vec::new();
        for pair in self.pairs().await? {
            if receiver_of(&pair) == *receiver {
                return Ok(pair);
            }
            other_receivers.push(show_receiver(&receiver_of(&pair)));
        }
        let hint = if other_receivers.is_empty() {
            "--service and --partition must name the sender".to_owned()
        } else {
            format!("it has pairs to {}", other_receivers.join(", "))
        };
        let text = format!("the cluster has no pair to {}", show_receiver(receiver));
        Err(CliError::input(text).hint(hint))
    }

    /// Returns the first waiting messages of a pair: at most `limit`, and fewer if they are large.
    pub async fn waiting_messages(&self, pair: &Pair, limit: u32) -> Result<Batch> {
        let query = BatchQuery { service: pair.service.clone(), partition: pair.partition, limit };
        self.call_as_relay(CallKind::Query, &Query::Batch(query)).await
    }

    /// Gives messages up, and returns the pair afterwards. Repeating this does no harm.
    pub async fn give_up(&self, pair: Pair, order: GiveUpOrder) -> Result<Pair> {
        let receiver = receiver_of(&pair);
        let must_tell_receiver = !order.without_receiver && receiver.partition != UNROUTED;
        if must_tell_receiver {
            // The command only marks the messages. They leave the pair once the relay has told the receiver.
            self.call_as_relay(CallKind::Command, &order.command(&receiver)).await
        } else {
            self.give_up_at_once(pair, order, &receiver).await
        }
    }

    /// Gives messages up without telling `receiver`. Each command removes up to [`GIVE_UP_STEP`] of them.
    async fn give_up_at_once(
        &self,
        mut pair: Pair,
        order: GiveUpOrder,
        receiver: &Peer,
    ) -> Result<Pair> {
        while pair.done.number < order.up_to {
            let up_to = order.up_to.min(pair.done.number + GIVE_UP_STEP);
            let step = GiveUpOrder { verdict: order.verdict, up_to, without_receiver: true };
            let done_before = pair.done.number;
            pair = self.call_as_relay(CallKind::Command, &step.command(receiver)).await?;
            // The command has removed nothing, for example because the sender has failed to handle a returned message.
            if pair.done.number == done_before {
                let why = pair.stopped.unwrap_or_default();
                let text = format!("only the messages up to {done_before} are gone: {why}");
                return Err(CliError::refused(Slug::NotApplied, text)
                    .hint("deploy a corrected sender, or skip the next message"));
            }
        }
        Ok(pair)
    }

    /// Lets a pair go on from the receiver's position, although its two sides disagree.
    pub async fn resume(&self, pair: &Pair) -> Result<Pair> {
        self.call_as_relay(CallKind::Command, &Command::Resume(receiver_of(pair))).await
    }

    /// Sends a reserved call that only the relay may send.
    async fn call_as_relay<T: DeserializeOwned>(
        &self,
        kind: CallKind,
        call: &impl Serialize,
    ) -> Result<T> {
        let json = self.send_reserved(kind, call).await.map_err(|error| {
            let may_lack_rights =
                error.slug() == Slug::ApplicationError && self.identity().is_some();
            if may_lack_rights { error.hint(RELAY_HINT) } else { error }
        })?;
        serde_json::from_slice(&json)
            .map_err(|error| CliError::host(format!("the module's answer is unreadable: {error}")))
    }

    /// Returns the JSON of the result.
    async fn send_reserved(&self, kind: CallKind, call: &impl Serialize) -> Result<Vec<u8>> {
        // A reserved call is JSON even if the module uses a binary format. Pass it as bytes, so it is not converted.
        let payload = UserPayload::Bytes(serde_json::to_vec(call).expect("the call has JSON"));
        let deadline = self.deadline();
        let discovery = self.discover(deadline).await?;
        let reply = match discovery.call(kind, payload, &CallOptions::default(), deadline).await {
            // The usual hint is about `quorate call`.
            Err(error) if error.slug() == Slug::OutcomeUnknown => {
                return Err(error.hint("the change may still take effect; check the pairs again"));
            }
            reply => reply?,
        };
        Ok(match reply.payload {
            UserPayload::Bytes(bytes) => bytes,
            UserPayload::Json(json) => json.get().as_bytes().to_vec(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pairs::test_states::pair;

    #[test]
    fn only_waiting_messages_of_a_stopped_pair_or_a_gone_receiver_are_given_up() {
        // 3 messages are done, and 2 wait: the messages 4 and 5.
        let running = pair(3, 2);
        let stopped = Pair { stopped: Some("a trap".to_owned()), ..pair(3, 2) };
        let order = |up_to| GiveUpOrder { verdict: Verdict::Skip, up_to, without_receiver: false };

        assert_eq!(order(5).count_in(&stopped), Ok(2));
        assert_eq!(order(2).count_in(&running), Ok(0));
        assert!(order(6).count_in(&stopped).is_err());
        assert!(order(4).count_in(&running).is_err());
        assert_eq!(GiveUpOrder { without_receiver: true, ..order(4) }.count_in(&running), Ok(1));
    }
}
