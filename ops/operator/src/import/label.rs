//! Tells a new import of a file from a repeat of the last one.
//!
//! A process can be killed after its last command, so even a finished import may be run again by a script that wants no
//! second effect. Only the caller knows which is meant, and says so with a label.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// The journal stores the label, and must fit into one sector.
const BYTES_MAX: usize = 64;

/// The user's name for one import of an input, such as a date. Each label has its own journals and idempotency keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ImportLabel(String);

impl FromStr for ImportLabel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_plain = |char: char| char.is_ascii_alphanumeric() || "-_.:+/".contains(char);
        if (1..=BYTES_MAX).contains(&text.len()) && text.chars().all(is_plain) {
            return Ok(Self(text.to_owned()));
        }
        Err(format!("expected 1 to {BYTES_MAX} letters, digits or signs of -_.:+/"))
    }
}

impl fmt::Display for ImportLabel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}
