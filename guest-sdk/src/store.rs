//! The replicated store: an ordered map of bytes, and typed collections in it.
//!
//! A stored key consists of the name of the collection, a zero byte, and the encoded key
//! ([`EncodeKey`]). The key of an [`Item`] ends after the zero byte. So collections with different
//! names never overlap.
//!
//! A *handle* is the constant through which a module uses a collection, such as
//! `const JOBS: Map<u64, Job> = Map::new("jobs")`. It holds only the name and the types.
//!
//! The collections are in `store/`. This file has what they share: [`Store`] and [`StoreMut`], which read and write
//! bytes, and [`Name`], which encodes and decodes the keys and values of one collection.
//!
//! Five topics have a directory beside their file. The library for TypeScript has the same ones.
//!
//! | directory | content |
//! |---|---|
//! | `table/` | indexes, their totals, and the versions of rows |
//! | `search/` | the rules that turn a text into words |
//! | `jobs/` | work for clients, and schedules |
//! | `feed/` | the stored form of a feed |
//! | `migration/` | the work of a deployment: the check of the data, conversions, and the preparation of indexes |

pub(crate) mod atomic;
mod collection;
mod corrected_sums;
pub(crate) mod correction;
mod cursor;
pub(crate) mod declaration;
pub(crate) mod division;
mod feed;
mod item;
pub(crate) mod jobs;
mod key;
mod map;
pub(crate) mod migration;
mod outbox;
mod owners;
mod page;
mod range;
mod search;
mod sequence;
pub(crate) mod session_hooks;
mod session_map;
mod sessions;
mod set;
pub(crate) mod table;
mod timers;
mod topics;

pub use collection::{Collection, Collections};
pub use feed::{Feed, FeedEvent, FeedPage};
pub use item::Item;
pub use jobs::Jobs;
pub use jobs::job::{FailedJob, Job, JobState, JobTotals};
pub use jobs::typed_jobs::TypedJobs;
pub use key::{EncodeKey, HasPrefix, Key};
pub use map::Map;
pub use migration::manual_migration::Piece;
pub use outbox::Outbox;
pub use page::Page;
pub use range::{Range, SetRange};
pub use search::words::words;
pub use search::{Matches, TextField};
pub use sequence::Sequence;
pub use session_map::SessionMap;
pub use sessions::Sessions;
pub use set::Set;
pub use table::Table;
pub use table::index_totals::{Groups, Totals};
pub use table::row_versions::{AnyUpgrade, Upgrade};
pub use table::table_index::{Index, Rows, TableIndex};
pub use timers::Timers;
pub use topics::Topics;

use std::borrow::Cow;
use std::cmp::Ordering;
use std::fmt;

use crate::codec::{Codec, Malformed};
use crate::error::{Error, Result};
use crate::host::{Host, KEY_BYTES_MAX, KeyRange, Order, Parts, VALUE_BYTES_MAX};

mod sealed {
    /// Prevents implementations in other crates.
    pub trait Sealed {
        /// Returns the name of the handle, and where the source defines it.
        fn declaration(&self) -> super::declaration::Declaration;
    }
}

/// Implements what each handle needs: `Sealed`, `__row_versions`, and a `Debug` that shows only its name.
///
/// Write `handle!(Map<K, V, C>, |this| this.declaration)`. The argument that looks like a closure returns the
/// *declaration* of the handle: its name, and where the source defines it. A table passes a second such argument, which
/// returns the versions that its rows can have. All other collections get `PLAIN`, in which each row has version 1.
macro_rules! handle {
    ($type:ident $(<$($parameter:ident),+>)?, |$this:ident| $declaration:expr) => {
        handle!($type $(<$($parameter),+>)?, |$this| $declaration, |_this| $crate::store::table::row_versions::RowVersions::PLAIN);
    };
    ($type:ident $(<$($parameter:ident),+>)?, |$this:ident| $declaration:expr, |$owner:ident| $versions:expr) => {
        impl $(<$($parameter),+>)? $type $(<$($parameter),+>)? {
            /// `#[module]` calls this at compile time for each of its collections.
            #[doc(hidden)]
            pub const fn __row_versions(&self) -> $crate::store::table::row_versions::RowVersions {
                let $owner = self;
                $versions
            }
        }

        impl $(<$($parameter),+>)? $crate::store::sealed::Sealed for $type $(<$($parameter),+>)? {
            fn declaration(&self) -> $crate::store::declaration::Declaration {
                let $this = self;
                $declaration
            }
        }

        impl $(<$($parameter),+>)? std::fmt::Debug for $type $(<$($parameter),+>)? {
            fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                let $this = self;
                f.debug_tuple(stringify!($type)).field(&$declaration.name.0).finish()
            }
        }
    };
}
use handle;

