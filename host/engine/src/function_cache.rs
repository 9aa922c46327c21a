//! Keeps the machine code of each function of the module that a node has compiled last. The next version of the module
//! then needs the compiler only for the functions that differ.
//!
//! Cranelift chooses the keys, which cover a function's instructions and the compiler's settings. So a hit gives the same
//! code as a compilation. The instructions include the addresses of constants, so a change that moves the module's data
//! changes many functions.
//!
//! All functions share one sealed file of a [`FileCache`]. It is a list of records:
//!
//! ```text
//! key[32] code_bytes:u32 code
//! ```

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::path::Path;

use parking_lot::Mutex;
use quorate_core::stored_modules::hash_of;
use wasmtime::CacheStore;

use crate::cache::{self, CodeCache as _, CodeKey, EngineKey, FileCache};

/// Takes the place of a module in the key of the file. No module has these bytes.
const FILE_NAME: &[u8] = b"functions";

type FunctionKey = [u8; 32];

/// Serves one compilation.
pub(crate) struct FunctionCache {
    files: FileCache,
    key: CodeKey,
    /// The records of the last compilation.
    earlier: Vec<u8>,
    /// The position of each function's code in `earlier`.
    positions: BTreeMap<FunctionKey, Range<usize>>,
    current: Mutex<Records>,
    bytes_max: usize,
}

#[derive(Default)]
struct Records {
    keys: BTreeSet<FunctionKey>,
    bytes: Vec<u8>,
}

impl fmt::Debug for FunctionCache {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FunctionCache").field("files", &self.files).finish_non_exhaustive()
    }
}

impl FunctionCache {
    /// Reads the file in the `directory` of a [`FileCache`] that a node has opened. A missing or damaged file only costs
    /// time. The next file will have at most `bytes_max`.
    pub(crate) fn read(directory: &Path, engine: EngineKey, bytes_max: usize) -> Self {
        let files = FileCache::join(directory);
        let key = CodeKey::new(engine, hash_of(FILE_NAME));
        let earlier = cache::read(&files, key).unwrap_or_default();
        let positions = positions_in(&earlier).unwrap_or_default();
        Self { files, key, earlier, positions, current: Mutex::default(), bytes_max }
    }

    /// Replaces the file with the functions of this compilation.
    pub(crate) fn save(&self) {
        let records = std::mem::take(&mut *self.current.lock());
        if !records.bytes.is_empty() {
            // If this fails, the functions are only compiled again next time.
            let _ = self.files.put(self.key, &cache::seal(self.key, &records.bytes));
        }
    }

    /// Returns true if the next file will have this function.
    fn keep(&self, key: &[u8], code: &[u8]) -> bool {
        let Ok(key) = FunctionKey::try_from(key) else { return false };
        let Ok(length) = u32::try_from(code.len()) else { return false };
        let mut records = self.current.lock();
        if records.bytes.len() + key.len() + size_of::<u32>() + code.len() > self.bytes_max {
            return false;
        }
        if records.keys.insert(key) {
            records.bytes.extend_from_slice(&key);
            records.bytes.extend_from_slice(&length.to_le_bytes());
            records.bytes.extend_from_slice(code);
        }
        true
    }
}

impl CacheStore for FunctionCache {
    fn get(&self, key: &[u8]) -> Option<Cow<'_, [u8]>> {
        let code = &self.earlier[self.positions.get(key)?.clone()];
        self.keep(key, code);
        Some(Cow::Borrowed(code))
    }

    fn insert(&self, key: &[u8], code: Vec<u8>) -> bool {
        self.keep(key, &code)
    }
}

/// Returns `None` if the last record is incomplete.
fn positions_in(records: &[u8]) -> Option<BTreeMap<FunctionKey, Range<usize>>> {
    let mut positions = BTreeMap::new();
    let mut rest = records;
    while !rest.is_empty() {
        let (key, after_key) = rest.split_first_chunk()?;
        let (length, code) = after_key.split_first_chunk()?;
        let length = u32::from_le_bytes(*length) as usize;
        let start = records.len() - code.len();
        rest = code.get(length..)?;
        positions.insert(*key, start..start + length);
    }
    Some(positions)
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;
    use crate::{compile, compile_within, config};

    const MEMORY_BYTES: u64 = 1 << 30;

    /// Returns a module with 50 exported functions, of which only the first depends on `changed`.
    fn module(changed: u32) -> Vec<u8> {
        let function = |n: u32| {
            let value = if n == 0 { changed } else { n };
            format!(r#"(func (export "f{n}") (i32.store (i32.const 8) (i32.const {value})))"#)
        };
        let functions: String = (0..50).map(function).collect();
        wat::parse_str(format!("(module (memory 1 1) {functions})")).expect("valid text")
    }

    fn read(directory: &Path, bytes_max: usize) -> FunctionCache {
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).expect("an engine");
        FunctionCache::read(directory, EngineKey::new(&engine), bytes_max)
    }

    /// Compiles with the cache in `directory`, and returns the keys that it has afterwards.
    fn keys_after(code: &[u8], directory: &Path) -> BTreeSet<FunctionKey> {
        let compiled = compile_within(code, MEMORY_BYTES, Some(directory)).expect("it compiles");
        assert!(Ok(compiled) == compile(code), "the cache has changed the machine code");
        read(directory, 0).positions.into_keys().collect()
    }

    #[test]
    fn only_the_changed_function_gets_a_new_key() {
        let directory = tempfile::tempdir().expect("a directory");
        let first = keys_after(&module(1000), directory.path());
        // The longer constant also moves all later functions within the module.
        let second = keys_after(&module(1_000_000), directory.path());
        assert!(first.len() >= 50, "{}", first.len());
        assert_eq!(second.difference(&first).count(), 1);
        assert_eq!(first.difference(&second).count(), 1, "the old function is dropped");
        assert_eq!(fs::read_dir(directory.path()).expect("a list").count(), 1);
    }

    #[test]
    fn damaged_file_is_replaced() {
        let directory = tempfile::tempdir().expect("a directory");
        let keys = keys_after(&module(1000), directory.path());
        let file = fs::read_dir(directory.path()).expect("a list").flatten().next();
        let path = file.expect("a file").path();
        let mut bytes = fs::read(&path).expect("a read");
        *bytes.last_mut().expect("a byte") ^= 1;
        fs::write(&path, bytes).expect("a write");
        assert!(read(directory.path(), 0).positions.is_empty());
        assert_eq!(keys_after(&module(1000), directory.path()), keys);
    }

    #[test]
    fn functions_beyond_the_limit_are_not_kept() {
        let directory = tempfile::tempdir().expect("a directory");
        let cache = read(directory.path(), 200);
        assert!(cache.insert(&[1; 32], vec![7; 100]));
        assert!(!cache.insert(&[2; 32], vec![8; 100]));
        cache.save();
        let cache = read(directory.path(), 200);
        assert_eq!(cache.get(&[1; 32]).as_deref(), Some(&[7; 100][..]));
        assert_eq!(cache.get(&[2; 32]), None);
    }

    #[test]
    fn unusable_directory_only_costs_time() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        assert!(keys_after(&module(1000), file.path()).is_empty());
    }
}
