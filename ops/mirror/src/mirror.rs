//! The loop of the mirror. Each *round* advances all replicas, and passes their changes on in one transaction.

use std::convert::Infallible;
use std::time::Duration;

use futures::future::join_all;
use quorate_backup::{Advance, Bookmark, Contact, Freshness, Replica, ReplicaSite};
use quorate_core::state::{StateView, Value};
use quorate_core::{keys, query, split};
use quorate_layout::place::{ExpectedPlace, PLACE_KEY, Place};
use quorate_runtime::drive::{Driver, Instant};
use tokio::sync::watch;

use crate::load::LoadPages;
use crate::standby::Standby;
use crate::tables::TableReader;
use crate::target::{Access, Position, Target};
use crate::{Error, Result};

/// The time from the start of a round to the next, unless entries wait. A row that changes often is written only once in
/// a round.
const ROUND_INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a failure doubles up to this time.
const BACKOFF_MAX: Duration = Duration::from_secs(8);
/// The pause of a mirror that waits for another.
const STANDBY_INTERVAL: Duration = Duration::from_secs(3);
/// A lasting problem is logged this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

#[derive(Debug, Clone, Default)]
pub struct Status {
    /// One item for each partition in the copy. Empty until this process has committed.
    freshness: Vec<Freshness>,
    /// The last moment whose commands another mirror is known to have written.
    complete_at: Option<Instant>,
    pub loads: u64,
    pub failures: u64,
}

impl Status {
    /// Returns the time for which the copy may lack commands, or `None` if that is unknown.
    pub fn lag(&self, driver: &Driver) -> Option<Duration> {
        let own = self.freshness.iter().map(|partition| partition.age(driver)).max();
        let of_other = self.complete_at.map(|moment| driver.now() - moment);
        own.into_iter().chain(of_other).min()
    }
}

#[derive(Debug)]
pub struct Mirror<'a> {
    /// The partitions, and then the clusters that splits may add.
    sites: Vec<ReplicaSite<'a>>,
    /// The names of the wanted collections, or none for all.
    chosen: &'a [String],
    /// True once a module has had all of `chosen`, which proves that they are no mistake.
    has_found_chosen: bool,
    status: &'a watch::Sender<Status>,
    /// One replica for each of the first `sites`.
    replicas: Vec<Replica<'a>>,
    copy: CopyState<'a>,
    backoff: Duration,
    /// True from a failure that has ended a round until the next commit.
    has_failed: bool,
    last_warning: Option<(Instant, String)>,
}

#[derive(Debug)]
enum CopyState<'a> {
    /// Only the bookmarks of the target can tell how the copy relates to the replicas.
    Unknown,
    NeedsLoad,
    /// The copy equals the replicas, as long as these have the `editions`.
    Current {
        editions: Vec<Edition>,
        readers: Vec<TableReader<'a>>,
    },
}

/// Changes whenever the rows of a partition can change without a write to their keys.
#[derive(Debug, PartialEq)]
struct Edition {
    /// The entry that has activated the module.
    activation: Option<u64>,
    past_splits: usize,
    place: Option<Place>,
    /// True for the target of a split, until it serves its half.
    is_incomplete: bool,
}

impl Edition {
    fn of(state: &dyn StateView) -> Result<Self> {
        let place = state.get(&keys::module_entry(PLACE_KEY))?;
        Ok(Self {
            activation: query::active_module(state)?.map(|module| module.index),
            past_splits: split::past(state)?.len(),
            place: place.and_then(|json| serde_json::from_slice(&json).ok()),
            is_incomplete: split::current(state)?
                .is_some_and(|split| split.role == split::Role::Target),
        })
    }
}

/// The result of advancing all replicas.
#[derive(Default)]
struct Round {
    /// The changed keys and values of each partition.
    changes: Vec<Vec<(Vec<u8>, Option<Value>)>>,
    has_more: bool,
    has_failed_partition: bool,
}

impl<'a> Mirror<'a> {
    /// `sites` has at least one item.
    pub fn new(
        sites: Vec<ReplicaSite<'a>>,
        chosen: &'a [String],
        status: &'a watch::Sender<Status>,
    ) -> Self {
        Self {
            sites,
            chosen,
            has_found_chosen: false,
            status,
            replicas: Vec::new(),
            copy: CopyState::Unknown,
            backoff: ROUND_INTERVAL,
            has_failed: false,
            last_warning: None,
        }
    }

    /// Runs until an error that cannot pass. It runs modules, so its thread needs a large stack.
    pub async fn run(mut self, target: &mut dyn Target) -> Error {
        loop {
            let Err(error) = self.follow(target).await;
            if !error.may_pass() {
                return error;
            }
            self.note_failure(&error);
            self.has_failed = true;
            // The last commit may or may not have happened. A load, though, needs no bookmarks. Its replicas stay open,
            // so that a failing database does not make the nodes send one snapshot after the other.
            if !matches!(self.copy, CopyState::NeedsLoad) {
                self.copy = CopyState::Unknown;
            }
            self.driver().sleep(self.backoff).await;
            self.backoff = BACKOFF_MAX.min(2 * self.backoff);
        }
    }

