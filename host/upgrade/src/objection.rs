//! The reasons for which a deployment or rollback is refused, unless the operator accepts them by name.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One reason to refuse a deployment or rollback. The list of all of them is its *verdict*.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    /// The stable name by which a request accepts it, such as `cards.remark` or `long-pause`.
    pub name: String,
    pub kind: ObjectionKind,
    /// Says what would happen.
    pub text: String,
    /// Says how to avoid that.
    pub remedy: String,
}

/// The most serious kind is the first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectionKind {
    /// A stored value would be lost, or read with a different meaning.
    Loss,
    /// A conversion may lose a value, and the check can neither prove that nor rule it out.
    PossibleLoss,
    BrokenInvariant,
    /// A migration or `init` will not run.
    Unrun,
    /// A part of the data could not be checked.
    Unchecked,
    BrokenClient,
    /// The module was withdrawn by a rollback, or has a lower version.
    Outdated,
    /// Commands would wait too long.
    Pause,
    #[serde(untagged)]
    Unknown(String),
}

impl Objection {
    pub fn new(
        kind: ObjectionKind,
        name: impl Into<String>,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { name: name.into(), kind, text: text.into(), remedy: remedy.into() }
    }

    /// Returns the objection to a module that would get stored data, and cannot say whether it reads that data.
    pub fn of_missing_check() -> Self {
        Self::new(
            ObjectionKind::Unchecked,
            "unchecked-data",
            "the stored data was not checked, because the new module does not export quorate_check_data",
            "export it, as the libraries for Rust and TypeScript do",
        )
    }

    pub fn is_accepted(&self, names: &[String]) -> bool {
        names.contains(&self.name)
    }
}

impl ObjectionKind {
    /// Returns true if a cluster without data would have no such objection.
    pub fn concerns_data(&self) -> bool {
        *self < Self::BrokenClient
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.text)
    }
}
