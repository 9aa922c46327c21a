//! Connects the event streams of the HTTP API to the leader.
//!
//! This node holds a session for each stream, and each session needs a connection. To save sockets, that connection is
//! a [channel](quorate_gateway::channels) within a shared socket, its *carrier*. In this file, the *client* of a
//! channel is the code on this node that holds the session.
//!
//! Thousands of sessions lose their leader at once, and their attempts to find a new one would starve the election. So
//! the frames of a new channel wait until this node knows a leader. Also, only a few channels may be *opening* at a
//! time, which lasts until their first answer.
//!
//! Each carrier has a task. It connects, offers channels, joins the link, and then copies frames in both directions. It
//! ends with its last channel, with its socket, or when a different node leads. A channel whose carrier ends is simply
//! closed, and its client connects again.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use quorate_client::NodeConnection;
use quorate_client::sessionless::ANSWER_TIME_MAX;
use quorate_gateway::channels::{CHANNELS_MAX, ChannelFrame};
use quorate_gateway::links::LINK_CHANNEL;
use quorate_gateway::negotiation::{CHANNELS_ACCEPTED, offer_channels};
use quorate_runtime::drive::{Driver, Instant};
use quorate_zmtp::RateLimit;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use super::Connecting;
use super::credit::{Framing, OwedCredit, Window};

/// Each carrier reserves one channel for the link.
const STREAMS_MAX: usize = CHANNELS_MAX - 1;
/// Limit for the channels that wait for their first answer.
const OPENING_MAX: usize = 128;
/// Interval at which a task looks for a new leader. Also the backoff after a failed connection.
const LEADER_INTERVAL: Duration = Duration::from_millis(200);
/// Interval at which the task of an open socket checks that its node still leads.
const LEADER_CHANGE_INTERVAL: Duration = Duration::from_secs(1);

/// Connects to the client address of a node.
type OpenSocket = Box<dyn Fn(String) -> Connecting + Send + Sync>;
/// Returns the client address of the leader, if this node knows it.
type LeaderAddress = Box<dyn Fn() -> Option<String> + Send + Sync>;

/// All carriers of this node.
pub(super) struct Carriers {
    open_socket: OpenSocket,
    leader: LeaderAddress,
    window: Window,
    driver: Driver,
    /// One permit for each opening channel.
    opening: Arc<Semaphore>,
    /// One permit for each open socket.
    sockets: Semaphore,
    carriers: Mutex<Vec<CarrierHandle>>,
    log_limit: RateLimit,
}

/// Adds channels to the task of a carrier.
struct CarrierHandle {
    endpoint: String,
    /// One permit for each channel of the carrier.
    permits: Arc<Semaphore>,
    /// Closed when the carrier takes no more channels.
    channels: mpsc::UnboundedSender<AddedChannel>,
}

impl CarrierHandle {
    fn has_room_for(&self, endpoint: &str) -> bool {
        self.endpoint == endpoint && self.permits.available_permits() > 0
    }

    fn add(&self, channel: Channel) {
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_owned() {
            // If the carrier has just ended, the client connects again.
            let _ = self.channels.send(AddedChannel { channel, permit });
        }
    }
}

/// The carrier's side of a channel. The client has the other ends of both queues. Dropping this ends the channel.
struct Channel {
    from_client: mpsc::Receiver<Vec<u8>>,
    to_client: mpsc::Sender<Vec<u8>>,
    /// From [`Carriers::opening`].
    opening_permit: OwnedSemaphorePermit,
}

struct AddedChannel {
    channel: Channel,
    /// From [`CarrierHandle::permits`].
    permit: OwnedSemaphorePermit,
}

impl std::fmt::Debug for Carriers {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Carriers").finish_non_exhaustive()
    }
}

