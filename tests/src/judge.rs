//! Has a history judged by Porcupine, a checker of linearizability from outside this project.
//!
//! The checker is the program in `tools/judge/`, which the first call builds. So only ignored tests may use it.

#[path = "../../tools/judge/src/history.rs"]
mod history;

use std::collections::BTreeMap;
use std::io::Seek as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::LazyLock;
use std::time::Duration;
use std::{env, io};

use anyhow::{Result, ensure};
use quorate_toolchain::process;

pub use history::{Call, Effect, Verdict};

/// Time for the search in one object. It is enough at the lowest priority on a busy machine.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(600);

static PROGRAM: LazyLock<PathBuf> = LazyLock::new(|| build().expect("cargo builds tools/judge"));

fn build() -> Result<PathBuf> {
    let workspace = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let target =
        env::var_os("CARGO_TARGET_DIR").map_or_else(|| workspace.join("target"), Into::into);
    let target = target.join("judge");
    let mut cargo = Command::new(env::var_os("CARGO").unwrap_or_else(|| "cargo".into()));
    cargo.current_dir(workspace.join("tools/judge"));
    process::run(cargo.args(["build", "--quiet", "--locked", "--target-dir"]).arg(&target))?;
    Ok(target.join("debug/quorate-judge"))
}

/// Returns the verdict on each object of `history`. The search in one object ends after `time_max`.
fn verdicts(history: &[Call], time_max: Duration) -> Result<BTreeMap<String, Verdict>> {
    let mut input = tempfile::tempfile()?;
    serde_json::to_writer(io::BufWriter::new(&input), history)?;
    input.rewind()?;
    let seconds = time_max.as_secs_f64().to_string();
    let output = Command::new(&*PROGRAM).arg(seconds).stdin(input).output()?;
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Ok(serde_json::from_slice(&output.stdout)?)
}

/// Passes only a history that has calls, and in which each object is shown to be linearizable.
///
/// # Errors
/// Names the other objects, with their verdicts.
pub fn check(history: &[Call]) -> Result<()> {
    check_within(history, SEARCH_TIME_MAX)
}

/// Like [`check`], with a different time limit.
///
/// # Errors
/// See [`check`].
pub fn check_within(history: &[Call], time_max: Duration) -> Result<()> {
    ensure!(!history.is_empty(), "the history is empty");
    let mut verdicts = verdicts(history, time_max)?;
    verdicts.retain(|_, verdict| *verdict != Verdict::Linearizable);
    ensure!(verdicts.is_empty(), "Porcupine does not pass the history: {verdicts:?}");
    Ok(())
}
