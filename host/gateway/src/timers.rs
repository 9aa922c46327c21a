//! Decides which of the module's timers the leader proposes.
//!
//! The state lists all timers by their due time, and they normally fire in that order. But the timers of one function
//! must not hold up all others. So a function *steps aside* if it is paused, or once its timers have used the fuel of a
//! whole operation while more were due. Its timers then have a [`Lane`] of their own, until none of them is due.

#[cfg(test)]
mod timers_test;

use std::collections::{BTreeMap, BTreeSet};

use quorate_core::function::FunctionName;
use quorate_core::keys::{self, TimerEvent};
use quorate_core::pauses::Pauses;
use quorate_core::query::{self, DueTimer};
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_runtime::drive::Instant;

use super::background_pace::BackgroundPace;
use super::monitor::FunctionId;
use super::source::Source;

/// A lane reads at most this many timers at a time, because the gateway's task waits meanwhile.
const READ_MAX: usize = 1024;
/// Pause between two reads of a long list of timers.
const SEARCH_PAUSE_US: u64 = 2_000;
/// At most this many functions step aside because of their fuel.
const ASIDE_MAX: usize = 16;
/// The fuel of at most this many functions is counted.
const COUNTED_MAX: usize = 1024;

#[derive(Debug)]
pub(super) struct Timers {
    lanes: BTreeMap<Source, Lane>,
    paused: BTreeSet<FunctionId>,
    /// The timers that are queued or proposed, with their lanes.
    firing: BTreeMap<DueTimer, Source>,
    /// The fuel of each function since the common lane was last idle.
    fuel: BTreeMap<FunctionId, u64>,
    /// The replicated time of the next look. A timer that is due but cannot fire does not count: it waits for a tick.
    look_us: u64,
    pub(super) background: BackgroundPace,
}

/// A reader of the list of timers, which passes over those of other lanes.
#[derive(Debug)]
struct Lane {
    /// The first timer that the lane has not read yet.
    next: DueTimer,
    /// The earliest due time of a timer that the lane must go back for.
    missed_us: Option<u64>,
    stop: Stop,
}

/// The reason why a lane has stopped reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stop {
    NothingDue,
    QueueFull,
    ReadLimit,
}

/// The conditions under which timers fire.
pub(super) struct Firing<'a> {
    pub(super) state: &'a dyn StateView,
    pub(super) now: Instant,
    /// Replicated time.
    pub(super) now_us: u64,
    /// Background work waits while this is false.
    pub(super) has_space: bool,
    pub(super) room_in: &'a dyn Fn(Source) -> usize,
}

fn first_at(due_us: u64) -> DueTimer {
    DueTimer { due_us, name: Vec::new() }
}

fn function_of(timer: &DueTimer) -> FunctionId {
    FunctionId::of(&FunctionName::of_timer(&timer.name))
}

fn is_background(timer: &DueTimer) -> bool {
    TimerEvent::from_name(&timer.name).is_some_and(TimerEvent::is_background)
}

impl Lane {
    fn starting_at(due_us: u64) -> Self {
        Self { next: first_at(due_us), missed_us: None, stop: Stop::NothingDue }
    }

    fn go_back_to(&mut self, due_us: u64) {
        if due_us <= self.earliest_us() {
            self.missed_us = Some(due_us);
        }
    }

    fn earliest_us(&self) -> u64 {
        self.missed_us.unwrap_or(self.next.due_us)
    }

    /// Returns the first time after `now_us` at which the lane has something new to read.
    fn next_look_us(&self, now_us: u64) -> u64 {
        if self.stop == Stop::ReadLimit {
            return now_us + SEARCH_PAUSE_US;
        }
        let times = [self.earliest_us(), self.next.due_us];
        times.into_iter().find(|due_us| *due_us > now_us).unwrap_or(u64::MAX)
    }

    /// Reads on, and returns up to `room` due timers that are wanted.
    fn read(
        &mut self,
        firing: &Firing<'_>,
        room: usize,
        is_wanted: impl Fn(&DueTimer) -> bool,
    ) -> Result<Vec<DueTimer>, Fault> {
        // A lane that went back amid the timers of other lanes might never get past them.
        if self.stop != Stop::ReadLimit
            && let Some(missed_us) = self.missed_us.take()
        {
            self.next = first_at(missed_us);
        }
        let start = keys::timer_by_due(self.next.due_us, &self.next.name);
        let (_, end) = keys::timers_before(u64::MAX);
        self.next = first_at(u64::MAX);
        self.stop = Stop::NothingDue;
        let mut found = Vec::new();
        let mut read = 0;
        firing.state.scan(&start, Some(&end), Order::Ascending, &mut |key, _| {
            let Some((due_us, name)) = keys::due_and_name_of_timer(key) else { return Visit::More };
            let timer = DueTimer { due_us, name: name.to_vec() };
            self.stop = if due_us > firing.now_us {
                Stop::NothingDue
            } else if found.len() == room {
                Stop::QueueFull
            } else if read == READ_MAX {
                Stop::ReadLimit
            } else {
                read += 1;
                found.extend(Some(timer).filter(&is_wanted));
                return Visit::More;
            };
            self.next = timer;
            Visit::Stop
        })?;
        Ok(found)
    }
}

