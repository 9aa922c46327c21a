//! The ways in which a module can lose or reinterpret data, and their remedies in each language.

use std::fmt;

use serde::{Deserialize, Serialize};

/// Stored data that the new module would lose, or read with another meaning.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataChange {
    /// A collection or a kind of timers, and the fields in it: `cards.remark`.
    pub place: String,
    pub text: String,
    pub remedy: String,
}

impl fmt::Display for DataChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.place, self.text)
    }
}

#[derive(Debug)]
pub(crate) struct Finding {
    pub(crate) place: String,
    pub(crate) cause: Cause,
    /// The decoded key of a row that shows it.
    pub(crate) row: Option<String>,
}

#[derive(Debug, PartialEq)]
pub(crate) enum Cause {
    /// The new module lacks a collection that has data.
    Collection,
    /// It lacks a kind of timers, and one is set.
    Timers,
    /// It lacks a field that has a value.
    Field,
    /// It lacks a field or variant, and not all rows were searched for it.
    Unchecked,
    /// Its migration has written a row without the value of this field.
    Forgotten,
    /// It reads data here that an earlier module has left, and that the active one ignores.
    Leftover,
    /// The library of 0.1.2 has stored `undefined` as `null`, and the new one tells them apart.
    Undefined,
    /// It has this other field or variant at the same position.
    Moved(String),
    Kind {
        was: String,
        is: String,
    },
    Key {
        was: String,
        is: String,
    },
    TimerKey {
        was: String,
        is: String,
    },
    /// Another type or codec reads the same bytes.
    Meaning {
        was: String,
        is: String,
    },
    Value {
        was: String,
        is: String,
    },
    /// It writes other bytes than it has read, or cannot read them.
    Bytes,
    /// It traps while it reads and writes the rows.
    Uncompared,
    /// It would upgrade rows that are not older than this version.
    LateUpgrade(u32),
}

impl Cause {
    pub(crate) fn at(self, place: &str) -> Finding {
        Finding { place: place.to_owned(), cause: self, row: None }
    }

    /// Returns true if the list `dropped` of a module can allow this.
    pub(crate) fn is_drop(&self) -> bool {
        use Cause::{Collection, Field, Forgotten, Timers, Unchecked};
        matches!(self, Collection | Timers | Field | Forgotten | Unchecked)
    }

    fn text(&self) -> String {
        match self {
            Self::Collection => "the collection has data, and the new module lacks it".into(),
            Self::Timers => "such timers are set, and the new module would ignore them".into(),
            Self::Field => "the new module lacks this field, and would erase its values".into(),
            Self::Unchecked => {
                "the new module lacks this, and not all rows were searched for it".into()
            }
            Self::Forgotten => "the migration would erase the values of this field".into(),
            Self::Leftover => "data that an earlier module has left here would come back".into(),
            Self::Undefined => "a stored undefined would be read as null".into(),
            Self::Moved(other) => format!("the stored bytes would be read as {other}"),
            Self::Kind { was, is } => format!("the kind changes from {was} to {is}"),
            Self::Key { was, is } | Self::TimerKey { was, is } => {
                format!("the key changes from {was} to {is}")
            }
            Self::Meaning { was, is } => format!("the type changes from {was} to {is}"),
            Self::Value { was, is } => format!("{was} would be read as {is}"),
            Self::Bytes => "the new module does not read the value as it was written".into(),
            Self::Uncompared => "the new module fails when it reads and writes the rows".into(),
            Self::LateUpgrade(version) => {
                format!("the upgrade to version {version} would convert rows that are not older")
            }
        }
    }
}

impl Finding {
    /// `language` is that of the new module. The code of a rollback's module cannot be changed.
    pub(crate) fn explain(&self, language: &str, is_rollback: bool) -> DataChange {
        let Self { place, cause, row } = self;
        let name = place.rsplit('.').next().unwrap_or_default();
        let words = match language {
            "rust" => Some((
                format!("#[serde(alias = {name:?})]"),
                format!("cx.rename_collection({place:?}, ..)"),
                format!("dropped({place:?}) to #[module(..)]"),
            )),
            "typescript" => Some((
                format!(".alias({name:?})"),
                format!("renameFrom(cx, {place:?})"),
                format!("dropped: [{place:?}] to defineModule"),
            )),
            _ => None,
        };
        let remedy = match (cause, words.filter(|_| !is_rollback)) {
            (_, None) => "deploy a corrected module that keeps this data".to_owned(),
            (Cause::Collection, Some((_, rename, drop))) => {
                format!("to rename it, call {rename} in a migration. To give it up, add {drop}")
            }
            (Cause::Timers, Some((.., drop))) => {
                format!(
                    "to rename them, give the new ones .alias({place:?}). To give them up, add {drop}"
                )
            }
            (Cause::Field | Cause::Unchecked, Some((alias, _, drop))) => {
                format!("to rename it, give the new field {alias}. To give it up, add {drop}")
            }
            (Cause::Forgotten, Some((.., drop))) => {
                format!("read it with the old type, and keep it. To give it up, add {drop}")
            }
            (Cause::Leftover, _) => "use another name, or delete this data in a migration".into(),
            (Cause::LateUpgrade(_), _) => {
                "give a new upgrade a new state version, and let migrations write through the table itself".into()
            }
            (Cause::Undefined, _) => "if null is wrong there, replace it in a migration".into(),
            (Cause::Moved(_), Some((alias, ..))) => {
                format!(
                    "keep the order, and rename with {alias}; or convert the values in a migration"
                )
            }
            (Cause::TimerKey { .. }, _) => {
                "keep these timers until they have fired, and give the new ones another name".into()
            }
            (Cause::Kind { .. } | Cause::Key { .. }, _) => {
                "use a new name, and move the data there in a migration".into()
            }
            _ => {
                "keep the type with its defaults and aliases, or convert the values in a migration"
                    .into()
            }
        };
        let row = row.as_ref().filter(|row| !row.is_empty());
        let row = row.map(|row| format!(", at the key {row}")).unwrap_or_default();
        DataChange { place: place.clone(), text: cause.text() + &row, remedy }
    }
}

/// Returns the remedy for a value that a module in `language` cannot decode.
pub fn unreadable_hint(language: &str) -> &'static str {
    match language {
        "rust" => {
            "give a new field #[serde(default)], and a renamed one #[serde(alias = \"old\")]; or increase \
             the state version, and convert all values in a migration"
        }
        "typescript" => {
            "give a new field .optional() or .default(..), and a renamed one .alias(\"old\"); or increase \
             stateVersion, and convert all values in migrateFrom"
        }
        _ => {
            "give new fields a default, or increase the state version, and convert all values in a migration"
        }
    }
}
