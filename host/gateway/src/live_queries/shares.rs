//! Divides the memory and the CPU time for live queries fairly, so that no subscriber can starve the others.
//!
//! Each subscriber has a [`Share`]. Its memory is a count of bytes with a limit. Its time works like a leaky bucket:
//! each *turn*, in which the subscriber's queries run, adds a multiple of its duration to the share's debt. The debt
//! drains in real time, and a share with too much debt gets no turn. For example, a user's turn of 100 ms adds a second
//! of debt. The next turn can begin half a second later, when the debt has drained to [`DEBT_MAX`].

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use quorate_runtime::drive::Instant;

/// Limit for the share of one user or visitor.
const USER_BYTES_MAX: usize = 4 << 20;
/// Each query may reserve this much memory even beyond the limits. A subscription ends if it cannot reserve memory, so
/// only the large subscriptions end when memory runs out.
const SMALL_BYTES: usize = 2 << 10;
/// A turn adds this multiple of its duration to the debt. So a share gets a tenth of the thread's time.
const DEBT_FACTOR: u32 = 10;
/// A visitor's share gets half of the time, because it may serve thousands of equal subscriptions.
const VISITOR_DEBT_FACTOR: u32 = 2;
/// A share may have this much debt, and still get its turn. So a short stall of the thread delays no answer.
const DEBT_MAX: Duration = Duration::from_millis(500);
/// Limit of the debt. A stream that waits twice as long ends, because its node then counts as overloaded.
const DEBT_CEILING: Duration = Duration::from_secs(5);
/// Backoff after a turn that was too slow, which means that it has exceeded `TURN_TIME_MAX` of `turns.rs`.
pub(super) const TOO_SLOW_BACKOFF: Duration = Duration::from_secs(1);
/// A turn that is too slow ends the subscription. But the cause may be a stall of the node, and not the query. So once
/// in this time, a slow turn is *forgiven*: it is repeated after [`TOO_SLOW_BACKOFF`].
const FORGIVING_INTERVAL: Duration = Duration::from_secs(60);

/// A group of subscribers with its own task and its own memory. So visitors take nothing from clients and users.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lane {
    ClientsAndUsers,
    Visitors,
}

/// The memory and time of one stream of a client or visitor, or of all streams of a user. Clones use the same budget.
#[derive(Debug, Clone)]
pub struct Share(Arc<Usage>);

#[derive(Debug)]
struct Usage {
    lane: Lane,
    bytes_max: usize,
    bytes: AtomicUsize,
    time: Mutex<TimeUsage>,
}

#[derive(Debug)]
struct TimeUsage {
    /// The time at which the debt will have drained.
    in_debt_until: Instant,
    /// The earliest time at which another slow turn is forgiven.
    forgives_from: Instant,
}

impl Share {
    /// A client may use all memory of its lane.
    pub fn of_client(now: Instant) -> Self {
        Self::new(Lane::ClientsAndUsers, usize::MAX, now)
    }

    pub fn of_user(now: Instant) -> Self {
        Self::new(Lane::ClientsAndUsers, USER_BYTES_MAX, now)
    }

    pub fn of_visitor(now: Instant) -> Self {
        Self::new(Lane::Visitors, USER_BYTES_MAX, now)
    }

    pub(super) fn lane(&self) -> Lane {
        self.0.lane
    }

    fn new(lane: Lane, bytes_max: usize, now: Instant) -> Self {
        let time = Mutex::new(TimeUsage { in_debt_until: now, forgives_from: now });
        Self(Arc::new(Usage { lane, bytes_max, bytes: AtomicUsize::new(0), time }))
    }

    /// Returns true if the share has debt, or was recently forgiven a slow turn. A user's share must then be kept, even
    /// without streams, because a new share would forget both.
    pub fn has_debt(&self, now: Instant) -> bool {
        let time = self.0.time.lock();
        time.in_debt_until.max(time.forgives_from) > now
    }

