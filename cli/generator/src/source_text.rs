//! Pieces of source code that have the same syntax in TypeScript and Python.

use std::fmt::Display;

/// Joins types with `|`, each only once. `never` is the language's type without values.
pub(super) fn union(types: impl IntoIterator<Item = String>, never: &str) -> String {
    let mut distinct = Vec::new();
    for ty in types {
        if !distinct.contains(&ty) {
            distinct.push(ty);
        }
    }
    if distinct.is_empty() { never.to_owned() } else { distinct.join(" | ") }
}

/// Returns a string literal.
pub(super) fn quoted(text: &str) -> String {
    let json = serde_json::Value::from(text).to_string();
    // JSON leaves these two line separators of Unicode as they are. Escape them, because JavaScript counts them as
    // the end of a line.
    json.replace('\u{2028}', "\\u2028").replace('\u{2029}', "\\u2029")
}

/// Splits a string into lines for a comment, without the characters that could end a line early.
pub(super) fn comment_lines(text: &str) -> Vec<String> {
    let is_special = |char: char| char.is_control() || matches!(char, '\u{2028}' | '\u{2029}');
    text.lines().map(|line| line.replace(is_special, " ").trim_end().to_owned()).collect()
}

/// Returns the text between the braces of an object or dictionary, with each entry on its own line.
pub(super) fn table_body(entries: &[impl Display], indentation: &str) -> String {
    if entries.is_empty() {
        return String::new();
    }
    let mut body = "\n".to_owned();
    for entry in entries {
        body += &format!("{indentation}{entry},\n");
    }
    body
}

/// Returns an object or dictionary with its braces, for a line that is indented once.
pub(super) fn inner_table(entries: &[String], indentation: &str) -> String {
    let body = table_body(entries, indentation);
    format!("{{{}}}", body.replace('\n', &format!("\n{indentation}")))
}
