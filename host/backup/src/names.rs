//! Names of the objects in an archive.
//!
//! ```text
//! TIMELINE/log/FIRST-LAST-TIME                      a segment
//! TIMELINE/snapshots/INDEX-ID-NUMBER                a part of a snapshot
//! TIMELINE/snapshots/INDEX-ID-complete-PARTS-TIME   empty; written after all parts
//! ```
//!
//! Numbers are decimal, with zeros in front so that names sort. TIME is the replicated time of the last entry,
//! in microseconds since the Unix epoch. ID is the time of the upload with random last digits, so that two uploads
//! never share an object. In format 1, ID is a random number of 32 bits.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Release 0.1.2 knows only the first timeline of a cluster, and would take its end for the newest state. This
/// empty segment tells it that later entries exist. Other releases ignore it.
pub(crate) const FENCE: Name =
    Name::Segment(SegmentName { first: u64::MAX - 1, last: u64::MAX - 1, time_us: 0 });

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

/// A history of a cluster, with a directory of its own. A restored cluster repeats indexes with other entries,
/// and so does a cluster whose disks were put back, although it keeps its id.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct TimelineId {
    pub cluster: ClusterId,
    /// Counts from 1.
    pub number: u32,
}

impl TimelineId {
    pub(crate) fn first(cluster: ClusterId) -> Self {
        Self { cluster, number: 1 }
    }

    /// Returns true if `selector` is the start of the cluster's id, perhaps with `-` and this number.
    pub fn matches(self, selector: &str) -> bool {
        let (start, number) = selector.split_once('-').unzip();
        self.cluster.to_string().starts_with(start.unwrap_or(selector))
            && number.is_none_or(|number| number.parse() == Ok(self.number))
    }

    pub(crate) fn directory(self) -> String {
        match self.number {
            1 => self.cluster.to_string(),
            number => format!("{}-{number}", self.cluster),
        }
    }
}

/// The short name for people, which [`TimelineId::matches`] accepts.
impl fmt::Display for TimelineId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:.8}-{}", self.cluster, self.number)
    }
}

impl From<TimelineId> for String {
    fn from(timeline: TimelineId) -> Self {
        timeline.directory()
    }
}

impl TryFrom<String> for TimelineId {
    type Error = &'static str;

    fn try_from(directory: String) -> Result<Self, Self::Error> {
        let (cluster, number) = directory.split_once('-').unwrap_or((directory.as_str(), "1"));
        let number = number.parse::<u32>().ok().filter(|number| (1..u32::MAX).contains(number));
        let (cluster, number) = ClusterId::parse(cluster).zip(number).ok_or("not a timeline")?;
        Ok(Self { cluster, number })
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
    pub(crate) fn path(self, timeline: TimelineId) -> String {
        let timeline = timeline.directory();
        match self {
            Self::Segment(SegmentName { first, last, time_us }) => {
                format!("{timeline}/log/{first:020}-{last:020}-{time_us}")
            }
            Self::Part(Upload { index, id }, number) => {
                format!("{timeline}/snapshots/{index:020}-{id}-{number:06}")
            }
            Self::Snapshot(SnapshotName { upload: Upload { index, id }, parts, time_us }) => {
                format!("{timeline}/snapshots/{index:020}-{id}-complete-{parts}-{time_us}")
            }
        }
    }

    /// Returns `None` for a path that [`Name::path`] cannot have returned.
    pub(crate) fn parse(path: &str) -> Option<(TimelineId, Self)> {
        let (timeline, rest) = path.split_once('/')?;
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
        let timeline = TimelineId::try_from(timeline.to_owned()).ok()?;
        (name.path(timeline) == path).then_some((timeline, name))
    }
}
