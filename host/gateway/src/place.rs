//! The place of a cluster among the partitions of a service, and the check of a client's list of partitions.
//!
//! The library of a module refuses a key of another partition. But a call without a key, such as a sum over all
//! partitions, would be wrong in silence if the list were too short or in the wrong order.

use std::fmt;
use std::str::FromStr;

use quorate_core::context::MODULE_DATA;
use quorate_core::records::ActivationKind;
use quorate_core::state::{Fault, Order, StateView, Visit};
use quorate_core::{query, stored_modules};
use quorate_protocol::limits::COMMAND_BYTES_MAX;
use quorate_protocol::v2::Outcome;
use quorate_schema::Schema;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// The capability with which a client says what it takes the cluster for, such as `2 of 4`.
pub const PLACE_CAPABILITY: &str = "quorate.place";
/// The beginning of the message with which a session is rejected for its place.
pub const WRONG_PLACE: &str = "wrong-place: ";
/// The key of the module's data at which its library stores the place.
pub const PLACE_KEY: &[u8] = b"quorate.place\0";
/// The query that a node answers itself, with a [`Description`].
pub const DESCRIBE_QUERY: &[u8] = br#"{"quorate.describe":null}"#;
/// The problem of a cluster in which a rollback has left messages behind.
pub const STRANDED: &str =
    "messages wait, but the active module has no outbox: deploy the one that sent them";

const PARTITIONS_MAX: u32 = 64;
/// The collection in which the library keeps the waiting messages.
const QUEUE: &[u8] = b"quorate.queue";

/// The place that the library of the module has stored.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredPlace {
    pub service: String,
    pub partition: u32,
    pub count: u32,
}

impl StoredPlace {
    /// Returns `None` also for other bytes at the key, which a module without the library may write.
    pub fn read(state: &dyn StateView) -> Result<Option<Self>, Fault> {
        let value = state.get(&[&[MODULE_DATA], PLACE_KEY].concat())?;
        Ok(value.and_then(|value| serde_json::from_slice(&value).ok()))
    }
}

/// The position of a cluster in a client's list of partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ExpectedPlace {
    pub partition: u32,
    pub count: u32,
}

impl ExpectedPlace {
    /// A cluster without a place is the only one of its service.
    ///
    /// # Errors
    /// The reason, for the client.
    pub fn check(self, stored: Option<&StoredPlace>) -> Result<(), String> {
        let found = match stored {
            None if self.count == 1 => return Ok(()),
            None => "has no place yet".to_owned(),
            Some(&StoredPlace { partition, count, .. }) if self == Self { partition, count } => {
                return Ok(());
            }
            Some(StoredPlace { partition, count, .. }) => {
                format!("is partition {partition} of {count}")
            }
        };
        Err(format!("the client takes this cluster for partition {self}, but it {found}"))
    }
}

impl fmt::Display for ExpectedPlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} of {}", self.partition, self.count)
    }
}

impl FromStr for ExpectedPlace {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let place = text.split_once(" of ").and_then(|(partition, count)| {
            Some(Self { partition: partition.parse().ok()?, count: count.parse().ok()? })
        });
        place
            .filter(|it| (1..=it.count).contains(&it.partition) && it.count <= PARTITIONS_MAX)
            .ok_or_else(|| {
                format!("is not a place such as `2 of 4`, with at most {PARTITIONS_MAX} partitions")
            })
    }
}

/// The facts with which a client routes its calls and imports data, if it has neither generated code nor the admin API.
#[derive(Debug, Serialize, Deserialize)]
pub struct Description {
    pub cluster: [u8; 16],
    /// The hash of the active module.
    pub module: [u8; 32],
    pub codec: String,
    pub schema: Option<Value>,
    pub place: Option<StoredPlace>,
    /// Messages wait in the data, even if the active module knows nothing of them.
    #[serde(default)]
    pub waiting: bool,
    /// The oldest comes first.
    pub activations: Vec<DescribedActivation>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub struct DescribedActivation {
    pub index: u64,
    pub time_us: u64,
    pub is_reinstall: bool,
}

impl Description {
    /// Returns the answer to [`DESCRIBE_QUERY`]. Blocks.
    pub(crate) fn answer(state: &dyn StateView, cluster: [u8; 16]) -> Result<Outcome, Fault> {
        let Some(active) = query::active_module(state)? else { return Ok(Outcome::NoModule) };
        let activations = stored_modules::activations(state)?.into_iter().map(|(index, it)| {
            let is_reinstall = it.kind == ActivationKind::Reinstall;
            DescribedActivation { index, time_us: it.time_us, is_reinstall }
        });
        let description = Self {
            cluster,
            module: active.hash.0,
            codec: active.manifest.codec,
            schema: Schema::stored(state, None)?.map(|schema| schema.document().clone()),
            place: StoredPlace::read(state)?,
            waiting: has_waiting_messages(state)?,
            activations: activations.collect(),
        };
        let payload = serde_json::to_vec(&description).expect("a description has JSON");
        if payload.len() > COMMAND_BYTES_MAX {
            return Ok(Outcome::TooLarge { bytes_max: COMMAND_BYTES_MAX as u32 });
        }
        Ok(Outcome::Success { payload })
    }
}

fn has_waiting_messages(state: &dyn StateView) -> Result<bool, Fault> {
    let mut is_found = false;
    scan_collection(state, QUEUE, |_| {
        is_found = true;
        Visit::Stop
    })?;
    Ok(is_found)
}

/// Visits the values of a collection of the library. Blocks.
pub fn scan_collection(
    state: &dyn StateView,
    name: &[u8],
    mut visit: impl FnMut(&[u8]) -> Visit,
) -> Result<(), Fault> {
    let [start, end] = [0, 1].map(|last| [&[MODULE_DATA], name, &[last]].concat());
    state.scan(&start, Some(&end), Order::Ascending, &mut |_, value| visit(value))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_possible_places_are_read() {
        assert_eq!("64 of 64".parse(), Ok(ExpectedPlace { partition: 64, count: 64 }));
        for text in ["", "2", "2/4", "0 of 4", "5 of 4", "1 of 0", "1 of 65", "1 of 2, 1 of 2"] {
            assert!(text.parse::<ExpectedPlace>().is_err(), "{text}");
        }
    }
}
