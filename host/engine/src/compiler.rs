//! Compiles modules, in a separate process with limits on memory and time.
//!
//! The admission rules limit the size of a module, but the compiler can need gigabytes for a few kilobytes
//! of code. If it takes too much, it is killed, and the node keeps running. That is a [`Fault`] of
//! this node, because other nodes may be able to compile the module.

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::Arc;
use std::thread;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use quorate_core::state::Fault;
use wasmparser::BinaryReader;
use wasmtime::Module;

use crate::cache::EngineKey;
use crate::function_cache::FunctionCache;
use crate::shared_code::SharedCode;
use crate::{config, reached_limit, recursion, rewrite};

/// Compiles an admitted module in this process. A [`CompilerProcess`] calls this.
///
/// # Errors
/// A [`Fault`] if wasmtime cannot compile the module.
pub fn compile(module: &[u8]) -> Result<Vec<u8>, Fault> {
    compile_within(module, MEMORY_BYTES_MAX, None)
}

/// Works like [`compile`], in a process that may use `memory_bytes`. With less memory, a module whose data has wide
/// gaps gets slower code, which has the same results.
///
/// `cache` is the directory of a [`FileCache`](crate::FileCache) that a node has opened. It supplies the functions that
/// the previous module had too.
///
/// # Errors
/// The same as [`compile`].
pub fn compile_within(
    module: &[u8],
    memory_bytes: u64,
    cache: Option<&Path>,
) -> Result<Vec<u8>, Fault> {
    let mut settings = config::wasmtime_config(1);
    let image_bytes = (memory_bytes / MEMORY_PER_IMAGE_BYTE).max(IMAGE_BYTES_MIN);
    settings.memory_guaranteed_dense_image_size(image_bytes.min(config::IMAGE_BYTES_MAX));
    let engine = wasmtime::Engine::new(&settings).map_err(fault)?;
    let Some(directory) = cache else { return compile_with(&engine, module).map_err(fault) };

    let bytes_max = (memory_bytes.min(MEMORY_BYTES_MAX) / MEMORY_PER_CACHED_BYTE) as usize;
    let functions = Arc::new(FunctionCache::read(directory, EngineKey::new(&engine), bytes_max));
    // The cache needs the key of an engine, and is itself a setting. So this takes a second engine.
    drop(engine);
    settings
        .enable_incremental_compilation(Arc::<FunctionCache>::clone(&functions))
        .map_err(fault)?;
    let engine = wasmtime::Engine::new(&settings).map_err(fault)?;
    let compiled = compile_with(&engine, module).map_err(fault)?;
    functions.save();
    Ok(compiled)
}

/// Gives `compile` a new engine, which has room for one instance. That limit does not change the compiled code.
pub(crate) fn with_engine(
    compile: impl FnOnce(&wasmtime::Engine) -> wasmtime::Result<Vec<u8>>,
) -> Result<Vec<u8>, Fault> {
    let engine = wasmtime::Engine::new(&config::wasmtime_config(1));
    engine.and_then(|engine| compile(&engine)).map_err(fault)
}

fn fault(error: wasmtime::Error) -> Fault {
    Fault::new(format!("{error:#}"))
}

pub(crate) fn compile_with(engine: &wasmtime::Engine, module: &[u8]) -> wasmtime::Result<Vec<u8>> {
    match SharedCode::of_tests() {
        Some(shared) => shared.get_or_compile(engine, module, |code| compile_anew(engine, code)),
        None => compile_anew(engine, module),
    }
}

pub(crate) fn compile_anew(engine: &wasmtime::Engine, module: &[u8]) -> wasmtime::Result<Vec<u8>> {
    engine.precompile_module(&rewrite::rewrite(&watch_stacks(module)?)?)
}

/// Loads machine code. `compiled` must come from a compilation in this process, from a [`CompilerProcess`], or from behind
/// the seal of a cache.
pub(crate) fn deserialize(engine: &wasmtime::Engine, compiled: &[u8]) -> wasmtime::Result<Module> {
    // SAFETY: wasmtime trusts `compiled` to be the output of a compatible engine. It comes from this process, from a
    // compiler process that this one has started, or from a cache. A cache checks a checksum over the code and over the
    // compatibility hash of the engine.
    //
    // The bytes of one data segment may have been replaced in this output. No function runs before a check that they
    // are the module's data (`code_reuse.rs`).
    #[expect(unsafe_code, reason = "there is no other way to load compiled code")]
    unsafe {
        Module::deserialize(engine, compiled)
    }
}

/// Returns the module with an export of its stack pointer, and with checks for the depth of recursion.
pub(crate) fn watch_stacks(module: &[u8]) -> wasmtime::Result<Vec<u8>> {
    let exported = reached_limit::export_stack_pointer(module)?;
    Ok(recursion::limit(&exported)?.into_owned())
}

