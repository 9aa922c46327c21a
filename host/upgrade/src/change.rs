//! The findings of the check that precedes a deployment: the ways in which the *new* module can lose or reinterpret
//! the data of the *old*, active one.
//!
//! A module converts its data with a *migration*, which runs at the activation, or with an *upgrade*, which converts an
//! older row whenever it is read. Its *state version* is the number of its data's layout.

use crate::objection::ObjectionKind;

/// Names a part of the stored data: a collection or a kind of timers, and then the fields in it, as in `cards.remark`.
///
/// All items of a list have the path of the list. `*` stands for any key of a map: `cards.votes.*`.
pub(crate) type DataPath = String;

/// An [`Objection`](crate::Objection) about the data, before it is put into words.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Finding {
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
    /// The new module lacks a field or variant, and not all rows were searched for it.
    Unchecked,
    /// A migration or an upgrade has written a row without the value of this field.
    Forgotten,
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
    /// The type of a collection's keys changes.
    Key { old: String, new: String },
    /// The type of the keys of timers changes.
    TimerKey { old: String, new: String },
    /// A different type or codec reads the same bytes.
    Meaning { old: String, new: String },
    /// The two modules read different values from the same row.
    Value { old: String, new: String },
    /// The new module cannot read a row, or does not write back the bytes that it has read.
    Bytes,
    /// The new module traps while it rewrites the rows.
    Uncompared,
    /// An upgrade to this version would convert rows that already have the new layout. For example, the new module
    /// adds an upgrade to version 2, although the old module already has the state version 2.
    LateUpgrade(u32),
    /// A converted row lacks this field, and has gained others, which may or may not hold its value.
    Replaced,
    /// A conversion gives the same result for different values of this field.
    Rounded,
    /// A migration removes or overwrites rows, and no other row gets their values of this field.
    Unfollowed,
    /// A migration changes rows that are not JSON.
    NotJson,
    /// Rows leave this field out, and its default could not be found.
    UnknownDefault,
    /// A value has changed after it was converted back, and forward again.
    Returned { original: String, returned: String },
    /// The same for a value or a row that is gone.
    NotReturned,
}

impl Cause {
    /// Returns a finding with this cause at `path`.
    pub(crate) fn at(self, path: &str) -> Finding {
        Finding { path: path.to_owned(), cause: self, row: None }
    }

    /// Returns true if a module can allow this by naming the path in its list `dropped`.
    pub(crate) fn is_droppable(&self) -> bool {
        matches!(
            self,
            Self::RemovedCollection
                | Self::RemovedTimers
                | Self::RemovedField
                | Self::Forgotten
                | Self::Unchecked
                | Self::Replaced
                | Self::Rounded
        )
    }

    pub(crate) fn kind(&self) -> ObjectionKind {
        match self {
            Self::Replaced | Self::Rounded | Self::Unfollowed => ObjectionKind::PossibleLoss,
            Self::NotJson | Self::UnknownDefault => ObjectionKind::Unchecked,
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
            Self::Unchecked => {
                "the new module lacks this, and not all rows were searched for it".into()
            }
            Self::Forgotten => "the migration would erase the values of this field".into(),
            Self::Leftover => "data that an earlier module has left here would come back".into(),
            Self::Undefined => "a stored undefined would be read as null".into(),
            Self::Moved(other) => format!("the stored bytes would be read as {other}"),
            Self::Kind { old, new } => format!("the kind changes from {old} to {new}"),
            Self::Key { old, new } | Self::TimerKey { old, new } => {
                format!("the key changes from {old} to {new}")
            }
            Self::Meaning { old, new } => format!("the type changes from {old} to {new}"),
            Self::Value { old, new } => format!("{old} would be read as {new}"),
            Self::Bytes => "the new module does not read the value as it was written".into(),
            Self::Uncompared => "the new module fails when it reads and writes the rows".into(),
            Self::LateUpgrade(version) => {
                format!("the upgrade to version {version} would convert rows that are not older")
            }
            Self::Replaced => {
                "the new module lacks this field, and the check cannot tell whether new fields keep its values".into()
            }
            Self::Rounded => "the conversion gives different values of this field the same result".into(),
            Self::Unfollowed => {
                "the migration removes or overwrites rows, and no other row gets these values".into()
            }
            Self::NotJson => {
                "the migration changes these rows, and only rows of JSON are searched for lost values".into()
            }
            Self::UnknownDefault => "rows leave this field out, and its default could not be compared".into(),
            Self::Returned { original, returned } => {
                format!("the way back changes {original}, which would return as {returned}")
            }
            Self::NotReturned => "the way back erases these values".into(),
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
