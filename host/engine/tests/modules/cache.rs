//! Cache of compiled code, and modules in memory.
//!
//! The modules are WebAssembly text (WAT). `load` is for a module that is needed now, and `load_ahead` for one that
//! will be needed later.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex, mpsc};

use quorate_core::module::{Export, ModuleLimits, Modules as _};
use quorate_engine::{CodeCache, CodeKey, CompilerProcess, Config, Engine, EngineKey, FileCache};

use crate::common::{FUEL, apply, assemble, hash, load, pair, response, writes};

#[derive(Debug, Default, Clone)]
struct MemoryCache(Arc<Mutex<Contents>>);

#[derive(Debug, Default)]
struct Contents {
    code: BTreeMap<CodeKey, Vec<u8>>,
    /// Number of writes, which is the number of compilations.
    puts: usize,
    /// Makes every call fail.
    is_broken: bool,
}

impl CodeCache for MemoryCache {
    fn get(&self, key: CodeKey) -> io::Result<Option<Vec<u8>>> {
        let contents = self.0.lock().unwrap();
        if contents.is_broken {
            return Err(io::Error::other("broken"));
        }
        Ok(contents.code.get(&key).cloned())
    }

    fn put(&self, key: CodeKey, bytes: &[u8]) -> io::Result<()> {
        let mut contents = self.0.lock().unwrap();
        contents.puts += 1;
        if contents.is_broken {
            return Err(io::Error::other("broken"));
        }
        contents.code.insert(key, bytes.to_vec());
        Ok(())
    }

    fn retain(&self, engine: EngineKey) -> io::Result<()> {
        let mut contents = self.0.lock().unwrap();
        if contents.is_broken {
            return Err(io::Error::other("broken"));
        }
        contents.code.retain(|key, _| key.engine() == engine);
        Ok(())
    }
}

/// Returns the text of a module whose response is this one byte. Its outcome is the two bytes at address 64: a 0 for
/// success, and the response. `pair(64, 2)` is the code that returns this address and length.
fn wat(response: u8) -> String {
    apply(&format!("(i32.store8 (i32.const 65) (i32.const {response})) {}", pair(64, 2)))
}

/// Loads the module in a new engine, as after a restart. Returns the response of the module.
fn restart(cache: &MemoryCache, wat: &str) -> u8 {
    let engine = Engine::new(Config::default()).unwrap().with_cache(cache.clone());
    let hash = load(&engine, wat);
    let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
    let ran = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
    response(&ran)[0]
}

fn puts(cache: &MemoryCache) -> usize {
    cache.0.lock().unwrap().puts
}

#[test]
fn module_is_compiled_once() {
    let cache = MemoryCache::default();
    assert_eq!(restart(&cache, &wat(1)), 1);
    assert_eq!(puts(&cache), 1);
    assert_eq!(restart(&cache, &wat(1)), 1);
    assert_eq!(puts(&cache), 1);
}

#[test]
fn admission_holds_only_for_the_same_code_and_limits() {
    let engine = Engine::new(Config::default()).unwrap();
    let code = assemble(&wat(1));
    let limits = ModuleLimits::default();
    let manifest = engine.check(&code, &limits).unwrap();
    assert_eq!(engine.check(&code, &limits).unwrap(), manifest);
    assert!(engine.check(&code[..code.len() - 1], &limits).is_err());
    let lower = ModuleLimits { module_bytes_max: 10, ..limits };
    assert_eq!(engine.check(&code, &lower).unwrap_err().code, "module-too-large");
}

#[test]
fn damaged_code_is_compiled_again() {
    let cache = MemoryCache::default();
    restart(&cache, &wat(1));
    let whole = cache.0.lock().unwrap().code.values().next().unwrap().clone();
    let last = whole.len() - 1;
    // The code has a *seal* in front: a magic (at 0), the engine's key (8), the module's key (40) and a checksum (72).
    // The code itself begins at 104.
    for index in [0, 8, 40, 72, 104, last / 2, last] {
        for value in cache.0.lock().unwrap().code.values_mut() {
            value[index] ^= 1;
        }
        let before = puts(&cache);
        assert_eq!(restart(&cache, &wat(1)), 1);
        assert_eq!(puts(&cache), before + 1, "damage at {index}");
    }
    // Cut inside the seal, right after it, and inside the code.
    for length in [0, 7, 103, 104, last] {
        for value in cache.0.lock().unwrap().code.values_mut() {
            value.truncate(length);
        }
        let before = puts(&cache);
        assert_eq!(restart(&cache, &wat(1)), 1);
        assert_eq!(puts(&cache), before + 1, "cut to {length}");
    }
}

