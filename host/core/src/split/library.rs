//! The keys and commands of the module's library that a split must know (specified in guest-sdk/src/place.rs and
//! guest-sdk/src/messages.rs). The *library* is the SDK that is compiled into the module. A *place* says which
//! partition a cluster is, such as `bank 2 of 4`. A *relay* is the process that carries messages between clusters.

use super::{Role, SplitPlan};
use crate::keys;
use crate::state::{Fault, StateView, is_range_empty};

const PARTITIONS_MAX: u32 = 64;
const SERVICE_NAME_BYTES_MAX: usize = 64;
const PLACE_KEY: &[u8] = b"quorate.place\0";
/// Tells the library that the partition comes from a split.
const HALVED_KEY: &[u8] = b"quorate.halved\0";
/// The keys of the waiting messages begin with this name and a zero byte.
const QUEUE_NAME: &[u8] = b"quorate.queue";

const COMMAND_PREFIX: &[u8] = b"{\"quorate.";
/// The commands of a relay. Each string is the text after [`COMMAND_PREFIX`], as in `{"quorate.deliver":…}`.
const RELAY_COMMANDS: [&[u8]; 3] = [b"deliver\"", b"acknowledge\"", b"route\""];

/// A key of the module, and its value.
pub(crate) struct LibraryEntry {
    pub(crate) key: &'static [u8],
    pub(crate) value: Vec<u8>,
}

impl SplitPlan {
    /// Returns true if the plan names a valid place that can be doubled.
    pub(crate) fn has_valid_place(&self) -> bool {
        let is_allowed = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_');
        (1..=SERVICE_NAME_BYTES_MAX).contains(&self.service.len())
            && self.service.bytes().all(is_allowed)
            && (1..=self.count).contains(&self.partition)
            && self.count <= PARTITIONS_MAX / 2
    }

    /// Returns true if `state` has the place that the plan splits. A cluster without a place counts as `1 of 1`.
    pub(crate) fn has_place_of(&self, state: &dyn StateView) -> Result<bool, Fault> {
        Ok(match state.get(&keys::module_entry(PLACE_KEY))? {
            Some(stored) => *stored == *self.place_json(self.partition, self.count),
            None => self.count == 1,
        })
    }

    /// Returns the entries that a half gets before any row: its new place, and the flag [`HALVED_KEY`].
    pub(crate) fn first_entries(&self, role: Role) -> [LibraryEntry; 2] {
        let partition = match role {
            Role::Source => self.partition,
            Role::Target => self.partition + self.count,
        };
        [
            LibraryEntry { key: PLACE_KEY, value: self.place_json(partition, 2 * self.count) },
            LibraryEntry { key: HALVED_KEY, value: b"true".to_vec() },
        ]
    }

    /// Returns a place as the library stores it. A valid name of a service needs no escapes in JSON.
    fn place_json(&self, partition: u32, count: u32) -> Vec<u8> {
        let service = &self.service;
        format!(r#"{{"service":"{service}","partition":{partition},"count":{count}}}"#).into_bytes()
    }
}

pub(crate) fn has_waiting_messages(state: &dyn StateView) -> Result<bool, Fault> {
    let start = keys::module_entry(&[QUEUE_NAME, &[0]].concat());
    let end = keys::module_entry(&[QUEUE_NAME, &[1]].concat());
    Ok(!is_range_empty(state, (start, end))?)
}

/// Returns true if the library handles the command, and not a function of the module.
pub(crate) fn is_library_command(payload: &[u8]) -> bool {
    payload.starts_with(COMMAND_PREFIX)
}

pub(crate) fn is_relay_command(payload: &[u8]) -> bool {
    let Some(name) = payload.strip_prefix(COMMAND_PREFIX) else { return false };
    RELAY_COMMANDS.iter().any(|command| name.starts_with(command))
}
