//! Cache of compiled code, because compiling a module takes seconds.
//!
//! A *seal* in front of the code (a magic, the key and a checksum) detects damage, and code that is stored under the
//! wrong key. It does not stop an attacker: anyone who can write to the cache can run code in this process. So protect
//! the cache like the program itself.

use std::fmt;
use std::fs::{self, DirBuilder, File, Metadata, Permissions};
use std::hash::{Hash, Hasher};
use std::io::{self, Read as _, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use quorate_core::module::ModuleHash;
use tempfile::NamedTempFile;

use crate::{config, image, rewrite};

/// Largest code that a [`FileCache`] keeps, in bytes. Larger modules are compiled at each start.
const CODE_BYTES_MAX: u64 = 512 << 20;
/// Default maximum number of files in a [`FileCache`]. Beyond this, the least recently used ones are removed.
const FILES_MAX: usize = 32;
/// Maximum size of all files together, in bytes.
const FILES_BYTES_MAX: u64 = 1 << 30;

/// The permissions of a private directory.
const PRIVATE_MODE: u32 = 0o700;
const WRITABLE_BY_OTHERS: u32 = 0o022;

const MAGIC: &[u8; 8] = b"QRTCODE2";
/// Size of a [`CodeKey`]: two hashes.
const KEY_BYTES: usize = 64;
const CHECKSUM_BYTES: usize = 32;
const SEAL_BYTES: usize = MAGIC.len() + KEY_BYTES + CHECKSUM_BYTES;

/// Equal for engines that can run each other's compiled code. It covers the wasmtime version, its settings, the CPU,
/// the rewrite of modules, and [`config::LEVEL`], which is the version of this crate's settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct EngineKey([u8; 32]);

impl EngineKey {
    pub(crate) fn new(engine: &wasmtime::Engine) -> Self {
        let mut hasher = KeyHasher(blake3::Hasher::new());
        // wasmtime's own hash does not cover our settings for NaNs and the stack, so add the version of these settings.
        config::LEVEL.hash(&mut hasher);
        rewrite::SOURCE.hash(&mut hasher);
        image::CARD_BYTES.hash(&mut hasher);
        engine.precompile_compatibility_hash().hash(&mut hasher);
        Self(*hasher.0.finalize().as_bytes())
    }
}

impl fmt::Display for EngineKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

/// Identifies compiled code by engine and module.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CodeKey {
    engine: EngineKey,
    module: ModuleHash,
}

impl CodeKey {
    pub(crate) fn new(engine: EngineKey, module: ModuleHash) -> Self {
        Self { engine, module }
    }

    pub fn engine(self) -> EngineKey {
        self.engine
    }

    fn to_bytes(self) -> [u8; KEY_BYTES] {
        let mut bytes = [0; KEY_BYTES];
        bytes[..32].copy_from_slice(&self.engine.0);
        bytes[32..].copy_from_slice(&self.module.0);
        bytes
    }
}

impl fmt::Display for CodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.to_bytes()))
    }
}

/// Feeds values that implement [`Hash`] into BLAKE3.
struct KeyHasher(blake3::Hasher);

impl Hasher for KeyHasher {
    fn write(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    fn finish(&self) -> u64 {
        let hash = self.0.finalize();
        let first = hash.as_bytes().first_chunk().expect("32 bytes hold 8");
        u64::from_le_bytes(*first)
    }
}

/// Stores compiled code. The engine logs errors, and compiles the module again.
pub trait CodeCache: fmt::Debug + Send + Sync {
    /// Returns the stored bytes. It does no harm if they are damaged, because the engine checks them.
    ///
    /// # Errors
    /// Any I/O error.
    fn get(&self, key: CodeKey) -> io::Result<Option<Vec<u8>>>;

    /// Stores `bytes`.
    ///
    /// # Errors
    /// Any I/O error.
    fn put(&self, key: CodeKey, bytes: &[u8]) -> io::Result<()>;

