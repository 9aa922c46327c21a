//! The names of the objects in an archive. A name describes its object, so a listing shows what can be restored.
//!
//! ```text
//! TIMELINE/log/FIRST-LAST-TIME                      a segment
//! TIMELINE/snapshots/INDEX-ID-NUMBER                a part of a snapshot
//! TIMELINE/snapshots/INDEX-ID-complete-PARTS-TIME   empty; written after all parts
//! ```
//!
//! A *timeline* is one history of a cluster, and a *segment* has consecutive log entries. A snapshot file is stored in
//! consecutive *parts*, and counts only once its `complete` object exists. Objects with other names are ignored.
//!
//! - TIMELINE is the cluster's id in hexadecimal, followed by `-2`, `-3` and so on for its later timelines.
//! - FIRST, LAST and INDEX are log indexes, padded to 20 decimal digits so that the names sort.
//! - TIME is the replicated time of the object's last entry, in microseconds since the Unix epoch.
//! - ID identifies an *upload*, one attempt to store a snapshot. It is the time of the upload with random last digits,
//!   so that two uploads never share an object. Release 0.1.2 wrote a random number of 32 bits instead.
//! - NUMBER counts the parts from 0, in 6 digits. PARTS says how many there are.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The name of an empty segment with a huge index. Releases 0.1.3 to 0.1.6 added it to a cluster's first timeline once
/// there was a later one. Readers skip it, and it is deleted with its timeline.
pub(crate) const FENCE: Name =
    Name::Segment(SegmentName { first: u64::MAX - 1, last: u64::MAX - 1, time_us: 0 });

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct ClusterId(pub [u8; 16]);

impl ClusterId {
    pub fn parse(text: &str) -> Option<Self> {
        let bytes = hex::decode(text).ok()?;
        Some(Self(bytes.try_into().ok()?))
    }
}

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&hex::encode(self.0))
    }
}

/// One history of a cluster, with a directory of its own. A restored cluster reuses indexes for different entries.
/// So does a cluster whose disks were rolled back, although it keeps its id.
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

    /// Returns true if `selector` is a prefix of the cluster's id, optionally followed by `-` and the timeline's number.
    pub fn matches(self, selector: &str) -> bool {
        let cluster = self.cluster.to_string();
        match selector.split_once('-') {
            Some((prefix, number)) => {
                cluster.starts_with(prefix) && number.parse() == Ok(self.number)
            }
            None => cluster.starts_with(selector),
        }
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
        const INVALID: &str = "not a timeline";
        // The directory of the first timeline has no number.
        let (cluster, number) = directory.split_once('-').unwrap_or((directory.as_str(), "1"));
        let cluster = ClusterId::parse(cluster).ok_or(INVALID)?;
        let number: u32 = number.parse().map_err(|_| INVALID)?;
        // `u32::MAX` is refused, so that the next timeline has a number too.
        if !(1..u32::MAX).contains(&number) {
            return Err(INVALID);
        }
        Ok(Self { cluster, number })
    }
}

/// Names the segment with the entries from `first` to `last`.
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

/// Names the empty object that marks an upload as complete.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct SnapshotName {
    pub(crate) upload: Upload,
    /// Number of parts.
    pub(crate) parts: u64,
    pub(crate) time_us: u64,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Name {
    Segment(SegmentName),
    /// A part of a snapshot, with its number. Parts count from 0.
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

    /// The inverse of [`Name::path`]. Returns `None` for any other path.
    pub(crate) fn parse(path: &str) -> Option<(TimelineId, Self)> {
        let (timeline, rest) = path.split_once('/')?;
        let (directory, file) = rest.split_once('/')?;
        let timeline = TimelineId::try_from(timeline.to_owned()).ok()?;
        let name = Self::parse_file(directory, file)?;
        // Refuses other spellings of the same numbers, such as those with fewer zeros.
        if name.path(timeline) != path {
            return None;
        }
        Some((timeline, name))
    }

    fn parse_file(directory: &str, file: &str) -> Option<Self> {
        let fields: Vec<&str> = file.split('-').collect();
        match (directory, fields.as_slice()) {
            ("log", &[first, last, time]) => {
                let first = parse_number(first)?;
                let last = parse_number(last)?;
                if first > last {
                    return None;
                }
                Some(Self::Segment(SegmentName { first, last, time_us: parse_number(time)? }))
            }
            ("snapshots", &[index, id, part]) => {
                Some(Self::Part(parse_upload(index, id)?, parse_number(part)?))
            }
            ("snapshots", &[index, id, "complete", parts, time]) => {
                Some(Self::Snapshot(SnapshotName {
                    upload: parse_upload(index, id)?,
                    parts: parse_number(parts)?,
                    time_us: parse_number(time)?,
                }))
            }
            _ => None,
        }
    }
}

fn parse_upload(index: &str, id: &str) -> Option<Upload> {
    Some(Upload { index: parse_number(index)?, id: parse_number(id)? })
}

/// Refuses `u64::MAX`, so that the entry after the last one has an index too.
fn parse_number(text: &str) -> Option<u64> {
    text.parse::<u64>().ok().filter(|number| *number < u64::MAX)
}
