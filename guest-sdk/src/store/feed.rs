//! [`Feed`]: events that consumers follow in order. This file has the author's API and the retention, and `log.rs` has
//! the stored form.
//!
//! The events are the rows of a table whose key is their position. So a deployment checks and converts them like any
//! other rows, and operators see them as a table.

pub(super) mod log;

use std::fmt::Display;
use std::time::Duration;

use quorate_layout::names::TRIM_TIMER;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use self::log::{FeedLog, Head, Position, following};
use crate::codec::Json;
use crate::context::{Context, ReadContext};
use crate::error::{Error, Result};
use crate::host::Parts;
use crate::module::{Module, Timer};
use crate::session::Timestamp;
use crate::store::cursor::Cursor;
use crate::store::division::Division;
use crate::store::migration::activation::PreviousIndexes;
use crate::store::migration::stored::Stored;
use crate::store::{AnyUpgrade, Collection, Store, Table, handle};

/// Maximum size of an event in JSON, so that every page fits into an answer.
const EVENT_BYTES_MAX: usize = 128 << 10;
const KEYS_MAX: usize = 256;
/// A page ends after the event that reaches this size. A larger page would grow the module's memory, which is slow.
const PAGE_BYTES: usize = 64 << 10;
/// The bytes that a page needs for each event, apart from the event itself.
const ENVELOPE_BYTES: usize = 48;
/// An append trims more events than it adds, so that the retention holds at any rate of appends.
const TRIMMED_PER_APPEND: usize = 2;
/// The timer ends after this many events and keys.
const TRIMMED_PER_TIMER: usize = 500;
/// Unless events are overdue, the timer fires at most this often.
const TRIM_INTERVAL: Duration = Duration::from_secs(1);

/// An append-only sequence of events, which consumers follow from a position.
///
/// Consumers read a feed through a query that has the parameter `after: Option<String>`, and returns a [`FeedPage`].
/// The query decides who may read which events.
///
/// ```
/// # use quorate_guest::prelude::*;
/// use quorate_guest::{Feed, FeedPage};
///
/// const PRICES: Feed<u64> = Feed::new("prices").keep_last(1000);
///
/// struct Market;
///
/// #[module(collections(PRICES))]
/// impl Market {
///     #[command]
///     fn quote(cx: &mut Context<Self>, cents: u64) -> Result<()> {
///         PRICES.append(cx, &cents)
///     }
///
///     #[query]
///     fn prices(cx: &ReadContext, after: Option<String>) -> Result<FeedPage<u64>> {
///         PRICES.read(cx, after.as_deref())
///     }
/// }
///
/// let mut sim = quorate_sim::Sim::native::<Market>();
/// sim.quote(100)?;
/// let first = sim.prices(None)?;
/// sim.quote(105)?;
/// assert_eq!(sim.prices(Some(first.next))?.events[0].event, 105);
/// # Ok::<(), quorate_sim::Failure>(())
/// ```
///
/// A split leaves all events in the old partition, and the new partition begins with an empty feed. Each consumer then
/// gets [`Error::FEED_OTHER_HISTORY`], with the position at which it can continue in the old partition.
pub struct Feed<E: 'static> {
    events: Table<(u64, Timestamp), E>,
    retention: Retention,
}

/// A part of a [`Feed`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline, description = "A part of a feed.", extend("x-feed" = true))]
pub struct FeedPage<E> {
    /// The events of this page, in order.
    pub events: Vec<FeedEvent<E>>,
    /// The position after which the next page begins. It equals the argument `after` if no newer event exists.
    pub next: String,
}

/// An event of a feed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(inline)]
pub struct FeedEvent<E> {
    /// Pass this as `after` to continue behind this event.
    pub position: String,
    /// The event, as the module has appended it.
    pub event: E,
}

impl<E> FeedPage<E> {
    /// Converts the events, for example to hide a field from users, and keeps their positions.
    pub fn map<F>(self, mut convert: impl FnMut(E) -> F) -> FeedPage<F> {
        let events = self.events.into_iter();
        let events = events
            .map(|FeedEvent { position, event }| FeedEvent { position, event: convert(event) });
        FeedPage { events: events.collect(), next: self.next }
    }
}

