//! `cargo xtask test`: runs the tests that must pass before a merge.
//!
//! It runs the quick checks of `check.rs`, and then all tests but the long ones, which `cargo xtask soak` runs. At the
//! end, it checks that the prebuilt modules are up to date. The build of the tests includes clippy.

use std::cmp::Reverse;
use std::env;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::process::Command;
use std::sync::Mutex;
use std::thread::{self, available_parallelism};

use anyhow::{Context as _, Result, ensure};

use crate::{check, executables, modules, workspace};

/// Environment variable with the number of tests that one executable runs at the same time.
const TEST_THREADS: &str = "RUST_TEST_THREADS";
/// Number of executables that run at the same time. A single one would leave cores idle, because many executables end
/// with one slow test, or wait for nodes.
const EXECUTABLES_AT_ONCE: usize = 2;

/// The doctests, or the tests of one executable.
struct Suite {
    name: String,
    command: Command,
}

pub(crate) fn run() -> Result<()> {
    check::without_compiling()?;
    let mut failures = run_in_parallel(build_suites()?)?;
    if let Err(error) = modules::check_sources() {
        failures.push(format!("{error:#}"));
    }
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Builds the tests, and returns the suites in the order in which they start.
fn build_suites() -> Result<Vec<Suite>> {
    let mut executables = executables::build(&["--tests"])?;
    // The largest ones take the longest, so they must not start last.
    executables.sort_by_key(|executable| {
        let size = fs::metadata(&executable.path).map_or(0, |file| file.len());
        Reverse(size)
    });

    let mut doctests = executables::cargo_with_clippy("test");
    doctests.args(["--doc", "--no-fail-fast"]);
    let mut suites = vec![Suite { name: "doctests".to_owned(), command: doctests }];
    for executable in &executables {
        let name = executable.path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        suites.push(Suite { name, command: executable.command() });
    }
    Ok(suites)
}

/// Runs all suites, and returns the errors of those that have failed.
fn run_in_parallel(suites: Vec<Suite>) -> Result<Vec<String>> {
    let waiting = Mutex::new(suites.into_iter());
    let next = || waiting.lock().ok()?.next();
    let failures = Mutex::new(Vec::new());
    let work = || {
        while let Some(Suite { name, command }) = next() {
            if let Err(error) = run_suite(&name, command) {
                failures.lock().expect("no thread panics").push(format!("{error:#}"));
            }
        }
    };
    thread::scope(|scope| {
        for _ in 0..EXECUTABLES_AT_ONCE {
            scope.spawn(work);
        }
    });
    Ok(failures.into_inner()?)
}

/// Runs tests, and then prints their output in one piece. Until then, it is in a log file. Also fails if a test was
/// skipped.
fn run_suite(name: &str, mut command: Command) -> Result<()> {
    if env::var_os(TEST_THREADS).is_none() {
        // The tests with clusters spend most of their time waiting.
        let threads = 2 * available_parallelism().map_or(1, usize::from);
        command.env(TEST_THREADS, threads.to_string());
    }

    let logs = workspace::target_dir().join("test-logs");
    let path = logs.join(name);
    let log = fs::create_dir_all(&logs).and_then(|()| File::create(&path));
    let log = log.with_context(|| format!("create {}", path.display()))?;
    println!("running {name}");
    command.stdout(log.try_clone()?).stderr(log);
    let status = command.status().with_context(|| format!("run {command:?}"))?;

    let mut stdout = io::stdout().lock();
    writeln!(stdout, "--- {name}")?;
    let output = fs::read(&path)?;
    stdout.write_all(&output)?;
    ensure!(status.success(), "{name} failed ({status}): see {}", path.display());

    // A test that cannot run prints `SKIPPED: ` and the reason. Only long tests may do that, so here it is a failure.
    // Tests run in parallel, so the word may follow the output of another test in the same line.
    let output = String::from_utf8_lossy(&output);
    let skip_lines = output.lines().filter_map(|line| line.split_once("SKIPPED: "));
    let skips: Vec<_> = skip_lines.map(|(_, reason)| reason).collect();
    ensure!(skips.is_empty(), "{name} skipped {} tests:\n  {}", skips.len(), skips.join("\n  "));
    Ok(())
}
