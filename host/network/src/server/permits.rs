//! Tracks which connections of a server are busy with a request, and which are silent.
//!
//! A connection begins as *silent*: the server waits for its handshake, or for a whole request. It is *busy* from then
//! until the response, after which it is silent again. An event stream stays busy.
//!
//! Only busy connections count against the limit for requests. If the server has no room for a new connection, it
//! *evicts* the one that has been silent for the longest time. So idle or slow clients cannot lock others out.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::Notify;

/// A connection may be silent for this long without being evicted. It is enough for a handshake and a request.
const SILENCE_MIN: Duration = Duration::from_millis(500);

/// The permits of all connections of one server.
#[derive(Debug)]
pub(super) struct ConnectionPermits {
    busy_max: usize,
    driver: Driver,
    table: Mutex<Table>,
}

#[derive(Debug, Default)]
struct Table {
    busy: usize,
    /// The keys increase, so the first connection has been silent for the longest time.
    silent: BTreeMap<u64, SilentConnection>,
    last_key: u64,
}

#[derive(Debug)]
struct SilentConnection {
    since: Instant,
    evict: Arc<Notify>,
}

#[derive(Debug, Clone, Copy)]
enum Activity {
    /// `key` is the connection's key in [`Table::silent`]. The table no longer has it once the connection has been
    /// evicted.
    Silent {
        key: u64,
    },
    Busy,
}

/// The right of one connection to stay open.
#[derive(Debug)]
pub struct ConnectionPermit {
    permits: Arc<ConnectionPermits>,
    evict: Arc<Notify>,
    /// Lock this before the table.
    activity: Mutex<Activity>,
}

impl ConnectionPermits {
    pub(super) fn new(busy_max: usize, driver: Driver) -> Arc<Self> {
        Arc::new(Self { busy_max, driver, table: Mutex::default() })
    }

    /// Adds a new connection, which is silent.
    pub(super) fn add(self: &Arc<Self>) -> ConnectionPermit {
        let evict = Arc::new(Notify::new());
        let activity = self.table.lock().add_silent(self.driver.now(), &evict);
        ConnectionPermit { permits: Arc::clone(self), evict, activity: Mutex::new(activity) }
    }

    /// Evicts the connection that has been silent for the longest time, if that is at least [`SILENCE_MIN`]. Returns
    /// how long the server should wait for room before it calls this again.
    pub(super) fn evict_oldest_silent(&self) -> Duration {
        let mut table = self.table.lock();
        let Some(oldest) = table.silent.first_entry() else { return SILENCE_MIN };
        let silence = self.driver.now().saturating_duration_since(oldest.get().since);
        if silence < SILENCE_MIN {
            return SILENCE_MIN - silence;
        }
        oldest.remove().evict.notify_one();
        SILENCE_MIN
    }
}

impl Table {
    fn add_silent(&mut self, now: Instant, evict: &Arc<Notify>) -> Activity {
        self.last_key += 1;
        self.silent
            .insert(self.last_key, SilentConnection { since: now, evict: Arc::clone(evict) });
        Activity::Silent { key: self.last_key }
    }

    fn remove(&mut self, activity: Activity) {
        match activity {
            Activity::Silent { key } => {
                self.silent.remove(&key);
            }
            Activity::Busy => self.busy -= 1,
        }
    }
}

impl ConnectionPermit {
    /// Makes the connection busy until the request is answered. Returns false if too many connections are busy, or if
    /// this one has just been evicted. The request must have no effect then.
    pub fn begin_request(&self) -> bool {
        let mut activity = self.activity.lock();
        let mut table = self.permits.table.lock();
        // A connection that is busy already stays so.
        let Activity::Silent { key } = *activity else { return true };
        if table.busy >= self.permits.busy_max {
            return false;
        }
        let was_evicted = table.silent.remove(&key).is_none();
        if was_evicted {
            return false;
        }
        table.busy += 1;
        *activity = Activity::Busy;
        true
    }

    /// Makes the connection silent, as the newest one.
    pub(super) fn end_request(&self) {
        let mut activity = self.activity.lock();
        let mut table = self.permits.table.lock();
        table.remove(*activity);
        *activity = table.add_silent(self.permits.driver.now(), &self.evict);
    }

    /// Returns a function that closes the connection at once, even during a response.
    pub fn evictor(&self) -> impl Fn() + Send + Sync + use<> {
        let evict = Arc::clone(&self.evict);
        move || evict.notify_one()
    }

    /// Waits until the connection must close, to make room for others.
    pub(super) async fn evicted(&self) {
        self.evict.notified().await;
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.permits.table.lock().remove(*self.activity.get_mut());
    }
}
