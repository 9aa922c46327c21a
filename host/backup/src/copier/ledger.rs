//! A copier's view of its archive. Every change of the archive goes through here, and updates the status.
//!
//! The ledger remembers the promises for as long as the process runs. So it notices a loss even if the record is
//! lost too.

use std::cell::{Cell, Ref, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use quorate_runtime::drive::Instant;
use tokio::sync::Mutex;

use super::{Copier, NewestEntry};
use crate::catalog::Catalog;
use crate::contents::Contents;
use crate::error::{Error, Result};
use crate::names::{ClusterId, Name, TimelineId};
use crate::object::{Frame, Object, Recipient};
use crate::record::{self, RECORD, Record};
use crate::store;
use crate::time::show_duration;
use crate::tip::Tip;

const HOUR_US: u64 = 3_600_000_000;
const DEFAULT_KEEP_US: u64 = 30 * 24 * HOUR_US;
/// A process shortens the retention only after this many reviews, which are a day. So a mistake can be undone.
const REVIEWS_BEFORE_SHORTENING: u32 = 144;

pub(super) struct Ledger<'a> {
    pub(super) copier: &'a Copier<'a>,
    contents: RefCell<Contents>,
    /// The timeline that is being copied, and whether a cluster has confirmed it yet.
    own: Cell<Option<(TimelineId, bool)>>,
    /// Objects that were written, with their lengths, or deleted since the last listing began.
    journal: RefCell<Vec<(TimelineId, Name, Option<u64>)>>,
    /// Objects that count as missing, because they were found damaged.
    damaged: RefCell<BTreeSet<String>>,
    /// The entry before which this process has let a timeline expire. `None` stands for all of it.
    expired: RefCell<BTreeMap<TimelineId, Option<u64>>>,
    /// The record was missing or damaged, and with it the settings of the archive.
    lacked_record: Cell<bool>,
    started_at: Instant,
    /// The moment of the last advance of the record's clock.
    ticked_at: Cell<Instant>,
    pub(super) listed_at: Cell<Instant>,
    /// Held while the record is read and merged.
    turn: Mutex<()>,
}

impl<'a> Ledger<'a> {
    pub(super) fn new(copier: &'a Copier<'a>) -> Self {
        let now = Cell::new(copier.driver.now());
        Self {
            copier,
            contents: RefCell::default(),
            own: Cell::default(),
            journal: RefCell::default(),
            damaged: RefCell::default(),
            expired: RefCell::default(),
            lacked_record: Cell::default(),
            started_at: now.get(),
            ticked_at: now.clone(),
            listed_at: now,
            turn: Mutex::default(),
        }
    }

