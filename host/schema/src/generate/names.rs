//! Identifiers for the names of a module, which may be any text.

use std::collections::BTreeSet;

use unicode_ident::{is_xid_continue, is_xid_start};

/// Returns true if both languages allow the characters of `name` in an identifier.
pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|char| is_xid_start(char) || char == '_') && name.chars().all(is_xid_continue)
}

/// Returns `name` as an identifier, with `_` at its end if it is reserved.
pub(super) fn identifier(name: &str, reserved: &[&str]) -> String {
    let name = name.replace(|char| !is_xid_continue(char), "_");
    // Python changes names with two leading underscores within classes.
    let name = name.strip_prefix("__").map_or(name.as_str(), |rest| rest.trim_start_matches('_'));
    match name {
        "" | "_" => "unnamed".to_owned(),
        name if reserved.contains(&name) => format!("{name}_"),
        name if is_identifier(name) => name.to_owned(),
        name => format!("_{name}"),
    }
}

/// The identifiers of one scope.
#[derive(Debug, Clone, Default)]
pub(super) struct Scope(pub(super) BTreeSet<String>);

impl Scope {
    /// Returns the words of source code, without comments, strings and the members after a dot.
    /// `comments` has the beginning and the end of each kind of comment and string.
    pub(super) fn of_code(mut code: &str, comments: &[(&str, &str)]) -> Self {
        let mut words = Self::default();
        let mut is_member = false;
        while let Some(first) = code.chars().next() {
            let comment = comments
                .iter()
                .find_map(|(start, end)| Some(code.strip_prefix(start)?.split_once(end)?.1));
            let (word, rest) = code.split_at(code.find(|it| !is_xid_continue(it)).unwrap_or(0));
            if !word.is_empty() && !is_member {
                words.insert(word);
            }
            is_member = first == '.' && !code.starts_with("...");
            let skipped = if code.starts_with("...") { 3 } else { first.len_utf8() };
            code = comment.unwrap_or_else(|| if word.is_empty() { &code[skipped..] } else { rest });
        }
        words
    }

    pub(super) fn insert(&mut self, name: &str) {
        self.0.insert(name.to_owned());
    }

    /// Adds `name`, with as many `_` at its end as make it new.
    pub(super) fn add(&mut self, mut name: String) -> String {
        while !self.0.insert(name.clone()) {
            name.push('_');
        }
        name
    }
}
