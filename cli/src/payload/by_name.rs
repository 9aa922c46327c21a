//! Commands and queries by name, such as `set key=a value=1`. The schema of the active module says which ones there
//! are, and which fields they have.
//!
//! The schema calls a named command or query an *operation*. Its argument is nothing (`reset`), one value (`add 5`), or
//! an object with fields.

mod completion;
mod listing;
mod parsing;
mod usage;
mod values;

use quorate_operator::CallKind;
use quorate_schema::{Operation, Schema};

pub(crate) use self::completion::next_words;
pub(crate) use self::listing::list;
pub(crate) use self::parsing::to_json;

/// Returns true if the arguments begin with a name, and not with JSON or a file.
pub(crate) fn begin_with_name(arguments: &[String]) -> bool {
    let Some(first) = arguments.first() else {
        return false;
    };
    let is_json_keyword = matches!(first.as_str(), "null" | "true" | "false");
    first.starts_with(|char: char| char.is_alphabetic() || char == '_') && !is_json_keyword
}

fn operations(schema: &Schema, kind: CallKind) -> Vec<Operation<'_>> {
    match kind {
        CallKind::Command => schema.commands(),
        CallKind::Query => schema.queries(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(super) const KV: &[u8] = include_bytes!("../../../modules/prebuilt/kv.wasm");
    pub(super) const COUNTER: &[u8] = include_bytes!("../../../modules/prebuilt/counter.wasm");

    pub(super) fn schema_of(code: &[u8]) -> Schema {
        Schema::of_module(code).expect("the schema is valid").expect("the module has a schema")
    }

    #[test]
    fn json_and_files_are_not_names() {
        for first in ["null", "{}", "\"reset\"", "@file", "-", "5", "true"] {
            assert!(!begin_with_name(&[first.to_owned()]), "{first}");
        }
    }
}
