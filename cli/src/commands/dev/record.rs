//! Remembers which services have run in a data directory of `quorate dev`, so that each keeps its ports.
//!
//! The nodes store each other's addresses, so the ports of a cluster with data must never change. Each partition has
//! one *slot* of ports (`ports.rs`). The services take their slots in the order of this record, which only grows.

use std::fs;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::error::{CliError, Result};

/// The file has one pair for each service, as in `[["bank",4],["billing",1]]`.
const FILE_NAME: &str = "dev-services.json";
/// Appended to the name of an entry that only keeps its slots occupied.
const RETIRED_SUFFIX: &str = " (deleted)";

#[derive(Debug, Clone, Serialize, Deserialize)]
#[serde(from = "StoredPair", into = "StoredPair")]
pub(super) struct RecordedService {
    pub(super) name: String,
    /// The number of its partitions.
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

    /// Returns the first of the `count` slots of a service. A new service gets the slots after all others.
    ///
    /// If the number of partitions has changed, the service counts as new. Its old entry is renamed instead of removed,
    /// so that the services after it keep their slots.
    pub(super) fn assign_slots(&mut self, name: &str, count: u32) -> u32 {
        let mut first_slot = 0;
        for service in &mut self.services {
            if service.name == name {
                if service.count == count {
                    return first_slot;
                }
                service.name.push_str(RETIRED_SUFFIX);
            }
            first_slot += service.count;
        }
        self.services.push(RecordedService { name: name.to_owned(), count });
        first_slot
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
        assert_eq!(record.assign_slots("b", 1), 2);
        assert_eq!(record.assign_slots("a", 4), 3);
        record.write(data.path()).unwrap();
        assert_eq!(fs::read_to_string(file).unwrap(), r#"[["a (deleted)",2],["b",1],["a",4]]"#);
    }
}
