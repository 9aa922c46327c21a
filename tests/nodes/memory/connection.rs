//! Simulates TCP connections over the network in memory.
//!
//! A connection is two pipes, one in each direction. A pipe delivers its packets in order, each after a random latency.
//! A lost packet is only late, as if it were retransmitted. While the link is cut, the pipe stalls. If that lasts too
//! long, or if a test says so, the connection breaks for good, in both directions.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{Stream, StreamExt as _, stream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use super::network::{Network, Party};

/// Longest time that a connection stalls before it breaks.
const STALL_MAX: Duration = Duration::from_secs(6);
/// Additional delay of a packet that was lost once.
const RETRANSMISSION: Duration = Duration::from_millis(400);
/// Interval at which a stalled pipe checks whether its link is back.
const STALL_STEP: Duration = Duration::from_millis(20);

/// Both ends of a connection.
pub struct Connection {
    /// The end of the party that has connected.
    pub near: (PipeSender, PipeReceiver),
    /// The end of the party that has accepted the connection.
    pub far: (PipeSender, PipeReceiver),
    pub broken: BreakSignal,
}

impl Network {
    pub fn connect(&self, from: Party, to: Party) -> Connection {
        let broken = self.add_connection(from, to);
        let pipe = |from, to| {
            let (queue, packets) = mpsc::unbounded_channel();
            let sender = PipeSender {
                network: self.clone(),
                from,
                to,
                queue,
                last_arrival: Instant::now(),
                broken: broken.clone(),
            };
            let receiver =
                PipeReceiver { network: self.clone(), from, to, packets, broken: broken.clone() };
            (sender, receiver)
        };
        let (near_sender, far_receiver) = pipe(from, to);
        let (far_sender, near_receiver) = pipe(to, from);
        Connection { near: (near_sender, near_receiver), far: (far_sender, far_receiver), broken }
    }
}

/// Breaks a connection. Clones share the signal.
#[derive(Clone, Default)]
pub struct BreakSignal(Arc<watch::Sender<bool>>);

impl BreakSignal {
    /// Waits until the connection is broken.
    pub async fn wait(self) {
        // This cannot fail, because `self` holds the sender.
        let _ = self.0.subscribe().wait_for(|broken| *broken).await;
    }

    /// Runs `work`. Returns `None` if the connection breaks first.
    async fn interrupt<T>(self, work: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            () = self.wait() => None,
            result = work => Some(result),
        }
    }

    /// Breaks the connection.
    pub fn set(&self) {
        self.0.send_replace(true);
    }

    /// Returns true while another clone exists. For the network's own clone, that means that an end of the connection
    /// is still in use.
    pub(super) fn is_shared(&self) -> bool {
        Arc::strong_count(&self.0) > 1
    }
}

#[derive(Debug)]
pub enum Packet {
    Frame(Bytes),
    /// The other end ended the connection for this reason.
    Refused(String),
    /// The other end has sent everything.
    End,
}

impl Packet {
    fn bytes(&self) -> usize {
        match self {
            Self::Frame(frame) => frame.len(),
            Self::Refused(_) | Self::End => 0,
        }
    }
}

pub struct PipeSender {
    network: Network,
    from: Party,
    to: Party,
    /// Each packet, with the time of its arrival.
    queue: mpsc::UnboundedSender<(Instant, Packet)>,
    /// The arrival time of the newest packet. No later packet may overtake it.
    last_arrival: Instant,
    broken: BreakSignal,
}

impl PipeSender {
    pub fn send(&mut self, packet: Packet) {
        let mut delay = self.network.latency(self.from, self.to, packet.bytes());
        if self.network.is_lost(self.from, self.to) {
            delay += RETRANSMISSION;
        }
        self.last_arrival = self.last_arrival.max(Instant::now() + delay);
        // The other end may have been dropped.
        let _ = self.queue.send((self.last_arrival, packet));
    }

    /// Sends all packets and then the end, unless the connection breaks first.
    pub async fn send_all(mut self, packets: impl Stream<Item = Packet>) {
        let broken = self.broken.clone();
        let mut packets = pin!(packets.chain(stream::iter([Packet::End])));
        let send = async {
            while let Some(packet) = packets.next().await {
                self.send(packet);
            }
        };
        broken.interrupt(send).await;
    }
}

pub struct PipeReceiver {
    network: Network,
    from: Party,
    to: Party,
    packets: mpsc::UnboundedReceiver<(Instant, Packet)>,
    broken: BreakSignal,
}

impl PipeReceiver {
    /// Returns the next packet, or `None` if the connection is broken.
    pub async fn receive(&mut self) -> Option<Packet> {
        self.broken.clone().interrupt(self.next_packet()).await?
    }

    /// Waits until the next packet arrives, and then for as long as the link is cut.
    async fn next_packet(&mut self) -> Option<Packet> {
        let (arrival, packet) = self.packets.recv().await?;
        tokio::time::sleep_until(arrival).await;
        let stalled_since = Instant::now();
        while self.network.is_cut(self.from, self.to, packet.bytes()) {
            if stalled_since.elapsed() > STALL_MAX {
                self.broken.set();
                return None;
            }
            tokio::time::sleep(STALL_STEP).await;
        }
        Some(packet)
    }
}
