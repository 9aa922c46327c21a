//! Remembers which services have run in a data directory of `quorate dev`, so that each keeps its ports.
//!
//! The nodes store each other's addresses, so the ports of a cluster with data must never change. Each partition has
//! one *slot* of ports (`ports.rs`). The record is a list of entries, each with a name and a number of slots. The
//! entries take their slots in order, so none is ever removed. A suffix on the name marks an entry as retired, or as
//! added by a split. For example:
//!
//! | entry | slots | meaning |
//! |---|---|---|
//! | `bank`, 2 | 0 and 1 | partitions 1 and 2 of `bank` |
//! | `shop (deleted)`, 1 | 2 | no longer used |
//! | `bank (split)`, 2 | 3 and 4 | partitions 3 and 4 of `bank`, which a split has added |

use std::fs;
use std::path::Path;

use quorate_operator::doubles_to;
use serde::{Deserialize, Serialize};

use crate::error::{CliError, Result};

/// The file has one pair for each entry, as in `[["bank",4],["billing",1]]`.
const FILE_NAME: &str = "dev-services.json";
/// Appended to the name of an entry that only keeps its slots occupied.
const RETIRED_SUFFIX: &str = " (deleted)";
/// Appended to the name in the entry of a split that is in progress.
const SPLITTING_SUFFIX: &str = " (splitting)";
/// Replaces [`SPLITTING_SUFFIX`] when the split is complete.
const SPLIT_SUFFIX: &str = " (split)";

/// An entry of the record. A service that has been split has several.
#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "StoredPair", into = "StoredPair")]
pub(super) struct RecordedService {
    /// The name of the service, possibly with a suffix.
    pub(super) name: String,
    /// The number of slots that the entry takes.
    pub(super) count: u32,
}

/// The form of a [`RecordedService`] in the file.
type StoredPair = (String, u32);

impl From<StoredPair> for RecordedService {
    fn from((name, count): StoredPair) -> Self {
        Self { name, count }
    }
}

impl From<RecordedService> for StoredPair {
    fn from(service: RecordedService) -> Self {
        (service.name, service.count)
    }
}

/// The slots of one service, in the order of its partitions.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Slots {
    pub(super) in_use: Vec<u32>,
    /// For the partitions that a split is about to add.
    pub(super) new: Vec<u32>,
}

pub(super) struct ServiceRecord {
    services: Vec<RecordedService>,
}

impl ServiceRecord {
    /// Reads the record of the data directory `data`. Without a file, the record is empty.
    pub(super) fn read(data: &Path) -> Result<Self> {
        let file = data.join(FILE_NAME);
        let services = match fs::read(&file) {
            Ok(json) => serde_json::from_slice(&json).map_err(|error| error.to_string()),
            Err(_) if !file.exists() => Ok(Vec::new()),
            Err(error) => Err(error.to_string()),
        };
        match services {
            Ok(services) => Ok(Self { services }),
            Err(why) => Err(CliError::host(format!("cannot read {}: {why}", file.display()))),
        }
    }

    pub(super) fn write(&self, data: &Path) -> Result<()> {
        let json = serde_json::to_string(&self.services).expect("names and numbers become JSON");
        fs::create_dir_all(data)
            .and_then(|()| fs::write(data.join(FILE_NAME), json))
            .map_err(|error| CliError::host(format!("cannot write to {}: {error}", data.display())))
    }

    pub(super) fn services(&self) -> &[RecordedService] {
        &self.services
    }

    pub(super) fn slots_of(&self, name: &str) -> Slots {
        let mut slots = Slots::default();
        let mut first_slot = 0;
        for entry in &self.services {
            let own_slots = first_slot..first_slot + entry.count;
            // Any other suffix belongs to a retired entry, or to a service whose name only begins with `name`.
            let suffix = entry.name.strip_prefix(name);
            match suffix {
                Some("" | SPLIT_SUFFIX) => slots.in_use.extend(own_slots),
                Some(SPLITTING_SUFFIX) => slots.new.extend(own_slots),
                _ => {}
            }
            first_slot += entry.count;
        }
        slots
    }

    /// Returns true if the service has this number of partitions, or had it before a split.
    pub(super) fn has_had_count(&self, name: &str, count: u32) -> bool {
        let Some(first) = self.services.iter().find(|entry| entry.name == name) else {
            return false;
        };
        doubles_to(first.count, count) && count as usize <= self.slots_of(name).in_use.len()
    }

    /// Gives `count` slots to a service that has no data.
    ///
    /// The slots from its earlier splits are retired. If its original entry has exactly `count` slots, the service
    /// keeps them. Otherwise that entry is retired too, and a new one is appended.
    ///
    /// Old entries are renamed instead of removed, so that the services after them keep their slots.
    pub(super) fn assign_slots(&mut self, name: &str, count: u32) {
        self.cancel_split(name);
        self.change_suffix(name, SPLIT_SUFFIX, RETIRED_SUFFIX);
        // The splits are retired now, so `has_had_count` is true only for the count of the original entry.
        if !self.has_had_count(name, count) {
            self.change_suffix(name, "", RETIRED_SUFFIX);
            self.services.push(RecordedService { name: name.to_owned(), count });
        }
    }

    /// Gives a service as many new slots as it has.
    pub(super) fn begin_split(&mut self, name: &str) {
        let count = self.slots_of(name).in_use.len() as u32;
        self.services.push(RecordedService { name: format!("{name}{SPLITTING_SUFFIX}"), count });
    }

    pub(super) fn complete_split(&mut self, name: &str) {
        self.change_suffix(name, SPLITTING_SUFFIX, SPLIT_SUFFIX);
    }

    pub(super) fn cancel_split(&mut self, name: &str) {
        self.change_suffix(name, SPLITTING_SUFFIX, RETIRED_SUFFIX);
    }

    fn change_suffix(&mut self, name: &str, old: &str, new: &str) {
        for entry in &mut self.services {
            if entry.name.strip_prefix(name) == Some(old) {
                entry.name = format!("{name}{new}");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_is_stored_as_pairs() {
        let data = tempfile::tempdir().unwrap();
        let file = data.path().join(FILE_NAME);
        fs::write(&file, r#"[["a",2],["b",1]]"#).unwrap();
        let mut record = ServiceRecord::read(data.path()).unwrap();
        // The service a has the slots 0 and 1, and b has slot 2. With four partitions, a moves behind b.
        record.assign_slots("b", 1);
        record.assign_slots("a", 4);
        assert_eq!(record.slots_of("b").in_use, [2]);
        assert_eq!(record.slots_of("a").in_use, [3, 4, 5, 6]);
        record.write(data.path()).unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), r#"[["a (deleted)",2],["b",1],["a",4]]"#);
    }
}
