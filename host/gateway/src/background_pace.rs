//! Shares the apply thread between commands and the timers with which a module works through a table.
//!
//! Steps run one at a time. On an idle cluster, the next one follows at once. Otherwise commands first get
//! several times as long as the step took.

use std::time::Duration;

use quorate_runtime::drive::Instant;

/// Commands get this multiple of a step's time. Followers apply a step later than the leader, so it holds up more
/// than its own time.
const COMMANDS_SHARE: u32 = 3;
/// Limits the pause after a step that was slow for another reason, such as a slow disk.
const PAUSE_MAX: Duration = Duration::from_secs(1);

#[derive(Debug, Default)]
pub(super) struct BackgroundPace {
    /// The time at which the running step was queued.
    running_since: Option<Instant>,
    /// The end of the pause after the last step.
    pub(super) paused_until: Option<Instant>,
    /// Commands were applied since the previous step ended.
    pub(super) has_commands: bool,
}

impl BackgroundPace {
    /// Returns true if a step may begin, and notes that it has.
    pub(super) fn try_begin(&mut self, now: Instant) -> bool {
        if self.running_since.is_some() || self.paused_until.is_some_and(|until| now < until) {
            return false;
        }
        self.running_since = Some(now);
        true
    }

    pub(super) fn step_ended(&mut self, now: Instant) {
        let took = self.running_since.take().map_or(Duration::ZERO, |since| now - since);
        let share = if std::mem::take(&mut self.has_commands) { COMMANDS_SHARE } else { 0 };
        // The libraries set the next timer a millisecond ahead.
        self.paused_until = Some(now + (share * took).clamp(Duration::from_millis(1), PAUSE_MAX));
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
        pace.step_ended(at(20));
        assert!(pace.try_begin(at(21)));
        pace.has_commands = true;
        pace.step_ended(at(41));
        assert!(!pace.try_begin(at(100)));
        assert!(pace.try_begin(at(101)));
    }
}