    async fn follow(&mut self, target: &mut dyn Target) -> Result<Infallible> {
        let (Contact { owner, .. }, bookmarks) = self.take_over(target).await?;
        if matches!(self.copy, CopyState::Unknown) {
            self.copy = self.resume(&bookmarks).await?;
        }
        loop {
            let began_at = self.driver().now();
            let round = self.advance().await?;
            // A different cluster may have taken the address, and a replica may have its snapshot by now.
            let found = self.replicas[0].owner();
            if !owner.is(&found.name, found.key.as_slice()) {
                let text =
                    format!("the copy is of the cluster {owner}, but the nodes are now {found}");
                return Err(Error::Refused(text));
            }
            self.pass_on(&round, target).await?;
            if !round.has_more {
                let took = self.driver().now() - began_at;
                self.driver().sleep(ROUND_INTERVAL.saturating_sub(took)).await;
            }
        }
    }

    /// Opens the target, as soon as no other mirror has it. Returns partition 1, and the bookmarks of the copy.
    async fn take_over(&mut self, target: &mut dyn Target) -> Result<(Contact, Vec<Bookmark>)> {
        let mut standby = Standby::default();
        let mut has_waited = false;
        loop {
            let first = self.sites[0].source.connect().await?;
            let bookmarks = match target.open(&first).await? {
                Access::Granted(bookmarks) => {
                    if has_waited {
                        tracing::info!("taking over, because the other mirror has gone");
                    }
                    return Ok((first, bookmarks));
                }
                Access::Occupied(bookmarks) => bookmarks,
            };
            if let Some(moment) = standby.complete_at(&self.sites, &bookmarks).await? {
                self.status.send_modify(|status| status.complete_at = Some(moment));
            }
            if !std::mem::replace(&mut has_waited, true) {
                tracing::info!("waiting, because another mirror writes to the schema");
            }
            self.driver().sleep(STANDBY_INTERVAL).await;
        }
    }

