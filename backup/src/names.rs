//! Names of the objects in an archive.
//!
//! ```text
//! CLUSTER/log/FIRST-LAST-TIME                      a segment
//! CLUSTER/snapshots/INDEX-ID-NUMBER                a part of a snapshot: 16 chunks, or fewer at the end
//! CLUSTER/snapshots/INDEX-ID-complete-PARTS-TIME   empty; written after all parts
//! ```
//!
//! Numbers are decimal, with zeros in front so that names sort. TIME is the replicated time of the last entry,
//! in microseconds since the Unix epoch. ID is random, so that two uploads never share an object.

use std::fmt;

/// A restored cluster repeats indexes with other entries, so each cluster has its own directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    pub fn parse(text: &str) -> Option<Self> {
        Some(Self(hex::decode(text).ok()?.try_into().ok()?))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SegmentName {
    pub(crate) first: u64,
    pub(crate) last: u64,
    pub(crate) time_us: u64,
}

/// An attempt to store the snapshot at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Upload {
    pub(crate) index: u64,
    pub(crate) id: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotName {
    pub(crate) upload: Upload,
    pub(crate) parts: u64,
    pub(crate) time_us: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name {
    Segment(SegmentName),
    Part(Upload, u64),
    Snapshot(SnapshotName),
}

impl Name {
    pub(crate) fn path(self, cluster: ClusterId) -> String {
        match self {
            Self::Segment(SegmentName { first, last, time_us }) => {
                format!("{cluster}/log/{first:020}-{last:020}-{time_us}")
            }
            Self::Part(Upload { index, id }, number) => {
                format!("{cluster}/snapshots/{index:020}-{id}-{number:06}")
            }
            Self::Snapshot(SnapshotName { upload: Upload { index, id }, parts, time_us }) => {
                format!("{cluster}/snapshots/{index:020}-{id}-complete-{parts}-{time_us}")
            }
        }
    }

    /// Returns `None` for a path that [`Name::path`] cannot have returned.
    pub(crate) fn parse(path: &str) -> Option<(ClusterId, Self)> {
        let (cluster, rest) = path.split_once('/')?;
        let (directory, file) = rest.split_once('/')?;
        // With this limit, the entry after the last one has an index too.
        let number = |text: &str| text.parse().ok().filter(|number| *number < u64::MAX);
        let upload = |index, id| Some(Upload { index: number(index)?, id: number(id)? });
        let name = match (directory, &*file.split('-').collect::<Vec<_>>()) {
            ("log", &[first, last, time]) if number(first)? <= number(last)? => {
                let (first, last, time_us) = (number(first)?, number(last)?, number(time)?);
                Self::Segment(SegmentName { first, last, time_us })
            }
            ("snapshots", &[index, id, part]) => Self::Part(upload(index, id)?, number(part)?),
            ("snapshots", &[index, id, "complete", parts, time]) => {
                let (upload, parts, time_us) = (upload(index, id)?, number(parts)?, number(time)?);
                Self::Snapshot(SnapshotName { upload, parts, time_us })
            }
            _ => return None,
        };
        let cluster = ClusterId::parse(cluster)?;
        (name.path(cluster) == path).then_some((cluster, name))
    }
}
