//! Lets the tools for development compile each module only once, whichever of the user's processes runs it.
//!
//! A node in production never uses this code. Such a node has a [`FileCache`] of its own, which only its compiler fills.

use std::env;
use std::fs::{File, TryLockError};
use std::io;
use std::path::PathBuf;
use std::thread;
use std::time::{Duration, Instant};

use quorate_core::module::ModuleHash;
use quorate_core::state::Fault;
use quorate_core::stored_modules::hash_of;
use wasmparser::{Parser, Payload};

use crate::cache::{self, CodeKey, EngineKey, FileCache};
use crate::code_reuse::{changes_no_code, compile_from_template};
use crate::compiler::{compile_anew, with_engine};
use crate::sections::raw_section;

/// Names the directory for the tests of this workspace. `.cargo/config.toml` sets it for everything that cargo runs.
const VARIABLE: &str = "QUORATE_SHARED_CODE";
/// Smaller modules compile in a moment, and tests generate thousands of them.
const MODULE_BYTES_MIN: usize = 32 << 10;
const USER_FILES_MAX: usize = 64;
/// Enough for the modules of all tests and of all frozen releases.
const TEST_FILES_MAX: usize = 512;
/// Longest wait for another process that compiles the same module. That process may be suspended.
const WAIT_MAX: Duration = Duration::from_secs(120);
const LOCK_INTERVAL: Duration = Duration::from_millis(20);
/// An [`EngineKey`] covers these files only by their level.
/// A test must not run old code after a developer has changed such a file.
const SETTINGS: &str = if cfg!(debug_assertions) {
    concat!(
        include_str!("config.rs"),
        include_str!("reached_limit.rs"),
        include_str!("recursion.rs")
    )
} else {
    ""
};

/// A directory with machine code, which many processes of one user share.
///
/// Anyone who can write there can run code in these processes. So a directory or a file of another user is never
/// used. An unusable directory and damaged files only cost time.
#[derive(Debug, Clone)]
pub struct SharedCode {
    directory: PathBuf,
    files_max: usize,
    /// Is hashed with each module.
    salt: &'static str,
}

impl SharedCode {
    /// Returns `quorate/code` in the user's cache directory. `None` if the user has no such directory.
    pub fn of_user() -> Option<Self> {
        Self::of_tests().or_else(|| {
            let cache = xdg::BaseDirectories::new().cache_home?;
            Some(Self::in_directory(cache.join("quorate/code")))
        })
    }

    /// Returns the directory in which all engines of this workspace's tests share their code, even those of nodes. A
    /// debug build needs half a minute for a module in TypeScript. A release build has no such directory.
    pub(crate) fn of_tests() -> Option<Self> {
        if !cfg!(debug_assertions) {
            return None;
        }
        let directory = env::var_os(VARIABLE).filter(|directory| !directory.is_empty())?;
        Some(Self { directory: directory.into(), files_max: TEST_FILES_MAX, salt: SETTINGS })
    }

    pub(crate) fn in_directory(directory: PathBuf) -> Self {
        Self { directory, files_max: USER_FILES_MAX, salt: "" }
    }

    /// Works like [`compile`](crate::compile), but reuses earlier results. Modules that differ only in their data, as
    /// those in TypeScript do, share one compilation.
    ///
    /// # Errors
    /// A [`Fault`] if wasmtime cannot compile the module.
    pub fn compile(&self, module: &[u8]) -> Result<Vec<u8>, Fault> {
        with_engine(|engine| self.compile_with(engine, module))
    }

    pub(crate) fn compile_with(
        &self,
        engine: &wasmtime::Engine,
        module: &[u8],
    ) -> wasmtime::Result<Vec<u8>> {
        let compile =
            |module: &[u8]| self.get_or_compile(engine, module, |code| compile_anew(engine, code));
        if module.len() < MODULE_BYTES_MIN {
            return compile(module);
        }
        compile_from_template(engine, module, compile)?.map_or_else(|| compile(module), Ok)
    }

    /// Returns the stored code of `module`, or else stores the result of `compile`. If another process is compiling the
    /// module, waits for that process.
    pub(crate) fn get_or_compile(
        &self,
        engine: &wasmtime::Engine,
        module: &[u8],
        compile: impl FnOnce(&[u8]) -> wasmtime::Result<Vec<u8>>,
    ) -> wasmtime::Result<Vec<u8>> {
        if module.len() < MODULE_BYTES_MIN {
            return compile(module);
        }
        let Ok(files) = FileCache::private(&self.directory, self.files_max) else {
            return compile(module);
        };
        let module = without_descriptions(module)?;
        let hash = hash_of(&[self.salt.as_bytes(), &module].concat());
        let key = CodeKey::new(EngineKey::new(engine), hash);
        if let Some(compiled) = cache::read(&files, key) {
            return Ok(compiled);
        }
        // The lock only saves work, because each file appears whole or not at all.
        let _lock = self.lock(hash);
        cache::read_or_compile(&files, key, || compile(&module))
    }

