//! Lets all tests compile each module only once, whichever process they run in.

use std::env;
use std::fs::{self, File};
use std::io;
use std::path::PathBuf;

use quorate_core::module::ModuleHash;

use crate::cache::{self, CodeCache as _, CodeKey, EngineKey, FileCache};

/// Names the directory. `.cargo/config.toml` sets it for everything that cargo runs.
const VARIABLE: &str = "QUORATE_SHARED_CODE";
/// Smaller modules compile in a moment, and tests generate thousands of them.
const MODULE_BYTES_MIN: usize = 32 << 10;
/// Enough for the modules of all tests and of all frozen releases.
const FILES_MAX: usize = 512;

/// A directory with machine code, which many processes use at once.
///
/// A debug build needs seconds for a module in Rust, and half a minute for one in TypeScript. A release build never
/// uses the directory, because anyone who can write there can run code in this process.
pub(crate) struct SharedCode {
    directory: PathBuf,
}

impl SharedCode {
    pub(crate) fn from_environment() -> Option<Self> {
        if !cfg!(debug_assertions) {
            return None;
        }
        let directory = env::var_os(VARIABLE).filter(|directory| !directory.is_empty())?;
        Some(Self { directory: directory.into() })
    }

    /// Returns the machine code of `module`. If another process is compiling it, waits for that one. An unusable
    /// directory only costs time.
    pub(crate) fn compile(
        &self,
        engine: &wasmtime::Engine,
        module: &[u8],
    ) -> wasmtime::Result<Vec<u8>> {
        if module.len() < MODULE_BYTES_MIN {
            return engine.precompile_module(module);
        }
        let hash = hash_with_settings(module);
        let Ok(_lock) = self.lock(hash) else { return engine.precompile_module(module) };
        let key = CodeKey::new(EngineKey::new(engine), hash);
        let files = FileCache::join(&self.directory).with_files_max(FILES_MAX);
        if let Ok(Some(sealed)) = files.get(key)
            && let Some(compiled) = cache::unseal(key, &sealed)
        {
            return Ok(compiled.to_vec());
        }
        let compiled = engine.precompile_module(module)?;
        let _ = files.put(key, &cache::seal(key, &compiled));
        Ok(compiled)
    }

    /// Modules share 256 locks, so that their files need no cleanup.
    fn lock(&self, hash: ModuleHash) -> io::Result<File> {
        fs::create_dir_all(&self.directory)?;
        let file = File::create(self.directory.join(format!("{:02x}.lock", hash.0[0])))?;
        file.lock()?;
        Ok(file)
    }
}

/// An [`EngineKey`] covers some settings only by their level. A test must not run old code after a developer has
/// changed such a setting.
fn hash_with_settings(module: &[u8]) -> ModuleHash {
    let mut hasher = blake3::Hasher::new();
    hasher.update(include_bytes!("config.rs")).update(module);
    ModuleHash(*hasher.finalize().as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config;

    fn large_module() -> Vec<u8> {
        let data = "x".repeat(MODULE_BYTES_MIN);
        wat::parse_str(format!(r#"(module (memory 1) (data (i32.const 0) "{data}"))"#)).unwrap()
    }

    #[test]
    fn stored_code_is_used_unless_it_is_damaged() {
        let directory = tempfile::tempdir().unwrap();
        let shared = SharedCode { directory: directory.path().to_owned() };
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).unwrap();
        let module = large_module();
        let compiled = shared.compile(&engine, &module).unwrap();

        let key = CodeKey::new(EngineKey::new(&engine), hash_with_settings(&module));
        let files = FileCache::join(directory.path());
        assert_eq!(files.get(key).unwrap(), Some(cache::seal(key, &compiled)));
        files.put(key, &cache::seal(key, b"stored")).unwrap();
        assert_eq!(shared.compile(&engine, &module).unwrap(), b"stored");
        files.put(key, b"damaged").unwrap();
        assert_eq!(shared.compile(&engine, &module).unwrap(), compiled);
    }

    #[test]
    fn module_is_compiled_if_the_directory_is_unusable() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let shared = SharedCode { directory: file.path().to_owned() };
        let engine = wasmtime::Engine::new(&config::wasmtime_config(1)).unwrap();
        let module = large_module();
        let expected = engine.precompile_module(&module).unwrap();
        assert_eq!(shared.compile(&engine, &module).unwrap(), expected);
    }
}