impl<E> Feed<E> {
    /// Creates a handle for the feed with this name. It keeps all events, unless you limit their number or their age.
    ///
    /// # Panics
    /// If the name is empty, is longer than 64 bytes, or contains a zero byte. In a `const`, this
    /// is a compile-time error.
    #[track_caller]
    pub const fn new(name: &'static str) -> Self {
        let retention = Retention { count_max: u64::MAX, age_max: None };
        Self { events: Table::new(name, &[]).stays(), retention }
    }

    /// Trims the oldest events while the feed has more than `count`.
    ///
    /// # Panics
    /// If `count` is 0.
    #[must_use]
    pub const fn keep_last(mut self, count: u64) -> Self {
        assert!(count > 0, "a feed keeps at least one event");
        self.retention.count_max = count;
        self
    }

    /// Trims each event once it is older than `age`, within about a second.
    #[must_use]
    pub const fn keep_for(mut self, age: Duration) -> Self {
        self.retention.age_max = Some(age);
        self
    }

    /// As [`Table::upgrades`]. The events keep their positions.
    #[must_use]
    pub const fn upgrades(self, upgrades: &'static [&'static AnyUpgrade]) -> Self {
        Self { events: self.events.upgrades(upgrades), retention: self.retention }
    }

    /// As [`Table::version`].
    #[must_use]
    pub const fn version(self, version: u32) -> Self {
        Self { events: self.events.version(version), retention: self.retention }
    }

    fn log<'a>(&self, cx: &'a ReadContext<'a>) -> FeedLog<'a> {
        // Called only for its check: it panics if the module must list its collections, and lacks this feed.
        cx.store_for(&self.events.entries.declaration);
        FeedLog { name: self.events.entries.name(), cx }
    }

    /// Sets the timer for the oldest event, if the retention will trim it.
    fn set_timer<M: Module>(&self, cx: &mut Context<'_, M>) -> Result<()> {
        let log = self.log(cx);
        let Some(Expiry { due, .. }) = self.retention.next_expiry(log, log.head()?)? else {
            return Ok(());
        };
        let now = cx.time();
        let due = if due <= now { now } else { due.max(now.after(TRIM_INTERVAL)) };
        cx.set_timer([TRIM_TIMER, self.events.entries.name().0.as_bytes()].concat(), due, b"");
        Ok(())
    }
}

impl<E: Serialize + DeserializeOwned> Feed<E> {
    /// Appends an event, if this operation succeeds.
    ///
    /// # Errors
    /// [`Error::VALUE_TOO_LARGE`] if the event has more than 128 KiB in JSON; [`Error::NOT_ENCODABLE`].
    pub fn append<M: Module>(&self, cx: &mut Context<'_, M>, event: &E) -> Result<()> {
        self.add(cx, &[], event)
    }

