//! Copies the log. Entries are appended to a timeline only together with the cluster's confirmation of its tip.

use std::cell::Cell;
use std::ops::ControlFlow::{self, Break, Continue};
use std::time::Duration;

use quorate_runtime::drive::Instant;
use quorate_storage::segment::Segment;
use tokio::sync::Notify;

use super::ledger::Ledger;
use crate::error::{Error, Result};
use crate::names::{Name, SegmentName, TimelineId};
use crate::object::{Frame, Object};
use crate::tip::{Continuation, Tip, time_of};

/// After a longer pause, and after any failure, the tip is read from the archive again. Another copier may have
/// extended the timeline, by entries that the cluster has lost since.
const TIP_AGE_MAX: Duration = Duration::from_secs(30);
/// Entries before a snapshot that are searched for one with operations.
const ANCHOR_DISTANCE_MAX: u64 = 16;

/// The reason why a timeline is not copied any further.
pub(super) enum Ending {
    /// The nodes belong to another cluster, or another copier has begun the next timeline.
    Replaced,
    Diverged(String),
}

pub(super) struct LogCopy<'a> {
    ledger: &'a Ledger<'a>,
    pub(super) timeline: TimelineId,
    /// The tip, and when it was read or confirmed.
    tip: Cell<Option<(Tip, Instant)>>,
    /// The tip that the cluster confirmed last, and when the request for that began.
    pub(super) confirmed: Cell<Option<(Tip, Instant)>>,
    /// The log cannot continue without a new snapshot.
    pub(super) is_broken: Cell<bool>,
    /// Index of a snapshot that is being copied, and when it began. A broken log begins again there.
    pub(super) restart: Cell<Option<(u64, Instant)>>,
    /// Ends the pause between two requests.
    pub(super) wake: Notify,
    saved_at: Cell<Option<Instant>>,
    /// The listing whose gaps were last asked for.
    filled: Cell<Option<Instant>>,
}

impl<'a> LogCopy<'a> {
    pub(super) fn new(ledger: &'a Ledger<'a>, timeline: TimelineId) -> Self {
        Self {
            ledger,
            timeline,
            tip: Cell::default(),
            confirmed: Cell::default(),
            is_broken: Cell::default(),
            restart: Cell::default(),
            wake: Notify::new(),
            saved_at: Cell::default(),
            filled: Cell::default(),
        }
    }

    /// Returns the tip if it is at `index` or later, and the cluster has confirmed it since `moment`.
    pub(super) fn reached(&self, index: u64, moment: Instant) -> Option<Tip> {
        self.confirmed.get().filter(|(tip, at)| tip.last >= index && *at >= moment).map(|it| it.0)
    }

    pub(super) async fn follow(&self) -> Ending {
        let copier = self.ledger.copier;
        let mut is_listed = true;
        loop {
            let began = copier.driver.now();
            match self.copy_segment(std::mem::take(&mut is_listed)).await {
                Ok(Break(ending)) => return ending,
                Ok(Continue(true)) => continue,
                Ok(Continue(false)) => {}
                Err(error) => copier.note_failure(&error),
            }
            let pause = copier.policy.interval.saturating_sub(copier.since(began));
            tokio::select! {
                biased;
                () = self.wake.notified() => {}
                () = copier.driver.sleep(pause) => {}
            }
        }
    }

    /// Continues with true if more entries are waiting. With `is_listed`, the ledger is up to date.
    async fn copy_segment(&self, is_listed: bool) -> Result<ControlFlow<Ending, bool>> {
        let (copier, cluster) = (self.ledger.copier, self.timeline.cluster);
        let mut tip = self.tip.take().filter(|it| copier.since(it.1) < TIP_AGE_MAX).map(|it| it.0);
        if tip.is_none() {
            if !is_listed && self.is_replaced().await? {
                return Ok(Break(Ending::Replaced));
            }
            tip = self.read_tip().await?;
        }
        let (asked_at, end) = (copier.driver.now(), self.ledger.contents().end(self.timeline));
        let diverged = |why: String| Ok(Break(Ending::Diverged(why)));
        let Some(mut tip) = tip else {
            return match end {
                Some(end) => diverged(format!("the archive has no entry {end} to compare")),
                None => self.begin_again(None).await,
            };
        };
        let (mut has_more, mut complete) = (false, None);
        match tip.follow(copier.source, cluster).await? {
            Continuation::Entries { segment, is_full } => {
                (tip, has_more) = (self.append(tip, segment).await?, is_full);
            }
            Continuation::Nothing { is_complete } => complete = is_complete.then_some(asked_at),
            Continuation::Behind => {
                let contact = copier.source.connect().await?;
                return match contact.last_index.filter(|_| contact.cluster == cluster) {
                    Some(last) if last < tip.last => diverged(format!(
                        "the cluster went back from entry {} to {last}, as if its disks were put back",
                        tip.last
                    )),
                    _ => Err(Error::Cluster(format!("no node has applied entry {}", tip.last))),
                };
            }
            Continuation::Diverged => {
                return diverged(format!(
                    "the cluster has another entry {} than the archive, as if its disks were put back",
                    tip.last
                ));
            }
            Continuation::Purged => return self.begin_again(end).await,
        }
        self.note_confirmed(tip, asked_at, complete);
        if self.filled.replace(Some(self.ledger.listed_at.get()))
            != Some(self.ledger.listed_at.get())
        {
            self.fill_gaps().await?;
        }
        if self
            .saved_at
            .get()
            .is_none_or(|at| copier.since(at) >= copier.policy.review_interval / 10)
        {
            self.saved_at.set(Some(asked_at));
            self.ledger.save().await?;
        }
        Ok(Continue(has_more))
    }