    /// Removes code that `engine` cannot use. The default keeps everything, which is right for a
    /// cache in memory.
    ///
    /// # Errors
    /// Any I/O error.
    fn retain(&self, engine: EngineKey) -> io::Result<()> {
        let _ = engine;
        Ok(())
    }
}

/// Stores each compiled module in a file.
#[derive(Debug)]
pub struct FileCache {
    directory: PathBuf,
    files_max: usize,
    /// Reads only files that no other user can have written.
    is_private: bool,
}

/// A file of a [`FileCache`]. The least recently used one sorts first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct CodeFile {
    used_at: SystemTime,
    bytes: u64,
    path: PathBuf,
}

impl FileCache {
    /// Opens the cache in `directory`, and creates it if it does not exist. Nothing else may use the directory.
    ///
    /// # Errors
    /// Fails if the directory cannot be created or read.
    pub fn open(directory: impl Into<PathBuf>) -> io::Result<Self> {
        let directory = directory.into();
        fs::create_dir_all(&directory)?;
        for entry in fs::read_dir(&directory)? {
            let path = entry?.path();
            // A process stopped while it was writing this file.
            if has_extension(&path, "new") {
                remove(&path)?;
            }
        }
        Ok(Self::join(&directory))
    }

    /// Uses the cache that another process has opened, and leaves the temporary files of that process alone.
    pub(crate) fn join(directory: &Path) -> Self {
        Self { directory: directory.to_owned(), files_max: FILES_MAX, is_private: false }
    }

    /// Like [`Self::join`], but creates `directory` if needed, and closes it to other users. Fails if the directory belongs
    /// to another user, or is a link.
    pub(crate) fn private(directory: &Path, files_max: usize) -> io::Result<Self> {
        DirBuilder::new().recursive(true).mode(PRIVATE_MODE).create(directory)?;
        let metadata = fs::symlink_metadata(directory)?;
        if !metadata.is_dir() || !is_own(&metadata) {
            return Err(io::ErrorKind::PermissionDenied.into());
        }
        if metadata.mode() & 0o777 != PRIVATE_MODE {
            fs::set_permissions(directory, Permissions::from_mode(PRIVATE_MODE))?;
        }
        Ok(Self { directory: directory.to_owned(), files_max, is_private: true })
    }

    fn path(&self, key: CodeKey) -> PathBuf {
        self.directory.join(format!("{key}.code"))
    }

    /// Returns all files, the least recently used first. Temporary files count too, because a killed process
    /// leaves its own behind.
    fn files(&self) -> io::Result<Vec<CodeFile>> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.directory)? {
            let path = entry?.path();
            if has_extension(&path, "code") || has_extension(&path, "new") {
                match fs::metadata(&path) {
                    Ok(metadata) => {
                        let used_at = metadata.modified()?;
                        files.push(CodeFile { used_at, bytes: metadata.len(), path });
                    }
                    // Another thread has just removed the file.
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
        }
        files.sort();
        Ok(files)
    }

    /// Removes the least recently used files until the limits hold. The newest file stays, however large it is.
    fn remove_oldest(&self, bytes_max: u64) -> io::Result<()> {
        let files = self.files()?;
        let mut count = files.len();
        let mut bytes: u64 = files.iter().map(|file| file.bytes).sum();
        for file in files {
            let is_within_limits = count <= self.files_max && bytes <= bytes_max;
            let is_newest = count == 1;
            if is_within_limits || is_newest {
                break;
            }
            remove(&file.path)?;
            count -= 1;
            bytes -= file.bytes;
        }
        Ok(())
    }
}

impl CodeCache for FileCache {
    fn get(&self, key: CodeKey) -> io::Result<Option<Vec<u8>>> {
        let file = match File::open(self.path(key)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            Err(error) => return Err(error),
        };
        // The open file is checked, because another user may be able to replace a directory of its path.
        let metadata = file.metadata()?;
        if self.is_private && (!is_own(&metadata) || metadata.mode() & WRITABLE_BY_OTHERS != 0) {
            return Ok(None);
        }
        // The modification time stands for the last use. If setting it fails, the file is just removed earlier.
        let _ = file.set_modified(SystemTime::now());
        let mut bytes = Vec::new();
        file.take(CODE_BYTES_MAX).read_to_end(&mut bytes)?;
        Ok(Some(bytes))
    }

