//! Timers at the [first core level](crate::levels::FIRST), and their conversion.
//!
//! Nodes stop at different entries. So a node cannot convert its data when it starts: it applies the
//! old entries by the old rules, and all nodes convert at the entry that raises the level.

use super::EntryExecutor;
use crate::codec::{DecodeError, Record, RecordReader, RecordWriter};
use crate::keys::{self, TimerEvent};
use crate::records::{self, Timer};
use crate::state::{Fault, Visit};

/// A timer whose record has no first due time.
pub(super) struct FirstLevelTimer(pub(super) Timer);

impl Record for FirstLevelTimer {
    fn encode(&self, out: &mut RecordWriter) {
        out.u64(self.0.due_us).raw(&self.0.payload);
    }

    fn decode(input: &mut RecordReader<'_>) -> Result<Self, DecodeError> {
        let due_us = input.u64()?;
        Ok(Self(Timer { due_us, first_due_us: due_us, payload: input.rest().to_vec() }))
    }
}

impl EntryExecutor<'_> {
    /// Gives all timers the names and records of later levels.
    pub(super) fn convert_first_level_timers(&mut self) -> Result<(), Fault> {
        let mut timers = Vec::new();
        let module_key = |key: &[u8]| key.get(1..).map(<[u8]>::to_vec);
        records::scan(self.base, keys::timers_by_name(), module_key, |key, timer, _| {
            let FirstLevelTimer(timer) = timer;
            timers.push((key, timer));
            Visit::More
        })?;
        // The new name of a timer may be the old name of another one, so delete all of them first.
        for (key, _) in &timers {
            self.cancel_timer(TimerEvent::Module(key))?;
        }
        self.is_first_level = false;
        for (key, timer) in timers {
            self.set_timer(TimerEvent::Module(&key), timer)?;
        }
        Ok(())
    }
}
