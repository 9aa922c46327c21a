//! Describes a module's migrations to the host, each with a *fingerprint* of its code (specified in
//! host/upgrade/src/description.rs). A deployment objects if a migration changes after it has run.

use std::collections::BTreeMap;

use proc_macro2::{TokenStream, TokenTree};
use quote::ToTokens as _;
use syn::{ImplItem, ItemImpl};

use crate::module::{Hook, MigrationSpan};

/// Returns the JSON of the `#[migrate]` functions in `hooks`, which belong to `block`.
pub(crate) fn describe<'a>(hooks: impl Iterator<Item = &'a Hook>, block: &ItemImpl) -> String {
    let describe_one = |hook: &Hook| {
        let MigrationSpan { other: from, own: to } = hook.migration?;
        let fingerprint = fingerprint(&hook.ident.to_string(), block);
        Some(format!(r#"{{"from":{from},"to":{to},"fingerprint":"{fingerprint:016x}"}}"#))
    };
    format!("[{}]", hooks.filter_map(describe_one).collect::<Vec<_>>().join(","))
}

/// Hashes the body of a function, and those of the items of `block` that it names after `::`. A macro cannot see any
/// other code.
fn fingerprint(function: &str, block: &ItemImpl) -> u64 {
    let body_of = |item: &ImplItem| match item {
        ImplItem::Fn(item) => Some((item.sig.ident.to_string(), item.block.to_token_stream())),
        ImplItem::Const(item) => Some((item.ident.to_string(), item.expr.to_token_stream())),
        _ => None,
    };
    let mut unvisited: BTreeMap<_, _> = block.items.iter().filter_map(body_of).collect();
    let mut pending = Vec::from_iter(unvisited.remove(function));
    // FNV-1a. The standard library's hash may change with the compiler.
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    while let Some(body) = pending.pop() {
        let words = words_of(body);
        for byte in words.join(" ").bytes() {
            hash = (hash ^ u64::from(byte)).wrapping_mul(0x100_0000_01b3);
        }
        let named = words.windows(2).filter(|pair| pair[0] == ":");
        pending.extend(named.filter_map(|pair| unvisited.remove(&pair[1])));
    }
    hash
}

/// Leaves out brackets and commas, which rustfmt adds and removes.
fn words_of(tokens: TokenStream) -> Vec<String> {
    let words = |token| match token {
        TokenTree::Group(group) => words_of(group.stream()),
        TokenTree::Punct(comma) if comma.as_char() == ',' => Vec::new(),
        other => vec![other.to_string()],
    };
    tokens.into_iter().flat_map(words).collect()
}
