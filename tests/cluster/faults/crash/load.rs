//! The load for tests that kill or stop nodes: clients that increment a counter until they are stopped.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use quorate_client::Client;
use quorate_tests::{Cluster, DEADLINE, Settings, wait_until};
use tokio::task::JoinHandle;

const CLIENTS: usize = 2;
/// Concurrent calls of each client.
const CALLS_AT_ONCE: usize = 4;

/// Starts a cluster with the module counter and a short election timeout.
pub(crate) async fn cluster(nodes: u16) -> Cluster {
    let settings = Settings {
        nodes,
        module: "counter".to_owned(),
        heartbeat_interval: Duration::from_millis(50),
        election_timeout: [Duration::from_millis(250), Duration::from_millis(500)],
        ..Settings::default()
    };
    Cluster::start_with(settings).await.unwrap()
}

/// Connects a client that soon tries another node, and repeats each call until it is answered.
pub(crate) async fn client(cluster: &Cluster) -> Client {
    let client = Client::builder(cluster.endpoints())
        .session_timeout(Duration::from_secs(300))
        .request_timeout(Duration::from_millis(500))
        .attempt_timeout(Duration::from_secs(1))
        .call_timeout(DEADLINE)
        .connect_timeout(DEADLINE);
    client.connect().await.unwrap()
}

/// Clients that increment a counter.
///
/// The counter returns its value after each increment. If each command took effect exactly once,
/// the responses are the numbers from 1 to the number of commands.
pub(crate) struct Load {
    acknowledged: Arc<AtomicU64>,
    is_stopped: Arc<AtomicBool>,
    /// The tasks that send commands. Each returns the responses that it got.
    callers: Vec<JoinHandle<Vec<u64>>>,
    clients: Vec<Client>,
}

impl Load {
    pub(crate) async fn start(cluster: &Cluster) -> Self {
        let mut load = Self {
            acknowledged: Arc::default(),
            is_stopped: Arc::default(),
            callers: Vec::new(),
            clients: Vec::new(),
        };
        for _ in 0..CLIENTS {
            let client = client(cluster).await;
            for _ in 0..CALLS_AT_ONCE {
                let call = load.caller(client.clone());
                load.callers.push(tokio::spawn(call));
            }
            load.clients.push(client);
        }
        load
    }

    /// Returns a task that increments the counter until the load is stopped, and then returns its responses.
    fn caller(&self, client: Client) -> impl Future<Output = Vec<u64>> + Send + 'static {
        let (acknowledged, is_stopped) =
            (Arc::clone(&self.acknowledged), Arc::clone(&self.is_stopped));
        async move {
            let mut values = Vec::new();
            while !is_stopped.load(Ordering::Relaxed) {
                let applied = client.call_bytes(br#"{"add":1}"#.to_vec()).await.unwrap();
                let value = String::from_utf8(applied.response).unwrap();
                values.push(value.parse().unwrap());
                acknowledged.fetch_add(1, Ordering::Relaxed);
            }
            values
        }
    }

    /// Waits until `more` further commands are acknowledged.
    pub(crate) async fn continues(&self, more: u64) {
        let target = self.acknowledged.load(Ordering::Relaxed) + more;
        wait_until("commands are acknowledged", async || {
            self.acknowledged.load(Ordering::Relaxed) >= target
        })
        .await;
    }

    /// Stops the clients. Then checks all responses, the counter, and that all nodes have the same
    /// data.
    pub(crate) async fn finish(self, cluster: &Cluster) {
        self.is_stopped.store(true, Ordering::Relaxed);
        let mut values = Vec::new();
        for caller in self.callers {
            values.extend(caller.await.unwrap());
        }
        values.sort_unstable();
        let total = values.len() as u64;
        let expected: Vec<u64> = (1..=total).collect();
        assert!(
            values == expected,
            "{total} commands were acknowledged; twice: {:?}; missing: {:?}; last: {:?}",
            values.windows(2).filter(|pair| pair[0] == pair[1]).collect::<Vec<_>>(),
            expected.iter().filter(|n| values.binary_search(n).is_err()).collect::<Vec<_>>(),
            values.last()
        );
        // The query `null` reads the counter.
        let answer = self.clients[0].query_bytes(b"null".to_vec()).await.unwrap();
        assert_eq!(answer.answer, total.to_string().into_bytes());
        cluster.equal_hash().await.unwrap();
    }
}
