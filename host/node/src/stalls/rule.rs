//! Decides when a node is stalled, and when a stalled leader gives way. This file has no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::time::Duration;

use quorate_raft::Timing;
use quorate_raft::rpc::ProgressReport;

use super::parts::{Part, Waiting};

/// The interval at which the parts are looked at.
pub(super) const ROUND: Duration = Duration::from_millis(250);
/// Longer than the time after which a stuck stream of appends is replaced, which is the milder remedy.
const PATIENCE_MIN: Duration = Duration::from_secs(6);
/// A part for which no command waits gets this many times the patience. A node also remembers its waits for that long.
const LONG_PATIENCE_FACTOR: u32 = 5;
/// An [activity](super::Activity) gets this many times the patience. A compilation shows no progress until it ends, and
/// a leader writes its whole snapshot to a file before it sends the first chunk.
const ACTIVITY_FACTOR: u32 = 10;
/// A leader waits this many times the patience for voters that do not answer.
const SILENCE_FACTOR: u32 = 3;

/// Returns the time for which commands may wait without progress, before that is a stall.
pub(super) fn patience(timing: &Timing) -> Duration {
    PATIENCE_MIN.max(3 * timing.election_max)
}

/// Returns the longest wait that a healthy node has: for its disk, or for the answer of another node.
pub(super) fn short_wait(timing: &Timing) -> Duration {
    patience(timing) / 6
}

/// Work has waited for too long.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Stall {
    /// The cause. Later parts may wait for it.
    pub(super) part: Part,
    /// The time for which commands have waited, at this part or at a later one.
    commands_waited: Duration,
    /// The time after which this wait has become a stall.
    limit: Duration,
}

impl Stall {
    /// Returns false if the node still serves, because it can do without the stalled part for some time.
    pub(crate) fn holds_up_commands(&self) -> bool {
        self.commands_waited >= self.limit
    }

    /// Returns true if a voter with this `report` would do better than the stalled leader. That is so once commands
    /// have waited for the patience, plus twice as long as the voter has recently had to.
    ///
    /// A voter that has itself stalled as the leader reports that wait. So if the fault follows the leadership, each
    /// leader waits longer than the one before.
    pub(super) fn is_outdone_by(&self, report: ProgressReport, patience: Duration) -> bool {
        if self.part == Part::Replication && report.is_occupied {
            return false;
        }
        self.commands_waited >= patience + 2 * report.longest_wait
    }

    /// Returns true if the leader has waited long enough for voters that do not answer.
    pub(super) fn has_outlasted_silence(&self, patience: Duration) -> bool {
        self.commands_waited >= SILENCE_FACTOR * patience
    }

    /// Returns false if this follower only waits for its leader.
    pub(super) fn is_own_fault(&self) -> bool {
        !self.part.waits_for_leader()
    }
}

/// The text stays the same while the stall lasts, so that the log can tell a repeated warning from a new one.
impl fmt::Display for Stall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} for {} s", self.part, self.limit.as_secs())
    }
}

/// The time for which each part has not moved.
#[derive(Debug)]
pub(super) struct Waits {
    patience: Duration,
    waits: BTreeMap<Part, Wait>,
    /// The longest wait of each recent round, oldest first.
    recent: VecDeque<Duration>,
}

#[derive(Debug, Clone, Copy)]
struct Wait {
    waiting: Waiting,
    waited: Duration,
}

impl Waits {
    pub(super) fn new(patience: Duration) -> Self {
        Self { patience, waits: BTreeMap::new(), recent: VecDeque::new() }
    }

    /// Adds a round, in which work waits at these `parts`.
    pub(super) fn add_round(&mut self, parts: &[Waiting]) {
        let earlier = std::mem::take(&mut self.waits);
        for &waiting in parts {
            let waited = match earlier.get(&waiting.part) {
                Some(wait) if wait.waiting.counter == waiting.counter => wait.waited + ROUND,
                _ => Duration::ZERO,
            };
            self.waits.insert(waiting.part, Wait { waiting, waited });
        }
        // A follower that gets no entries is not slow. Its wait must not excuse the leader that fails to send them.
        let own = self.waits.values().filter(|wait| !wait.waiting.part.waits_for_leader());
        self.recent.push_back(own.map(|wait| wait.waited).max().unwrap_or_default());
        if ROUND * self.recent.len() as u32 > self.long_patience() {
            self.recent.pop_front();
        }
    }

    fn long_patience(&self) -> Duration {
        self.patience * LONG_PATIENCE_FACTOR
    }

    /// Returns the time for which commands have waited at a part that has not moved.
    pub(super) fn of_commands(&self) -> Duration {
        commands_wait(self.waits.values())
    }

    pub(super) fn longest_recent(&self) -> Duration {
        self.recent.iter().copied().max().unwrap_or_default()
    }

    /// Returns the stall that the node reports. An activity is none until it has had its time.
    pub(super) fn stall(&self) -> Option<Stall> {
        let limit = self.patience * ACTIVITY_FACTOR;
        let counts = |wait: &&Wait| !wait.waiting.part.is_activity() || wait.waited >= limit;
        let stall = self.stall_among(self.waits.values().filter(counts))?;
        Some(if stall.part.is_activity() { Stall { limit, ..stall } } else { stall })
    }

    /// Works like [`Self::stall`], but gives an activity no extra time.
    pub(super) fn holdup(&self) -> Option<Stall> {
        self.stall_among(self.waits.values())
    }

