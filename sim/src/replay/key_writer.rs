//! Shows keys by the types that a module declares, such as `by-price "BTC",true,2026-03-01,7`.

use std::sync::Arc;

use quorate_core::memory::InMemoryState;
use quorate_core::module::ModuleHash;
use quorate_core::state::Fault;
use quorate_layout::key::stored_key;
use quorate_schema::KeyType;
use quorate_upgrade::declared::{self, Declared};

use super::text::{StoredKey, escape};
use crate::library::Library;

/// Shows the keys of one module. A key without declared types is shown as a [`StoredKey`] is.
#[derive(Debug, Clone, Default)]
pub(crate) struct KeyWriter(Arc<Vec<KeyForm>>);

/// The form of the keys of a collection, an index or a kind of timers.
#[derive(Debug)]
struct KeyForm {
    name: String,
    is_timer: bool,
    prefix: Vec<u8>,
    parts: Vec<KeyType>,
}

/// The notation of its keys does not make an outcome different.
impl PartialEq for KeyWriter {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for KeyWriter {}

impl KeyWriter {
    /// The module must be loaded.
    pub(super) fn new(library: &Library, module: ModuleHash) -> Result<Self, Fault> {
        let all = declared::of_module(&InMemoryState::default(), library, module)?;
        library.take_notes();
        Ok(Self::from_declared(&all.unwrap_or_default()))
    }

    pub(crate) fn from_declared(all: &[Declared]) -> Self {
        let form = |one: &Declared| {
            let names = one.whole_key(all)?;
            Some(KeyForm {
                name: one.name.clone(),
                is_timer: one.kind == "timers",
                prefix: stored_key(&one.name, &one.row_marker),
                parts: names.iter().map(|name| KeyType::named(name)).collect::<Option<_>>()?,
            })
        };
        Self(Arc::new(all.iter().filter_map(form).collect()))
    }

    pub(super) fn row(&self, key: &[u8]) -> String {
        self.show(key, false)
    }

    pub(crate) fn timer(&self, key: &[u8]) -> String {
        self.show(key, true)
    }

    fn show(&self, key: &[u8], is_timer: bool) -> String {
        let is_own = |form: &&KeyForm| form.is_timer == is_timer && key.starts_with(&form.prefix);
        let Some(form) = self.0.iter().find(is_own) else {
            return StoredKey(key.to_vec()).to_string();
        };
        let mut rest = &key[form.prefix.len()..];
        let mut texts = Vec::new();
        for part in &form.parts {
            // The bound of a range can end within a part, or go on after the last one.
            let mut after = rest;
            let Some(text) = part.decode(&mut after) else { break };
            texts.push(if *part == KeyType::String { format!("{text:?}") } else { text });
            rest = after;
        }
        if !rest.is_empty() {
            texts.push(escape(rest));
        }
        let space = if texts.is_empty() { "" } else { " " };
        format!("{}{space}{}", form.name, texts.join(","))
    }
}
