//! The findings of the check that precedes a deployment: the ways in which the *new* module can lose or reinterpret
//! the data of the *old*, active one.

use crate::objection::{Namespace, ObjectionKind};

/// Names a part of the stored data: a collection or a kind of timers, and then the fields in it, as in `cards.remark`.
///
/// All items of a list have the path of the list. `*` stands for any key of a map: `cards.votes.*`.
pub(crate) type DataPath = String;

/// An [`Objection`](crate::Objection) about the data, before it is put into words.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Finding {
    pub(crate) namespace: Namespace,
    pub(crate) path: DataPath,
    pub(crate) cause: Cause,
    /// The decoded key of a row that is affected.
    pub(crate) row: Option<String>,
}

#[derive(Debug, Clone, PartialEq)]
pub(crate) enum Cause {
    /// The new module lacks a collection that has data.
    RemovedCollection,
    /// The new module lacks a kind of timers, and such a timer is set.
    RemovedTimers,
    /// The new module lacks a field that has a value.
    RemovedField,
    /// The new module reads data that an earlier module has left, and that the old module ignores.
    Leftover,
    /// A stored `undefined` would be read as `null`. The TypeScript library of Quorate 0.1.2 stored both as `null`,
    /// whereas the new library tells them apart.
    Undefined,
    /// A field or variant has moved, and a binary codec knows it only by its position. The string names the field or
    /// variant that the new module has there.
    Moved(String),
    /// The collection changes its kind, for example from a map to a set.
    Kind { old: String, new: String },
    /// The type of the keys changes.
    Key { old: String, new: String },
    /// A different type or codec reads the same bytes.
    Meaning { old: String, new: String },
    /// The two modules read different values from the same row.
    Value { old: String, new: String },
    /// The new module cannot read a row, or does not write back the bytes that it has read.
    Bytes,
    /// An upgrade to this version would convert rows that already have the new layout. For example, the new module
    /// adds an upgrade to version 2, although the old module already has the state version 2.
    LateUpgrade(u32),
    /// Rows leave this field out, and its default could not be found.
    UnknownDefault,
    /// A conversion changes a value, a row or a timer. If `new` is `None`, it removes that from its place.
    Converted { old: String, new: Option<String> },
    /// A value, a row or a timer differs after a conversion and its way back. If `returned` is `None`, it is gone.
    Returned { original: String, returned: Option<String> },
    /// A conversion changes values of this collection, and its way back fails.
    FailedWayBack { example: Box<Finding>, failure: String },
}

impl Cause {
    /// Returns a finding with this cause at a `path` of the data.
    pub(crate) fn at(self, path: &str) -> Finding {
        Finding { namespace: Namespace::Data, path: path.to_owned(), cause: self, row: None }
    }

    /// Returns true if a module can allow this by naming the path in its list `dropped`.
    pub(crate) fn is_droppable(&self) -> bool {
        matches!(
            self,
            Self::RemovedCollection
                | Self::RemovedTimers
                | Self::RemovedField
                | Self::Converted { .. }
                | Self::Returned { .. }
        )
    }

    pub(crate) fn kind(&self) -> ObjectionKind {
        match self {
            Self::Converted { .. } | Self::FailedWayBack { .. } => ObjectionKind::PossibleLoss,
            Self::UnknownDefault => ObjectionKind::Unchecked,
            _ => ObjectionKind::Loss,
        }
    }

    fn text(&self) -> String {
        match self {
            Self::RemovedCollection => {
                "the collection has data, and the new module lacks it".into()
            }
            Self::RemovedTimers => {
                "such timers are set, and the new module would ignore them".into()
            }
            Self::RemovedField => {
                "the new module lacks this field, and would erase its values".into()
            }
            Self::Leftover => "data that an earlier module has left here would come back".into(),
            Self::Undefined => "a stored undefined would be read as null".into(),
            Self::Moved(other) => format!("the stored bytes would be read as {other}"),
            Self::Kind { old, new } => format!("the kind changes from {old} to {new}"),
            Self::Key { old, new } => format!("the key changes from {old} to {new}"),
            Self::Meaning { old, new } => format!("the type changes from {old} to {new}"),
            Self::Value { old, new } => format!("{old} would be read as {new}"),
            Self::Bytes => "the new module does not read the value as it was written".into(),
            Self::LateUpgrade(version) => {
                format!("the upgrade to version {version} would convert rows that are not older")
            }
            Self::UnknownDefault => {
                "rows leave this field out, and its default could not be compared".into()
            }
            Self::Converted { old, new: Some(new) } => {
                format!("the conversion turns {old} into {new}")
            }
            Self::Converted { old, new: None } => format!("the conversion removes or moves {old}"),
            Self::Returned { original, returned: Some(returned) } => {
                format!(
                    "after a conversion in both directions, {original} would return as {returned}"
                )
            }
            Self::Returned { original, returned: None } => {
                format!("after a conversion in both directions, {original} would not return")
            }
            Self::FailedWayBack { example, failure } => format!(
                "values change ({}: {}), and the opposite conversion fails: {failure}",
                example.path,
                example.text()
            ),
        }
    }
}

impl Finding {
    /// Says what would happen to the data, and names a row if one is known.
    pub(crate) fn text(&self) -> String {
        let text = self.cause.text();
        match &self.row {
            Some(row) if !row.is_empty() => format!("{text}, at the key {row}"),
            _ => text,
        }
    }
}