impl Carriers {
    pub(super) fn new(
        open_socket: OpenSocket,
        leader: LeaderAddress,
        window: Window,
        driver: Driver,
        sockets_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            open_socket,
            leader,
            window,
            log_limit: RateLimit::new(1, driver.now()),
            driver,
            opening: Arc::new(Semaphore::new(OPENING_MAX)),
            sockets: Semaphore::new(sockets_max),
            carriers: Mutex::default(),
        })
    }

    /// Opens a channel to the leader. Uses `endpoint` only if this node still knows no leader after a few seconds.
    pub(super) fn open_channel(self: &Arc<Self>, endpoint: String) -> NodeConnection {
        let (outgoing, from_client) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let (to_client, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let this = Arc::clone(self);
        self.driver.task(async move {
            let ready = async {
                let permit = Arc::clone(&this.opening).acquire_owned().await;
                let permit = permit.expect("the semaphore is never closed");
                let leader = this.wait_for_leader().await;
                (permit, leader)
            };
            let (opening_permit, leader) = tokio::select! {
                biased;
                // The client has given up.
                () = to_client.closed() => return,
                ready = ready => ready,
            };
            this.assign_to_carrier(
                leader.unwrap_or(endpoint),
                Channel { from_client, to_client, opening_permit },
            );
        });
        NodeConnection { outgoing, incoming }
    }

    /// Returns the address of the leader, or `None` if there is still none after a few seconds.
    async fn wait_for_leader(&self) -> Option<String> {
        let deadline = self.driver.now() + ANSWER_TIME_MAX;
        loop {
            let leader = (self.leader)();
            if leader.is_some() || self.driver.now() >= deadline {
                return leader;
            }
            self.driver.sleep(LEADER_INTERVAL).await;
        }
    }

    /// Gives a channel to a carrier that has room, or to a new one.
    fn assign_to_carrier(self: &Arc<Self>, endpoint: String, channel: Channel) {
        let mut carriers = self.carriers.lock();
        carriers.retain(|carrier| !carrier.channels.is_closed());
        if let Some(carrier) = carriers.iter().find(|carrier| carrier.has_room_for(&endpoint)) {
            return carrier.add(channel);
        }
        let (channels, added) = mpsc::unbounded_channel();
        let permits = Arc::new(Semaphore::new(STREAMS_MAX));
        let carrier = CarrierHandle { endpoint: endpoint.clone(), permits, channels };
        carrier.add(channel);
        carriers.push(carrier);
        let this = Arc::clone(self);
        self.driver.task(async move { this.run_carrier(&endpoint, added).await });
    }

    /// Opens a socket, and runs `work` with it. Returns `None` if no socket can be opened, if `work` fails, or as soon
    /// as a different node leads.
    async fn with_socket<T, F: Future<Output = Option<T>>>(
        &self,
        endpoint: &str,
        work: impl FnOnce(NodeConnection) -> F,
    ) -> Option<T> {
        let Ok(_permit) = self.sockets.try_acquire() else {
            if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
                tracing::warn!(dropped, "streams wait, because they have too many connections");
            }
            return None;
        };
        let connect_and_work = async {
            let opened = timeout(ANSWER_TIME_MAX, (self.open_socket)(endpoint.to_owned())).await;
            let Ok(Ok(socket)) = opened else { return None };
            work(socket).await
        };
        let other_leader = async {
            while (self.leader)().is_none_or(|leader| leader == endpoint) {
                self.driver.sleep(LEADER_CHANGE_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = connect_and_work => result,
            () = other_leader => None,
        }
    }

    /// The task of one carrier: connects, offers channels, and serves those that arrive in `added`.
    async fn run_carrier(&self, endpoint: &str, mut added: mpsc::UnboundedReceiver<AddedChannel>) {
        let carrying =
            self.with_socket(endpoint, |socket| self.offer_and_carry(socket, &mut added));
        if carrying.await.is_none() {
            // The clients connect again as soon as their channels are dropped with `added`, so back off first.
            self.driver.sleep(LEADER_INTERVAL).await;
        }
    }

    /// Offers channels to a node, and carries them if it accepts. Returns `None` if it does not.
    async fn offer_and_carry(
        &self,
        mut socket: NodeConnection,
        added: &mut mpsc::UnboundedReceiver<AddedChannel>,
    ) -> Option<()> {
        let handshake = async {
            socket.outgoing.send(offer_channels()).await.ok()?;
            if socket.incoming.recv().await? != CHANNELS_ACCEPTED {
                return None;
            }
            socket.outgoing.send(ChannelFrame::Open(LINK_CHANNEL).encode()).await.ok()?;
            self.window.join(&mut socket, Framing::LinkChannel).await
        };
        let owed = timeout(ANSWER_TIME_MAX, handshake).await.ok().flatten()?;
        if !owed.is_granted {
            socket.outgoing.send(ChannelFrame::Close(LINK_CHANNEL).encode()).await.ok()?;
        }
        carry(socket, &owed, added, &self.driver).await;
        Some(())
    }
}

/// Copies frames between a carrier and its channels, until the carrier or the last channel ends.
///
/// A channel ends when its client drops its side. The channel then leaves `from_clients`, and the leader gets a
/// `Close`. A `Close` from the leader only disconnects the client, which makes the client drop its side.
async fn carry(
    mut carrier: NodeConnection,
    owed: &OwedCredit,
    added: &mut mpsc::UnboundedReceiver<AddedChannel>,
    driver: &Driver,
) {
    let mut channels = OpenChannels::new();
    // Each round handles a frame from the leader, a new channel, an event of a client, or the return of credit.
    while !channels.from_clients.is_empty() || !added.is_empty() {
        let outgoing_frame = tokio::select! {
            biased;
            frame = carrier.incoming.recv() => {
                channels.unanswered_since = None;
                // An empty frame only says that a longer one is arriving.
                if frame.as_ref().is_some_and(Vec::is_empty) {
                    continue;
                }
                match frame.as_deref().and_then(ChannelFrame::decode) {
                    Some(ChannelFrame::Data(number, data)) => {
                        owed.count(data);
                        channels.deliver(number, data);
                    }
                    // The two sides could no longer agree on the credit.
                    Some(ChannelFrame::Close(LINK_CHANNEL)) if owed.is_granted => return,
                    Some(ChannelFrame::Close(number)) => channels.disconnect_client(number),
                    // The socket has ended, or the other node has broken the rules.
                    _ => return,
                }
                continue;
            }
            Some(channel) = added.recv() => {
                let Some(number) = channels.open(channel, driver.now()) else {
                    // This carrier must get no more channels, so close its queue. The new channel is dropped, so its
                    // client connects again, and gets a different carrier. The open channels go on.
                    added.close();
                    continue;
                };
                ChannelFrame::Open(number).encode()
            }
            event = channels.from_clients.next() => match event {
                Some(ClientEvent::Frame(number, data)) => ChannelFrame::Data(number, &data).encode(),
                Some(ClientEvent::Ended(number)) => {
                    channels.disconnect_client(number);
                    ChannelFrame::Close(number).encode()
                }
                // No client is left. The loop ends, unless a new channel waits in `added`.
                None => continue,
            },
            frame = owed.next_return() => frame,
        };
        if carrier.outgoing.send(outgoing_frame).await.is_err() {
            return;
        }
    }
}

/// The channels of one carrier.
struct OpenChannels {
    /// By the number of the channel.
    to_clients: BTreeMap<u16, ToClient>,
    /// A stream for each client that has not ended.
    from_clients: SelectAll<BoxStream<'static, ClientEvent>>,
    /// A carrier never uses a number twice.
    unused_numbers: RangeInclusive<u16>,
    /// The time of the first `Open` that was sent since the last frame arrived on the carrier. If that is long ago, the
    /// socket is probably dead.
    unanswered_since: Option<Instant>,
}

/// Something that a client has done, with the number of its channel.
enum ClientEvent {
    Frame(u16, Vec<u8>),
    /// The client has dropped its side. This is its last event.
    Ended(u16),
}

struct ToClient {
    frames: mpsc::Sender<Vec<u8>>,
    /// Released with the first answer.
    opening_permit: Option<OwnedSemaphorePermit>,
}

impl OpenChannels {
    fn new() -> Self {
        Self {
            to_clients: BTreeMap::new(),
            from_clients: SelectAll::new(),
            unused_numbers: LINK_CHANNEL + 1..=u16::MAX,
            unanswered_since: None,
        }
    }

    /// Returns the number of the new channel. Returns `None` if this carrier must get no more channels, because it has
    /// been silent for too long, or has no numbers left.
    fn open(&mut self, added: AddedChannel, now: Instant) -> Option<u16> {
        let unanswered_since = *self.unanswered_since.get_or_insert(now);
        if now >= unanswered_since + ANSWER_TIME_MAX {
            return None;
        }
        let number = self.unused_numbers.next()?;
        let Channel { from_client, to_client, opening_permit } = added.channel;
        self.to_clients
            .insert(number, ToClient { frames: to_client, opening_permit: Some(opening_permit) });
        self.from_clients.push(events_of(number, from_client, added.permit));
        Some(number)
    }

    /// Passes a frame to the client of a channel. A client that does not read loses its channel, so that it cannot hold
    /// up the others.
    fn deliver(&mut self, number: u16, frame: &[u8]) {
        let Some(client) = self.to_clients.get_mut(&number) else { return };
        drop(client.opening_permit.take());
        if client.frames.try_send(frame.to_vec()).is_err() {
            self.disconnect_client(number);
        }
    }

    /// Ends the frames to the client of a channel. The client then drops its own side, if it has not done so yet.
    fn disconnect_client(&mut self, number: u16) {
        self.to_clients.remove(&number);
    }
}

/// Returns the events of a client. Its end releases `permit`, which gives the carrier room for another channel.
fn events_of(
    channel: u16,
    mut frames: mpsc::Receiver<Vec<u8>>,
    permit: OwnedSemaphorePermit,
) -> BoxStream<'static, ClientEvent> {
    let from_client = stream::poll_fn(move |cx| frames.poll_recv(cx));
    let data = from_client.map(move |frame| ClientEvent::Frame(channel, frame));
    let end = async move {
        drop(permit);
        ClientEvent::Ended(channel)
    };
    data.chain(end.into_stream()).boxed()
}

