//! Lists timers, and says what each one is for.
//!
//! The state has each timer twice: under its due time, and under its *event*, which is the module's key for it or a
//! session that has ended. The module's library, its SDK, also sets timers: for schedules, for the leases of jobs, and
//! for its own background work. The form of the key shows the purpose.
//!
//! If the module fails at a timer, `core` sets it again for a later time. Such a timer is *failing*.

use quorate_core::keys::{self, TimerEvent};
use quorate_core::records::{self, Timer};
use quorate_core::state::{Fault, Order};
use quorate_core::{levels, query};

use super::application::{is_library_name, key_types};
use super::pages::{PageRequest, Span};
use super::{Application, NO_COLLECTION, ReadError, collection_of, key_text, show_key};
use crate::{TimerFilter, TimerInfo, TimerKind, TimerPage, TimerSelection, rfc3339};

/// The key of a schedule's timer begins with this. Its name, a space and the due minute follow.
const SCHEDULE_PREFIX: &str = "quorate:schedule ";

/// The purpose of a timer, as its event shows it.
struct Purpose {
    kind: TimerKind,
    name: String,
    key: String,
}

impl Application {
    /// Returns schedules by their names, and other timers with the earliest first. `reason_of` gets the module's key of
    /// a failing timer, and returns why its last run has failed.
    pub fn timers(
        &self,
        selection: &TimerSelection,
        reason_of: impl Fn(&[u8]) -> Option<String>,
    ) -> Result<TimerPage, ReadError> {
        self.check_timers_are_readable()?;
        let filter = selection.show;
        let span = match filter {
            TimerFilter::Schedules => {
                let event = TimerEvent::Module(SCHEDULE_PREFIX.as_bytes());
                Span::with_prefix(keys::timer(&event.name()))
            }
            TimerFilter::Waiting => due_before(u64::MAX),
            // A failing timer is due again within the longest retry pause, so later timers need not be scanned.
            TimerFilter::Failing => {
                let now_us = query::meta(&*self.state)?.time_us;
                due_before(now_us.saturating_add(Timer::RETRY_PAUSE_MAX_US + 1))
            }
        };
        let after = selection.after.as_deref();
        let request = PageRequest { after, limit: selection.limit, order: Order::Ascending };
        let page = span.page(&*self.state, &request, |state_key, _| {
            // For schedules, the scanned key is one byte and the event. For the other filters, it also has the due time
            // before the event.
            let encoded_event = match filter {
                TimerFilter::Schedules => state_key.get(1..),
                _ => keys::due_and_name_of_timer(state_key).map(|(_due, event)| event),
            };
            let timer = self.timer(encoded_event.unwrap_or_default(), &reason_of)?;
            Ok(timer.filter(|timer| match filter {
                TimerFilter::Schedules => true,
                TimerFilter::Waiting => timer.kind == TimerKind::Timer,
                TimerFilter::Failing => timer.failing_since.is_some(),
            }))
        })?;
        Ok(TimerPage { timers: page.items, next: page.next })
    }

    /// Fails at the first core level, the replicated behaviour of release 0.1.0, which stores timers in another format.
    pub(super) fn check_timers_are_readable(&self) -> Result<(), ReadError> {
        if query::levels(&*self.state)?.core == levels::FIRST {
            return Err(ReadError::FirstLevel);
        }
        Ok(())
    }

    fn timer(
        &self,
        encoded_event: &[u8],
        reason_of: &impl Fn(&[u8]) -> Option<String>,
    ) -> Result<Option<TimerInfo>, Fault> {
        let Some(event) = TimerEvent::from_name(encoded_event) else { return Ok(None) };
        let Some(timer) = records::read::<Timer>(&*self.state, &keys::timer(encoded_event))? else {
            return Ok(None);
        };
        let Purpose { kind, name, key } = self.purpose(event);
        let mut info = TimerInfo {
            kind,
            name,
            key,
            due: rfc3339(timer.due_us),
            every_ms: None,
            expression: None,
            failing_since: None,
            error: None,
        };
        if kind == TimerKind::Schedule {
            // The payload of a schedule's timer is its cron expression.
            info.expression = Some(String::from_utf8_lossy(&timer.payload).into_owned());
        }
        // The payload of a declared timer is empty, or its interval in microseconds. Other timers can have any payload.
        let is_declared = self
            .declarations()
            .any(|declared| declared.kind == "timers" && declared.name == info.name);
        if is_declared && let Ok(interval) = <[u8; 8]>::try_from(&timer.payload[..]) {
            info.every_ms = Some(u64::from_be_bytes(interval).div_ceil(1000));
        }
        // Only a failure moves a timer away from the time at which it was first due.
        if timer.first_due_us != timer.due_us {
            info.failing_since = Some(rfc3339(timer.first_due_us));
            if let TimerEvent::Module(key) = event {
                info.error = reason_of(key);
            }
        }
        Ok(Some(info))
    }

    fn purpose(&self, event: TimerEvent<'_>) -> Purpose {
        let key = match event {
            TimerEvent::Module(key) => key,
            TimerEvent::SessionEnd(session) => {
                let key = session.to_string();
                return Purpose { kind: TimerKind::SessionEnd, name: String::new(), key };
            }
        };
        if let Some(rest) = key.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
            let rest = String::from_utf8_lossy(rest);
            let name = rest.rsplit_once(' ').map_or(&*rest, |(name, _minute)| name).to_owned();
            return Purpose { kind: TimerKind::Schedule, name, key: String::new() };
        }
        // The key of a timer for the library's background work is a zero byte, the name of the work, a zero byte, and
        // its subject.
        if let Some(rest) = key.strip_prefix(&[0])
            && collection_of(rest) != NO_COLLECTION
        {
            let name = collection_of(rest).to_owned();
            let key = key_text::show_plain(&rest[name.len() + 1..]);
            return Purpose { kind: TimerKind::Library, name, key };
        }
        self.purpose_of_named(key)
    }

    /// Finds the purpose of a timer whose key has the form of a row's key: a name, a zero byte, and an encoded key. The
    /// name says which declaration of timers or jobs owns it, if any.
    fn purpose_of_named(&self, stored: &[u8]) -> Purpose {
        let (name, guessed_key) = show_key(stored);
        let owner = self.declarations().find(|declared| {
            declared.name == name && matches!(declared.kind.as_str(), "timers" | "jobs")
        });
        let kind = match owner {
            Some(owner) if owner.kind == "jobs" => TimerKind::Job,
            None if is_library_name(&name) => TimerKind::Library,
            _ => TimerKind::Timer,
        };
        let encoded_key = stored.get(name.len() + 1..).unwrap_or_default();
        let parts = owner.and_then(key_types).and_then(|types| types.decode_whole(encoded_key));
        let key = match parts {
            Some(parts) => parts.join(", "),
            None => guessed_key,
        };
        Purpose { kind, name, key }
    }
}

fn due_before(time_us: u64) -> Span {
    let (start, end) = keys::timers_before(time_us);
    Span { start, end }
}
