//! `cargo xtask soak`: runs the tests that `cargo test` leaves out.
//!
//! A test with `#[ignore = "tools"]` needs a program such as Node.js, and CI runs all of these. A test with
//! `#[ignore = "soak"]` takes long. Several threads take the tests from one queue, and run each in a process of its own.
//! With `--all`, `--ci` or `--tools`, each test runs once. Otherwise the tests repeat until the time is up. Each test
//! gets a seed in `QUORATE_SEED`: first that of the whole run, and then a random one for each repetition.
//!
//! CI runs each long test that `tests/INVARIANTS.md` cites. `soak/lists.rs` says which others it runs, which take
//! longest, which run alone, and which form *groups*. Only one test of a group runs at a time.

mod lists;

use std::collections::{BTreeSet, VecDeque};
use std::num::NonZeroUsize;
use std::process::ExitCode;
use std::sync::{Mutex, RwLock};
use std::thread::{self, available_parallelism};
use std::time::{Duration, Instant};

use anyhow::{Result, bail, ensure};
use quorate_toolchain::process;

use crate::executables::{self, TestExecutable};
use crate::modules;

/// The seed of `--ci`, so that a commit always gets the same cases.
const CI_SEED: u32 = 2000;
/// Number of seeds that the simulation of a cluster (`tests/nodes/simulation/`) runs with `--ci`.
const CI_SIMULATIONS: u32 = 10;
/// The simulation runs with the lowest priority: see [`lists::SIMULATION`].
const SIMULATION_NICENESS: u8 = 19;
/// The targets whose tests are built. Unlike in `cargo test`, they include the examples and the benchmarks.
const TARGETS: [&str; 4] = ["--tests", "--examples", "--bin", "quorate-bench"];

#[derive(Debug, clap::Args)]
pub(crate) struct SoakArgs {
    /// Run tests for this many minutes; a test may run several times
    #[arg(long, value_name = "MINUTES", default_value_t = 30)]
    minutes: u64,
    /// Run each test once instead, without a time limit
    #[arg(long)]
    all: bool,
    /// Run the fixed set that must pass before a merge; a skipped test counts as failed
    #[arg(long, conflicts_with_all = ["minutes", "all", "seed"])]
    ci: bool,
    /// Run the tests that need tools such as Node.js, and no long ones; a skipped test counts as failed
    #[arg(long, conflicts_with_all = ["minutes", "all", "ci"])]
    tools: bool,
    /// Repeat the run that printed this seed
    #[arg(long)]
    seed: Option<u32>,
    /// Run this many tests at the same time [default: two for each core]
    #[arg(long, value_name = "TESTS")]
    jobs: Option<NonZeroUsize>,
    /// Leave out tests whose name contains this text; can be repeated
    #[arg(long, value_name = "TEXT")]
    skip: Vec<String>,
    /// Run only tests whose name contains one of these texts
    filters: Vec<String>,
}

impl SoakArgs {
    fn selects(&self, test: &SoakTest) -> bool {
        let name = &test.name;
        let is_in_name = |text: &String| name.contains(text.as_str());
        let is_wanted = self.filters.is_empty() || self.filters.iter().any(is_in_name);
        let is_in_set = match test.kind {
            TestKind::NeedsTools => true,
            TestKind::Long if self.ci => lists::is_in_ci(name),
            TestKind::Long => !self.tools,
        };
        is_wanted && is_in_set && !self.skip.iter().any(is_in_name)
    }
}

#[derive(Debug, Clone)]
struct SoakTest {
    executable: TestExecutable,
    name: String,
    kind: TestKind,
    seed: u32,
}

/// The reason why `cargo test` ignores a test.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum TestKind {
    NeedsTools,
    Long,
}

/// The tests that have not started yet.
struct TestQueue {
    waiting: VecDeque<SoakTest>,
    /// The groups of the running tests, as positions in [`lists::GROUPS`].
    busy_groups: BTreeSet<usize>,
    /// Until this time, each test that starts is queued again with a new seed.
    repeat_until: Option<Instant>,
    random: fastrand::Rng,
}

enum TestOutcome {
    Passed,
    /// With the reason.
    Skipped(String),
    /// With the output of the test.
    Failed(String),
}

#[derive(Default)]
struct SoakSummary {
    passed: usize,
    /// Names and reasons.
    skipped: Vec<String>,
    failed: Vec<String>,
}

