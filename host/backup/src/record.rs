//! The record of an archive: what it promises. Without it, nobody could tell a deleted object from one that
//! never existed.
//!
//! Several copiers may write the record, without a lock. Each copier merges the record with its own view,
//! so a lost update is written again.

use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::error::{Error, Result};
use crate::names::TimelineId;
use crate::store::{self, Store};
use crate::tip::Tip;

pub(crate) const RECORD: &str = "record";
/// The losses that an operator has accepted. Copiers never write this object.
pub(crate) const ACCEPTED: &str = "accepted";
const HEADER: &str = "quorate archive 2\n";

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Record {
    /// The time by which objects expire. It passes no faster than both the copier's clock and the cluster's.
    pub(crate) clock_us: u64,
    pub(crate) timelines: BTreeMap<TimelineId, Promise>,
    /// Clusters that began empty at the addresses of the archive's cluster.
    pub(crate) strangers: BTreeSet<TimelineId>,
}

#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) struct Promise {
    /// The retention. `None` keeps everything.
    pub(crate) keep_us: Option<u64>,
    /// Public keys to which new objects are encrypted.
    pub(crate) recipients: Vec<String>,
    /// The states from this entry to the tip can be restored. `None` until there is a snapshot.
    pub(crate) first: Option<u64>,
    pub(crate) tip: Option<Tip>,
    /// The last time at which the archive had all entries of the leader, by the copier's clock.
    pub(crate) complete_us: u64,
    /// The time in which a copier followed this timeline, by the record's clock. 0 before the first snapshot.
    pub(crate) since_us: u64,
    pub(crate) until_us: u64,
}

impl Record {
    /// Adds what a copier knows to the stored record. Promises only grow by this, and stored settings stay.
    pub(crate) fn merge(&mut self, known: &Self) {
        self.clock_us = self.clock_us.max(known.clock_us);
        self.strangers.extend(&known.strangers);
        for (timeline, known) in &known.timelines {
            let stored = self.timelines.entry(*timeline).or_default();
            stored.keep_us = stored.keep_us.or(known.keep_us);
            if stored.recipients.is_empty() {
                stored.recipients.clone_from(&known.recipients);
            }
            stored.first = stored.first.into_iter().chain(known.first).min();
            stored.tip = stored.tip.into_iter().chain(known.tip).max_by_key(|tip| tip.last);
            stored.complete_us = stored.complete_us.max(known.complete_us);
            stored.since_us = stored.since_us.max(known.since_us);
            stored.until_us = stored.until_us.max(known.until_us);
        }
    }
}

/// Reads an object of three lines: the format, JSON, and the BLAKE3 hash of both.
pub(crate) async fn load<T: DeserializeOwned>(store: &dyn Store, path: &str) -> Result<T> {
    let bytes = store::get(store, path).await?.ok_or_else(|| Error::missing(path))?;
    let body =
        bytes.split_last_chunk::<65>().filter(|(body, sum)| checksum(body).as_bytes() == *sum);
    let (body, _) = body.ok_or_else(|| Error::damaged(path, "its checksum is wrong"))?;
    let newer = || Error::Incomplete(format!("{path} of the archive needs a newer release"));
    let json = body.strip_prefix(HEADER.as_bytes()).ok_or_else(newer)?;
    serde_json::from_slice(json).map_err(|error| Error::damaged(path, error))
}

pub(crate) async fn save(store: &dyn Store, path: &str, value: &impl Serialize) -> Result<()> {
    let body = format!("{HEADER}{}\n", serde_json::to_string(value).map_err(Error::fault)?);
    store::put(store, path, format!("{body}{}", checksum(body.as_bytes())).into()).await
}

fn checksum(body: &[u8]) -> String {
    format!("{}\n", blake3::hash(body))
}
