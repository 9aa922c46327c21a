//! The two places in which a replay finds the past of a cluster: an archive, and the log of the running nodes.
//!
//! A node keeps only its newest state. So a replay of its log must begin with the first entry, which the node purges
//! once its log is large or old.

use std::fmt;

use quorate_storage::segment::{LogPart, Segment};

use crate::archive::{Archive, ReplayRange};
use crate::error::{Error, Result};
use crate::names::ClusterId;
use crate::replay::{Replay, Step};
use crate::scratch::Host;
use crate::source::Source;

#[derive(Debug, Clone, Copy)]
pub enum Past<'a> {
    Archive(&'a Archive<'a>),
    Nodes(NodeLog<'a>),
}

impl<'a> Past<'a> {
    /// Applies the entry `index` again, and shows it to `observe`. Returns `None` if the entry has no operations. The
    /// calling thread runs modules, so it needs a large stack.
    ///
    /// # Errors
    /// If the state before the entry cannot be rebuilt, or the entry leads to different data than in the cluster.
    pub async fn observe_entry<T, E: From<Error>>(
        self,
        host: &'a dyn Host,
        index: u64,
        mut observe: impl FnMut(&Step<'_>) -> Result<T, E>,
    ) -> Result<Option<T>, E> {
        self.check_has(index)?;
        let mut replay = self.replay_to(host, index.saturating_sub(1)).await?;
        let mut observed = None;
        let observe_step = async |step: Step<'_>| {
            observed = Some(observe(&step)?);
            Ok::<(), E>(())
        };
        replay.follow_to(index, observe_step).await?;
        replay.finish().await?;
        Ok(observed)
    }

    /// Fails at once for an entry that a replay would miss only at its end.
    fn check_has(self, index: u64) -> Result<()> {
        match self {
            Self::Archive(archive) => archive.snapshots_for(index).map(drop),
            Self::Nodes(NodeLog { last: Some(last), .. }) if index > last => Err(
                Error::Incomplete(format!("the log ends at entry {last}, before entry {index}")),
            ),
            Self::Nodes(_) => Ok(()),
        }
    }

    /// Rebuilds the state after the entry `index`.
    pub(crate) async fn replay_to(self, host: &'a dyn Host, index: u64) -> Result<Replay<'a>> {
        match self {
            Self::Archive(archive) => Replay::up_to(archive, host, index).await,
            Self::Nodes(log) => {
                let mut replay = Replay::from_first_entry(log, host)?;
                replay.run_to(index).await?;
                Ok(replay)
            }
        }
    }

    /// Returns all entries that can be replayed after the entry `after`. There are several ranges if an archive has
    /// gaps.
    pub(crate) async fn ranges_after(self, after: u64) -> Result<Vec<ReplayRange>> {
        self.check_has_after(after)?;
        let mut ranges = match self {
            Self::Archive(archive) => archive.ranges_since(0).await?,
            Self::Nodes(log) => {
                let no_leader = || Error::Cluster("no leader names the end of the log".to_owned());
                vec![ReplayRange { after: 0, last: log.last.ok_or_else(no_leader)? }]
            }
        };
        ranges.retain(|range| range.last >= after);
        for range in &mut ranges {
            range.after = range.after.max(after);
        }
        Ok(ranges)
    }

    /// The entry 0 stands for the oldest state, wherever that is.
    fn check_has_after(self, after: u64) -> Result<()> {
        if after == 0 { Ok(()) } else { self.check_has(after) }
    }
}

/// The log of a running cluster.
#[derive(Clone, Copy)]
pub struct NodeLog<'a> {
    source: &'a dyn Source,
    pub(crate) cluster: ClusterId,
    /// The last entry at the time of [`NodeLog::connect`]. `None` if no leader has answered.
    last: Option<u64>,
}

impl<'a> NodeLog<'a> {
    /// # Errors
    /// If no node answers.
    pub async fn connect(source: &'a dyn Source) -> Result<Self> {
        let contact = source.connect().await?;
        Ok(Self { source, cluster: contact.cluster, last: contact.last_index })
    }

    /// Returns some entries that follow the entry `index`, or `None` if no node has applied one.
    pub(crate) async fn segment_after(&self, index: u64) -> Result<Option<Segment>> {
        match self.source.log(self.cluster, index + 1).await? {
            LogPart::Entries(segment) => Ok(Some(segment)),
            LogPart::End | LogPart::NotApplied => Ok(None),
            LogPart::Purged => Err(Error::Purged),
        }
    }
}

impl fmt::Debug for NodeLog<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeLog").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}