    pub(super) fn contents(&self) -> Ref<'_, Contents> {
        self.contents.borrow()
    }

    pub(super) fn newest_of(&self, cluster: ClusterId) -> Option<TimelineId> {
        self.contents().timelines().into_iter().filter(|it| it.cluster == cluster).max()
    }

    /// Returns the timeline that was copied last, and the earliest time at which its data is known to have existed.
    pub(super) fn earliest_sign(&self) -> Option<(TimelineId, u64)> {
        let contents = self.contents();
        let last = contents.timelines().into_iter().rfind(|it| contents.has_begun(*it))?;
        let oldest = contents.catalog(last).snapshots.first().map(|snapshot| snapshot.time_us);
        Some((last, oldest.unwrap_or_else(|| contents.period(last).0)))
    }

    /// Lists the archive again.
    pub(super) async fn refresh(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        self.journal.take();
        let mut listed = Contents::read(self.copier.store).await?;
        for (timeline, name, bytes) in self.journal.take() {
            let catalog = listed.catalogs.entry(timeline).or_default();
            match bytes {
                Some(bytes) => catalog.add(name, bytes),
                None => catalog.remove(name),
            }
        }
        for (timeline, name) in self.damaged.borrow().iter().filter_map(|path| Name::parse(path)) {
            listed.catalogs.entry(timeline).and_modify(|catalog| catalog.remove(name));
        }
        listed.catalogs.values_mut().for_each(Catalog::find_broken);
        if let Some(error) = listed.record_damage.take() {
            self.copier.note_failure(&error);
            self.lacked_record.set(true);
        }
        self.tick();
        self.merge_into(&mut listed.record);
        self.contents.replace(listed);
        self.listed_at.set(self.copier.driver.now());
        self.publish();
        Ok(())
    }

    /// Writes the record.
    pub(super) async fn save(&self) -> Result<()> {
        let _turn = self.turn.lock().await;
        let mut record = match record::load(self.copier.store, RECORD).await {
            Err(Error::Damaged { .. }) => Record::default(),
            loaded => loaded?,
        };
        self.tick();
        self.merge_into(&mut record);
        record::save(self.copier.store, RECORD, &record).await?;
        let own = self.own.get().and_then(|(own, _)| record.timelines.get(&own));
        let complete_us = own.map_or(0, |promise| promise.complete_us);
        self.copier.status.send_modify(|status| status.recorded_complete_us = complete_us);
        Ok(())
    }

    /// Adds to a stored record what this process knows, and what it has decided.
    fn merge_into(&self, record: &mut Record) {
        let (policy, wall_us) = (&self.copier.policy, self.copier.driver.wall_us());
        record.merge(&self.contents().record);
        // Takes back the times of a clock that was ahead.
        record.clock_us = record.clock_us.min(wall_us);
        for promise in record.timelines.values_mut().filter(|it| it.complete_us > wall_us + HOUR_US)
        {
            promise.complete_us = 0;
        }
        for (timeline, first) in &*self.expired.borrow() {
            match record.timelines.get_mut(timeline) {
                Some(promise) if first.is_some() => promise.first = promise.first.max(*first),
                _ => drop(record.timelines.remove(timeline)),
            }
        }
        if let Some((own, _)) = self.own.get() {
            let promise = record.timelines.entry(own).or_default();
            let delay = policy.review_interval * REVIEWS_BEFORE_SHORTENING;
            let wanted = policy.keep.map(microseconds);
            promise.keep_us = if self.copier.since(self.started_at) < delay {
                wanted.max(promise.keep_us)
            } else {
                wanted.or(promise.keep_us)
            };
            if !policy.recipients.is_empty() {
                promise.recipients = policy.recipients.iter().map(Recipient::to_string).collect();
            }
        }
    }

    /// Advances the record's clock. A jump of one clock must not delete the archive, so only the time of an
    /// entry, or time that this process has seen pass, counts.
    fn tick(&self) {
        let driver = self.copier.driver;
        let passed = self.copier.since(self.ticked_at.replace(driver.now()));
        let entry_us = self.copier.status.borrow().newest.map_or(0, |newest| newest.time_us);
        let clock_us = &mut self.contents.borrow_mut().record.clock_us;
        *clock_us = (*clock_us + microseconds(passed)).max(entry_us).min(driver.wall_us());
    }

    /// Begins to copy a timeline. A new one takes its settings from the one before.
    pub(super) async fn enter(&self, timeline: TimelineId) -> Result<()> {
        let before = self.earliest_sign().map(|(before, _)| before);
        let mut record = self.contents().record.clone();
        let is_recorded = !record.timelines.is_empty() || self.lacked_record.get();
        let promise = record.timelines.entry(timeline).or_default();
        if let Some(before) = before.filter(|_| !self.contents().has_begun(timeline)) {
            let before = self.contents().promise(before).clone();
            promise.keep_us = promise.keep_us.or(before.keep_us);
            if promise.recipients.is_empty() {
                promise.recipients = before.recipients;
            }
        }
        match (self.copier.policy.keep, promise.keep_us.map(Duration::from_micros)) {
            (Some(new), Some(old)) if new < old => {
                let old = show_duration(old);
                tracing::warn!(
                    "once this process has run for a day, --keep shortens the retention of {old}"
                );
            }
            (None, None) if is_recorded || self.exceeds_default(timeline) => {
                tracing::warn!(
                    "the archive has no recorded retention; only --keep deletes from it"
                );
            }
            (None, None) => promise.keep_us = Some(DEFAULT_KEEP_US),
            _ => {}
        }
        self.check_recipients(&promise.recipients).await?;
        self.own.set(Some((timeline, false)));
        self.merge_into(&mut record);
        self.contents.borrow_mut().record = record;
        self.publish();
        self.save().await
    }

    /// Warns if a recorded key is replaced. Refuses to continue an encrypted archive without any key.
    async fn check_recipients(&self, recorded: &[String]) -> Result<()> {
        let given: Vec<_> =
            self.copier.policy.recipients.iter().map(Recipient::to_string).collect();
        for key in recorded.iter().filter(|key| !given.is_empty() && !given.contains(key)) {
            tracing::warn!("--encrypt-to lacks {key}, whose private key cannot read new objects");
        }
        let is_unknown = self.lacked_record.get() && recorded.is_empty() && given.is_empty();
        let Some((last, _)) = self.earliest_sign().filter(|_| is_unknown) else { return Ok(()) };
        let snapshot = self.contents().catalog(last).snapshots.last().copied();
        let segment = self.contents().catalog(last).segments.keys().next_back().copied();
        let names = segment.map(Name::Segment).into_iter();
        for name in names.chain(snapshot.map(|it| Name::Part(it.upload, 0))) {
            let object = self.read(last, name).await?.unwrap_or_default();
            if object.frames.iter().any(Frame::is_encrypted) {
                let text = "the archive is encrypted, and has lost the record of its key: pass --encrypt-to";
                return Err(Error::Locked(text.to_owned()));
            }
        }
        Ok(())
    }

    /// Returns true if the timeline has snapshots that the default retention would have deleted.
    fn exceeds_default(&self, timeline: TimelineId) -> bool {
        let contents = self.contents();
        let (catalog, (_, until_us)) = (contents.catalog(timeline), contents.period(timeline));
        let base = catalog.base_for(until_us.saturating_sub(DEFAULT_KEEP_US + 24 * HOUR_US));
        base.is_some_and(|base| catalog.snapshots.iter().any(|it| it.upload < base))
    }

    pub(super) fn leave(&self) {
        self.own.set(None);
        self.publish();
    }

    pub(super) async fn add_stranger(&self, stranger: TimelineId) -> Result<()> {
        self.contents.borrow_mut().record.strangers.insert(stranger);
        self.save().await
    }

    /// Extends the promise to `tip`, which the cluster has just confirmed. `complete` is when its leader had
    /// nothing later.
    pub(super) fn confirm(&self, tip: Tip, complete: Option<Instant>) {
        let Some((own, was_confirmed)) = self.own.get() else { return };
        self.tick();
        let mut contents = self.contents.borrow_mut();
        let others = contents.timelines().into_iter().filter(|other| *other != own);
        let others: Vec<_> =
            others.filter(|it| contents.has_begun(*it)).map(|it| contents.period(it)).collect();
        let oldest = contents.catalog(own).snapshots.first().map(|snapshot| snapshot.upload.index);
        let clock_us = contents.record.clock_us;
        let promise = contents.record.timelines.entry(own).or_default();
        promise.tip = promise.tip.filter(|known| known.last > tip.last).or(Some(tip));
        if let Some(complete) = complete {
            let passed = microseconds(self.copier.since(complete));
            promise.complete_us = self.copier.driver.wall_us().saturating_sub(passed);
        }
        promise.first = promise.first.or(oldest);
        if promise.first.is_some() {
            let returns = others.iter().any(|(since_us, _)| *since_us > promise.until_us);
            if promise.since_us == 0 || (returns && !was_confirmed) {
                promise.since_us = others.iter().map(|it| it.1 + 1).fold(clock_us, u64::max);
            }
            promise.until_us = promise.until_us.max(promise.since_us).max(clock_us);
            self.own.set(Some((own, true)));
        }
        drop(contents);
        self.copier.status.send_modify(|status| {
            if let Some(newest) = status.newest.as_mut().filter(|it| it.index >= tip.last) {
                newest.complete_at = complete.or(newest.complete_at);
            }
        });
    }

    /// Takes back the promise of the states before `first`, or of all states of the timeline.
    pub(super) async fn expire(&self, timeline: TimelineId, first: Option<u64>) -> Result<()> {
        self.expired.borrow_mut().insert(timeline, first);
        let mut record = Record::default();
        self.merge_into(&mut record);
        self.contents.borrow_mut().record = record;
        let saved = self.save().await;
        if first.is_none() {
            self.contents.borrow_mut().catalogs.remove(&timeline);
            self.expired.borrow_mut().remove(&timeline);
        }
        saved
    }

    /// Compresses frames, and encrypts them if the timeline has recipients.
    pub(super) async fn seal(
        &self,
        timeline: TimelineId,
        frames: Vec<Frame>,
    ) -> Result<Vec<Frame>> {
        let recipients = self.contents().promise(timeline).recipients.clone();
        let recipients =
            recipients.iter().map(|text| text.parse::<Recipient>().map_err(Error::fault));
        let recipients: Vec<Recipient> = recipients.collect::<Result<_>>()?;
        let seal = move || frames.into_iter().map(|frame| frame.seal(&recipients)).collect();
        let sealed: std::io::Result<Vec<Frame>> = self.copier.driver.blocking(seal).await;
        sealed.map_err(Error::fault)
    }

    /// Writes an object. `None` writes an empty one.
    pub(super) async fn put(
        &self,
        timeline: TimelineId,
        name: Name,
        object: Option<Object>,
    ) -> Result<()> {
        let path = name.path(timeline);
        let bytes = object.map_or_else(Bytes::new, |object| object.encode(&path));
        let length = bytes.len() as u64;
        store::put(self.copier.store, &path, bytes).await?;
        self.damaged.borrow_mut().remove(&path);
        self.journal.borrow_mut().push((timeline, name, Some(length)));
        self.contents.borrow_mut().catalogs.entry(timeline).or_default().add(name, length);
        self.publish();
        Ok(())
    }

    /// Returns `None` if the object is missing or damaged. It then counts as lost.
    pub(super) async fn read(&self, timeline: TimelineId, name: Name) -> Result<Option<Object>> {
        match Object::read(self.copier.store, timeline, name).await {
            // Another copier may have merged it.
            Err(error) if error.is_missing() => self.refresh().await?,
            Err(error @ Error::Damaged { .. }) => {
                self.copier.note_failure(&error);
                self.damaged.borrow_mut().insert(name.path(timeline));
                self.forget(timeline, name);
                self.publish();
            }
            read => return read.map(Some),
        }
        Ok(None)
    }

    /// Returns the damaged objects of a timeline, which its catalog leaves out.
    pub(super) fn damaged(&self, timeline: TimelineId) -> Vec<Name> {
        let damaged = self.damaged.borrow();
        let names = damaged.iter().filter_map(|path| Name::parse(path));
        names.filter(|(other, _)| *other == timeline).map(|(_, name)| name).collect()
    }

    pub(super) async fn delete(&self, timeline: TimelineId, name: Name) -> Result<()> {
        let path = name.path(timeline);
        let deleted = self.copier.store.delete(&path).await;
        deleted.map_err(|error| Error::store("delete", &path, error))?;
        self.damaged.borrow_mut().remove(&path);
        self.forget(timeline, name);
        Ok(())
    }

    fn forget(&self, timeline: TimelineId, name: Name) {
        self.journal.borrow_mut().push((timeline, name, None));
        self.contents.borrow_mut().catalogs.entry(timeline).and_modify(|it| it.remove(name));
    }

    /// Updates the status, and logs new losses.
    pub(super) fn publish(&self) {
        let (contents, now) = (self.contents(), self.copier.driver.now());
        let own = self.own.get().map(|(own, _)| own);
        let mut losses = contents.losses();
        losses.retain(|loss| !loss.is_accepted);
        let oldest = contents.catalogs.values().filter_map(|catalog| catalog.snapshots.first());
        self.copier.status.send_modify(|status| {
            for loss in &losses {
                if status
                    .losses
                    .iter()
                    .all(|it| (it.timeline, it.first) != (loss.timeline, loss.first))
                {
                    tracing::error!("the archive has a gap: {loss}");
                }
            }
            status.losses = losses;
            status.oldest_us = oldest.map(|snapshot| snapshot.time_us).min();
            status.keep =
                own.and_then(|own| contents.promise(own).keep_us).map(Duration::from_micros);
            status.newest = own.and_then(|timeline| {
                let span = contents.catalog(timeline).spans().pop()?;
                let (index, from_us, time_us) = (span.last, span.from_us, span.to_us);
                let known = status.newest.filter(|known| known.time_us >= time_us);
                let seen_at = known.map_or(now, |known| known.seen_at);
                let earlier = status.newest.filter(|earlier| earlier.index <= index);
                let complete_at = earlier.and_then(|earlier| earlier.complete_at);
                Some(NewestEntry { timeline, index, from_us, time_us, seen_at, complete_at })
            });
        });
    }
}

pub(super) fn microseconds(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}