    /// Returns true if the share has too much debt to get a turn.
    pub(super) fn must_wait(&self, now: Instant) -> bool {
        self.0.time.lock().in_debt_until > now + DEBT_MAX
    }

    pub(super) fn count_turn(&self, began: Instant, ended: Instant) {
        let factor = match self.lane() {
            Lane::ClientsAndUsers => DEBT_FACTOR,
            Lane::Visitors => VISITOR_DEBT_FACTOR,
        };
        let mut time = self.0.time.lock();
        let until = time.in_debt_until.max(ended) + (ended - began) * factor;
        time.in_debt_until = until.min(ended + DEBT_CEILING);
    }

    /// Returns true if a turn that was too slow may be repeated. A short backoff then replaces its debt.
    pub(super) fn forgive(&self, now: Instant) -> bool {
        let mut time = self.0.time.lock();
        let is_forgiven = now >= time.forgives_from;
        if is_forgiven {
            // With this debt, `must_wait` is true for exactly `TOO_SLOW_BACKOFF`.
            time.in_debt_until = now + DEBT_MAX + TOO_SLOW_BACKOFF;
            time.forgives_from = now + FORGIVING_INTERVAL;
        }
        is_forgiven
    }
}

/// The memory of all shares: the payloads of the queries, the ranges of keys that they have read, and their unsent answers.
#[derive(Debug)]
pub(super) struct MemoryBudget {
    by_lane: [Arc<AtomicUsize>; 2],
    /// The limit of each [`Lane`].
    bytes_max: usize,
}

/// Bytes that count as used until this is dropped.
#[derive(Debug)]
pub struct Reservation {
    total: Arc<AtomicUsize>,
    share: Share,
    bytes: usize,
}

impl MemoryBudget {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { by_lane: Default::default(), bytes_max }
    }

    /// Reserves `bytes` for the data of this number of queries. Returns `None` if there is no room.
    pub(super) fn reserve(
        &self,
        share: &Share,
        bytes: usize,
        queries: usize,
    ) -> Option<Reservation> {
        let of_lane = &self.by_lane[share.lane() as usize];
        // Count the bytes first, and check the limits afterwards, so that no lock is needed.
        let total = of_lane.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let own = share.0.bytes.fetch_add(bytes, Ordering::Relaxed) + bytes;
        let reservation = Reservation { total: Arc::clone(of_lane), share: share.clone(), bytes };
        let has_room = total <= self.bytes_max && own <= share.0.bytes_max;
        let is_small = bytes <= queries * SMALL_BYTES;
        // A refused reservation is dropped, which returns its bytes.
        if has_room || is_small { Some(reservation) } else { None }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.total.fetch_sub(self.bytes, Ordering::Relaxed);
        self.share.0.bytes.fetch_sub(self.bytes, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::drive::Driver;

    use super::*;

    #[test]
    fn query_within_its_time_limit_runs_again_before_its_stream_gives_up() {
        let start = Driver::simulation(0, 0).now();
        let ended = start + Duration::from_millis(1500);
        let share = Share::of_client(start);
        share.count_turn(start, ended);
        assert!(share.must_wait(ended + Duration::from_secs(4)));
        assert!(!share.must_wait(ended + Duration::from_secs(5)));
    }

    #[test]
    fn one_slow_turn_in_a_minute_is_forgiven() {
        let start = Driver::simulation(0, 0).now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let share = Share::of_user(start);
        // A turn of 2 s takes the debt to its ceiling. The first time, a backoff of 1 s replaces that debt.
        share.count_turn(at(0), at(2));
        assert!(share.forgive(at(2)) && share.must_wait(at(2)) && !share.must_wait(at(3)));
        // The second time, the debt stays, and has drained at 10 s.
        share.count_turn(at(3), at(5));
        assert!(!share.forgive(at(5)) && share.must_wait(at(9)) && !share.must_wait(at(10)));
        // A minute after the first slow turn, the share is like a new one.
        assert!(share.has_debt(at(61)) && !share.has_debt(at(62)));
        assert!(share.forgive(at(62)));
    }
}
