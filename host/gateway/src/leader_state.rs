//! State that only the leader has. It is not replicated: each new leader builds it from the replicated state. This file
//! also has [`Timers`], which decides which timers of the module the leader proposes.

use std::collections::BTreeSet;

use quorate_core::keys::TimerEvent;
use quorate_core::query::{self, DueTimer, SessionSummary};
use quorate_core::state::{Fault, StateView};
use quorate_protocol::SessionId;
use quorate_runtime::drive::Instant;
use quorate_zmtp::RateLimit;

use super::background_pace::BackgroundPace;
use super::keyed_commands::KeyExpiry;
use super::replicated_clock::ReplicatedClock;
use super::sessions::Sessions;

/// Maximum number of requests per second for sessions that this leader does not know, or with a wrong secret. Further
/// clients are told to try again later.
const UNKNOWN_SESSIONS_PER_SECOND: u64 = 1000;

#[derive(Debug)]
pub(super) struct LeaderState {
    pub(super) term: u64,
    pub(super) sessions: Sessions,
    /// Gives new entries their time.
    pub(super) clock: ReplicatedClock,
    pub(super) timers: Timers,
    /// Decides when idempotency keys expire.
    pub(super) key_expiry: KeyExpiry,
    /// The cluster's feature level for `core` when it was last read, or 0 before that. It may have risen since.
    pub(super) known_level: u32,
    /// True while a ReadIndex runs, which must confirm this leader before sessions expire.
    pub(super) is_confirming_expiry: bool,
    /// Enforces [`UNKNOWN_SESSIONS_PER_SECOND`].
    pub(super) unknown_sessions: RateLimit,
}

/// The part of the replicated state from which a new leader begins.
#[derive(Debug)]
pub(super) struct LoadedState {
    sessions: Vec<(SessionId, SessionSummary)>,
    time_us: u64,
    next_timer_us: Option<u64>,
}

impl LoadedState {
    pub(super) fn load(state: &dyn StateView) -> Result<Self, Fault> {
        Ok(Self {
            sessions: query::session_summaries(state)?,
            time_us: query::meta(state)?.time_us,
            next_timer_us: query::next_timer(state)?,
        })
    }
}

impl LeaderState {
    pub(super) fn new(term: u64, loaded: LoadedState, now: Instant) -> Self {
        Self {
            term,
            sessions: Sessions::new(loaded.sessions, now),
            clock: ReplicatedClock::new(loaded.time_us, now),
            timers: Timers {
                next_due: NextDue::of(loaded.next_timer_us),
                has_backlog: false,
                firing: BTreeSet::new(),
                background: BackgroundPace::default(),
            },
            key_expiry: KeyExpiry::new(now),
            known_level: 0,
            is_confirming_expiry: false,
            unknown_sessions: RateLimit::new(UNKNOWN_SESSIONS_PER_SECOND, now),
        }
    }
}

/// Timers of the module. Times are microseconds of replicated time.
#[derive(Debug)]
pub(super) struct Timers {
    next_due: NextDue,
    /// More timers were due than could be proposed at once. The rest follow after the next entry, and do not wait for
    /// the next *tick*: the gateway's look for due timers every 100 ms.
    pub(super) has_backlog: bool,
    /// Due time and name of timers that are proposed and not applied yet.
    firing: BTreeSet<(u64, Vec<u8>)>,
    /// Spaces the timers with which the module upgrades rows or fills an index, so that commands go first.
    pub(super) background: BackgroundPace,
}

/// The leader's knowledge of the earliest timer.
#[derive(Debug, Clone, Copy)]
enum NextDue {
    NoTimers,
    /// No timer is due before this time.
    NotBefore(u64),
    /// Any timer may be due. [`Timers::start_firing`] reads the time from the state again.
    Unknown,
}

impl NextDue {
    fn of(next_timer_us: Option<u64>) -> Self {
        next_timer_us.map_or(Self::NoTimers, Self::NotBefore)
    }
}

impl Timers {
    /// Notes that the module has set a timer.
    pub(super) fn set(&mut self, due_us: u64) {
        self.next_due = match self.next_due {
            NextDue::NoTimers => NextDue::NotBefore(due_us),
            NextDue::NotBefore(next_us) => NextDue::NotBefore(next_us.min(due_us)),
            NextDue::Unknown => NextDue::Unknown,
        };
    }

    pub(super) fn are_due(&self, now_us: u64) -> bool {
        match self.next_due {
            NextDue::NoTimers => false,
            NextDue::NotBefore(due_us) => due_us <= now_us,
            NextDue::Unknown => true,
        }
    }

    /// Returns timers that are due and not yet proposed, and marks them as firing. The caller must propose them, and
    /// later call [`Self::completed`] for each. `count` is a rough limit on their number. If `has_space` is false,
    /// disk space is short, and background work waits.
    pub(super) fn start_firing(
        &mut self,
        state: &dyn StateView,
        now: Instant,
        now_us: u64,
        count: usize,
        has_space: bool,
    ) -> Result<Vec<DueTimer>, Fault> {
        if query::holds_timers(state)? {
            // No timer may fire during a migration, or while a split holds back commands. They fire afterwards.
            self.has_backlog = false;
            return Ok(Vec::new());
        }
        // A proposed timer stays in the state until it is applied. Such timers are read again, so read that many more.
        let read_max = count + self.firing.len();
        let mut due = query::due_timers(state, now_us, read_max)?;
        self.has_backlog = due.len() == read_max;
        self.next_due = NextDue::of(query::next_timer(state)?);
        due.retain(|timer| self.try_mark_as_firing(timer, now, has_space));
        Ok(due)
    }

    /// Returns false if a due timer must wait, or is proposed already.
    fn try_mark_as_firing(&mut self, timer: &DueTimer, now: Instant, has_space: bool) -> bool {
        if is_background(&timer.name) {
            // A step of background work waits for disk space, and for the pause after the previous step.
            let has_begun = has_space && self.background.try_begin(now);
            if !has_begun {
                return false;
            }
        }
        self.firing.insert((timer.due_us, timer.name.clone()))
    }

    /// Notes that a proposed timer was applied, or that its proposal has failed.
    pub(super) fn completed(&mut self, due_us: u64, name: Vec<u8>, now: Instant) {
        if is_background(&name) {
            self.background.step_ended(now);
        }
        self.firing.remove(&(due_us, name));
        self.next_due = NextDue::Unknown;
    }
}

/// Returns true for the timer of a step of the module's [background work](crate::background_pace).
fn is_background(timer_name: &[u8]) -> bool {
    TimerEvent::from_name(timer_name).is_some_and(TimerEvent::is_background)
}