/// Maximum memory of the process, in bytes.
const MEMORY_BYTES_MAX: u64 = 1 << 30;
/// The compiler and the node each hold several copies of an [image](config::IMAGE_BYTES_MAX) at once.
const MEMORY_PER_IMAGE_BYTE: u64 = 16;
/// The compiler holds up to three copies of its [`FunctionCache`] at once.
const MEMORY_PER_CACHED_BYTE: u64 = 32;
/// The default of wasmtime, which the smallest node can afford.
const IMAGE_BYTES_MIN: u64 = 16 << 20;
const TIME_MAX: Duration = Duration::from_secs(600);
/// Time between two checks of the limits. Without `/proc`, each check starts a process.
const CHECK_INTERVAL: Duration =
    Duration::from_millis(if cfg!(target_os = "linux") { 5 } else { 50 });

/// Program that compiles modules with [`compile`]. It reads the module from standard input, and writes
/// the compiled code to standard output.
#[derive(Debug, Clone)]
pub struct CompilerProcess {
    program: PathBuf,
    arguments: Vec<OsString>,
    memory_bytes_max: u64,
    time_max: Duration,
    /// The last compilation of any clone. `None` without [`CompilerProcess::shared`]. It is locked while a clone
    /// compiles, so that the others wait for the result.
    last_compiled: Option<Arc<Mutex<Option<Compiled>>>>,
}

/// A WebAssembly `module`, and the machine `code` that it was compiled to.
#[derive(Debug)]
struct Compiled {
    module: Vec<u8>,
    code: Vec<u8>,
}

impl Compiled {
    /// Returns true if this is also the code of `module`: the modules are equal, or `module` only adds one custom
    /// section at its end, such as its schema.
    fn is_code_of(&self, module: &[u8]) -> bool {
        match module.strip_prefix(&self.module[..]) {
            Some([]) => true,
            // A custom section has the id 0, and then its size.
            Some([0, section @ ..]) => {
                let mut reader = BinaryReader::new(section, 0);
                reader.read_var_u32().is_ok_and(|size| size as usize == reader.bytes_remaining())
            }
            _ => false,
        }
    }
}

/// The way in which a compiler process has ended.
enum Ending {
    Exited(ExitStatus),
    Killed { reason: String },
}

impl CompilerProcess {
    /// The process may take 1 GiB of memory and ten minutes.
    pub fn new(program: impl Into<PathBuf>, arguments: &[&str]) -> Self {
        Self {
            program: program.into(),
            arguments: arguments.iter().map(OsString::from).collect(),
            memory_bytes_max: MEMORY_BYTES_MAX,
            time_max: TIME_MAX,
            last_compiled: None,
        }
    }

    /// Lets all clones share their newest result, so that the nodes of one process compile a module
    /// only once.
    #[must_use]
    pub fn shared(self) -> Self {
        Self { last_compiled: Some(Arc::default()), ..self }
    }

    /// Gives the program the flag `--cache=DIRECTORY`. It then reuses code from this directory, with
    /// [`compile_for_node`](crate::compile_for_node) or [`compile_within`].
    #[must_use]
    pub fn with_cache(mut self, directory: &Path) -> Self {
        let mut flag = OsString::from("--cache=");
        flag.push(directory);
        self.arguments.push(flag);
        self
    }

    /// Lowers the limit on the memory of the process to `bytes`. A higher value changes nothing. The program gets the
    /// flag `--memory=BYTES`, for [`compile_within`].
    #[must_use]
    pub fn limit_memory(mut self, bytes: u64) -> Self {
        self.memory_bytes_max = self.memory_bytes_max.min(bytes);
        self.arguments.push(format!("--memory={}", self.memory_bytes_max).into());
        self
    }

    /// Blocks until the process has compiled `module`, or until `is_needed` returns false.
    ///
    /// # Errors
    /// A [`Fault`] if the process fails, exceeds a limit, or is no longer needed.
    pub(crate) fn compile(
        &self,
        module: &[u8],
        is_needed: impl Fn() -> bool,
    ) -> Result<Vec<u8>, Fault> {
        let Some(last_compiled) = &self.last_compiled else { return self.run(module, is_needed) };
        let mut last = last_compiled.lock();
        if let Some(compiled) = last.as_ref().filter(|compiled| compiled.is_code_of(module)) {
            return Ok(compiled.code.clone());
        }
        let code = self.run(module, is_needed)?;
        *last = Some(Compiled { module: module.to_vec(), code: code.clone() });
        Ok(code)
    }

    /// Starts the process, writes `module` to it, and returns its output.
    fn run(&self, module: &[u8], is_needed: impl Fn() -> bool) -> Result<Vec<u8>, Fault> {
        let failed = |error: io::Error| {
            let program = self.program.display();
            Fault::new(format!("run the compiler {program}: {error}"))
        };
        let mut child = Command::new(&self.program)
            .args(&self.arguments)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(failed)?;
        let (stdin, stdout, stderr) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        thread::scope(|scope| {
            // These threads end if the process is killed, because that closes the pipes.
            scope.spawn(move || stdin.map(|mut stdin| stdin.write_all(module)));
            let compiled = scope.spawn(move || read_all(stdout));
            let errors = scope.spawn(move || read_all(stderr));
            let ending = self.wait(&mut child, is_needed).map_err(failed)?;
            let compiled = compiled.join().unwrap_or_default();
            let errors = errors.join().unwrap_or_default();
            match ending {
                Ending::Exited(status) if status.success() => Ok(compiled),
                Ending::Exited(status) => {
                    let errors = String::from_utf8_lossy(&errors);
                    Err(Fault::new(format!("the compiler failed ({status}): {}", errors.trim())))
                }
                Ending::Killed { reason } => {
                    Err(Fault::new(format!("the compiler was killed: {reason}")))
                }
            }
        })
    }

