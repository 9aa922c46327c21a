//! Turns the names in a module, which may be any string, into identifiers that do not clash.
//!
//! A clash is always resolved by appending `_`. A reserved name always gets it: a command `query` becomes the method
//! `query_`, because every client has a member `query`.
//!
//! Among the other names, the one that is added to a [`Scope`] first keeps its plain form. For example, commands are
//! added before the client's own member `live`. If a command is called `live`, that member becomes `live_`. So the
//! generators must add names in the same order in every release.

use std::collections::BTreeSet;

use unicode_ident::{is_xid_continue, is_xid_start};

/// Returns true if TypeScript and Python allow the characters of `name` in an identifier.
pub(super) fn is_identifier(name: &str) -> bool {
    name.starts_with(|char| is_xid_start(char) || char == '_') && name.chars().all(is_xid_continue)
}

/// Returns `name` as an identifier, with `_` at its end if it is reserved. Invalid characters become
/// `_`, and a leading digit gets a `_` before it.
pub(super) fn identifier(name: &str, reserved: &[&str]) -> String {
    let name = name.replace(|char| !is_xid_continue(char), "_");
    // Inside a class, Python mangles names with two leading underscores.
    let name = if name.starts_with("__") { name.trim_start_matches('_') } else { name.as_str() };
    match name {
        "" | "_" => "unnamed".to_owned(),
        name if reserved.contains(&name) => format!("{name}_"),
        name if is_identifier(name) => name.to_owned(),
        name => format!("_{name}"),
    }
}

/// The delimiters of a kind of comment or string.
pub(super) struct Delimiters {
    pub(super) start: &'static str,
    pub(super) end: &'static str,
}

impl Delimiters {
    /// If `code` begins with such a comment or string, returns the code after it.
    fn skip<'a>(&self, code: &'a str) -> Option<&'a str> {
        let (_, after) = code.strip_prefix(self.start)?.split_once(self.end)?;
        Some(after)
    }
}

/// A piece of source code.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Token<'a> {
    Word(&'a str),
    /// A single dot, which a member follows.
    Dot,
    Other,
}

impl<'a> Token<'a> {
    /// Returns the first token and the code after it, or `None` if `code` is empty.
    fn first_of(code: &'a str, ignored: &[Delimiters]) -> Option<(Self, &'a str)> {
        let first = code.chars().next()?;
        if let Some(rest) = ignored.iter().find_map(|delimiters| delimiters.skip(code)) {
            return Some((Self::Other, rest));
        }
        if let Some(length @ 1..) = code.find(|char| !is_xid_continue(char)) {
            let (word, rest) = code.split_at(length);
            return Some((Self::Word(word), rest));
        }
        // The spread operator is followed by a variable, not by a member.
        if let Some(rest) = code.strip_prefix("...") {
            return Some((Self::Other, rest));
        }
        let token = if first == '.' { Self::Dot } else { Self::Other };
        Some((token, &code[first.len_utf8()..]))
    }
}

/// The identifiers that are taken in one scope of a generated file.
#[derive(Debug, Clone, Default)]
pub(super) struct Scope {
    pub(super) taken: BTreeSet<String>,
}

impl Scope {
    /// Returns a scope in which each word of `code` is taken, so that no generated name clashes with a name that this
    /// code declares or uses. Words between the `ignored` delimiters, and members after a dot, do not count.
    pub(super) fn of_code(mut code: &str, ignored: &[Delimiters]) -> Self {
        let mut scope = Self::default();
        let mut follows_dot = false;
        while let Some((token, rest)) = Token::first_of(code, ignored) {
            if let Token::Word(word) = token
                && !follows_dot
            {
                scope.reserve(word);
            }
            follows_dot = token == Token::Dot;
            code = rest;
        }
        scope
    }

    /// Marks a name as taken, whether or not it was free.
    pub(super) fn reserve(&mut self, name: &str) {
        self.taken.insert(name.to_owned());
    }

    /// Takes `name`, with as many `_` at its end as make it unique, and returns the result.
    pub(super) fn add(&mut self, name: impl Into<String>) -> String {
        let mut name: String = name.into();
        while !self.taken.insert(name.clone()) {
            name.push('_');
        }
        name
    }
}
