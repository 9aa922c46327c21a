//! Check of a module's data: the module decodes all stored values.
//!
//! This shows, before a module is activated, whether it can read the existing data. The caller passes
//! [`DataCheck::input`] to the module, and the outcome to [`DataCheck::add`], until that returns false.
//!
//! # The calls
//!
//! Each call of the export `quorate_check_data` decodes one part of the data, of about 1000 values or 1 MiB. Like a
//! query, it can only read. It can use 1,000,000,000 fuel, which measures executed instructions.
//!
//! The input is a header, and then the key at which the part begins, which is empty in the first call. The header's
//! *tag*, the number for the kind of call, is 10 or 14. With tag 10, the module may also compare rows with their
//! indexes. With tag 14 it must not, because the indexes may be incomplete ([`DataCheck::is_unprepared`]).
//!
//! If a value cannot be decoded, the module returns an application error whose payload is a text that names the value.
//! Otherwise it responds with:
//!
//! ```text
//! values    u32                the number of decoded values
//! next      length u32 | key   where the next part begins; empty at the end of the data
//! unknown   the rest           names of collections that the module does not know, separated by zero bytes
//! ```
//!
//! The host may let the module's scans show only some keys, such as those that commands have changed during a check.
//! The module can still look up any key.
//!
//! # Index entries
//!
//! A module whose description has `lists-entries` leaves the comparison of indexes to the host. With tag 25, it gets
//! rows of one table, over empty data. It applies each test of a write to them, except that of uniqueness, and
//! responds with their entries in all indexes. Each field below follows its length, a u32.
//!
//! ```text
//! input      name of the table, then for each row: stored key | stored value
//! response   for each entry, in any order: stored key | stored value
//! ```

use std::collections::BTreeSet;

use crate::module::{ModuleReturn, Trap};
use crate::module_input::{CallHeader, tag};

/// Maximum number of names in [`DataCheck::unknown`].
pub const UNKNOWN_MAX: usize = 20;

/// Progress of a check. Each call of `quorate_check_data` decodes a part of the data.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DataCheck {
    /// Number of values that the module has decoded.
    pub values: u64,
    /// Collections that the module does not know. Their values were not decoded.
    pub unknown: BTreeSet<String>,
    /// The first value that the module cannot decode, or another reason why the check failed.
    pub error: Option<String>,
    /// First key of the next part. Empty before the first call, and after the last.
    pub next: Vec<u8>,
    /// Set by the caller if the module's indexes may be incomplete, such as for rows that the old module has just
    /// written. The module then does not check the indexes.
    pub is_unprepared: bool,
}

impl DataCheck {
    /// Returns the input of the next call.
    pub fn input(&self) -> Vec<u8> {
        let tag = if self.is_unprepared { tag::CHECK_UNPREPARED_DATA } else { tag::CHECK_DATA };
        CallHeader::default().input(tag, |input| input.extend_from_slice(&self.next))
    }

    /// Adds the outcome of a call. Returns true if the check needs another call.
    pub fn add(&mut self, outcome: Result<ModuleReturn, Trap>) -> bool {
        match outcome {
            Ok(ModuleReturn::Success(response)) => return self.add_response(&response),
            Ok(ModuleReturn::ApplicationError { payload, .. }) => {
                self.error = Some(String::from_utf8_lossy(&payload).into_owned());
            }
            Ok(ModuleReturn::NextStep(_)) => self.record_trap(Trap::BadOutcome),
            Err(trap) => self.record_trap(trap),
        }
        false
    }

    /// Returns true if the response is valid, and another part follows.
    fn add_response(&mut self, response: &[u8]) -> bool {
        let Some(Response { values, next, unknown }) = Response::decode(response) else {
            self.record_trap(Trap::BadOutcome);
            return false;
        };
        self.values += u64::from(values);
        self.add_unknown(unknown);

        let has_next_part = !next.is_empty();
        // The keys must increase, so that the check ends.
        if has_next_part && next <= self.next.as_slice() {
            self.record_trap(Trap::BadOutcome);
            return false;
        }
        self.next = next.to_vec();
        has_next_part
    }

    fn add_unknown(&mut self, names: &[u8]) {
        for name in names.split(|byte| *byte == 0).filter(|name| !name.is_empty()) {
            if self.unknown.len() < UNKNOWN_MAX {
                self.unknown.insert(String::from_utf8_lossy(name).into_owned());
            }
        }
    }

    fn record_trap(&mut self, trap: Trap) {
        self.error = Some(format!("the module trapped: {}", trap.slug()));
    }
}

/// The module's response to one call. The top of this file explains the fields.
struct Response<'a> {
    values: u32,
    next: &'a [u8],
    unknown: &'a [u8],
}

impl<'a> Response<'a> {
    fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (values, mut unknown) = bytes.split_first_chunk()?;
        let next = take_field(&mut unknown)?;
        Some(Self { values: u32::from_le_bytes(*values), next, unknown })
    }
}

/// Returns the input that asks for the index entries of these rows, each a stored key and value.
pub fn rows_input<'a>(table: &'a str, rows: impl Iterator<Item = (&'a [u8], &'a [u8])>) -> Vec<u8> {
    CallHeader::default().input(tag::LIST_ENTRIES, |input| {
        for field in std::iter::once(table.as_bytes()).chain(rows.flat_map(<[_; 2]>::from)) {
            // A value has at most 8 MiB.
            input.extend_from_slice(&(field.len() as u32).to_le_bytes());
            input.extend_from_slice(field);
        }
    })
}

/// Visits the key and value of each entry in the response to [`rows_input`].
pub fn visit_entries(mut response: &[u8], mut visit: impl FnMut(&[u8], &[u8])) -> Result<(), Trap> {
    while !response.is_empty() {
        let key = take_field(&mut response).ok_or(Trap::BadOutcome)?;
        let value = take_field(&mut response).ok_or(Trap::BadOutcome)?;
        visit(key, value);
    }
    Ok(())
}

fn take_field<'a>(bytes: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, rest) = bytes.split_first_chunk()?;
    let (field, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
    *bytes = rest;
    Some(field)
}