    fn stall_among<'a>(&self, mut waits: impl Iterator<Item = &'a Wait> + Clone) -> Option<Stall> {
        let commands_waited = commands_wait(waits.clone());
        let limit =
            if commands_waited >= self.patience { self.patience } else { self.long_patience() };
        // The waits of one stall begin in the same round, or in neighbouring ones.
        let is_cause = |wait: &&Wait| wait.waited + 2 * ROUND >= limit;
        let longest = waits.clone().map(|wait| wait.waited).max()?;
        if longest < limit {
            return None;
        }
        let cause = waits.find(is_cause)?;
        Some(Stall { part: cause.waiting.part, commands_waited, limit })
    }
}

fn commands_wait<'a>(waits: impl Iterator<Item = &'a Wait>) -> Duration {
    let holding_up = waits.filter(|wait| wait.waiting.holds_up_commands);
    holding_up.map(|wait| wait.waited).max().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    const PATIENCE: Duration = PATIENCE_MIN;

    fn stuck(part: Part, holds_up_commands: bool) -> Waiting {
        Waiting { part, counter: 7, holds_up_commands }
    }

    /// Adds the rounds of this many seconds.
    fn pass(waits: &mut Waits, seconds: u32, parts: &[Waiting]) {
        (0..4 * seconds).for_each(|_| waits.add_round(parts));
    }

    #[test]
    fn part_that_moves_is_never_stalled() {
        let mut waits = Waits::new(PATIENCE);
        for counter in 0..20 {
            pass(&mut waits, 5, &[Waiting { counter, ..stuck(Part::Apply, true) }]);
            assert!(waits.stall().is_none());
        }
    }

    #[test]
    fn part_gets_more_time_if_no_command_waits() {
        let mut waits = Waits::new(PATIENCE);
        pass(&mut waits, 29, &[stuck(Part::Log, false)]);
        assert!(waits.stall().is_none());
        pass(&mut waits, 2, &[stuck(Part::Log, false)]);
        assert_eq!(waits.stall().unwrap().to_string(), "no write to raft.redb has ended for 30 s");
        assert!(!waits.stall().unwrap().holds_up_commands());
    }

    #[test]
    fn activity_is_a_holdup_long_before_it_is_a_stall() {
        for part in [Part::Compilation, Part::Snapshot] {
            let mut waits = Waits::new(PATIENCE);
            pass(&mut waits, 59, &[stuck(part, true)]);
            assert!(waits.stall().is_none());
            assert!(waits.holdup().unwrap().holds_up_commands());
            pass(&mut waits, 2, &[stuck(part, true)]);
            assert_eq!(waits.stall().unwrap().to_string(), format!("{part} for 60 s"));
            assert!(waits.stall().unwrap().holds_up_commands());
        }
    }

    #[test]
    fn activity_hides_no_stall_of_another_part() {
        let mut waits = Waits::new(PATIENCE);
        pass(&mut waits, 7, &[stuck(Part::Compilation, true), stuck(Part::Gateway, true)]);
        assert_eq!(waits.stall().unwrap().part, Part::Gateway);
    }

    #[test]
    fn leader_is_judged_by_the_wait_of_its_commands() {
        let mut waits = Waits::new(PATIENCE);
        pass(&mut waits, 100, &[stuck(Part::Log, false)]);
        pass(&mut waits, 8, &[stuck(Part::Log, false), stuck(Part::Replication, true)]);
        let stall = waits.stall().unwrap();
        assert!(stall.holds_up_commands());
        let slow = ProgressReport { longest_wait: Duration::from_secs(8), is_occupied: false };
        assert!(!stall.is_outdone_by(slow, PATIENCE));
    }

    #[test]
    fn stall_names_the_part_that_the_others_wait_for() {
        let mut waits = Waits::new(PATIENCE);
        waits.add_round(&[stuck(Part::Replication, true)]);
        for _ in 0..40 {
            waits.add_round(&[stuck(Part::Log, false), stuck(Part::Replication, true)]);
            assert!(waits.stall().is_none_or(|stall| stall.part == Part::Log));
        }
        assert_eq!(waits.stall().unwrap().to_string(), "no write to raft.redb has ended for 6 s");
    }

    #[test]
    fn own_waits_are_remembered_for_a_while() {
        let mut waits = Waits::new(PATIENCE);
        pass(&mut waits, 20, &[stuck(Part::CatchUp, true)]);
        assert_eq!(waits.longest_recent(), Duration::ZERO);
        pass(&mut waits, 4, &[stuck(Part::Apply, true)]);
        pass(&mut waits, 29, &[]);
        assert_eq!(waits.longest_recent(), Duration::from_secs(4) - ROUND);
        pass(&mut waits, 2, &[]);
        assert_eq!(waits.longest_recent(), Duration::ZERO);
    }

    #[test]
    fn leader_is_outdone_only_by_a_much_quicker_voter() {
        let report = |seconds, is_occupied| ProgressReport {
            longest_wait: Duration::from_secs(seconds),
            is_occupied,
        };
        // The stalled part, the voter's report, and the seconds after which the leader is outdone.
        let cases = [
            (Part::Apply, report(0, false), Some(6)),
            (Part::Apply, report(10, false), Some(26)),
            (Part::Apply, report(0, true), Some(6)),
            (Part::Replication, report(0, true), None),
        ];
        for (part, report, expected) in cases {
            let is_outdone = |seconds: &u64| {
                let commands_waited = Duration::from_secs(*seconds);
                let stall = Stall { part, commands_waited, limit: PATIENCE };
                stall.is_outdone_by(report, PATIENCE)
            };
            assert_eq!((6..100).find(is_outdone), expected, "{part:?}, {report:?}");
        }
    }
}
