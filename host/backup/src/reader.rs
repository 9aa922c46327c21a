//! Finds the timeline and the entry that a command asks for.

use std::cell::RefCell;

use crate::archive::Archive;
use crate::contents::{Contents, Loss};
use crate::error::{Error, Result};
use crate::names::TimelineId;
use crate::object::Keys;
use crate::record::{self, ACCEPTED};
use crate::store::Store;
use crate::time::Moment;

/// A state to restore.
#[derive(Debug, Clone)]
pub enum Point {
    Newest,
    Time(Moment),
    Entry(u64),
}

/// An archive, as it was when it was listed.
#[derive(Debug)]
pub struct Reader<'a> {
    store: &'a dyn Store,
    keys: Keys,
    selector: String,
    contents: Contents,
}

impl<'a> Reader<'a> {
    /// Lists an archive. The reader sees the timelines that match `selector`, which may be empty.
    ///
    /// # Errors
    /// If the store fails, or if the archive has timelines and none matches.
    pub async fn open(store: &'a dyn Store, keys: Keys, selector: &str) -> Result<Self> {
        let contents = Contents::read(store).await?;
        let reader = Self { store, keys, selector: selector.to_owned(), contents };
        let all = reader.contents.timelines();
        if reader.timelines().is_empty() && !all.is_empty() {
            let text = format!("the archive has no cluster {selector}, only {}", names(&all));
            return Err(Error::Ambiguous(text));
        }
        Ok(reader)
    }

    pub(crate) async fn reopen(&self) -> Result<Self> {
        Self::open(self.store, self.keys.clone(), &self.selector).await
    }

    /// Returns the timelines, in the order in which they ended.
    pub fn timelines(&self) -> Vec<TimelineId> {
        let mut timelines = self.contents.timelines();
        timelines.retain(|timeline| timeline.matches(&self.selector));
        timelines
    }

    pub fn archive(&self, timeline: TimelineId) -> Archive<'_> {
        Archive {
            store: self.store,
            keys: &self.keys,
            timeline,
            catalog: self.contents.catalog(timeline),
            contents: &self.contents,
            passed_over: RefCell::default(),
        }
    }

    /// Returns the timeline that a backup followed last.
    ///
    /// # Errors
    /// If there is none, or if two clusters were copied at the same time.
    pub fn current(&self) -> Result<Archive<'_>> {
        let all = self.timelines();
        let begun: Vec<_> = all.iter().copied().filter(|it| self.contents.has_begun(*it)).collect();
        let empty = || Error::Incomplete("the archive has no backup".to_owned());
        let current = *begun.last().or_else(|| all.last()).ok_or_else(empty)?;
        let (since_us, _) = self.contents.period(current);
        let mut others = begun.iter().filter(|other| other.cluster != current.cluster);
        if others.any(|other| self.contents.period(*other).1 > since_us) {
            let mut text = format!("the archive has several clusters at once: {}", names(&begun));
            if let Some(damage) = &self.contents.record_damage {
                text += &format!("; their order is unknown ({damage})");
            }
            return Err(Error::Ambiguous(text));
        }
        Ok(self.archive(current))
    }

    /// Returns the timeline that has taken the place of `timeline`, whatever the selector is.
    pub fn successor(&self, timeline: TimelineId) -> Option<TimelineId> {
        let (_, until_us) = self.contents.period(timeline);
        self.contents.timelines().into_iter().rfind(|it| self.contents.period(*it).0 > until_us)
    }

    /// Returns the timeline and the entry of a state.
    ///
    /// # Errors
    /// If no timeline has the state, or if several have an entry with this index.
    pub async fn find(&self, point: &Point) -> Result<(Archive<'_>, u64)> {
        let timelines = self.timelines().into_iter().map(|timeline| self.archive(timeline));
        match point {
            Point::Newest => {
                let current = self.current()?;
                let last = current.newest()?.last;
                Ok((current, last))
            }
            Point::Time(moment) => self.find_time(moment).await,
            Point::Entry(index) => {
                let found = timelines.filter(|archive| archive.snapshots_for(*index).is_ok());
                match &*found.map(|archive| archive.timeline).collect::<Vec<_>>() {
                    [] => Ok((self.current()?, *index)),
                    [timeline] => Ok((self.archive(*timeline), *index)),
                    several => Err(Error::Ambiguous(format!(
                        "several timelines have an entry {index}: {}",
                        names(several)
                    ))),
                }
            }
        }
    }

    /// Finds the timeline and the entry of a time. After a rollback, several timelines can contain the time.
    /// A timeline with an entry of exactly this time wins. Otherwise the oldest wins, because the cluster was in it then.
    async fn find_time(&self, moment: &Moment) -> Result<(Archive<'_>, u64)> {
        let (current, mut oldest) = (self.current()?, None);
        for archive in self.timelines().into_iter().map(|timeline| self.archive(timeline)) {
            let (since_us, until_us) = self.contents.period(archive.timeline);
            if archive.span_at(moment).is_some() || (since_us..until_us).contains(moment.start()) {
                match archive.locate(moment).await {
                    Ok((index, time_us)) if moment.contains(&time_us) => {
                        return Ok((archive, index));
                    }
                    found => oldest = oldest.or(Some((archive, found))),
                }
            }
        }
        let (archive, found) = match oldest {
            Some(oldest) => oldest,
            None => (self.archive(current.timeline), current.locate(moment).await),
        };
        Ok((archive, found?.0))
    }

    pub fn losses(&self) -> Vec<Loss> {
        let mut losses = self.contents.losses();
        losses.retain(|loss| loss.timeline.matches(&self.selector));
        losses
    }

    /// Fails if the archive lacks anything that it promises, or has lost the record of that.
    pub(crate) fn check_promises(mut self) -> Result<()> {
        let loss = self.losses().into_iter().find(|loss| !loss.is_accepted);
        let error = loss.map(|loss| Error::Lost(loss.to_string()));
        error.or_else(|| self.contents.record_damage.take()).map_or(Ok(()), Err)
    }

    /// Records that the present losses are known, so that they raise no alarm.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn accept_losses(&self) -> Result<()> {
        let mut losses = self.contents.losses();
        losses.retain(|loss| loss.is_accepted || loss.timeline.matches(&self.selector));
        record::save(self.store, ACCEPTED, &losses).await
    }
}

fn names(timelines: &[TimelineId]) -> String {
    timelines.iter().map(TimelineId::to_string).collect::<Vec<_>>().join(", ")
}
