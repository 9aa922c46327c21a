//! Paces the background work of a module, so that it leaves most of the apply thread to commands.
//!
//! A module upgrades the rows of a table, or fills an index, in many small *steps*. Each step is a timer of the module,
//! which the leader proposes as an operation. The leader decides here when the next step may begin.
//!
//! The work is idle, running or paused. Only one step runs at a time, and a pause follows each step. If no command was
//! applied since the previous step, the pause is minimal. Otherwise the pause is several times as long as the step
//! took.

use std::time::Duration;

use quorate_runtime::drive::Instant;

/// The pause that leaves time for commands, as a multiple of the time that the step took. Followers apply a step later
/// than the leader, so a step delays commands for longer than its own duration.
const PAUSE_FACTOR: u32 = 3;
/// A shorter pause would gain nothing, because the SDKs for modules set the timer of the next step a millisecond ahead.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Limits the pause after a step that was slow for another reason, such as a slow disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct BackgroundPace {
    /// The time at which the running step was queued.
    running_since: Option<Instant>,
    /// The end of the pause after the last step.
    pub(super) paused_until: Option<Instant>,
    /// True if commands were applied since the previous step ended.
    pub(super) has_commands: bool,
}

impl BackgroundPace {
    /// Returns true if a step may begin now. The step then counts as running.
    pub(super) fn try_begin(&mut self, now: Instant) -> bool {
        let is_running = self.running_since.is_some();
        let is_paused = self.paused_until.is_some_and(|until| now < until);
        if is_running || is_paused {
            return false;
        }
        self.running_since = Some(now);
        true
    }

    /// Begins the pause after a step.
    pub(super) fn step_ended(&mut self, now: Instant) {
        let began = self.running_since.take().unwrap_or(now);
        let pause = if self.has_commands {
            (PAUSE_FACTOR * (now - began)).clamp(PAUSE_MIN, PAUSE_MAX)
        } else {
            PAUSE_MIN
        };
        self.paused_until = Some(now + pause);
        self.has_commands = false;
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::drive::Driver;

    use super::*;

    #[test]
    fn steps_pause_only_for_commands() {
        let start = Driver::simulation(1, 0).now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut pace = BackgroundPace::default();
        assert!(pace.try_begin(at(0)));
        assert!(!pace.try_begin(at(5)), "one step runs at a time");
        // Without commands, the pause is 1 ms.
        pace.step_ended(at(20));
        assert!(pace.try_begin(at(21)));
        // With commands, a step of 20 ms is followed by a pause of 60 ms.
        pace.has_commands = true;
        pace.step_ended(at(41));
        assert!(!pace.try_begin(at(100)));
        assert!(pace.try_begin(at(101)));
    }
}