#[cfg(test)]
mod tests {
    use quorate_gateway::answer_budget::AnswerBudget;

    use super::*;

    /// Connects to a node that accepts the offer, and sends all other frames back, except `Open`.
    fn echo_node() -> Connecting {
        let (outgoing, mut received) = mpsc::channel::<Vec<u8>>(1024);
        let (answers, incoming) = mpsc::channel(1024);
        quorate_runtime::drive::spawn(async move {
            while let Some(frame) = received.recv().await {
                if !matches!(ChannelFrame::decode(&frame), Some(ChannelFrame::Open(_))) {
                    let frame =
                        if frame == offer_channels() { CHANNELS_ACCEPTED.to_vec() } else { frame };
                    let _ = answers.send(frame).await;
                }
            }
        });
        Box::pin(std::future::ready(Ok(NodeConnection { outgoing, incoming })))
    }

    /// Returns carriers that may open three sockets, each to an `echo_node`.
    fn carriers(leader: LeaderAddress) -> Arc<Carriers> {
        let window = Window { node: 1, budget: AnswerBudget::new(64 << 20) };
        Carriers::new(Box::new(|_| echo_node()), leader, window, Driver::node().unwrap(), 3)
    }

    /// Opens a channel, and sends `number` over it. Returns the connection if the frame comes back.
    async fn connect(carriers: &Arc<Carriers>, number: usize) -> Option<NodeConnection> {
        let mut connection = carriers.open_channel("tcp://node:1".to_owned());
        connection.outgoing.send(number.to_string().into_bytes()).await.ok()?;
        assert_eq!(connection.incoming.recv().await?, number.to_string().as_bytes());
        Some(connection)
    }

    /// The first channel that needs a fourth socket is closed without an answer, which ends the loop.
    #[tokio::test]
    async fn channels_share_connections() {
        let carriers = carriers(Box::new(|| Some("tcp://node:1".to_owned())));
        let mut open = Vec::new();
        while let Some(connection) = connect(&carriers, open.len()).await {
            open.push(connection);
        }
        assert_eq!(open.len(), 3 * STREAMS_MAX);
    }

    #[tokio::test]
    async fn channel_ends_when_another_node_leads() {
        let (leader, known) = tokio::sync::watch::channel("tcp://node:1");
        let carriers = carriers(Box::new(move || Some((*known.borrow()).to_owned())));
        let mut connection = connect(&carriers, 1).await.unwrap();
        leader.send_replace("tcp://node:2");
        assert_eq!(connection.incoming.recv().await, None);
        assert!(connect(&carriers, 2).await.is_some());
    }
}