/// Reads bytes from the store.
#[derive(Clone, Copy)]
pub struct Store<'a> {
    host: &'a dyn Host,
}

impl<'a> Store<'a> {
    pub(crate) fn new(host: &'a dyn Host) -> Self {
        Self { host }
    }

    /// Returns the value of `key`, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    pub fn get(&self, key: &[u8]) -> Result<Option<Vec<u8>>> {
        check_key(key)?;
        Ok(self.host.get(key))
    }

    /// Returns the first entries with keys in `[start, end)`, in `order`. An empty `end` means no
    /// upper bound.
    ///
    /// Returns at most `limit` entries (never more than 10 000) and about `max_bytes`. A larger
    /// entry is returned alone. So fewer than `limit` entries do not mean the end of the range. To
    /// read all of it, scan again after the last key, until the result is empty.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    pub fn scan(
        &self,
        start: &[u8],
        end: &[u8],
        order: Order,
        limit: u32,
        max_bytes: usize,
    ) -> Result<Vec<(Vec<u8>, Vec<u8>)>> {
        check_key(start)?;
        check_key(end)?;
        let range = KeyRange { start, end };
        Ok(self.host.scan(range, order, Parts::KeysAndValues, limit, max_bytes))
    }

    pub(crate) fn host(&self) -> &'a dyn Host {
        self.host
    }
}

impl fmt::Debug for Store<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Store").finish_non_exhaustive()
    }
}

/// Writes bytes to the store.
pub struct StoreMut<'a> {
    host: &'a dyn Host,
}

impl<'a> StoreMut<'a> {
    pub(crate) fn new(host: &'a dyn Host) -> Self {
        Self { host }
    }

    /// Sets the value of `key`.
    ///
    /// A key has at most 1024 bytes, and a value at most 1 MiB. By default, one operation may write
    /// 16 MiB, and traps if it writes more. Each write or deletion counts as 128 bytes more than
    /// its key and value.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`], [`Error::VALUE_TOO_LARGE`].
    pub fn put(&mut self, key: &[u8], value: &[u8]) -> Result<()> {
        check_key(key)?;
        check_value(value)?;
        self.host.put(key, value);
        Ok(())
    }

    /// Deletes `key`, if it exists.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    pub fn delete(&mut self, key: &[u8]) -> Result<()> {
        check_key(key)?;
        self.host.delete(key);
        Ok(())
    }

    /// Deletes the first `limit` keys in `[start, end)`, but never more than 10 000. Returns the
    /// number of deleted keys. An empty `end` means no upper bound.
    ///
    /// # Errors
    /// [`Error::KEY_TOO_LONG`].
    pub fn delete_range(&mut self, start: &[u8], end: &[u8], limit: u32) -> Result<u32> {
        check_key(start)?;
        check_key(end)?;
        Ok(self.host.delete_range(KeyRange { start, end }, limit))
    }
}

impl fmt::Debug for StoreMut<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("StoreMut").finish_non_exhaustive()
    }
}

#[inline]
fn check_key(key: &[u8]) -> Result<()> {
    if key.len() > KEY_BYTES_MAX {
        return Err(too_long(Error::KEY_TOO_LONG, "key", key, KEY_BYTES_MAX));
    }
    Ok(())
}

#[inline]
fn check_value(value: &[u8]) -> Result<()> {
    if value.len() > VALUE_BYTES_MAX {
        return Err(too_long(Error::VALUE_TOO_LARGE, "value", value, VALUE_BYTES_MAX));
    }
    Ok(())
}

#[cold]
fn too_long(code: u32, what: &str, bytes: &[u8], max: usize) -> Error {
    Error::reserved(code, format!("a {what} of {} bytes, at most {max} are stored", bytes.len()))
}

/// Compares two stored keys. In WebAssembly, `cmp` takes twenty instructions for each byte of their common prefix.
fn compare_keys(mut one: &[u8], mut other: &[u8]) -> Ordering {
    while let Some((word, rest)) = one.split_first_chunk::<8>()
        && let Some((other_word, other_rest)) = other.split_first_chunk::<8>()
    {
        if word != other_word {
            return u64::from_be_bytes(*word).cmp(&u64::from_be_bytes(*other_word));
        }
        one = rest;
        other = other_rest;
    }
    one.cmp(other)
}