    /// Does not sync the file. If a crash damages it, the seal shows that.
    fn put(&self, key: CodeKey, bytes: &[u8]) -> io::Result<()> {
        if bytes.len() as u64 > CODE_BYTES_MAX {
            return Err(io::Error::new(
                io::ErrorKind::FileTooLarge,
                format!("the code has {} bytes, at most {CODE_BYTES_MAX} are kept", bytes.len()),
            ));
        }
        let path = self.path(key);
        // A damaged file system can have a directory here, which `rename` does not replace.
        if path.is_dir() {
            remove(&path)?;
        }
        let mut temporary = NamedTempFile::with_suffix_in(".new", &self.directory)?;
        temporary.write_all(bytes)?;
        temporary.persist(path)?;
        self.remove_oldest(FILES_BYTES_MAX)
    }

    fn retain(&self, engine: EngineKey) -> io::Result<()> {
        // The name of a file begins with the key of its engine.
        let ours = engine.to_string();
        for CodeFile { path, .. } in self.files()? {
            let name = path.file_name().unwrap_or_default().to_string_lossy();
            if !name.starts_with(&ours) {
                remove(&path)?;
            }
        }
        Ok(())
    }
}

fn is_own(metadata: &Metadata) -> bool {
    metadata.uid() == rustix::process::geteuid().as_raw()
}

fn has_extension(path: &Path, wanted: &str) -> bool {
    path.extension().is_some_and(|extension| extension == wanted)
}

/// Removes a file or a directory, if it exists.
fn remove(path: &Path) -> io::Result<()> {
    let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    if let Err(error) = &removed
        && error.kind() == io::ErrorKind::NotFound
    {
        return Ok(());
    }
    removed.map_err(|error| {
        let text = format!("remove {}: {error}", path.display());
        io::Error::new(error.kind(), text)
    })
}

/// Returns the code under `key`. `None` if it is missing, unreadable or damaged.
pub(crate) fn read(cache: &FileCache, key: CodeKey) -> Option<Vec<u8>> {
    let sealed = cache.get(key).ok()??;
    unseal(key, &sealed).map(<[u8]>::to_vec)
}

/// Returns the code under `key`, or else stores the result of `compile` there.
pub(crate) fn read_or_compile(
    cache: &FileCache,
    key: CodeKey,
    compile: impl FnOnce() -> wasmtime::Result<Vec<u8>>,
) -> wasmtime::Result<Vec<u8>> {
    if let Some(compiled) = read(cache, key) {
        return Ok(compiled);
    }
    let compiled = compile()?;
    // If this fails, the module is only compiled again next time.
    let _ = cache.put(key, &seal(key, &compiled));
    Ok(compiled)
}

/// Returns `code` with a seal in front.
pub(crate) fn seal(key: CodeKey, code: &[u8]) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(SEAL_BYTES + code.len());
    sealed.extend_from_slice(MAGIC);
    sealed.extend_from_slice(&key.to_bytes());
    sealed.extend_from_slice(checksum(key, code).as_bytes());
    sealed.extend_from_slice(code);
    sealed
}

/// Returns the code after the seal. Returns `None` if it is damaged, or belongs to a different key.
pub(crate) fn unseal(key: CodeKey, sealed: &[u8]) -> Option<&[u8]> {
    let rest = sealed.strip_prefix(MAGIC.as_slice())?;
    let rest = rest.strip_prefix(key.to_bytes().as_slice())?;
    let (found, code) = rest.split_first_chunk::<CHECKSUM_BYTES>()?;
    if *found == *checksum(key, code).as_bytes() { Some(code) } else { None }
}