    async fn is_replaced(&self) -> Result<bool> {
        let cluster = self.ledger.copier.source.connect().await?.cluster;
        if cluster != self.timeline.cluster {
            tracing::warn!("the nodes now belong to cluster {cluster}");
            return Ok(true);
        }
        self.ledger.refresh().await?;
        Ok(self.ledger.newest_of(cluster) > Some(self.timeline))
    }

    /// Returns `None` if the timeline is empty, or ends with a snapshot whose entry it lacks.
    async fn read_tip(&self) -> Result<Option<Tip>> {
        loop {
            let (recorded, last, end) = {
                let contents = self.ledger.contents();
                let segments = contents.catalog(self.timeline).segments.keys();
                let last = segments.max_by_key(|segment| segment.last).copied();
                (contents.promise(self.timeline).tip, last, contents.end(self.timeline))
            };
            if let Some(tip) = recorded.filter(|tip| Some(tip.last) == end && !tip.is_empty()) {
                return Ok(Some(tip));
            }
            let Some(last) = last.filter(|last| Some(last.last) == end) else { return Ok(None) };
            if let Some(object) = self.ledger.read(self.timeline, Name::Segment(last)).await? {
                return Ok(object.tip);
            }
            if self.ledger.contents().catalog(self.timeline).segments.contains_key(&last) {
                return Err(Error::missing(Name::Segment(last).path(self.timeline)));
            }
        }
    }

    /// Begins the log at the snapshot that is being copied. Nothing connects it with the entries up to `end`.
    async fn begin_again(&self, end: Option<u64>) -> Result<ControlFlow<Ending, bool>> {
        let copier = self.ledger.copier;
        if let (false, Some(end)) = (self.is_broken.replace(true), end) {
            let text =
                "was purged before its successor was copied; the archive continues with a snapshot";
            copier.note_failure(&Error::Cluster(format!("entry {end} {text}")));
        }
        let restart =
            self.restart.get().filter(|(index, began)| self.reached(*index, *began).is_none());
        let Some((index, _)) = restart else { return Ok(Continue(false)) };
        if let Some(end) = end.filter(|end| *end >= index) {
            return Ok(Break(Ending::Diverged(format!("the cluster cannot confirm entry {end}"))));
        }
        // The first tip needs an entry with operations, and must not touch the entries before the gap.
        let (asked_at, mut found) = (copier.driver.now(), None);
        let first = index.saturating_sub(ANCHOR_DISTANCE_MAX).max(end.map_or(0, |end| end + 1));
        for before in (first..index).rev().map(|before| Tip::after(before, 0)) {
            let answer = before.follow(copier.source, self.timeline.cluster).await?;
            let Continuation::Entries { segment, .. } = answer else { break };
            let is_enough = segment.entries.iter().any(|it| time_of(&it.entry) > 0);
            found = Some((before, segment));
            if is_enough {
                break;
            }
        }
        let tip = match found {
            Some((before, segment)) => self.append(before, segment).await?,
            None => Tip::after(index, 0),
        };
        self.note_confirmed(tip, asked_at, None);
        Ok(Continue(false))
    }

    fn note_confirmed(&self, tip: Tip, asked_at: Instant, complete: Option<Instant>) {
        self.is_broken.set(false);
        self.tip.set(Some((tip, asked_at)));
        self.confirmed.set(Some((tip, asked_at)));
        self.ledger.confirm(tip, complete);
    }

    /// Copies lost entries again, as far as a node still has them. The cluster has confirmed a later entry.
    async fn fill_gaps(&self) -> Result<()> {
        let spans = self.ledger.contents().catalog(self.timeline).spans();
        let end = self.ledger.contents().end(self.timeline);
        let ends = spans.iter().skip(1).map(|span| span.first).chain(end);
        for (span, end) in spans.iter().zip(ends) {
            let mut tip = Tip::after(span.last, span.to_us);
            while tip.last < end
                && let Continuation::Entries { segment, .. } =
                    tip.follow(self.ledger.copier.source, self.timeline.cluster).await?
            {
                tracing::info!(from = segment.first(), "copying lost entries again");
                tip = self.append(tip, segment).await?;
            }
        }
        Ok(())
    }

    /// Writes the entries that follow `tip`, and returns the new tip.
    async fn append(&self, tip: Tip, segment: Segment) -> Result<Tip> {
        let (first, tip) = (segment.first(), tip.extended(&segment.entries));
        let name = Name::Segment(SegmentName { first, last: tip.last, time_us: tip.time_us });
        let frame = Frame::plain(tip.last, segment.encode().into());
        let frames = self.ledger.seal(self.timeline, vec![frame]).await?;
        self.ledger.put(self.timeline, name, Some(Object { tip: Some(tip), frames })).await?;
        Ok(tip)
    }
}
