//! Offers the names of operations (commands or queries) and their fields, for completion in a shell.

use quorate_operator::CallKind;
use quorate_schema::{Field, Operation, Schema};

use super::operations;

/// A word that the shell can insert.
pub(crate) struct NextWord<'a> {
    pub(crate) word: String,
    pub(crate) description: Option<&'a str>,
}

/// Returns the words that complete `current`, the word at the cursor. `arguments` are the words that describe the
/// payload. For `quorate call set key=a v`, they are `set`, `key=a` and `v`, and `current` is `v`.
pub(crate) fn next_words<'a>(
    schema: &'a Schema,
    kind: CallKind,
    arguments: &[String],
    current: &str,
) -> Vec<NextWord<'a>> {
    let operations = operations(schema, kind);
    // Search from the end, because the start of a field's name may equal the name of the operation.
    let mut words = match arguments.iter().rposition(|argument| argument == current) {
        // The first argument is the name of the operation, and the others are its fields.
        Some(0) => operations.iter().map(operation_name).collect(),
        Some(_) => {
            let fields = fields_of(schema, &operations, &arguments[0]).unwrap_or_default();
            unused_fields(fields, &arguments[1..], current)
        }
        // The cursor is in the value of a field. For `key=v`, bash gives only `v` as the current word.
        None => Vec::new(),
    };
    words.retain(|next| next.word.starts_with(current));
    words
}

fn operation_name<'a>(operation: &Operation<'a>) -> NextWord<'a> {
    let description = operation.variant.description.as_deref();
    NextWord { word: operation.name.to_owned(), description }
}

fn fields_of<'a>(
    schema: &'a Schema,
    operations: &[Operation<'a>],
    name: &str,
) -> Option<&'a [Field]> {
    let operation = operations.iter().find(|operation| operation.has_name(name))?;
    schema.fields(operation.argument?)
}

/// Offers `field=` for each field that `assignments` do not set yet.
fn unused_fields<'a>(
    fields: &'a [Field],
    assignments: &[String],
    current: &str,
) -> Vec<NextWord<'a>> {
    let others: Vec<_> = assignments.iter().filter(|other| *other != current).collect();
    // If the user has typed `key=`, bash passes the argument `key` without its `=`. The word at the cursor is then the
    // value of that field, for which there is nothing to offer.
    let is_at_value = others.iter().any(|other| !other.contains('='));
    if is_at_value {
        return Vec::new();
    }
    let mut words = Vec::new();
    for field in fields {
        let word = format!("{}=", field.name);
        if !others.iter().any(|other| other.starts_with(&word)) {
            words.push(NextWord { word, description: field.description.as_deref() });
        }
    }
    words
}

#[cfg(test)]
mod tests {
    use super::super::tests::{KV, schema_of};
    use super::*;

    #[test]
    fn names_and_missing_fields_are_offered() {
        let schema = schema_of(KV);
        // Each case has the typed arguments, the word at the cursor, and the words to offer.
        for (line, current, expected) in [
            ("", "", "set get delete compare-and-set watch unwatch"),
            ("com", "com", "compare-and-set"),
            ("set ", "", "key= value="),
            ("set v", "v", "value="),
            ("set set", "set", ""),
            ("set key=a ", "", "value="),
            ("set  value=1", "", "key="),
            ("set key ", "", ""),
            ("set key=v", "v", ""),
            ("sett ", "", ""),
        ] {
            let arguments: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let words = next_words(&schema, CallKind::Command, &arguments, current);
            let words: Vec<String> = words.into_iter().map(|next| next.word).collect();
            assert_eq!(words.join(" "), expected, "{line}");
        }
    }
}