    /// Modules share 256 locks, so that their files need no cleanup.
    fn lock(&self, hash: ModuleHash) -> io::Result<File> {
        let file = File::create(self.directory.join(format!("{:02x}.lock", hash.0[0])))?;
        let start = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => return Ok(file),
                Err(TryLockError::WouldBlock) if start.elapsed() < WAIT_MAX => {
                    thread::sleep(LOCK_INTERVAL);
                }
                Err(error) => return Err(error.into()),
            }
        }
    }
}

/// Returns the module without its manifest and its schema. A build runs the module before it
/// appends the schema, and both forms share their code.
fn without_descriptions(module: &[u8]) -> wasmparser::Result<Vec<u8>> {
    let mut bare = wasm_encoder::Module::new();
    for payload in Parser::new(0).parse_all(module) {
        match payload? {
            Payload::CustomSection(section) if changes_no_code(section.name()) => {}
            payload => {
                if let Some(section) = raw_section(module, &payload) {
                    bare.section(&section);
                }
            }
        }
    }
    Ok(bare.finish())
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::os::unix::fs::{PermissionsExt as _, symlink};
    use std::path::Path;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::config;

    /// A cache whose compiler only counts its runs.
    struct Fixture {
        parent: tempfile::TempDir,
        engine: wasmtime::Engine,
        compilations: AtomicUsize,
    }

    impl Fixture {
        fn new() -> Self {
            let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).unwrap();
            Self { parent: tempfile::tempdir().unwrap(), engine, compilations: AtomicUsize::new(0) }
        }

        fn directory(&self) -> PathBuf {
            self.parent.path().join("code")
        }

        /// Asks for the code of a module with these `fields`, and returns the number of compilations so far.
        fn compile(&self, fields: &str) -> usize {
            let data = "x".repeat(MODULE_BYTES_MIN);
            let module = wat::parse_str(format!(r#"(module (data "{data}") {fields})"#)).unwrap();
            let shared = SharedCode { files_max: 3, ..SharedCode::in_directory(self.directory()) };
            let compiled = shared.get_or_compile(&self.engine, &module, |_| {
                self.compilations.fetch_add(1, Ordering::SeqCst);
                Ok(b"machine code".to_vec())
            });
            assert_eq!(compiled.unwrap(), b"machine code");
            self.compilations.load(Ordering::SeqCst)
        }

        /// Returns all files but the locks.
        fn files(&self) -> Vec<PathBuf> {
            let paths = fs::read_dir(self.directory()).unwrap().map(|entry| entry.unwrap().path());
            paths.filter(|path| path.extension() != Some("lock".as_ref())).collect()
        }
    }

    fn set_mode(path: &Path, mode: u32) {
        fs::set_permissions(path, Permissions::from_mode(mode)).unwrap();
    }

    #[test]
    fn module_is_compiled_again_only_if_its_code_changes() {
        let cache = Fixture::new();
        assert_eq!(cache.compile(""), 1);
        assert_eq!(cache.compile(""), 1);
        assert_eq!(cache.compile(r#"(@custom "quorate_schema" "{}")"#), 1);
        assert_eq!(cache.compile("(func)"), 2);
        assert_eq!(cache.compile("(func $named)"), 3, "backtraces show the name");
    }

    #[test]
    fn concurrent_users_share_one_compilation() {
        let cache = Fixture::new();
        thread::scope(|scope| {
            for _ in 0..8 {
                scope.spawn(|| assert_eq!(cache.compile(""), 1));
            }
        });
    }

    #[test]
    fn damaged_code_is_replaced() {
        let cache = Fixture::new();
        cache.compile("");
        let file = &cache.files()[0];
        let mut bytes = fs::read(file).unwrap();
        *bytes.last_mut().unwrap() ^= 1;
        fs::write(file, bytes).unwrap();
        assert_eq!(cache.compile(""), 2);
        assert_eq!(cache.compile(""), 2);
    }

    #[test]
    fn code_that_others_can_write_is_replaced() {
        let cache = Fixture::new();
        cache.compile("");
        set_mode(&cache.directory(), 0o777);
        set_mode(&cache.files()[0], 0o666);
        assert_eq!(cache.compile(""), 2);
        assert_eq!(cache.compile(""), 2);
        assert_eq!(fs::metadata(cache.directory()).unwrap().permissions().mode() & 0o777, 0o700);
    }

    #[test]
    fn old_code_and_remains_of_killed_processes_are_removed() {
        let cache = Fixture::new();
        cache.compile("");
        let remains = cache.directory().join("killed.new");
        File::create(&remains).unwrap().set_modified(std::time::UNIX_EPOCH).unwrap();
        for functions in 1..6 {
            cache.compile(&"(func)".repeat(functions));
        }
        assert_eq!(cache.files().len(), 3);
        assert!(!remains.exists());
    }

    #[test]
    fn file_or_link_in_place_of_the_directory_only_costs_time() {
        let cache = Fixture::new();
        fs::write(cache.directory(), "").unwrap();
        assert_eq!(cache.compile(""), 1);
        fs::remove_file(cache.directory()).unwrap();
        symlink(cache.parent.path(), cache.directory()).unwrap();
        assert_eq!(cache.compile(""), 2);
        assert_eq!(cache.compile(""), 3);
    }
}
