//! The connections of streams: [channels](quorate_gateway::channels) of a few sockets, their carriers.
//!
//! Thousands of sessions lose their leader at once, and their attempts to find a new one would starve the
//! election. So a channel exists at once, but its frames wait until this node knows a leader, and only a few
//! sessions are opened at a time.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::stream::{self, BoxStream, SelectAll};
use futures::{FutureExt as _, StreamExt as _};
use parking_lot::Mutex;
use quorate_client::NodeConnection;
use quorate_gateway::channels::{CHANNELS_MAX, ChannelFrame};
use quorate_gateway::negotiation::{CHANNELS_ACCEPTED, offer_channels};
use quorate_runtime::drive::{Driver, Instant};
use quorate_zmtp::RateLimit;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;

use super::{ANSWER_TIME_MAX, Connecting};

/// Channels that wait for their first answer.
const OPENING_MAX: usize = 128;
/// Interval at which a task looks for a new leader. Also the backoff after a failed connection.
const LEADER_INTERVAL: Duration = Duration::from_millis(200);

/// Connects to the client address of a node.
type OpenSocket = Box<dyn Fn(String) -> Connecting + Send + Sync>;
/// Returns the client address of the leader, if this node knows it.
type LeaderAddress = Box<dyn Fn() -> Option<String> + Send + Sync>;
/// A channel with its place in a carrier.
type PlacedChannel = (Channel, OwnedSemaphorePermit);

pub(super) struct Carriers {
    open_socket: OpenSocket,
    leader: LeaderAddress,
    driver: Driver,
    opening: Arc<Semaphore>,
    sockets: Semaphore,
    carriers: Mutex<Vec<CarrierHandle>>,
    log_limit: RateLimit,
}

struct CarrierHandle {
    endpoint: String,
    places: Arc<Semaphore>,
    /// Closed when the carrier takes no more.
    channels: mpsc::UnboundedSender<PlacedChannel>,
}