#[test]
fn code_of_another_module_is_not_used() {
    let cache = MemoryCache::default();
    restart(&cache, &wat(1));
    restart(&cache, &wat(2));
    {
        // Swap the code of the two modules.
        let mut contents = cache.0.lock().unwrap();
        let values: Vec<_> = contents.code.values().cloned().rev().collect();
        for (code, other) in contents.code.values_mut().zip(values) {
            *code = other;
        }
    }
    assert_eq!(restart(&cache, &wat(1)), 1);
    assert_eq!(restart(&cache, &wat(2)), 2);
    // Each module was compiled twice: before the swap, and after it.
    assert_eq!(puts(&cache), 4);
}

#[test]
fn cache_errors_are_ignored() {
    let cache = MemoryCache::default();
    cache.0.lock().unwrap().is_broken = true;
    assert_eq!(restart(&cache, &wat(1)), 1);
}

#[test]
fn file_cache_survives_a_restart_and_removes_temporary_files() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("code");
    fs::create_dir(&path).unwrap();
    // The cache writes to `PID-NUMBER.new` first. Leave such a temporary file, as a crash would.
    fs::write(path.join("1-0.new"), b"half").unwrap();
    let start = || {
        let cache = FileCache::open(&path).unwrap();
        let engine = Engine::new(Config::default()).unwrap().with_cache(cache);
        load(&engine, &wat(1));
        let names = fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path());
        names.collect::<Vec<_>>()
    };
    let names = start();
    assert_eq!(names.len(), 1, "{names:?}");
    let inode = || fs::metadata(&names[0]).unwrap().ino();
    let written = inode();
    assert_eq!(start(), names);
    assert_eq!(inode(), written, "the file was written again");
}

#[test]
#[ignore = "soak"]
fn damaged_file_is_replaced() {
    let folder = tempfile::tempdir().unwrap();
    let cache = FileCache::open(folder.path()).unwrap();
    // With one module in memory, loading another one drops the first.
    let config = Config { modules_max: 1, ..Config::default() };
    let engine = Engine::new(config).unwrap().with_cache(cache);
    let check = |wat: &str, expected: u8| {
        let hash = load(&engine, wat);
        let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
        let ran = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
        assert_eq!(response(&ran)[0], expected);
    };
    check(&wat(1), 1);
    let entry = fs::read_dir(folder.path()).unwrap().next().unwrap();
    let path = entry.unwrap().path();
    let whole = fs::read(&path).unwrap();
    let bits = whole.len() * 8;
    let check_damaged = |damaged: &[u8], name: &str| {
        // Push the first module out of memory, so that the engine must read its file again.
        check(&wat(2), 2);
        fs::write(&path, damaged).unwrap();
        check(&wat(1), 1);
        assert!(fs::read(&path).unwrap() == whole, "{name}: not compiled again");
    };
    // About every fifth bit of the first 125 bytes, which include the seal.
    let first_bits = (0..200_usize).map(|flip| flip * 5 + flip % 5);
    // A large prime spreads the other flips, and the other cuts, all over the file.
    let spread_bits = (200..600_usize).map(|flip| flip * 99_991 % bits);
    for bit in first_bits.chain(spread_bits) {
        let mut damaged = whole.clone();
        damaged[bit / 8] ^= 1 << (bit % 8);
        check_damaged(&damaged, &format!("bit {bit}"));
    }
    // Every length up to just behind the seal.
    let short_lengths = 0..110_usize;
    let spread_lengths =
        (110..500_usize).map(|cut| whole.len() - 1 - cut * 7_919 % (whole.len() - 110));
    for length in short_lengths.chain(spread_lengths) {
        check_damaged(&whole[..length], &format!("cut to {length}"));
    }
}

