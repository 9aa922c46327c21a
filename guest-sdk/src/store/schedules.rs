//! Functions that run at the times of a cron expression (docs/internals/module-abi.md, "Schedules").

use crate::context::Context;
use crate::error::Result;
use crate::module::{Module, Timer};
use crate::session::Timestamp;
use crate::store::cron::Cron;
use crate::store::declaration::Declaration;
use crate::store::stored::Stored;
use crate::store::{Collection, sealed};

pub(super) const PREFIX: &str = "quorate:schedule ";
const MINUTE_MICROS: u64 = 60_000_000;

/// A function with `#[schedule]`.
#[derive(Debug)]
pub struct Schedule<M: Module> {
    /// The name of the function, in kebab-case.
    pub name: &'static str,
    /// The text of the attribute.
    pub expression: &'static str,
    /// The times of the expression.
    pub cron: Cron,
    /// Gets the planned time.
    pub run: fn(&mut Context<'_, M>, Timestamp) -> Result<()>,
}

impl<M: Module> Schedule<M> {
    /// The key contains the time. So a deployment neither doubles the next run nor replaces an overdue one.
    fn key(&self, due: Timestamp) -> String {
        format!("{PREFIX}{} {}", self.name, due.as_micros() / MINUTE_MICROS)
    }

    /// Returns the first time after the minute of `time`.
    fn next_after(&self, time: Timestamp) -> Timestamp {
        let minute = self.cron.next_minute((time.as_micros() / MINUTE_MICROS).cast_signed());
        Timestamp::from_micros(minute.cast_unsigned().saturating_mul(MINUTE_MICROS))
    }
}

impl<M: Module> sealed::Sealed for Schedule<M> {
    fn declaration(&self) -> Declaration {
        const { Declaration::new(PREFIX) }
    }
}

impl<M: Module> Collection<M> for Schedule<M> {
    fn name(&self) -> &'static str {
        ""
    }

    fn stored(&self) -> Vec<Stored> {
        Vec::new()
    }

    fn check_entry(&self, _: &[u8], _: &[u8]) -> Option<Result<()>> {
        None
    }

    fn start(&self, cx: &mut Context<'_, M>) {
        let due = self.next_after(cx.time());
        cx.set_timer(self.key(due), due, self.expression.as_bytes());
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        if timer.payload != self.expression.as_bytes()
            || timer.key != self.key(timer.due).as_bytes()
        {
            return Ok(false);
        }
        self.start(cx);
        // Another version of the module may have had other rules for the time zone.
        let just_before = Timestamp::from_micros(timer.due.as_micros().saturating_sub(1));
        if self.next_after(just_before) != timer.due {
            return Ok(true);
        }
        (self.run)(cx, timer.due).map(|()| true)
    }
}