pub(crate) fn run(arguments: &SoakArgs) -> Result<ExitCode> {
    let seed = if arguments.ci { Some(CI_SEED) } else { arguments.seed };
    let seed = seed.unwrap_or_else(|| fastrand::u32(..));
    let mut tests = find_tests(seed)?;
    check_lists(&tests)?;
    tests.retain(|test| arguments.selects(test));
    for filter in &arguments.filters {
        let is_used = tests.iter().any(|test| test.name.contains(filter));
        ensure!(is_used, "no selected test has {filter} in its name");
    }
    ensure!(!tests.is_empty(), "no test is selected");
    if tests.iter().any(|test| test.kind == TestKind::Long) {
        modules::set_up_compiler()?;
    }
    println!("{} tests, with the seed {seed}", tests.len());

    let mut random = fastrand::Rng::with_seed(seed.into());
    let mut repeat_until = None;
    if arguments.all || arguments.ci || arguments.tools {
        // Start the longest tests first.
        tests.sort_by_key(|test| lists::position(lists::LONGEST, &test.name).unwrap_or(usize::MAX));
        // Tests that run alone go last. Such a test waits until all running tests have ended, and no other test starts
        // meanwhile. The sort is stable, so it keeps the order above.
        tests.sort_by_key(|test| is_listed(lists::ALONE, &test.name));
    } else {
        random.shuffle(&mut tests);
        repeat_until = Some(Instant::now() + Duration::from_secs(60 * arguments.minutes));
    }
    let waiting = tests.into();
    let queue = TestQueue { waiting, busy_groups: BTreeSet::new(), repeat_until, random };
    let summary = run_tests(queue, arguments);
    summary.print();
    Ok(if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn is_listed(list: &[&str], test: &str) -> bool {
    lists::position(list, test).is_some()
}

/// Builds all tests, and lists the ignored ones.
fn find_tests(seed: u32) -> Result<Vec<SoakTest>> {
    let mut tests = Vec::new();
    for executable in executables::build(&TARGETS)? {
        let listed = process::read(executable.command().args(["--list", "--ignored"]))?;
        let names: Vec<_> = listed.lines().filter_map(|line| line.strip_suffix(": test")).collect();
        if names.is_empty() {
            continue;
        }
        // The list lacks the reasons. A run of exactly these tests prints them, and starts no test.
        let report = process::read(executable.command().arg("--exact").args(&names))?;
        for name in names {
            let kind = kind_in(&report, name)?;
            let executable = executable.clone();
            tests.push(SoakTest { executable, name: name.to_owned(), kind, seed });
        }
    }
    Ok(tests)
}

/// Fails for an unknown reason, because nothing would run such a test.
fn kind_in(report: &str, name: &str) -> Result<TestKind> {
    let start = format!("test {name} ... ignored, ");
    match report.lines().find_map(|line| line.strip_prefix(&start)) {
        Some("tools") => Ok(TestKind::NeedsTools),
        Some("soak") => Ok(TestKind::Long),
        _ => bail!(r#"the test {name} must have #[ignore = "tools"] or #[ignore = "soak"]"#),
    }
}

/// Fails if an entry of a list matches no test. Otherwise a renamed test would silently drop out of CI.
fn check_lists(tests: &[SoakTest]) -> Result<()> {
    let all_lists = [lists::CI, lists::LONGEST, lists::ALONE];
    let all_lists = all_lists.into_iter().chain(lists::GROUPS.iter().copied());
    for entry in all_lists.flatten() {
        ensure!(
            tests.iter().any(|test| test.name.starts_with(entry)),
            "no long test begins with {entry}: correct tools/xtask/src/soak/lists.rs"
        );
    }
    Ok(())
}

/// Runs the tests on several threads, until the queue has none left for them.
fn run_tests(queue: TestQueue, arguments: &SoakArgs) -> SoakSummary {
    // Two tests for each core, because most tests spend their time waiting for nodes.
    let default_jobs = 2 * available_parallelism().map_or(1, usize::from);
    let queue = Mutex::new(queue);
    let summary = Mutex::new(SoakSummary::default());
    // A test that must run alone takes the write lock, and all others take a read lock.
    let machine = RwLock::new(());
    let run_and_record = |test: &SoakTest| {
        let began = Instant::now();
        let outcome = test.run(arguments);
        summary.lock().expect("no thread panics").add(&test.name, outcome, began.elapsed());
    };
    let work = || {
        let mut next = queue.lock().expect("no thread panics").take_next();
        while let Some(test) = next {
            if is_listed(lists::ALONE, &test.name) {
                let _alone = machine.write().expect("no thread panics");
                run_and_record(&test);
            } else {
                let _shared = machine.read().expect("no thread panics");
                run_and_record(&test);
            }
            let mut queue = queue.lock().expect("no thread panics");
            queue.free_group_of(&test);
            next = queue.take_next();
        }
    };
    thread::scope(|scope| {
        for _ in 0..arguments.jobs.map_or(default_jobs, usize::from) {
            scope.spawn(work);
        }
    });
    summary.into_inner().expect("no thread panics")
}

impl TestQueue {
    /// Lets the next test of the same group start.
    fn free_group_of(&mut self, ended: &SoakTest) {
        if let Some(group) = lists::group(&ended.name) {
            self.busy_groups.remove(&group);
        }
    }

    /// Takes the first waiting test whose group is free. While tests repeat, it also queues that test again.
    ///
    /// Returns `None` if the time is up or no test can start, and the calling thread then ends. Tests of busy groups
    /// are not lost by that: the threads that run these groups take them later.
    fn take_next(&mut self) -> Option<SoakTest> {
        if self.repeat_until.is_some_and(|end| Instant::now() >= end) {
            return None;
        }
        let can_start = |test: &SoakTest| {
            lists::group(&test.name).is_none_or(|group| !self.busy_groups.contains(&group))
        };
        let position = self.waiting.iter().position(can_start)?;
        let test = self.waiting.remove(position)?;
        if let Some(group) = lists::group(&test.name) {
            self.busy_groups.insert(group);
        }
        if self.repeat_until.is_some() {
            self.waiting.push_back(SoakTest { seed: self.random.u32(..), ..test.clone() });
        }
        Some(test)
    }
}

impl SoakTest {
    /// Runs the test in its own process. A test says that it was skipped with a line `SKIPPED: reason`.
    fn run(&self, arguments: &SoakArgs) -> TestOutcome {
        let mut command = if self.name.starts_with(lists::SIMULATION) {
            self.executable.command_with_nice(SIMULATION_NICENESS)
        } else {
            self.executable.command()
        };
        command.args(["--ignored", "--show-output", "--exact", &self.name]);
        command.env("QUORATE_SEED", self.seed.to_string());
        if self.kind == TestKind::Long && !arguments.ci {
            command.env("QUORATE_MAY_SKIP", "1");
        } else {
            command.env_remove("QUORATE_MAY_SKIP");
        }
        if arguments.ci {
            // Fix the amount of work, whatever the caller's environment says. `QUORATE_SEEDS` is the number of runs of
            // the simulation. Without `QUORATE_CASES`, other random tests run their default number of cases.
            command.env("QUORATE_SEEDS", CI_SIMULATIONS.to_string()).env_remove("QUORATE_CASES");
        }
        let output = match command.output() {
            Ok(output) => output,
            Err(error) => return TestOutcome::Failed(format!("run {command:?}: {error}")),
        };
        let stdout = String::from_utf8_lossy(&output.stdout);
        let stderr = String::from_utf8_lossy(&output.stderr);
        if !output.status.success() {
            return TestOutcome::Failed(format!("{stdout}{stderr}to repeat it: {command:?}"));
        }
        match stdout.lines().find_map(|line| line.strip_prefix("SKIPPED: ")) {
            Some(reason) => TestOutcome::Skipped(reason.to_owned()),
            None => TestOutcome::Passed,
        }
    }
}

impl SoakSummary {
    /// Prints and counts the outcome of a test.
    fn add(&mut self, name: &str, outcome: TestOutcome, duration: Duration) {
        let seconds = duration.as_secs();
        match outcome {
            TestOutcome::Passed => {
                println!("{seconds:>5} s  ok      {name}");
                self.passed += 1;
            }
            TestOutcome::Skipped(reason) => {
                println!("{seconds:>5} s  SKIPPED {name}: {reason}");
                self.skipped.push(format!("{name}: {reason}"));
            }
            TestOutcome::Failed(output) => {
                println!("{seconds:>5} s  FAILED  {name}\n{output}");
                self.failed.push(name.to_owned());
            }
        }
    }

    fn print(&self) {
        for (title, tests) in [("skipped", &self.skipped), ("failed", &self.failed)] {
            if !tests.is_empty() {
                println!("{title}:\n  {}", tests.join("\n  "));
            }
        }
        print!("{} passed, {} failed", self.passed, self.failed.len());
        if !self.skipped.is_empty() {
            print!(", {} skipped", self.skipped.len());
        }
        println!();
    }
}
