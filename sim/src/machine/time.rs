//! Virtual time of the simulator. As a test advances it, timers fire and the sessions of silent clients expire.

use std::time::Duration;

use quorate_core::entry::Operation;
use quorate_core::query;
use quorate_core::result::OperationResult;
use quorate_guest::SessionId;

use super::SimMachine;
use super::clients::{End, unexpected};
use crate::failure::Problem;

/// Maximum number of timers that fire in one call of [`SimMachine::advance`].
const FIRED_MAX: u32 = 100_000;
/// [`SimMachine::advance`] stops at this time. It is far below `u64::MAX`, because each further log entry still needs a
/// later time.
const TIME_MAX_US: u64 = u64::MAX / 2;

/// An event at a certain time.
enum Due {
    Timer {
        due_us: u64,
        name: Vec<u8>,
    },
    /// The session of a disconnected client reaches its timeout.
    Expiry {
        due_us: u64,
        session: SessionId,
    },
    /// The pause of a split, in which commands and timers wait, reaches its deadline.
    Thaw {
        due_us: u64,
    },
}

impl Due {
    fn at_us(&self) -> u64 {
        match self {
            Self::Timer { due_us, .. } | Self::Expiry { due_us, .. } | Self::Thaw { due_us } => {
                *due_us
            }
        }
    }
}

impl SimMachine {
    /// Advances replicated time.
    ///
    /// Timers fire when they are due, in order of time. Sessions of
    /// [disconnected](SimMachine::disconnect) clients end after their timeout. Each event is a log
    /// entry of its own. If the module fails at an event, see [`SimMachine::failed_hooks`].
    ///
    /// # Errors
    /// [`Problem::EndlessTimers`] if more than 100 000 timers fire.
    pub fn advance(&mut self, duration: Duration) -> Result<(), Problem> {
        self.advance_while(duration, |_| true)
    }

    /// Like [`SimMachine::advance`], but ends after the first event at which `goes_on` returns false.
    pub(crate) fn advance_while(
        &mut self,
        duration: Duration,
        goes_on: impl Fn(&Self) -> bool,
    ) -> Result<(), Problem> {
        let start_us = self.now_us;
        let duration_us = u64::try_from(duration.as_micros()).unwrap_or(u64::MAX);
        let until_us = start_us.saturating_add(duration_us).min(TIME_MAX_US);
        let mut fired = 0;
        while let Some(due) = self.next_due(until_us)? {
            // The event's own entry advances the time by a microsecond. So stop a microsecond earlier.
            self.now_us = self.now_us.max(due.at_us().saturating_sub(1));
            match due {
                Due::Timer { due_us, name } => {
                    fired += 1;
                    if fired > FIRED_MAX {
                        let advanced_us = self.now_us - start_us;
                        return Err(Problem::EndlessTimers { fired, advanced_us });
                    }
                    self.fire(due_us, name)?;
                }
                // If the module fails at this event, `failed_hooks` has the failure.
                Due::Expiry { session, .. } => drop(self.end_session(session, End::Expired)?),
                Due::Thaw { .. } => self.expire_pause()?,
            }
            if !goes_on(self) {
                return Ok(());
            }
        }
        self.now_us = self.now_us.max(until_us);
        self.check_invariants(&format!("an advance of the time by {duration:?}"))
    }

    /// Applies the entry that fires a timer.
    pub(super) fn fire(&mut self, due_us: u64, name: Vec<u8>) -> Result<(), Problem> {
        let mut done = self.apply(Operation::FireTimer { name, due_us })?;
        match done.result() {
            OperationResult::Fired => Ok(()),
            other => Err(unexpected("a timer", &other)),
        }
    }

    /// Returns the first event up to `until_us`.
    fn next_due(&self, until_us: u64) -> Result<Option<Due>, Problem> {
        // Read only the first timer, and none during the pause of a split.
        let timers_max = if self.waits_for_split()? { 0 } else { 1 };
        let timers = query::due_timers(&*self.state, until_us, timers_max)?;
        let timer = timers
            .into_iter()
            .next()
            .map(|timer| Due::Timer { due_us: timer.due_us, name: timer.name });
        let expiry = self.clients.iter().filter_map(|(session, client)| {
            let due_us = client.silent_since_us?.saturating_add(client.timeout_us);
            (due_us <= until_us).then_some(Due::Expiry { due_us, session: *session })
        });
        let thaw_us = self.thaw_time_us()?.filter(|due_us| *due_us <= until_us);
        let thaw = thaw_us.map(|due_us| Due::Thaw { due_us });
        // At equal times, sessions end before timers fire: `min_by_key` returns the first minimum.
        Ok(expiry.chain(thaw).chain(timer).min_by_key(Due::at_us))
    }
}
