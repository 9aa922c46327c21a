//! Finds what an author forgot to name in `#[module]`. Only the simulator runs these checks.

use std::marker::PhantomData;

use crate::error::Error;
use crate::host::{Entry, Host, KeyRange, Level, Order, Parts};
use crate::module::Module;
use crate::session::SessionId;
use crate::store::check::is_library_key;

/// Panics if `error` has a name that the schema of `M` would lack.
pub(crate) fn error_is_listed<M: Module>(error: &Error) {
    if let (Some(definition), Some(name)) = (M::__DEFINITION, error.name()) {
        let is_listed =
            definition.errors.iter().any(|it| it.code == error.code() && it.name == name);
        assert!(is_listed, "name the type of the error `{name}` in #[module(error = ..)]");
    }
}

/// A host that panics at a write to a collection that `M` does not list.
pub(crate) struct ListedWrites<'a, M>(pub(crate) &'a dyn Host, pub(crate) PhantomData<M>);

impl<M: Module> Host for ListedWrites<'_, M> {
    fn put(&self, key: &[u8], value: &[u8]) {
        // A key without a name and a zero byte belongs to no collection.
        if let Some(end @ 1..) = key.iter().position(|byte| *byte == 0) {
            let is_listed = is_library_key::<M>(key)
                || M::COLLECTIONS.iter().any(|it| it.check_entry(key, value).is_some());
            let name = key[..end].escape_ascii();
            assert!(is_listed, "add the collection \"{name}\" to #[module(collections(..))]");
        }
        self.0.put(key, value);
    }

    fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
        self.0.get(key)
    }

    fn delete(&self, key: &[u8]) {
        self.0.delete(key);
    }

    fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
        self.0.delete_range(range, limit)
    }

    fn scan(
        &self,
        range: KeyRange<'_>,
        order: Order,
        parts: Parts,
        limit: u32,
        max_bytes: usize,
    ) -> Vec<Entry> {
        self.0.scan(range, order, parts, limit, max_bytes)
    }

    fn session_client(&self, session: SessionId) -> Option<String> {
        self.0.session_client(session)
    }

    fn emit(&self, effect: &[u8]) {
        self.0.emit(effect);
    }

    fn log(&self, level: Level, text: &str) {
        self.0.log(level, text);
    }
}
