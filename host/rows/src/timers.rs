//! Lists timers for operators, and says what each one is for.
//!
//! Suppose that a module declares the timers `holds`, and sets one for room 7. The node knows only the bytes with which
//! the module identifies that timer: `holds`, a zero byte, and the encoded 7. From these bytes, this file finds the
//! `Purpose` to show: the name `holds` and the key `7`. The SDK sets timers of two more forms:
//!
//! - `quorate:schedule cleanup MINUTE` is the next run of `cleanup`, a *schedule* with a cron expression.
//! - `\0repair\0users` is background work, here for the collection `users`.
//!
//! The state has each timer under its *event*, which is what the module gets when the timer fires: usually these bytes,
//! and otherwise the end of a session. If the module fails at an event, the timer is *failing*, and fires again later.

use quorate_admin_api::{TimerFilter, TimerInfo, TimerKind, TimerPage, TimerSelection, rfc3339};
use quorate_core::keys::{self, TimerEvent};
use quorate_core::records::{self, Timer};
use quorate_core::state::{Fault, Order};
use quorate_core::{levels, query};
use quorate_layout::names::SCHEDULE_PREFIX;

use crate::application::{is_library_name, key_types};
use crate::pages::{PageRequest, Span};
use crate::{Application, NO_COLLECTION, ReadError, collection_of, key_text, show_key};

/// The purpose of a timer, as its event shows it.
struct Purpose {
    kind: TimerKind,
    name: String,
    /// Tells the timers of one name apart, such as `7` for room 7.
    key: String,
}

impl Application {
    /// Returns a page of timers. Schedules are sorted by name, and other timers by due time. `reason_of` gets the
    /// module's bytes for a failing timer, and returns why its last run has failed.
    pub fn timers(
        &self,
        selection: &TimerSelection,
        reason_of: impl Fn(&[u8]) -> Option<String>,
    ) -> Result<TimerPage, ReadError> {
        self.check_timers_are_readable()?;
        let filter = selection.show;
        let span = self.timer_span(filter)?;
        let after = selection.after.as_deref();
        let request = PageRequest { after, limit: selection.limit, order: Order::Ascending };
        let page = span.page(&*self.state, &request, |state_key, _| {
            let timer = self.timer(encoded_event_in(state_key, filter), &reason_of)?;
            Ok(timer.filter(|timer| is_shown(timer, filter)))
        })?;
        Ok(TimerPage { timers: page.items, next: page.next })
    }

    /// Returns the name and the key of the timer that the module knows by the bytes `stored`, such as `holds 7`.
    pub fn show_timer(&self, stored: &[u8]) -> String {
        let Purpose { name, key, .. } = self.purpose(TimerEvent::Module(stored));
        if name == NO_COLLECTION {
            key
        } else if key.is_empty() {
            name
        } else {
            format!("{name} {key}")
        }
    }

    /// Returns the keys to scan for `filter`. The state lists each timer twice: by event, and by due time. Schedules
    /// come from the first list, and the timers of the other filters from the second.
    fn timer_span(&self, filter: TimerFilter) -> Result<Span, ReadError> {
        match filter {
            TimerFilter::Schedules => {
                let encoded_prefix = TimerEvent::Module(SCHEDULE_PREFIX.as_bytes()).name();
                Ok(Span::with_prefix(keys::timer(&encoded_prefix)))
            }
            TimerFilter::Waiting => Ok(due_before(u64::MAX)),
            // A failing timer is due again within the longest retry pause, so later timers need not be scanned.
            TimerFilter::Failing => {
                let now_us = query::meta(&*self.state)?.time_us;
                Ok(due_before(now_us.saturating_add(Timer::RETRY_PAUSE_MAX_US + 1)))
            }
        }
    }

