//! Sets, cancels and fires timers.
//!
//! A timer delivers a [`TimerEvent`] to the module: either a timer that the module has set itself, or an event of a
//! session that the module has failed to handle. If the module fails at an event, a timer delivers the event again.
//!
//! Each timer has two keys in the state. One has the timer's name, which follows from its event, and holds the record.
//! The other begins with the due time and has no value, so that the leader can find the timer that is due next.
//!
//! `is_first_level` is set while the cluster follows the [rules of release 0.1.0](crate::levels::FIRST). There, the
//! name of a timer is just the module's key, its record is a [`FirstLevelTimer`], and no event is repeated.

use super::first_level::FirstLevelTimer;
use super::{ApplyEvent, EarlyExit, EntryExecutor};
use crate::keys::{self, TimerEvent};
use crate::module_input::tag;
use crate::records::Timer;
use crate::result::{OperationResult, Refusal};
use crate::state::Fault;

impl EntryExecutor<'_> {
    pub(super) fn set_timer(&mut self, event: TimerEvent<'_>, timer: Timer) -> Result<(), Fault> {
        self.cancel_timer(event)?;
        let (name, due_us) = (self.timer_name(event), timer.due_us);
        if self.is_first_level {
            self.records.put(keys::timer(&name), &FirstLevelTimer(timer));
        } else {
            self.records.put(keys::timer(&name), &timer);
        }
        self.records.put_bytes(keys::timer_by_due(due_us, &name), []);
        // The leader learns from this event when to propose the firing.
        self.events.push(ApplyEvent::TimerSet { due_us });
        Ok(())
    }

    pub(super) fn cancel_timer(&mut self, event: TimerEvent<'_>) -> Result<(), Fault> {
        let name = self.timer_name(event);
        if let Some(timer) = self.timer(&name)? {
            self.records.delete(keys::timer(&name));
            self.records.delete(keys::timer_by_due(timer.due_us, &name));
            self.forget_moved_timer(event);
        }
        Ok(())
    }

    fn timer_name(&self, event: TimerEvent<'_>) -> Vec<u8> {
        match event {
            TimerEvent::Module(key) if self.is_first_level => key.to_vec(),
            event => event.name(),
        }
    }

    fn timer(&self, name: &[u8]) -> Result<Option<Timer>, Fault> {
        let key = keys::timer(name);
        if self.is_first_level {
            return Ok(self.records.read(&key)?.map(|FirstLevelTimer(timer)| timer));
        }
        self.records.read(&key)
    }

    pub(super) fn fire_timer(
        &mut self,
        name: &[u8],
        due_us: u64,
    ) -> Result<OperationResult, EarlyExit> {
        let timer = self.timer(name)?;
        // The timer may have been cancelled, or set to another time, since the leader proposed this.
        let timer = timer.filter(|timer| timer.due_us == due_us).ok_or(Refusal::Superseded)?;
        if self.is_migrating() {
            return Err(Refusal::Migrating.into());
        }
        if self.module.budget.is_exhausted() {
            // Earlier operations have used up the entry's budget for the module. The leader proposes the timer again.
            return Err(Refusal::Overloaded.into());
        }
        let event = if self.is_first_level {
            TimerEvent::Module(name)
        } else {
            TimerEvent::from_name(name)
                .ok_or_else(|| Fault::new(format!("a timer has the unknown name {name:02x?}")))?
        };
        // If a split has moved the timer to the new cluster, the module must not get it here too. Check this first,
        // because `cancel_timer` also deletes the record of the move (`forget_moved_timer`).
        let has_moved = self.has_timer_moved(event)?;
        self.cancel_timer(event)?;
        if has_moved {
            return Ok(OperationResult::Fired);
        }
        let is_success = match event {
            TimerEvent::Module(key) => self.call_hook(None, tag::TIMER, |input| {
                input.extend_from_slice(&timer.first_due_us.to_le_bytes());
                // The key of a timer is at most 256 bytes.
                input.extend_from_slice(&(key.len() as u32).to_le_bytes());
                input.extend_from_slice(key);
                input.extend_from_slice(&timer.payload);
            })?,
            TimerEvent::SessionEnd(session) => {
                self.call_hook(Some(session), tag::SESSION_EXPIRED, |input| {
                    input.extend_from_slice(&timer.payload);
                })?
            }
            TimerEvent::Acknowledgement(session) => {
                self.call_hook(Some(session), tag::REQUEST_ACKNOWLEDGED, |input| {
                    input.extend_from_slice(&timer.payload);
                })?
            }
        };
        if !is_success {
            self.retry_event(event, timer.first_due_us, timer.payload)?;
        }
        Ok(OperationResult::Fired)
    }

    /// Sets a timer to repeat an event that the module must not miss. The pause is the time since the
    /// event was first due, from a second to a minute.
    pub(super) fn retry_event(
        &mut self,
        event: TimerEvent<'_>,
        first_due_us: u64,
        payload: Vec<u8>,
    ) -> Result<(), Fault> {
        if self.is_first_level {
            return Ok(());
        }
        let now_us = self.meta.time_us;
        let late_us = now_us.saturating_sub(first_due_us);
        let pause_us = late_us.clamp(1_000_000, Timer::RETRY_PAUSE_MAX_US);
        let due_us = now_us.saturating_add(pause_us);
        self.set_timer(event, Timer { due_us, first_due_us, payload })
    }
}