    /// Opens the replicas again, at the bookmarks of the copy if that is possible.
    async fn resume(&mut self, bookmarks: &[Bookmark]) -> Result<CopyState<'a>> {
        self.keep_replicas(0).await?;
        if !(1..=self.sites.len()).contains(&bookmarks.len()) {
            self.keep_replicas(1).await?;
            return Ok(CopyState::NeedsLoad);
        }
        // After a restore, the later partitions may no longer exist. So each one is opened only if it is needed.
        for (position, bookmark) in bookmarks.iter().enumerate() {
            self.keep_replicas(position + 1).await?;
            if !self.replicas[position].resume(*bookmark).await? {
                return Ok(CopyState::NeedsLoad);
            }
        }
        if !self.has_failed {
            tracing::info!("continuing after entry {}", bookmarks[0].index);
        }
        Ok(CopyState::Current { editions: self.editions()?, readers: self.readers()? })
    }

    /// Opens or closes replicas, until there are `count`.
    async fn keep_replicas(&mut self, count: usize) -> Result<()> {
        for replica in self.replicas.drain(count.min(self.replicas.len())..) {
            replica.close().await;
        }
        for site in &self.sites[self.replicas.len()..count] {
            self.replicas.push(Replica::open(*site).await?);
        }
        Ok(())
    }

    async fn advance(&mut self) -> Result<Round> {
        let mut round = Round::default();
        let advances = join_all(self.replicas.iter_mut().map(Replica::advance)).await;
        for (position, advance) in advances.into_iter().enumerate() {
            let mut changes = Vec::new();
            match advance.map_err(Error::from) {
                Ok(Advance::Changed { values, has_more }) => {
                    changes = values;
                    round.has_more |= has_more;
                }
                Ok(Advance::Lost(reason)) => {
                    tracing::info!(partition = position + 1, "taking a snapshot, because {reason}");
                    self.copy = CopyState::NeedsLoad;
                    self.replicas[position].download().await?;
                    round.has_more = true;
                }
                // The other partitions go on.
                Err(error) if error.may_pass() => {
                    self.note_failure(&error);
                    round.has_failed_partition = true;
                }
                Err(error) => return Err(error),
            }
            round.changes.push(changes);
        }
        Ok(round)
    }

    async fn pass_on(&mut self, round: &Round, target: &mut dyn Target) -> Result<()> {
        let present_editions = self.editions()?;
        if let CopyState::Current { editions, readers } = &mut self.copy
            && *editions == present_editions
        {
            target.begin().await?;
            for ((partition, reader), changes) in (1..).zip(readers).zip(&round.changes) {
                for table in 0..reader.tables.len() {
                    target.write(partition, reader.changes(table, changes)?).await?;
                }
            }
            return self.commit(target).await;
        }
        self.copy = CopyState::NeedsLoad;
        if self.follow_count(&present_editions[0]).await? {
            return Ok(());
        }
        // A load of an old state would take the copy back in time.
        if round.has_more || round.has_failed_partition {
            return Ok(());
        }
        let readers = self.readers()?;
        if let Some(reason) = disagreement(&present_editions, &readers) {
            self.warn(format!("the copy waits, because {reason}"));
            return Ok(());
        }
        self.load(&readers, target).await?;
        self.copy = CopyState::Current { editions: present_editions, readers };
        Ok(())
    }

    /// Keeps as many replicas as partition 1 says that there are partitions. Returns true if their number has changed.
    async fn follow_count(&mut self, first: &Edition) -> Result<bool> {
        let Some(place) = &first.place else {
            let has_changed = self.replicas.len() != 1;
            return self.keep_replicas(1).await.map(|()| has_changed);
        };
        let count = place.count as usize;
        if place.partition != 1 || !(1..=self.sites.len()).contains(&count) {
            return Err(Error::Refused(format!(
                "the cluster is {place}: give --service, and list all partitions in the services file"
            )));
        }
        let has_changed = self.replicas.len() != count;
        self.keep_replicas(count).await.map(|()| has_changed)
    }

    async fn load(&mut self, readers: &[TableReader<'a>], target: &mut dyn Target) -> Result<()> {
        let began_at = self.driver().now();
        let mut rows = 0;
        target.begin_load(&readers[0].tables, readers.len() as u32).await?;
        for ((partition, reader), replica) in (1..).zip(readers).zip(&self.replicas) {
            let engine = self.sites[0].engine;
            let mut pages = LoadPages::start(reader, replica.state()?, engine, self.driver())?;
            let written = write_pages(&mut pages, partition, target).await;
            pages.close().await;
            rows += written?;
        }
        self.commit(target).await?;
        self.status.send_modify(|status| status.loads += 1);
        tracing::info!(rows, "loaded the copy in {:.1?}", self.driver().now() - began_at);
        Ok(())
    }

    async fn commit(&mut self, target: &mut dyn Target) -> Result<()> {
        let mut positions = Vec::new();
        for replica in &self.replicas {
            let time_us = query::meta(&*replica.state()?)?.time_us;
            positions.push(Position {
                cluster: replica.cluster(),
                bookmark: replica.bookmark()?,
                time_us,
            });
        }
        target.commit(&positions).await?;
        let freshness = self.replicas.iter().map(Replica::freshness).collect();
        self.status.send_modify(|status| status.freshness = freshness);
        if std::mem::take(&mut self.has_failed) {
            tracing::info!("the copy is written again");
        }
        self.backoff = ROUND_INTERVAL;
        Ok(())
    }

    fn editions(&self) -> Result<Vec<Edition>> {
        self.replicas.iter().map(|replica| Edition::of(&*replica.state()?)).collect()
    }

    fn readers(&mut self) -> Result<Vec<TableReader<'a>>> {
        let engine = self.sites[0].engine;
        let reader =
            |replica: &Replica<'_>| TableReader::new(&*replica.state()?, engine, self.chosen);
        let readers = self.replicas.iter().map(reader).collect::<Result<Vec<_>>>()?;
        match readers.iter().find_map(|reader| reader.missing.clone()) {
            None => self.has_found_chosen = true,
            // A rollback can take a collection away, and the next deployment can bring it back.
            Some(text) if self.has_found_chosen => self.warn(text),
            Some(text) => return Err(Error::Refused(text)),
        }
        Ok(readers)
    }

    fn driver(&self) -> &'a Driver {
        self.sites[0].driver
    }

    fn note_failure(&mut self, error: &Error) {
        self.status.send_modify(|status| status.failures += 1);
        self.warn(error.to_string());
    }

    fn warn(&mut self, text: String) {
        let now = self.driver().now();
        let is_repeated =
            |(at, last): &(Instant, String)| *last == text && now < *at + WARNING_INTERVAL;
        if !self.last_warning.as_ref().is_some_and(is_repeated) {
            tracing::warn!("{text}");
            self.last_warning = Some((now, text));
        }
    }
}

/// Returns the number of rows.
async fn write_pages(
    pages: &mut LoadPages<'_>,
    partition: u32,
    target: &mut dyn Target,
) -> Result<usize> {
    let mut rows = 0;
    while let Some(page) = pages.next().await? {
        rows += page.rows.len();
        target.write(partition, page).await?;
    }
    Ok(rows)
}

/// Returns the reason why the partitions cannot share tables yet. During a split, a row may be in two of them or in none.
fn disagreement(editions: &[Edition], readers: &[TableReader<'_>]) -> Option<String> {
    let places = ExpectedPlace::all(editions.len() as u32);
    for ((place, edition), reader) in places.zip(editions).zip(readers) {
        if edition.is_incomplete || place.check(edition.place.as_ref()).is_err() {
            return Some(format!("partition {place} does not have this place yet"));
        }
        if reader.tables != readers[0].tables {
            return Some(format!("partition {place} has different types from partition 1"));
        }
    }
    None
}
