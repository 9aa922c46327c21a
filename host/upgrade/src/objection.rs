//! The reasons for which a deployment or rollback is refused, unless the operator accepts them by name.

use std::fmt;

use serde::{Deserialize, Serialize};

/// One reason to refuse a deployment or rollback. The list of all of them is its *verdict*.
///
/// The kind, the namespace and the path identify an objection. Together they form its *full name*, such as
/// `loss:timers:reminders`, by which a request can always accept it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    /// The shortest name by which a request accepts it: the path, or the full name if another objection of the verdict
    /// has the same path.
    pub name: String,
    pub kind: ObjectionKind,
    #[serde(default)]
    pub namespace: Namespace,
    /// For example `cards.remark` or `long-pause`.
    #[serde(default)]
    pub path: String,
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
    /// A conversion changes a value, and no way back shows that the value is kept.
    PossibleLoss,
    BrokenInvariant,
    /// A migration, a row upgrade or `init` will not run.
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

/// Tells where a path is looked up. A map and a kind of timers may both be called `reminders`, for example.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Namespace {
    /// The collections and their fields.
    Data,
    Timers,
    /// The ids of a collection, which select a partition.
    Ids,
    /// Everything else, such as functions and invariants.
    #[default]
    #[serde(other)]
    Module,
}

impl Objection {
    /// Returns an objection in the namespace of the module.
    pub fn new(
        kind: ObjectionKind,
        path: impl Into<String>,
        text: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        let path = path.into();
        Self {
            name: path.clone(),
            kind,
            namespace: Namespace::Module,
            path,
            text: text.into(),
            remedy: remedy.into(),
        }
    }

    #[must_use]
    pub fn within(self, namespace: Namespace) -> Self {
        Self { namespace, ..self }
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

    /// Adds this to a list, unless that has the same objection. Their texts may name different examples.
    pub fn add_to(self, objections: &mut Vec<Self>) {
        if !objections.iter().any(|known| known.is_same(&self)) {
            objections.push(self);
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        self.kind == other.kind && self.namespace == other.namespace && self.path == other.path
    }

    /// Requires an objection from [`into_verdict`].
    pub fn is_accepted(&self, names: &[String]) -> bool {
        names.contains(&self.name) || names.contains(&self.full_name())
    }

    fn full_name(&self) -> String {
        format!("{}:{}:{}", slug(&self.kind), slug(&self.namespace), self.path)
    }
}

/// Sorts all objections to one activation, the most serious first, and gives each a name that accepts no other.
pub fn into_verdict(mut objections: Vec<Objection>) -> Vec<Objection> {
    objections.sort_by(|one, other| one.kind.cmp(&other.kind));
    let named = |own: &Objection| {
        let is_ambiguous =
            objections.iter().any(|other| other.path == own.path && !other.is_same(own));
        let name = if is_ambiguous { own.full_name() } else { own.path.clone() };
        Objection { name, ..own.clone() }
    };
    objections.iter().map(named).collect()
}

/// Returns the name that a variant has in JSON.
fn slug(variant: &impl Serialize) -> String {
    let json = serde_json::to_value(variant).unwrap_or_default();
    json.as_str().unwrap_or_default().to_owned()
}

impl ObjectionKind {
    /// Returns true if a cluster without data would have no such objection.
    pub fn concerns_data(&self) -> bool {
        match self {
            Self::Loss
            | Self::PossibleLoss
            | Self::BrokenInvariant
            | Self::Unrun
            | Self::Unchecked => true,
            Self::BrokenClient | Self::Outdated | Self::Pause | Self::Unknown(_) => false,
        }
    }
}

impl fmt::Display for Objection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.name, self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_accepts_only_one_objection() {
        let at = |kind, namespace, path: &str| Objection::new(kind, path, "", "").within(namespace);
        let verdict = into_verdict(vec![
            at(ObjectionKind::PossibleLoss, Namespace::Data, "cards.note"),
            at(ObjectionKind::Loss, Namespace::Data, "cards.note"),
            at(ObjectionKind::Loss, Namespace::Data, "reminders"),
            at(ObjectionKind::Loss, Namespace::Timers, "reminders"),
            at(ObjectionKind::Loss, Namespace::Data, "cards.title"),
        ]);
        let accepted_by = |name: &str| -> Vec<&str> {
            let accepted = verdict.iter().filter(|one| one.is_accepted(&[name.to_owned()]));
            accepted.map(|one| one.name.as_str()).collect()
        };
        for objection in &verdict {
            assert_eq!(accepted_by(&objection.name), [objection.name.as_str()]);
        }
        assert_eq!(verdict[2].name, "loss:timers:reminders");
        assert_eq!(verdict[4].name, "possible-loss:data:cards.note");
        assert_eq!(accepted_by("loss:data:cards.title"), ["cards.title"]);
        for name in ["cards.note", "reminders", "cards", "possible-loss:data:cards.title"] {
            assert_eq!(accepted_by(name), [""; 0], "{name}");
        }
    }
}