#[test]
fn least_recently_used_module_is_dropped() {
    let config = Config { modules_max: 2, ..Config::default() };
    let engine = Engine::new(config).unwrap();
    let first = load(&engine, &wat(1));
    let second = load(&engine, &wat(2));
    engine.instantiate(first, &ModuleLimits::default()).unwrap();
    let third = load(&engine, &wat(3));
    let loaded = [first, second, third].map(|hash| engine.is_loaded(hash));
    assert_eq!(loaded, [true, false, true]);
    assert!(engine.instantiate(second, &ModuleLimits::default()).is_err());
}

/// Cache whose first read blocks until the test continues.
#[derive(Debug)]
struct BlockingCache {
    /// Tells the test that the first read has begun.
    begin: Mutex<Option<mpsc::Sender<()>>>,
    /// The first read waits for a message here.
    end: Mutex<mpsc::Receiver<()>>,
}

impl CodeCache for BlockingCache {
    fn get(&self, _: CodeKey) -> io::Result<Option<Vec<u8>>> {
        let first = self.begin.lock().unwrap().take();
        if let Some(begin) = first {
            begin.send(()).unwrap();
            self.end.lock().unwrap().recv().unwrap();
        }
        Ok(None)
    }

    fn put(&self, _: CodeKey, _: &[u8]) -> io::Result<()> {
        Ok(())
    }
}

#[test]
fn load_does_not_wait_for_load_ahead() {
    let (begin, has_begun) = mpsc::channel();
    let (end, has_ended) = mpsc::channel();
    let cache = BlockingCache { begin: Mutex::new(Some(begin)), end: Mutex::new(has_ended) };
    let engine = Engine::new(Config::default()).unwrap().with_cache(cache);
    let ahead = assemble(&wat(1));
    std::thread::scope(|scope| {
        // Move the sender into this closure. If an assertion fails, it is dropped, and the cache stops waiting.
        let end = end;
        let slow =
            scope.spawn(|| engine.load_ahead(hash(&ahead), &ahead, &ModuleLimits::default()));
        has_begun.recv().unwrap();
        // Load another module, and load it again with different limits. Then load the one that `slow` is loading.
        let other = load(&engine, &wat(2));
        let limits = ModuleLimits { module_bytes_max: 1 << 20, ..ModuleLimits::default() };
        let code = assemble(&wat(2));
        assert!(engine.load(other, &code, &limits).unwrap().is_ok());
        let ahead_hash = load(&engine, &wat(1));
        assert!(engine.is_loaded(ahead_hash));
        end.send(()).unwrap();
        assert!(slow.join().unwrap().unwrap().is_ok());
        assert!(engine.is_loaded(ahead_hash) && engine.is_loaded(other));
    });
}

#[test]
fn compiler_stops_when_another_one_has_compiled_its_module() {
    let folder = tempfile::tempdir().unwrap();
    let (code, limits) = (assemble(&wat(1)), ModuleLimits::default());
    fs::write(folder.path().join("compiled"), quorate_engine::compile(&code).unwrap()).unwrap();
    // Only the first process can create the directory `first`. It then hangs, and the second one returns the code.
    let script = "cd $0; if mkdir first; then exec sleep 8; else cat compiled; fi";
    let compiler =
        CompilerProcess::new("/bin/sh", &["-c", script, folder.path().to_str().unwrap()]);
    let engine = Engine::new(Config::default()).unwrap().with_compiler(compiler);
    std::thread::scope(|scope| {
        let slow = scope.spawn(|| engine.load_ahead(hash(&code), &code, &limits));
        while !folder.path().join("first").exists() && !slow.is_finished() {
            std::thread::yield_now();
        }
        let loaded = engine.load(hash(&code), &code, &limits).unwrap();
        // The hanging process would return no code. So `slow` succeeds only if it stops waiting, and takes the other
        // result.
        assert_eq!(slow.join().unwrap(), Ok(loaded));
    });
}
