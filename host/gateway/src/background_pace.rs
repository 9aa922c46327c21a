//! Paces the background work of a module, so that commands get the time that they need.
//!
//! A module upgrades the rows of a table, or fills an index, in many small *steps*. Each step is a timer of the module,
//! which the leader proposes as an operation. The leader decides here when the next step may begin.
//!
//! Only one step runs at a time, and a pause follows each step. The pause lasts while commands keep coming, up to a
//! multiple of the time that the step took. [Taking turns](crate::turns) alone would not do: a client that waits for
//! each response would get only one command per step.

use std::time::Duration;

use quorate_runtime::drive::Instant;

/// The longest pause, as a multiple of the time that the step took. Followers apply a step later than the leader, so a
/// step delays commands for longer than its own duration.
const PAUSE_FACTOR: u32 = 3;
/// A shorter pause would gain nothing, because the SDKs for modules set the timer of the next step a millisecond ahead.
const PAUSE_MIN: Duration = Duration::from_millis(1);
/// Limits the pause after a step that was slow for another reason, such as a slow disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);
/// The time in which a nearby client gets a response, and sends its next command.
const CLIENT_TURNAROUND: Duration = Duration::from_millis(2);

#[derive(Debug, Default)]
pub(super) struct BackgroundPace {
    /// The time at which the running step was queued.
    running_since: Option<Instant>,
    pause: Option<Pause>,
}

#[derive(Debug, Clone, Copy)]
struct Pause {
    end: Instant,
    /// Commands cannot move `end` beyond this time.
    latest_end: Instant,
}

impl BackgroundPace {
    /// Returns true if a step may begin now. The step then counts as running.
    pub(super) fn try_begin(&mut self, now: Instant) -> bool {
        self.end_pause_if_over(now);
        if self.running_since.is_some() || self.pause.is_some() {
            return false;
        }
        self.running_since = Some(now);
        true
    }

    /// Begins the pause after a step.
    pub(super) fn step_ended(&mut self, now: Instant) {
        let began = self.running_since.take().unwrap_or(now);
        let longest = (PAUSE_FACTOR * (now - began)).clamp(PAUSE_MIN, PAUSE_MAX);
        self.pause = Some(Pause { end: now + PAUSE_MIN, latest_end: now + longest });
    }

    /// Extends the pause, because a command is pending or has just been answered.
    pub(super) fn yield_to_commands(&mut self, now: Instant) {
        if let Some(pause) = &mut self.pause {
            pause.end = pause.latest_end.min(now + CLIENT_TURNAROUND);
        }
    }

    pub(super) fn paused_until(&self) -> Option<Instant> {
        self.pause.map(|pause| pause.end)
    }

    pub(super) fn end_pause_if_over(&mut self, now: Instant) {
        self.pause.take_if(|pause| now >= pause.end);
    }
}

#[cfg(test)]
mod tests {
    use quorate_runtime::drive::Driver;

    use super::*;

    /// Returns the pause after a step of 20 ms, if commands keep coming for `busy_ms`.
    fn pause_ms(busy_ms: u64) -> Option<u64> {
        let start = Driver::simulation(1, 0).now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut pace = BackgroundPace::default();
        assert!(pace.try_begin(at(0)));
        assert!(!pace.try_begin(at(5)), "one step runs at a time");
        pace.step_ended(at(20));
        (0..1000).find(|&paused_ms| {
            if paused_ms < busy_ms {
                pace.yield_to_commands(at(20 + paused_ms));
            }
            pace.try_begin(at(20 + paused_ms))
        })
    }

    #[test]
    fn steps_pause_while_commands_keep_coming_but_do_not_starve() {
        assert_eq!(pause_ms(0), Some(1));
        assert_eq!(pause_ms(4), Some(5));
        assert_eq!(pause_ms(1000), Some(60));
    }
}