impl Timers {
    pub(super) fn new(pauses: &Pauses) -> Self {
        let mut timers = Self {
            lanes: BTreeMap::from([(Source::Timers, Lane::starting_at(0))]),
            paused: BTreeSet::new(),
            firing: BTreeMap::new(),
            fuel: BTreeMap::new(),
            look_us: 0,
            background: BackgroundPace::default(),
        };
        timers.set_pauses(pauses);
        timers
    }

    /// The caller must [withdraw](Self::not_fired) the queued timers.
    pub(super) fn set_pauses(&mut self, pauses: &Pauses) {
        let paused = pauses.0.iter().map(|pause| FunctionId::of(&pause.function)).collect();
        // A resumed function stays aside until it has caught up.
        for resumed in self.paused.difference(&paused) {
            self.lanes.insert(Source::TimersAside(*resumed), Lane::starting_at(0));
        }
        for function in &paused {
            self.lanes.remove(&Source::TimersAside(*function));
        }
        self.paused = paused;
    }

    /// Notes that the module has set a timer.
    pub(super) fn set(&mut self, due_us: u64) {
        self.go_back_to(due_us);
        self.look_us = self.look_us.min(due_us);
    }

    fn go_back_to(&mut self, due_us: u64) {
        self.lanes.values_mut().for_each(|lane| lane.go_back_to(due_us));
    }

    /// Returns true if due timers wait for room in their queue.
    pub(super) fn has_backlog(&self) -> bool {
        self.lanes.values().any(|lane| lane.stop == Stop::QueueFull)
    }

    /// Returns the replicated time at which [`Self::start_firing`] may find another timer.
    pub(super) fn next_look_us(&self) -> u64 {
        self.look_us
    }

    /// Returns due timers with their sources. The caller must queue them, and report the end of each.
    pub(super) fn start_firing(
        &mut self,
        firing: &Firing<'_>,
    ) -> Result<Vec<(Source, DueTimer)>, Fault> {
        let mut started = Vec::new();
        // After a fault, the next look must not come at once.
        self.look_us = u64::MAX;
        for source in self.lanes.keys().copied().collect::<Vec<_>>() {
            for timer in self.read_lane(source, firing)? {
                if is_background(&timer)
                    && !(firing.has_space && self.background.try_begin(firing.now))
                {
                    self.go_back_to(timer.due_us);
                } else {
                    self.firing.insert(timer.clone(), source);
                    started.push((source, timer));
                }
            }
            self.reset_if_idle(source);
        }
        let looks = self.lanes.values().map(|lane| lane.next_look_us(firing.now_us));
        self.look_us = looks.min().unwrap_or(u64::MAX);
        Ok(started)
    }

    fn read_lane(&mut self, source: Source, firing: &Firing<'_>) -> Result<Vec<DueTimer>, Fault> {
        let Some(mut lane) = self.lanes.remove(&source) else { return Ok(Vec::new()) };
        let is_wanted = |timer: &DueTimer| {
            let function = function_of(timer);
            let own = Source::TimersAside(function);
            let is_aside = self.paused.contains(&function) || self.lanes.contains_key(&own);
            let is_in_lane = source == own || (source == Source::Timers && !is_aside);
            is_in_lane && !self.firing.contains_key(timer)
        };
        // No timer fires during a migration, or while a split holds back commands.
        let found = if lane.earliest_us() > firing.now_us || query::holds_timers(firing.state)? {
            lane.stop = Stop::NothingDue;
            Vec::new()
        } else {
            lane.read(firing, (firing.room_in)(source), is_wanted)?
        };
        self.lanes.insert(source, lane);
        Ok(found)
    }

    /// Gives the functions of a lane that has caught up a fresh start in the common lane.
    fn reset_if_idle(&mut self, source: Source) {
        let has_read_all =
            self.lanes.get(&source).is_some_and(|lane| lane.stop == Stop::NothingDue);
        if !has_read_all || self.firing.values().any(|of_timer| *of_timer == source) {
            return;
        }
        if source == Source::Timers {
            self.fuel.clear();
        } else if let Some(lane) = self.lanes.remove(&source) {
            self.go_back_to(lane.earliest_us());
        }
    }

    /// Notes that a timer has fired, and used `fuel`. Returns true if its function steps aside. The caller must then
    /// [withdraw](Self::not_fired) the queued timers of the common lane.
    pub(super) fn fired(
        &mut self,
        timer: &DueTimer,
        fuel: u64,
        fuel_max: u64,
        now: Instant,
    ) -> bool {
        let function = function_of(timer);
        let own = Source::TimersAside(function);
        self.end(timer, now);
        if self.lanes.contains_key(&own) || self.lanes.len() > ASIDE_MAX {
            return false;
        }
        let used = self.fuel.remove(&function).unwrap_or(0) + fuel;
        if used >= fuel_max {
            self.lanes.insert(own, Lane::starting_at(0));
        } else if self.fuel.len() < COUNTED_MAX {
            self.fuel.insert(function, used);
        }
        used >= fuel_max
    }

    /// Notes that a timer was refused, or withdrawn from its queue. It is found again if it still exists.
    pub(super) fn not_fired(&mut self, timer: &DueTimer, now: Instant) {
        self.end(timer, now);
        self.go_back_to(timer.due_us);
    }

    fn end(&mut self, timer: &DueTimer, now: Instant) {
        if is_background(timer) {
            self.background.step_ended(now);
        }
        self.firing.remove(timer);
    }
}
