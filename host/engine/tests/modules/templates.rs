//! Tests that modules with the same code are compiled only once, even if their *data* differs. In this file, data means
//! the data segment of a WebAssembly module: the initial content of its memory.
//!
//! `compile_for_node` compiles a *template*, the module with a placeholder for its data, and caches it in a directory.
//! For each module, it writes the real data over the placeholder in a copy. `compile` uses no template.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use quorate_core::module::{Export, ModuleLimits, Modules as _};
use quorate_engine::{CompilerProcess, Config, Engine, FileCache, compile, compile_for_node};

use crate::common::{
    FUEL, apply_function, assemble, load, module_with, pair, response, run, writes,
};

/// Returns a module that responds with the first 8 bytes of its data. It counts down from the first byte, so the fuel
/// that it uses depends on the data.
///
/// The data is at address 4096. `pair` encodes the address and length of the result, which begins one byte earlier,
/// with a 0 that means success.
fn wat(data: &str) -> String {
    let apply = apply_function(&format!(
        "(local.set $length (i32.load8_u (i32.const 4096)))
         (loop $count (br_if $count (local.tee $length (i32.sub (local.get $length) (i32.const 1)))))
         {}",
        pair(4095, 9)
    ));
    module_with(
        "(import \"quorate\" \"log\" (func (param i32 i32 i32)))",
        "(memory (export \"memory\") 1 1024)",
        &format!("(data (i32.const 4096) \"{data}\") {apply}"),
    )
}

fn compile_in(directory: &Path, data: &str) -> Vec<u8> {
    compile_for_node(&assemble(&wat(data)), directory).unwrap()
}

/// Checks that the directory has exactly one file, and returns its path.
#[track_caller]
fn only_file(directory: &Path) -> PathBuf {
    let files = fs::read_dir(directory).unwrap().map(|file| file.unwrap().path());
    let mut files: Vec<_> = files.collect();
    assert_eq!(files.len(), 1, "{files:?}");
    files.remove(0)
}

#[test]
fn outcome_and_fuel_equal_those_of_a_full_compilation() {
    let directory = tempfile::tempdir().unwrap();
    let output = tempfile::NamedTempFile::new().unwrap();
    // This stand-in for the compiler ignores its input, and prints the file `output`. So the engine runs the code that
    // the loop below writes there.
    let arguments = ["-c", "cat > /dev/null; cat $0", output.path().to_str().unwrap()];
    let compiler = CompilerProcess::new("/bin/sh", &arguments);
    let engine = Engine::new(Config::default()).unwrap().with_compiler(compiler);
    for (data, expected) in [("long data", b"long dat"), ("short", b"short\0\0\0")] {
        let wat = wat(data);
        let compiled = compile_in(directory.path(), data);
        assert!(compiled != compile(&assemble(&wat)).unwrap(), "the template was not used");
        fs::write(&output, compiled).unwrap();
        let hash = load(&engine, &wat);
        let mut instance = engine.instantiate(hash, &ModuleLimits::default()).unwrap();
        let ran = instance.call(Export::Apply, b"", FUEL, &mut writes()).unwrap();
        assert_eq!(response(&ran), expected);
        // `run` compiles the whole module, and makes the same call.
        assert_eq!(ran, run(&wat));
    }
}

#[test]
fn template_is_compiled_once_and_survives_a_restart() {
    let directory = tempfile::tempdir().unwrap();
    // A template that is compiled again gets a new file, and so a new inode.
    let inode = || fs::metadata(only_file(directory.path())).unwrap().ino();
    compile_in(directory.path(), "old");
    let written = inode();
    let cache = FileCache::open(directory.path()).unwrap();
    let _restarted = Engine::new(Config::default()).unwrap().with_cache(cache);
    compile_in(directory.path(), "new and longer");
    assert_eq!(inode(), written);
}

#[test]
fn damaged_or_foreign_template_is_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let expected = compile_in(directory.path(), "data");
    let path = only_file(directory.path());
    let whole = fs::read(&path).unwrap();
    let flipped = |index: usize| {
        let mut bytes = whole.clone();
        bytes[index] ^= 1;
        bytes
    };
    let middle = whole.len() / 2;
    // From byte 8 on, the file has the key of the engine, which differs for another CPU or version of wasmtime. So the
    // first case is a foreign template. The others are damaged, cut off and empty.
    for unusable in [flipped(8), flipped(middle), whole[..middle].to_vec(), Vec::new()] {
        fs::write(&path, unusable).unwrap();
        assert!(compile_in(directory.path(), "data") == expected);
        assert!(fs::read(&path).unwrap() == whole);
    }
}

#[test]
fn missing_or_unwritable_directory_only_costs_time() {
    let directory = tempfile::tempdir().unwrap();
    let expected = compile_in(directory.path(), "data");
    let path = directory.path().join("code");
    assert!(compile_in(&path, "data") == expected);
    fs::write(&path, b"not a directory").unwrap();
    assert!(compile_in(&path, "data") == expected);
}

#[test]
fn compilations_share_a_directory_at_the_same_time() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    // The node is writing a file of the cache, too. The compilations must not remove this temporary file.
    let unfinished = path.join("0-0.new");
    fs::write(&unfinished, b"half").unwrap();
    let data = ["a", "b", "c", "d"];
    let compiled = std::thread::scope(|scope| {
        let threads = data.map(|data| scope.spawn(move || compile_in(path, data)));
        threads.map(|thread| thread.join().unwrap())
    });
    fs::remove_file(unfinished).unwrap();
    // The four modules share one template, and no temporary file is left.
    only_file(path);
    assert!(compiled == data.map(|data| compile_in(path, data)));
}
