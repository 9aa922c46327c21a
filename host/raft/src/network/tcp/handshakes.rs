//! Limits the connections that have not yet shown that they come from a node.
//!
//! Anybody can open such connections, and leave them idle. So at the limit, a new one replaces the oldest.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use quorate_runtime::drive::{Driver, Instant};
use quorate_zmtp::{AddressCounts, AddressSlot};
use tokio::sync::watch;

/// With this limit, a single host cannot push the handshakes of other hosts out.
const HANDSHAKES_PER_ADDRESS: usize = 16;
/// A handshake is not replaced before it has had this long.
const GRACE_TIME: Duration = Duration::from_millis(200);

pub(super) struct Handshakes {
    count_max: usize,
    addresses: Arc<AddressCounts>,
    /// Oldest first.
    running: VecDeque<Running>,
    driver: Driver,
}

struct Running {
    since: Instant,
    /// Closed once the [`HandshakeSlot`] is dropped.
    is_replaced: watch::Sender<bool>,
}

/// The permit for one handshake. Dropping it makes room for another.
pub(super) struct HandshakeSlot {
    is_replaced: watch::Receiver<bool>,
    _of_address: AddressSlot,
}

impl Handshakes {
    pub(super) fn new(count_max: usize, driver: Driver) -> Self {
        Self { count_max, addresses: Arc::default(), running: VecDeque::new(), driver }
    }

    /// Makes room for a handshake. Returns `None` if `address` has too many already.
    pub(super) async fn begin(&mut self, address: IpAddr) -> Option<HandshakeSlot> {
        let of_address = self.addresses.acquire(address, HANDSHAKES_PER_ADDRESS)?;
        self.running.retain(|running| !running.is_replaced.is_closed());
        if self.running.len() >= self.count_max
            && let Some(oldest) = self.running.pop_front()
        {
            let _ = tokio::time::timeout_at(oldest.since + GRACE_TIME, oldest.is_replaced.closed())
                .await;
            oldest.is_replaced.send_replace(true);
            oldest.is_replaced.closed().await;
        }
        let (sender, is_replaced) = watch::channel(false);
        self.running.push_back(Running { since: self.driver.now(), is_replaced: sender });
        Some(HandshakeSlot { is_replaced, _of_address: of_address })
    }
}

impl HandshakeSlot {
    /// Runs `handshake`, and frees the slot. Returns `None` if a newer connection has needed the slot first.
    pub(super) async fn run<T>(mut self, handshake: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            done = handshake => Some(done),
            _ = self.is_replaced.wait_for(|is_replaced| *is_replaced) => None,
        }
    }
}
