//! The load for the tests of failing disks: clients that write keys to the module kv until they are stopped.
//! Afterwards, a test can check that the cluster has each acknowledged key.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use quorate_client::Client;
use quorate_tests::{Cluster, DEADLINE, kv, wait_until};
use tokio::task::JoinHandle;

const VALUE_BYTES: usize = 64 << 10;

/// Connects a client whose session outlives all failures of its node.
pub(super) async fn client(cluster: &Cluster, call_timeout: Duration) -> Client {
    let client = Client::builder(cluster.endpoints())
        .session_timeout(Duration::from_secs(3600))
        .call_timeout(call_timeout)
        .connect_timeout(DEADLINE);
    client.connect().await.unwrap()
}

/// Clients that write one key after the other.
pub(super) struct Load {
    shared: Arc<Shared>,
    clients: Vec<JoinHandle<()>>,
}

#[derive(Default)]
struct Shared {
    /// The number of the next key.
    next: AtomicU64,
    /// The numbers of the acknowledged keys.
    acknowledged: Mutex<Vec<u64>>,
    is_stopped: AtomicBool,
}

impl Load {
    pub(super) fn start(clients: Vec<Client>) -> Self {
        let shared = Arc::new(Shared::default());
        let work = |client| tokio::spawn(Arc::clone(&shared).run(client));
        Self { clients: clients.into_iter().map(work).collect(), shared }
    }

    pub(super) fn acknowledged(&self) -> usize {
        self.shared.acknowledged.lock().unwrap().len()
    }

    pub(super) async fn until_acknowledged(&self, count: usize) {
        wait_until("commands are acknowledged", async || self.acknowledged() >= count).await;
    }

    /// Stops the clients, and returns the keys that were acknowledged.
    pub(super) async fn stop(self) -> Acknowledged {
        self.shared.is_stopped.store(true, Ordering::Relaxed);
        for client in self.clients {
            client.await.unwrap();
        }
        let acknowledged = std::mem::take(&mut *self.shared.acknowledged.lock().unwrap());
        Acknowledged(acknowledged)
    }
}

impl Shared {
    async fn run(self: Arc<Self>, client: Client) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let number = self.next.fetch_add(1, Ordering::Relaxed);
            // An error means that the command was refused, or that its outcome is unknown.
            if client.call_bytes(kv::set(&key(number), &value(number))).await.is_ok() {
                self.acknowledged.lock().unwrap().push(number);
            }
        }
    }
}

fn key(number: u64) -> String {
    format!("key-{number}")
}

fn value(number: u64) -> String {
    let text = format!("{number}-");
    text.repeat(VALUE_BYTES / text.len())
}

/// Numbers of the acknowledged keys.
pub(super) struct Acknowledged(Vec<u64>);

impl Acknowledged {
    /// Checks that the cluster has all acknowledged keys.
    pub(super) async fn check(&self, client: &Client) {
        assert!(!self.0.is_empty());
        for number in &self.0 {
            let answer = client.query_bytes(kv::get(&key(*number))).await.unwrap();
            assert_eq!(answer.answer, kv::value(Some(&value(*number))), "key {number}");
        }
    }
}
