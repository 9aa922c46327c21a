//! Keeps a call from seeing what another call has left in a module's *variables*: its statics in Rust, and the data of
//! its top-level code in TypeScript (docs/internals/module-abi.md, "Variables").
//!
//! Calls share an instance, because a new one costs far more than most calls. The build lists the memory of the
//! variables in a custom section. An instance ends with the first call that leaves other bytes there.

mod link_map;

use std::ops::Range;
use std::sync::OnceLock;

use wasmparser::{Parser, Payload};

pub use link_map::{declare_statics, variable_paths};

const SECTION: &str = "quorate_variables";
/// Above these limits, a comparison would cost about as much as a new instance. They are a part of the engine level.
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

    /// Returns false for a module whose build says nothing about its variables. Its calls may leave anything in memory.
    pub(crate) fn are_listed(&self) -> bool {
        self.ranges.as_ref().is_none_or(|ranges| !ranges.is_empty())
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

fn encode(ranges: &[Range<u32>]) -> Vec<u8> {
    let numbers = ranges.iter().flat_map(|range| [range.start, range.end - range.start]);
    numbers.flat_map(u32::to_le_bytes).collect()
}