/// The other end of a client's connection. Dropping it ends the connection.
struct Channel {
    from_client: mpsc::Receiver<Vec<u8>>,
    to_client: mpsc::Sender<Vec<u8>>,
    opening: OwnedSemaphorePermit,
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
        driver: Driver,
        sockets_max: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            open_socket,
            leader,
            log_limit: RateLimit::new(1, driver.now()),
            driver,
            opening: Arc::new(Semaphore::new(OPENING_MAX)),
            sockets: Semaphore::new(sockets_max),
            carriers: Mutex::default(),
        })
    }

    /// Opens a channel to the leader. Uses `endpoint` only if this node knows no leader for a long time.
    pub(super) fn open_channel(self: &Arc<Self>, endpoint: String) -> NodeConnection {
        let (outgoing, from_client) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let (to_client, incoming) = mpsc::channel(NodeConnection::FRAMES_QUEUED_MAX);
        let this = Arc::clone(self);
        self.driver.task(async move {
            let turn = async {
                let opening = Arc::clone(&this.opening).acquire_owned().await;
                (opening.expect("the semaphore is never closed"), this.wait_for_leader().await)
            };
            let (opening, leader) = tokio::select! {
                biased;
                () = to_client.closed() => return,
                turn = turn => turn,
            };
            this.add(leader.unwrap_or(endpoint), Channel { from_client, to_client, opening });
        });
        NodeConnection { outgoing, incoming }
    }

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
    fn add(self: &Arc<Self>, endpoint: String, channel: Channel) {
        let mut carriers = self.carriers.lock();
        carriers.retain(|carrier| !carrier.channels.is_closed());
        let add_to = |carrier: &CarrierHandle| {
            if let Ok(place) = Arc::clone(&carrier.places).try_acquire_owned() {
                // If the carrier has just ended, the client connects again.
                let _ = carrier.channels.send((channel, place));
            }
        };
        let has_room =
            |it: &&CarrierHandle| it.endpoint == endpoint && it.places.available_permits() > 0;
        if let Some(carrier) = carriers.iter().find(has_room) {
            return add_to(carrier);
        }
        let (channels, added) = mpsc::unbounded_channel();
        let places = Arc::new(Semaphore::new(CHANNELS_MAX));
        let carrier = CarrierHandle { endpoint: endpoint.clone(), places, channels };
        add_to(&carrier);
        carriers.push(carrier);
        let this = Arc::clone(self);
        self.driver.task(async move { this.run_carrier(&endpoint, added).await });
    }

    /// Opens a socket, and runs `work` with it until another node leads. Returns `None` if there is no socket.
    async fn with_socket<T, F: Future<Output = Option<T>>>(
        &self,
        endpoint: &str,
        work: impl FnOnce(NodeConnection) -> F,
    ) -> Option<T> {
        let Ok(_place) = self.sockets.try_acquire() else {
            if let Some(dropped) = self.log_limit.admit(self.driver.now()) {
                tracing::warn!(dropped, "streams wait, because they have too many connections");
            }
            return None;
        };
        let work = async {
            let socket = timeout(ANSWER_TIME_MAX, (self.open_socket)(endpoint.to_owned())).await;
            work(socket.ok()?.ok()?).await
        };
        let other_leader = async {
            while (self.leader)().is_none_or(|leader| leader == endpoint) {
                self.driver.sleep(5 * LEADER_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            result = work => result,
            () = other_leader => None,
        }
    }

    async fn run_carrier(
        self: &Arc<Self>,
        endpoint: &str,
        mut added: mpsc::UnboundedReceiver<PlacedChannel>,
    ) {
        let channels = &mut added;
        let has_channels = self.with_socket(endpoint, |mut socket| async move {
            socket.outgoing.send(offer_channels()).await.ok()?;
            let answer = timeout(ANSWER_TIME_MAX, socket.incoming.recv()).await.ok()??;
            let has_channels = answer == CHANNELS_ACCEPTED;
            if has_channels {
                carry(socket, channels, &self.driver).await;
            }
            Some(has_channels)
        });
        let has_channels = has_channels.await;
        if has_channels.is_none() {
            self.driver.sleep(LEADER_INTERVAL).await;
        }
        added.close();
        while let Some((channel, _)) = added.recv().await {
            if has_channels == Some(false) {
                let (this, endpoint) = (Arc::clone(self), endpoint.to_owned());
                self.driver.task(async move {
                    this.with_socket(&endpoint, |socket| copy(socket, channel)).await;
                });
            }
        }
    }
}

/// Copies frames between a channel and a socket of its own, for a node that has no channels.
async fn copy(mut socket: NodeConnection, channel: Channel) -> Option<()> {
    let Channel { mut from_client, to_client, opening } = channel;
    let mut opening = Some(opening);
    loop {
        tokio::select! {
            biased;
            frame = socket.incoming.recv() => {
                opening.take();
                to_client.send(frame?).await.ok()?;
            }
            frame = from_client.recv() => socket.outgoing.send(frame?).await.ok()?,
        }
    }
}

/// Copies frames between a carrier and its channels, until the carrier or the last channel ends.
async fn carry(
    mut carrier: NodeConnection,
    added: &mut mpsc::UnboundedReceiver<PlacedChannel>,
    driver: &Driver,
) {
    let mut to_clients = BTreeMap::<u16, (mpsc::Sender<_>, Option<OwnedSemaphorePermit>)>::new();
    let mut from_clients = SelectAll::new();
    let mut numbers = 0..=u16::MAX;
    let mut unanswered_since: Option<Instant> = None;
    while !(from_clients.is_empty() && added.is_empty()) {
        let frame = tokio::select! {
            biased;
            frame = carrier.incoming.recv() => {
                unanswered_since = None;
                let (channel, data) = match frame.as_deref().and_then(ChannelFrame::decode) {
                    Some(ChannelFrame::Data(channel, data)) => (channel, Some(data)),
                    Some(ChannelFrame::Close(channel)) => (channel, None),
                    _ => return,
                };
                // A client that does not read loses its channel, and does not hold up the others.
                if let (Some((client, _opening)), Some(data)) = (to_clients.remove(&channel), data)
                    && client.try_send(data.to_vec()).is_ok()
                {
                    to_clients.insert(channel, (client, None));
                }
                continue;
            }
            Some((channel, place)) = added.recv() => {
                // A carrier that has been silent for too long gets no more channels.
                let since = *unanswered_since.get_or_insert_with(|| driver.now());
                let number = numbers.next().filter(|_| driver.now() < since + ANSWER_TIME_MAX);
                let Some(number) = number else {
                    added.close();
                    continue;
                };
                to_clients.insert(number, (channel.to_client, Some(channel.opening)));
                from_clients.push(frames_of(number, channel.from_client, place));
                ChannelFrame::Open(number).encode()
            }
            frame = from_clients.next() => match frame {
                Some(frame) => frame,
                None => continue,
            },
        };
        if let Some(ChannelFrame::Close(channel)) = ChannelFrame::decode(&frame) {
            to_clients.remove(&channel);
        }
        if carrier.outgoing.send(frame).await.is_err() {
            return;
        }
    }
}

/// Returns the frames of a channel for its carrier. The place becomes free with the last one.
fn frames_of(
    channel: u16,
    mut frames: mpsc::Receiver<Vec<u8>>,
    place: OwnedSemaphorePermit,
) -> BoxStream<'static, Vec<u8>> {
    let data = stream::poll_fn(move |cx| frames.poll_recv(cx));
    let close = async move {
        drop(place);
        ChannelFrame::Close(channel).encode()
    };
    let data = data.map(move |frame| ChannelFrame::Data(channel, &frame).encode());
    data.chain(close.into_stream()).boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Connects to a node that answers the offer with `answer`, and sends all other frames back, except `Open`.
    fn echo_node(answer: &'static [u8]) -> Connecting {
        let (outgoing, mut received) = mpsc::channel::<Vec<u8>>(1024);
        let (answers, incoming) = mpsc::channel(1024);
        quorate_runtime::drive::spawn(async move {
            while let Some(frame) = received.recv().await {
                if !matches!(ChannelFrame::decode(&frame), Some(ChannelFrame::Open(_))) {
                    let frame = if frame == offer_channels() { answer.to_vec() } else { frame };
                    let _ = answers.send(frame).await;
                }
            }
        });
        Box::pin(std::future::ready(Ok(NodeConnection { outgoing, incoming })))
    }

    fn carriers(answer: &'static [u8], leader: LeaderAddress) -> Arc<Carriers> {
        Carriers::new(Box::new(move |_| echo_node(answer)), leader, Driver::node().unwrap(), 3)
    }

    /// Returns a connection, if it gets its own frame back.
    async fn connect(carriers: &Arc<Carriers>, number: usize) -> Option<NodeConnection> {
        let mut connection = carriers.open_channel("tcp://node:1".to_owned());
        connection.outgoing.send(number.to_string().into_bytes()).await.ok()?;
        assert_eq!(connection.incoming.recv().await?, number.to_string().as_bytes());
        Some(connection)
    }

    async fn connections_within_three(answer: &'static [u8]) -> usize {
        let carriers = carriers(answer, Box::new(|| Some("tcp://node:1".to_owned())));
        let mut open = Vec::new();
        while let Some(connection) = connect(&carriers, open.len()).await {
            open.push(connection);
        }
        open.len()
    }

    #[tokio::test]
    async fn channels_share_connections() {
        assert_eq!(connections_within_three(CHANNELS_ACCEPTED).await, 3 * CHANNELS_MAX);
    }

    #[tokio::test]
    async fn older_node_gets_a_connection_for_each_client() {
        assert_eq!(connections_within_three(b"topology").await, 3);
    }

    #[tokio::test]
    async fn channel_ends_when_another_node_leads() {
        let (leader, known) = tokio::sync::watch::channel("tcp://node:1");
        let carriers =
            carriers(CHANNELS_ACCEPTED, Box::new(move || Some((*known.borrow()).to_owned())));
        let mut connection = connect(&carriers, 1).await.unwrap();
        leader.send_replace("tcp://node:2");
        assert_eq!(connection.incoming.recv().await, None);
        assert!(connect(&carriers, 2).await.is_some());
    }
}