    /// Fails if the cluster still has the feature level of release 0.1.0, which stores timers in a different format.
    pub(crate) fn check_timers_are_readable(&self) -> Result<(), ReadError> {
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
        info.every_ms = self.timer_interval_ms(&info.name, &timer.payload);
        // Only a failure moves a timer away from the time at which it was first due.
        if timer.first_due_us != timer.due_us {
            info.failing_since = Some(rfc3339(timer.first_due_us));
            if let TimerEvent::Module(stored) = event {
                info.error = reason_of(stored);
            }
        }
        Ok(Some(info))
    }

    /// Returns the interval of a repeating timer of the SDK's type `Timers`, whose payload is that interval in
    /// microseconds. Other timers can have any payload, so the module must have declared `Timers` with this name.
    fn timer_interval_ms(&self, name: &str, payload: &[u8]) -> Option<u64> {
        let is_declared =
            self.declarations().any(|declared| declared.kind == "timers" && declared.name == name);
        if !is_declared {
            return None;
        }
        let interval_us = u64::from_be_bytes(<[u8; 8]>::try_from(payload).ok()?);
        Some(interval_us.div_ceil(1000))
    }

    fn purpose(&self, event: TimerEvent<'_>) -> Purpose {
        let stored = match event {
            TimerEvent::Module(stored) => stored,
            // The module has failed to handle the end of a session, and this timer repeats the event.
            TimerEvent::SessionEnd(session) => {
                let key = session.to_string();
                return Purpose { kind: TimerKind::SessionEnd, name: String::new(), key };
            }
            TimerEvent::Acknowledgement(session) => {
                let key = session.to_string();
                return Purpose { kind: TimerKind::Acknowledgement, name: String::new(), key };
            }
        };
        if let Some(rest) = stored.strip_prefix(SCHEDULE_PREFIX.as_bytes()) {
            let rest = String::from_utf8_lossy(rest);
            let name = rest.rsplit_once(' ').map_or(&*rest, |(name, _minute)| name).to_owned();
            return Purpose { kind: TimerKind::Schedule, name, key: String::new() };
        }
        // Background work begins with a zero byte. `\0repair\0users` is shown as the name `repair` and the key `users`.
        if let Some(rest) = stored.strip_prefix(&[0])
            && collection_of(rest) != NO_COLLECTION
        {
            let name = collection_of(rest).to_owned();
            let key = key_text::show_plain(&rest[name.len() + 1..]);
            return Purpose { kind: TimerKind::Library, name, key };
        }
        self.purpose_of_named(stored)
    }

    /// Finds the purpose of a timer such as `holds\0KEY`. The name before the zero byte says which declaration of
    /// timers or jobs owns it, if any.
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
        // Only the declared types say for certain how to decode the key. Without them, show a guess.
        let encoded_key = stored.get(name.len() + 1..).unwrap_or_default();
        let parts = owner.and_then(key_types).and_then(|types| types.decode_whole(encoded_key));
        let key = match parts {
            Some(parts) => parts.join(", "),
            None => guessed_key,
        };
        Purpose { kind, name, key }
    }
}

/// Returns the encoded event in a key from [`Application::timer_span`].
fn encoded_event_in(state_key: &[u8], filter: TimerFilter) -> &[u8] {
    let event = match filter {
        // In the list by event, a key is one byte and the event.
        TimerFilter::Schedules => state_key.get(1..),
        TimerFilter::Waiting | TimerFilter::Failing => {
            keys::due_and_name_of_timer(state_key).map(|(_due, event)| event)
        }
    };
    event.unwrap_or_default()
}

fn is_shown(timer: &TimerInfo, filter: TimerFilter) -> bool {
    match filter {
        TimerFilter::Schedules => true,
        // This filter shows only the timers that the module's author has set, and not those of the SDK.
        TimerFilter::Waiting => timer.kind == TimerKind::Timer,
        TimerFilter::Failing => timer.failing_since.is_some(),
    }
}

fn due_before(time_us: u64) -> Span {
    let (start, end) = keys::timers_before(time_us);
    Span { start, end }
}
