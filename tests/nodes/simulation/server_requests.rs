//! Checks the *requests* that simulated clients receive: messages from the module to a session, here one for each
//! broadcast.
//!
//! Each request arrives at least once, in order, and none is missing after the subscription. A failed command sends
//! none.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use quorate_client::Client;
use rand_chacha::ChaCha12Rng;
use rand_core::Rng;
use serde_json::Value;

use crate::simulation::trace::{Party, Trace};

/// The requests of one session. Clones share them.
#[derive(Clone)]
pub struct ReceivedRequests {
    trace: Trace,
    client: u64,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Number of the broadcast in each request. Request 1 comes first.
    broadcasts: Vec<u64>,
    /// Number of broadcasts before the subscription, once it is known.
    subscribed_after: Option<u64>,
}

impl State {
    /// Returns the broadcast of the request with this id, if that request has arrived.
    fn broadcast_of(&self, id: u64) -> Option<u64> {
        let position = id.checked_sub(1)?;
        self.broadcasts.get(position as usize).copied()
    }
}

/// Longest time before a request is acknowledged.
const WORK_MS_MAX: u64 = 200;

impl ReceivedRequests {
    pub fn new(client: u64, trace: &Trace) -> Self {
        Self { trace: trace.clone(), client, state: Arc::default() }
    }

    /// Receives the requests of a client until its session ends.
    pub fn receive_from(&self, client: &Client, mut random: ChaCha12Rng) {
        let this = self.clone();
        let mut requests = client.requests().expect("this is the first call");
        tokio::spawn(async move {
            while let Some(request) = requests.next().await {
                this.receive(request.id.0, &request.payload);
                // One random number decides both the time of the work and, by its upper half, the acknowledgement.
                let draw = random.next_u64();
                tokio::time::sleep(Duration::from_millis(draw % WORK_MS_MAX)).await;
                // Drop a fifth of the requests without an acknowledgement. The client delivers them again.
                if !(draw >> 32).is_multiple_of(5) {
                    request.ack();
                }
            }
        });
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Checks and records the request with this id. Ids start at 1.
    pub fn receive(&self, id: u64, payload: &[u8]) {
        let name = Party::Client(self.client);
        let payload: Value = serde_json::from_slice(payload).expect("JSON");
        let Some(broadcast) = payload.get("broadcast").and_then(Value::as_u64) else {
            return self.trace.violation(format_args!(
                "requests: {name} received {payload} from a failed command"
            ));
        };
        self.trace.event(name, format_args!("received request {id}: broadcast {broadcast}"));
        self.trace.count("request delivered");
        let mut state = self.state();
        let expected = state.broadcasts.len() as u64 + 1;
        let previous = state.broadcast_of(id.saturating_sub(1));
        let follows = previous.is_none_or(|previous| broadcast == previous + 1);
        let known = state.broadcast_of(id);
        // A repeated request must have the same broadcast as before. A new one must have the next id and broadcast.
        let is_right = match known {
            Some(known) => known == broadcast,
            None => id == expected && follows,
        };
        if known.is_some() {
            self.trace.count("request delivered again");
        } else {
            state.broadcasts.push(broadcast);
        }
        drop(state);
        if !is_right {
            self.trace.violation(format_args!(
                "requests: {name} received request {id} with broadcast {broadcast} instead of \
                 request {expected}"
            ));
        }
    }

    /// Records the number of broadcasts before the subscription. Only the first call counts.
    pub fn subscribed_after(&self, broadcasts: u64) {
        self.state().subscribed_after.get_or_insert(broadcasts);
    }

    /// Returns true if the client has received all broadcasts since its subscription. `broadcasts`
    /// is the total number.
    pub fn is_complete(&self, broadcasts: u64) -> bool {
        let state = self.state();
        let Some(after) = state.subscribed_after else {
            return true;
        };
        // `receive` has checked that there are no gaps, so only the two ends are left to check.
        let starts_in_time = state.broadcasts.first().is_none_or(|first| *first <= after + 1);
        let last = state.broadcasts.last().copied().unwrap_or(after);
        starts_in_time && last >= broadcasts
    }
}