    /// Waits until the process ends. Kills it if it exceeds a limit, or is no longer needed.
    fn wait(&self, child: &mut Child, is_needed: impl Fn() -> bool) -> io::Result<Ending> {
        let start = Instant::now();
        loop {
            if let Some(status) = child.try_wait()? {
                return Ok(Ending::Exited(status));
            }
            if let Some(reason) = self.reason_to_kill(child, start, &is_needed) {
                child.kill()?;
                child.wait()?;
                return Ok(Ending::Killed { reason });
            }
            thread::sleep(CHECK_INTERVAL);
        }
    }

    /// Returns `None` if the process, which has run since `start`, may go on.
    fn reason_to_kill(
        &self,
        child: &Child,
        start: Instant,
        is_needed: impl Fn() -> bool,
    ) -> Option<String> {
        if start.elapsed() > self.time_max {
            return Some(format!("it took longer than {:?}", self.time_max));
        }
        if resident_bytes(child.id()) > self.memory_bytes_max {
            return Some(format!(
                "it took more than {} MiB of memory",
                self.memory_bytes_max >> 20
            ));
        }
        if is_needed() { None } else { Some("it is no longer needed".to_owned()) }
    }
}

fn read_all(pipe: Option<impl io::Read>) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        // Incomplete output is noticed later: either the process fails, or wasmtime refuses the code.
        let _ = pipe.read_to_end(&mut bytes);
    }
    bytes
}

/// Returns the memory of a process in bytes, or 0 if the system does not tell.
fn resident_bytes(process: u32) -> u64 {
    if cfg!(not(target_os = "linux")) {
        let ps = Command::new("/bin/ps").args(["-o", "rss=", "-p", &process.to_string()]).output();
        let kibibytes = ps.ok().and_then(|ps| str::from_utf8(&ps.stdout).ok()?.trim().parse().ok());
        return kibibytes.unwrap_or(0_u64) << 10;
    }
    let status = std::fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.trim().strip_suffix(" kB")?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shell(script: &str) -> CompilerProcess {
        CompilerProcess::new("/bin/sh", &["-c", script])
    }

    #[test]
    fn process_gets_the_module_and_returns_code_or_error() {
        let compiled = shell("echo compiled; cat").compile(b"module", || true);
        assert_eq!(compiled, Ok(b"compiled\nmodule".to_vec()));
        let failed = shell("echo too odd >&2; exit 3").compile(b"module", || true);
        let fault = failed.expect_err("it fails");
        assert_eq!(fault.message, "the compiler failed (exit status: 3): too odd");
    }

    #[test]
    fn data_with_a_wide_gap_gets_an_image_if_the_memory_allows() {
        const GAP_BYTES: usize = 40 << 20;
        let module = format!(
            r#"(module (memory 1024) (data (i32.const 0) "a") (data (i32.const {GAP_BYTES}) "z"))"#
        );
        let module = wat::parse_str(module).unwrap();
        assert!(compile(&module).unwrap().len() > GAP_BYTES);
        assert!(compile_within(&module, 128 << 20, None).unwrap().len() < GAP_BYTES);
    }

    #[test]
    fn shared_compiler_runs_once_for_each_module() {
        // Each process returns its id.
        let compiler = shell("echo $$").shared();
        let compile = |module: &[u8]| compiler.clone().compile(module, || true).expect("it runs");
        let first = compile(b"module");
        assert_eq!(compile(b"module"), first);
        assert_eq!(compile(b"module\0\x02\x01s"), first, "a custom section changes no code");
        // The same custom section, and then a data section.
        assert_ne!(compile(b"module\0\x02\x01s\x0b\x01\0"), first);
        assert_ne!(compile(b"another"), first);
    }

    #[test]
    fn process_that_exceeds_a_limit_is_killed() {
        // `tail` keeps a line in memory, and this one never ends.
        let greedy = shell("exec tail /dev/zero").limit_memory(64 << 20);
        let fault = greedy.compile(b"", || true).expect_err("it is killed");
        assert_eq!(fault.message, "the compiler was killed: it took more than 64 MiB of memory");
        let slow =
            CompilerProcess { time_max: Duration::from_millis(50), ..shell("exec sleep 60") };
        let fault = slow.compile(b"", || true).expect_err("it is killed");
        assert_eq!(fault.message, "the compiler was killed: it took longer than 50ms");
    }
}
