//! Tells a module's author how to fix a *finding*: stored data that the new version of the module would lose or
//! reinterpret. The advice has code in the module's own language.

use crate::change::{Cause, Finding};
use crate::objection::Namespace;
use crate::pair::Pair;

/// The code for the remedies, in one language.
struct Snippets {
    /// Lets a renamed field keep its values, and the way back.
    stored_name: String,
    /// Renames a collection in a migration.
    rename: String,
    /// Declares that the data is dropped on purpose. The text follows the word "add", so it also says where.
    dropped: String,
    /// The two forms of a conversion back.
    back: &'static str,
}

impl Snippets {
    /// `path` names the data, such as `cards.remark`. Returns `None` for a language without a library.
    fn new(language: &str, path: &str) -> Option<Self> {
        let field = path.rsplit('.').next().unwrap_or_default();
        match language {
            "rust" => Some(Self {
                stored_name: format!("#[serde(rename = {field:?})]"),
                rename: format!("cx.rename_collection({path:?}, ..)"),
                dropped: format!("dropped({path:?}) to #[module(..)]"),
                back: ".back(..) or #[migrate_down]",
            }),
            "typescript" => Some(Self {
                stored_name: format!(".storedAs({field:?})"),
                rename: format!("renameFrom(cx, {path:?})"),
                dropped: format!("dropped: [{path:?}] to defineModule"),
                back: "back or migrateDownTo",
            }),
            _ => None,
        }
    }
}

/// Returns the advice for a finding.
pub(crate) fn remedy(finding: &Finding, pair: &Pair<'_>) -> String {
    let path = &finding.path;
    // A rollback activates an existing file, whose code cannot be changed.
    if pair.is_rollback {
        return "correct such rows, or deploy a corrected module that keeps this data".to_owned();
    }
    let snippets = Snippets::new(&pair.new.description.language, path);
    let Some(Snippets { stored_name, rename, dropped, back }) = snippets else {
        return "deploy a corrected module that keeps this data".to_owned();
    };
    match finding.cause {
        Cause::RemovedCollection => {
            format!("to rename it, call {rename} in a migration. To drop it, add {dropped}")
        }
        Cause::RemovedTimers => {
            format!("to rename them, give the new ones .alias({path:?}). To drop them, add {dropped}")
        }
        Cause::RemovedField => {
            format!("to rename it, give the new field {stored_name}. To drop it, add {dropped}")
        }
        Cause::Converted { .. } => format!(
            "write the conversion back ({back}), which shows that nothing is lost. To accept the change, add {dropped}"
        ),
        Cause::Returned { .. } => format!(
            "correct the conversion or the conversion back. To accept the change, add {dropped}"
        ),
        Cause::FailedWayBack { .. } => format!("correct the conversion back ({back})"),
        Cause::UnknownDefault => "keep the default of the field as it is".into(),
        Cause::Leftover => "use another name, or delete this data in a migration".into(),
        Cause::LateUpgrade(_) => {
            "give a new upgrade a new state version, and let migrations write through the table itself".into()
        }
        Cause::Undefined => "if null is wrong there, replace it in a migration".into(),
        Cause::Moved(_) => {
            format!("keep the order, and rename with {stored_name}; or convert the values in a migration")
        }
        Cause::Key { .. } if finding.namespace == Namespace::Timers => {
            "keep these timers until they have fired, and give the new ones another name".into()
        }
        Cause::Kind { .. } | Cause::Key { .. } => {
            "use a new name, and move the data there in a migration".into()
        }
        Cause::Meaning { .. } | Cause::Value { .. } | Cause::Bytes => {
            "keep the type with its defaults and aliases, or convert the values in a migration".into()
        }
    }
}

/// Returns the remedy for a value that a module in `language` cannot decode.
pub(crate) fn unreadable_hint(language: &str) -> &'static str {
    match language {
        "rust" => {
            "give a new field #[serde(default)], and a renamed one #[serde(rename = \"old\")]; or increase \
             the state version, and convert all values in a migration"
        }
        "typescript" => {
            "give a new field .optional() or .default(..), and a renamed one .storedAs(\"old\"); or increase \
             stateVersion, and convert all values in migrateFrom"
        }
        _ => {
            "give new fields a default, or increase the state version, and convert all values in a migration"
        }
    }
}
