//! The list of *variables* in the modules of release 0.2.0, for the logs of the level
//! [`RESET_VARIABLES`](quorate_core::levels::RESET_VARIABLES).
//!
//! At that level, the commands of an entry share an instance, until one leaves other bytes in a listed range of the
//! memory. The custom section has a start and a length for each range, each as a little-endian `u32`.

use std::ops::Range;
use std::sync::OnceLock;

use wasmparser::{Parser, Payload};

const SECTION: &str = "quorate_variables";
const RANGES_MAX: usize = 4096;
const BYTES_MAX: u64 = 128 << 10;

#[derive(Debug)]
pub(crate) struct Variables {
    /// `None` if the list is too large or malformed. Each call then counts as a change.
    ranges: Option<Vec<Range<usize>>>,
    /// The content of the ranges in a new instance. `None` if they exceed its memory.
    initial: OnceLock<Option<Vec<u8>>>,
}

impl Variables {
    /// Reads the list of an admitted module. A module without one has no variables.
    pub(crate) fn of(code: &[u8]) -> Self {
        let mut list = Vec::new();
        for payload in Parser::new(0).parse_all(code).flatten() {
            if let Payload::CustomSection(section) = payload
                && section.name() == SECTION
            {
                list.extend(section.data());
            }
        }
        Self { ranges: decode(&list), initial: OnceLock::new() }
    }

    /// Takes the initial values from the memory of an instance that has not run yet.
    pub(crate) fn note_initial(&self, memory: &[u8]) {
        self.initial.get_or_init(|| {
            let mut initial = Vec::new();
            for range in self.ranges.as_ref()? {
                initial.extend(memory.get(range.clone())?);
            }
            Some(initial)
        });
    }

    pub(crate) fn may_have_changed(&self, memory: &[u8]) -> bool {
        let (Some(ranges), Some(Some(initial))) = (&self.ranges, self.initial.get()) else {
            return true;
        };
        let mut rest = initial.as_slice();
        ranges.iter().any(|range| rest.split_off(..range.len()) != memory.get(range.clone()))
    }
}

fn decode(list: &[u8]) -> Option<Vec<Range<usize>>> {
    let (pairs, []) = list.as_chunks::<8>() else { return None };
    let mut ranges = Vec::new();
    let mut bytes = 0;
    for pair in pairs {
        let pair = u64::from_le_bytes(*pair);
        let start = pair & u64::from(u32::MAX);
        let length = pair >> 32;
        bytes += length;
        if ranges.len() == RANGES_MAX || bytes > BYTES_MAX {
            return None;
        }
        ranges.push(start as usize..(start + length) as usize);
    }
    Some(ranges)
}
