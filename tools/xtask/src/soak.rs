//! `cargo xtask soak`: runs the tests that take too long for `cargo xtask test`.
//!
//! These tests have the attribute `#[ignore = "soak"]`. Each one runs in a process of its own. Its
//! `QUORATE_SEED` is first the seed of the run, and then a random one.

use std::collections::VecDeque;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, bail, ensure};
use quorate_toolchain::process;

use crate::executables::{self, TestExecutable};
use crate::modules;

#[derive(Debug, clap::Args)]
pub(crate) struct SoakArgs {
    /// Run tests for this many minutes; a test may run several times
    #[arg(long, value_name = "MINUTES", default_value_t = 30)]
    minutes: u64,
    /// Run each test once instead, without a time limit
    #[arg(long)]
    all: bool,
    /// Repeat the run that printed this seed
    #[arg(long)]
    seed: Option<u32>,
    /// Run only tests whose name contains this text
    filter: Option<String>,
}

#[derive(Debug, Clone)]
struct SoakTest {
    executable: TestExecutable,
    name: String,
}

pub(crate) fn run(arguments: &SoakArgs) -> Result<()> {
    modules::set_up_compiler()?;
    let mut tests = find_tests()?;
    if let Some(filter) = &arguments.filter {
        tests.retain(|test| test.name.contains(filter.as_str()));
    }
    ensure!(!tests.is_empty(), "no long test has this name");
    let seed = arguments.seed.unwrap_or_else(|| fastrand::u32(..));
    println!("{} tests; --seed {seed} repeats this run", tests.len());

    let mut random = fastrand::Rng::with_seed(seed.into());
    if !arguments.all {
        random.shuffle(&mut tests);
    }
    let end = Instant::now() + Duration::from_secs(60 * arguments.minutes);
    let tests: VecDeque<_> = tests.into_iter().map(|test| (test, seed)).collect();
    let queue = Mutex::new((tests, random));
    let next = || {
        let (tests, random) = &mut *queue.lock().ok()?;
        let (test, seed) = tests.pop_front()?;
        if !arguments.all {
            if Instant::now() >= end {
                return None;
            }
            tests.push_back((test.clone(), random.u32(..)));
        }
        Some((test, seed))
    };
    let failed = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..std::thread::available_parallelism().map_or(1, usize::from) {
            scope.spawn(|| {
                while let Some((test, seed)) = next() {
                    if let Err(error) = run_test(&test, seed) {
                        println!("{error:#}");
                        failed.lock().expect("no thread panics").push(test.name);
                    }
                }
            });
        }
    });
    let failed = failed.into_inner()?;
    if !failed.is_empty() {
        bail!("{} failed:\n  {}", failed.len(), failed.join("\n  "));
    }
    Ok(())
}

/// Builds all tests, and lists the ignored ones.
fn find_tests() -> Result<Vec<SoakTest>> {
    let mut tests = Vec::new();
    for executable in executables::build()? {
        let listed = process::read(executable.command().args(["--list", "--ignored"]))?;
        for name in listed.lines().filter_map(|line| line.strip_suffix(": test")) {
            tests.push(SoakTest { executable: executable.clone(), name: name.to_owned() });
        }
    }
    Ok(tests)
}

fn run_test(test: &SoakTest, seed: u32) -> Result<()> {
    let began = Instant::now();
    let mut command = test.executable.command();
    command.args(["--ignored", "--exact", &test.name]).env("QUORATE_SEED", seed.to_string());
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    let seconds = began.elapsed().as_secs();
    let stderr = String::from_utf8_lossy(&output.stderr);
    if output.status.success() {
        match stderr.lines().find_map(|line| line.strip_prefix("SKIPPED: ")) {
            Some(reason) => println!("{seconds:>5} s  SKIPPED {}: {reason}", test.name),
            None => println!("{seconds:>5} s  ok      {}", test.name),
        }
        return Ok(());
    }
    bail!(
        "{seconds:>5} s  FAILED  {}\n{}{stderr}to repeat it: QUORATE_SEED={seed} {command:?}",
        test.name,
        String::from_utf8_lossy(&output.stdout),
    )
}