    /// As [`Feed::append`], and [`Feed::read_for`] also returns the event for each of these keys.
    ///
    /// Each key keeps one small record after its events are trimmed. So use keys that recur, such as customers.
    ///
    /// # Errors
    /// As [`Feed::append`]; [`Error::VALUE_TOO_LARGE`] for more than 256 keys; [`Error::KEY_TOO_LONG`].
    pub fn append_for<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        keys: impl IntoIterator<Item = impl Display>,
        event: &E,
    ) -> Result<()> {
        let keys: Vec<String> = keys.into_iter().map(|key| key.to_string()).collect();
        self.add(cx, &keys, event)
    }

    fn add<M: Module>(&self, cx: &mut Context<'_, M>, keys: &[String], event: &E) -> Result<()> {
        let rows = &self.events.entries;
        cx.assert_may_fill(&rows.declaration);
        let event = rows.versions.encode::<E, Json>(rows.name(), event)?.bytes;
        check_size("bytes", event.len(), EVENT_BYTES_MAX)?;
        check_size("keys", keys.len(), KEYS_MAX)?;
        // The log writes through the host, so tell the context about the write.
        cx.store_mut_for(&rows.declaration);

        let log = self.log(cx);
        let mut head = log.head()?;
        let was_empty = head.count() == 0;
        head.last = Position { number: head.last.number + 1, time: cx.time().as_micros() };
        log.write_event(head.last, keys, &event)?;
        for _ in 0..TRIMMED_PER_APPEND {
            if self.retention.trim_oldest(log, &mut head)?.is_none() {
                break;
            }
        }
        log.write_head(head);
        // A feed with events has its timer already. After a migration, `activate` sets it.
        if was_empty && !cx.is_migrating() {
            self.set_timer(cx)?;
        }
        Ok(())
    }

    /// Returns the next events after the position `after`. `None` begins with the oldest event that the feed has, and
    /// `"now"` behind the newest.
    ///
    /// # Errors
    /// [`Error::FEED_TRIMMED`] if an event after that position is gone. [`Error::FEED_OTHER_HISTORY`] if the feed has
    /// never had that position. [`Error::MALFORMED_PAYLOAD`] if `after` is not a position.
    pub fn read(&self, cx: &ReadContext<'_>, after: Option<&str>) -> Result<FeedPage<E>> {
        let log = self.log(cx);
        let start = log.start(after)?;
        let bounds = following(start, log.name.prefix());
        let mut events = Cursor::new(cx.store(), bounds, Parts::KeysAndValues);
        self.page(log, start, || {
            let Some((key, event)) = events.next()? else { return Ok(None) };
            Ok(Some((log.position_in(&key)?, event)))
        })
    }

    /// As [`Feed::read`], but only with the events that were [appended for](Feed::append_for) this key. A position
    /// stays valid until an event of this key that follows it is trimmed.
    ///
    /// # Errors
    /// As [`Feed::read`]; [`Error::KEY_TOO_LONG`].
    pub fn read_for(
        &self,
        cx: &ReadContext<'_>,
        key: impl Display,
        after: Option<&str>,
    ) -> Result<FeedPage<E>> {
        let log = self.log(cx);
        let prefix = log.entries_of(key.to_string().as_bytes());
        let start = log.start_of_key(&prefix, after)?;
        let mut entries = Cursor::new(cx.store(), following(start, prefix), Parts::Keys);
        self.page(log, start, || {
            let Some((entry, _)) = entries.next()? else { return Ok(None) };
            let position = log.position_in(&entry)?;
            let event = cx.store().get(&log.event_key(position))?;
            Ok(Some((position, event.ok_or_else(|| log.trimmed())?)))
        })
    }

    /// Fills a page from `next_event`, which returns a position and the stored event there.
    ///
    /// Each event is decoded, because an earlier module may have stored it without a new field, or with a dropped one.
    fn page(
        &self,
        log: FeedLog<'_>,
        start: Position,
        mut next_event: impl FnMut() -> Result<Option<(Position, Vec<u8>)>>,
    ) -> Result<FeedPage<E>> {
        let rows = &self.events.entries;
        let partitions = log.partitions()?;
        let mut events = Vec::new();
        let mut last = start;
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some((position, stored)) = next_event()?
        {
            bytes += ENVELOPE_BYTES + stored.len();
            let event = rows.versions.decode_owned::<E, Json>(rows.name(), stored)?;
            events.push(FeedEvent { position: position.to_text(partitions), event });
            last = position;
        }
        Ok(FeedPage { events, next: last.to_text(partitions) })
    }

    /// Converts the events that another version of the module stored as type `W`. They keep their positions.
    /// [`Map::migrate`](crate::Map::migrate) has the rules.
    ///
    /// # Errors
    /// As [`Map::migrate`](crate::Map::migrate).
    pub fn migrate<M: Module, W: Serialize + DeserializeOwned>(
        &self,
        cx: &mut Context<'_, M>,
        convert: impl FnMut(W) -> E,
    ) -> Result<()> {
        self.events.migrate(cx, convert)
    }
}