/// Name of a collection: 1 to 64 bytes, without a zero byte.
#[derive(Debug, Clone, Copy)]
struct Name(&'static str);

impl Name {
    const fn new(name: &'static str) -> Self {
        assert!(!name.is_empty() && name.len() <= 64, "the name of a collection has 1 to 64 bytes");
        let mut at = 0;
        while at < name.len() {
            assert!(name.as_bytes()[at] != 0, "the name of a collection has no zero byte");
            at += 1;
        }
        Self(name)
    }

    /// Returns the prefix of all stored keys of the collection.
    #[inline]
    fn prefix(self) -> Vec<u8> {
        // Leave room for a typical key, which most callers append. A constant size is the quickest to allocate.
        let mut prefix = Vec::with_capacity(128);
        prefix.extend_from_slice(self.0.as_bytes());
        prefix.push(0);
        prefix
    }

    /// Returns the stored key for `key`.
    fn key<Q: EncodeKey + ?Sized>(self, key: &Q) -> Vec<u8> {
        let mut stored = self.prefix();
        key.encode(&mut stored);
        stored
    }

    /// Returns the encoded key in a stored one, or `None` if it belongs to another collection.
    fn strip(self, stored: &[u8]) -> Option<&[u8]> {
        quorate_layout::key::encoded_key(self.0, stored)
    }

    /// Decodes a stored key of this collection.
    fn decode_key<K: Key>(self, stored: &[u8]) -> Result<K> {
        self.try_decode_key(stored).ok_or_else(|| self.foreign_key())
    }

    /// Always inlined, so that a caller who drops the key does not pay for building it.
    #[inline(always)]
    fn try_decode_key<K: Key>(self, stored: &[u8]) -> Option<K> {
        // Skip the name and its zero byte.
        let mut encoded = &stored[self.0.len() + 1..];
        K::decode(&mut encoded).filter(|_| encoded.is_empty())
    }

    #[cold]
    fn foreign_key(self) -> Error {
        Error::malformed_state(self.0, &Malformed::new("a key of another type"))
    }

    /// Fails if a new key could not be read again.
    fn check_new_key<K: Key>(self, stored: &[u8]) -> Result<()> {
        self.try_decode_key::<K>(stored).map(drop).ok_or_else(|| self.unreadable_key())
    }

    #[cold]
    fn unreadable_key(self) -> Error {
        let text = format!("cannot store a key in {:?}: it could not be read again", self.0);
        Error::reserved(Error::NOT_ENCODABLE, text)
    }

    fn no_row(self) -> Error {
        Error::reserved(Error::NO_ROW, format!("{} has no row with this key", self.0))
    }

    /// Encodes a value for this collection.
    fn encode_value<V, C: Codec<V>>(self, value: &V) -> Result<Vec<u8>> {
        C::__encode_stored(value)
            .map(|encoded| encoded.bytes)
            .map_err(|error| self.unstorable(error))
    }

    /// Adds the name of the collection to an encoding error.
    fn unstorable(self, error: Error) -> Error {
        if error.code() != Error::NOT_ENCODABLE {
            return error;
        }
        let text = format!("cannot store a value in {:?}: {}", self.0, error.message());
        Error::reserved(error.code(), text)
    }

    /// Decodes a stored value of this collection.
    fn decode_value<V, C: Codec<V>>(self, stored: &[u8]) -> Result<V> {
        self.decode_cow::<V, C>(stored.into())
    }

    /// As [`Name::decode_value`]. An owned value saves a copy.
    #[inline(always)]
    fn decode_cow<V, C: Codec<V>>(self, stored: Cow<'_, [u8]>) -> Result<V> {
        C::__decode_stored(stored).map_err(|malformed| Error::malformed_state(self.0, &malformed))
    }

    /// Checks that a stored entry can be decoded. Returns `None` if it belongs to another collection.
    fn check_entry<K: Key, V, C: Codec<V>>(self, key: &[u8], value: &[u8]) -> Option<Result<()>> {
        self.strip(key)?;
        let checked = self.decode_key::<K>(key).and_then(|_| self.decode_value::<V, C>(value));
        Some(checked.map(drop))
    }
}