fn checksum(key: CodeKey, code: &[u8]) -> blake3::Hash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(MAGIC).update(&key.to_bytes()).update(code);
    hasher.finalize()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: u8) -> CodeKey {
        CodeKey { engine: EngineKey([1; 32]), module: ModuleHash([number; 32]) }
    }

    #[test]
    fn seal_detects_damage_and_other_keys() {
        let sealed = seal(key(1), b"code");
        assert_eq!(unseal(key(1), &sealed), Some(&b"code"[..]));
        assert_eq!(unseal(key(2), &sealed), None);
        for index in 0..sealed.len() {
            let mut damaged = sealed.clone();
            damaged[index] ^= 0x10;
            assert_eq!(unseal(key(1), &damaged), None, "{index}");
            assert_eq!(unseal(key(1), &sealed[..index]), None, "{index}");
        }
    }

    #[test]
    fn least_recently_used_files_are_removed() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let cache = FileCache::open(directory.path()).expect("a cache");
        let start = SystemTime::UNIX_EPOCH;
        for number in 1..=3 {
            cache.put(key(number), &[number; 100]).expect("a write");
            let file = File::options().write(true).open(cache.path(key(number)));
            let at = start + std::time::Duration::from_secs(number.into());
            file.expect("a file").set_modified(at).expect("a time");
        }
        // This is a use, so the second file is now the oldest. Only two of the files of 100 bytes fit into 250.
        assert!(cache.get(key(1)).expect("a read").is_some());
        cache.remove_oldest(250).expect("a removal");
        let is_there = |number| cache.path(key(number)).exists();
        assert_eq!([1, 2, 3].map(is_there), [true, false, true]);
        // The newest file stays, however large it is.
        cache.remove_oldest(50).expect("a removal");
        assert_eq!([1, 2, 3].map(is_there), [true, false, false]);
    }

    #[test]
    fn code_of_other_engines_is_removed() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let cache = FileCache::open(directory.path()).expect("a cache");
        let other = CodeKey { engine: EngineKey([2; 32]), ..key(1) };
        cache.put(key(1), b"code").expect("a write");
        cache.put(other, b"code").expect("a write");
        cache.retain(EngineKey([1; 32])).expect("a removal");
        assert!(cache.get(key(1)).expect("a read").is_some());
        assert_eq!(cache.get(other).expect("a read"), None);
    }

    #[test]
    fn folders_with_the_name_of_a_file_are_removed() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        fs::create_dir(directory.path().join("1-0.new")).expect("a folder");
        let cache = FileCache::open(directory.path()).expect("a cache");
        let path = cache.path(key(1));
        fs::create_dir_all(path.join("within")).expect("a folder");
        assert!(cache.get(key(1)).is_err());
        cache.put(key(1), b"code").expect("a write");
        assert_eq!(cache.get(key(1)).expect("a read"), Some(b"code".to_vec()));
        assert_eq!(fs::read_dir(directory.path()).expect("a list").count(), 1);
    }

    #[test]
    fn folder_that_is_a_file_is_an_error() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let path = directory.path().join("code");
        let cache = FileCache::open(&path).expect("a cache");
        fs::remove_dir(&path).expect("it is empty");
        fs::write(&path, b"a file").expect("a write");
        assert!(cache.get(key(1)).is_err() && cache.put(key(1), b"code").is_err());
        assert!(FileCache::open(&path).is_err());
    }

    #[test]
    fn number_of_files_is_limited() {
        let directory = tempfile::tempdir().expect("a temporary folder");
        let cache = FileCache::open(directory.path()).expect("a cache");
        let count = FILES_MAX as u8 + 3;
        for number in 0..count {
            cache.put(key(number), &[number]).expect("a write");
        }
        let left = fs::read_dir(directory.path()).expect("a list").count();
        assert_eq!(left, FILES_MAX);
        let newest = cache.get(key(count - 1)).expect("a read");
        assert_eq!(newest, Some(vec![count - 1]));
    }
}