fn check_size(unit: &str, size: usize, max: usize) -> Result<()> {
    if size <= max {
        return Ok(());
    }
    let text = format!("an event of {size} {unit}, at most {max} are stored");
    Err(Error::reserved(Error::VALUE_TOO_LARGE, text))
}

#[derive(Clone, Copy)]
struct Retention {
    count_max: u64,
    age_max: Option<Duration>,
}

/// The oldest event, and the time from which it may be trimmed.
struct Expiry {
    position: Position,
    due: Timestamp,
}

impl Retention {
    /// Returns `None` if the feed keeps all its events until further ones are appended.
    fn next_expiry(self, log: FeedLog<'_>, head: Head) -> Result<Option<Expiry>> {
        let is_surplus = head.count() > self.count_max;
        let age_max = if is_surplus { Some(Duration::ZERO) } else { self.age_max };
        let Some(age_max) = age_max else { return Ok(None) };
        let due = |position: Position| Timestamp::from_micros(position.time).after(age_max);
        Ok(log.oldest(head)?.map(|position| Expiry { position, due: due(position) }))
    }

    /// Trims the oldest event if it is due, and then returns the number of its keys. The caller stores the head.
    fn trim_oldest(self, log: FeedLog<'_>, head: &mut Head) -> Result<Option<usize>> {
        match self.next_expiry(log, *head)? {
            Some(Expiry { position, due }) if due <= log.cx.time() => {
                head.trimmed = position;
                log.trim_event(position).map(Some)
            }
            _ => Ok(None),
        }
    }
}

handle!(Feed<E>, |this| this.events.entries.declaration, |this| this.events.entries.versions);

impl<E: Serialize + DeserializeOwned, M: Module> Collection<M> for Feed<E> {
    fn name(&self) -> &'static str {
        self.events.entries.name().0
    }

    fn division(&self) -> Division<'_, M> {
        // Like an item that stays, the feed is copied to the old partition as it is.
        Division::Item
    }

    fn stored(&self) -> Vec<Stored> {
        Collection::<M>::stored(&self.events)
    }

    fn check_entry(&self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        Collection::<M>::check_entry(&self.events, key, value)
    }

    fn background_work(&self, store: Store<'_>) -> Result<Option<String>> {
        Collection::<M>::background_work(&self.events, store)
    }

    fn undo_upgrades(&self, cx: &mut Context<'_, M>, target: u32) -> Result<()> {
        self.events.undo_upgrades(cx, target)
    }

    fn list_entries(&self, stored: &[u8], value: &[u8], response: &mut Vec<u8>) -> Result<()> {
        Collection::<M>::list_entries(&self.events, stored, value, response)
    }

    fn background_step(&self, cx: &mut Context<'_, M>, payload: &[u8]) -> Result<bool> {
        self.events.background_step(cx, payload)
    }

    fn prepare(
        &self,
        cx: &mut Context<'_, M>,
        previous: &PreviousIndexes,
        from: &[u8],
    ) -> Result<Option<Vec<u8>>> {
        self.events.prepare(cx, previous, from)
    }

    fn activate(&self, cx: &mut Context<'_, M>, previous: &PreviousIndexes) -> Result<()> {
        self.events.activate(cx, previous)?;
        // This module may have a shorter retention than the previous one.
        self.set_timer(cx)
    }

    fn timer(&self, cx: &mut Context<'_, M>, timer: &Timer<'_>) -> Result<bool> {
        if timer.key.strip_prefix(TRIM_TIMER) != Some(self.events.entries.name().0.as_bytes()) {
            return Ok(false);
        }
        let log = self.log(cx);
        let mut head = log.head()?;
        let mut work = 0;
        while work < TRIMMED_PER_TIMER
            && let Some(keys) = self.retention.trim_oldest(log, &mut head)?
        {
            work += 1 + keys;
        }
        if work > 0 {
            log.write_head(head);
        }
        self.set_timer(cx)?;
        Ok(true)
    }
}
