//! Knows which connections of a server are busy with a request, and which are silent.
//!
//! A connection is silent while the server waits for its handshake, or for a whole request. Only busy
//! connections count against the limit. A silent one must give its place to a new connection.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::Notify;

/// A connection keeps its place for at least this time. It is enough for a handshake and a request.
const SILENCE_MIN: Duration = Duration::from_millis(500);

#[derive(Debug)]
pub(super) struct Places {
    busy_max: usize,
    driver: Driver,
    state: Mutex<PlacesState>,
}

#[derive(Debug, Default)]
struct PlacesState {
    busy: usize,
    /// Silent connections, oldest first. Each has the start of its silence, and the signal that ends it.
    silent: BTreeMap<u64, (Instant, Arc<Notify>)>,
    last_number: u64,
}

/// The place of one connection in its server.
#[derive(Debug)]
pub struct Place {
    places: Arc<Places>,
    taken: Arc<Notify>,
    /// The key in [`PlacesState::silent`], or `None` while the connection is busy.
    number: Mutex<Option<u64>>,
}

impl Places {
    pub(super) fn new(busy_max: usize, driver: Driver) -> Arc<Self> {
        Arc::new(Self { busy_max, driver, state: Mutex::default() })
    }

    /// Adds a new connection, which is silent.
    pub(super) fn add(self: &Arc<Self>) -> Place {
        let taken = Arc::default();
        let number = self.state.lock().add_silent(self.driver.now(), &taken);
        Place { places: Arc::clone(self), taken, number: Mutex::new(Some(number)) }
    }

    /// Ends the connection that has been silent for the longest time, unless that time is short. Returns the
    /// pause before the next try.
    pub(super) fn end_oldest_silent(&self) -> Duration {
        let mut state = self.state.lock();
        let Some(oldest) = state.silent.first_entry() else { return SILENCE_MIN };
        let silence = self.driver.now().saturating_duration_since(oldest.get().0);
        if silence < SILENCE_MIN {
            return SILENCE_MIN - silence;
        }
        oldest.remove().1.notify_one();
        SILENCE_MIN
    }
}

impl PlacesState {
    fn add_silent(&mut self, now: Instant, taken: &Arc<Notify>) -> u64 {
        self.last_number += 1;
        self.silent.insert(self.last_number, (now, Arc::clone(taken)));
        self.last_number
    }

    fn remove(&mut self, number: Option<u64>) {
        match number {
            Some(number) => drop(self.silent.remove(&number)),
            None => self.busy -= 1,
        }
    }
}

impl Place {
    /// Makes the connection busy until the request is answered. Returns false if too many connections are busy,
    /// or if the place was just taken. The request must have no effect then.
    pub(crate) fn begin_request(&self) -> bool {
        let (mut number, mut state) = (self.number.lock(), self.places.state.lock());
        let Some(silent) = *number else { return true };
        if state.busy >= self.places.busy_max || state.silent.remove(&silent).is_none() {
            return false;
        }
        state.busy += 1;
        *number = None;
        true
    }

    /// Makes the connection silent, as the newest one.
    pub(super) fn end_request(&self) {
        let (mut number, mut state) = (self.number.lock(), self.places.state.lock());
        state.remove(*number);
        *number = Some(state.add_silent(self.places.driver.now(), &self.taken));
    }

    /// Waits until a new connection needs this place.
    pub(super) async fn taken(&self) {
        self.taken.notified().await;
    }
}

impl Drop for Place {
    fn drop(&mut self) {
        self.places.state.lock().remove(*self.number.get_mut());
    }
}
