//! The part of `build.rs` that passes the git commit and the version of rustc to the binary, as environment variables.

use std::env;
use std::path::Path;
use std::process::Command;

/// Sets `QUORATE_COMMIT` and `QUORATE_RUSTC`. A build without git can set `QUORATE_COMMIT` in its environment.
///
/// Only a release build asks git. Otherwise each commit would compile and link the CLI again.
pub(crate) fn export(root: &Path) {
    // Without a `.git` of its own, git would report the commit of a repository that contains these sources.
    let asks_git =
        root.join(".git").exists() && env::var("PROFILE").is_ok_and(|profile| profile == "release");
    // Returns `None` if git is not asked, or fails.
    let git = |arguments: &[&str]| {
        asks_git.then(|| output(Command::new("git").arg("-C").arg(root).args(arguments)))?
    };
    println!("cargo::rerun-if-env-changed=QUORATE_COMMIT");
    // The reflog of HEAD grows with each commit and checkout, so cargo then runs this script again.
    let log = git(&["rev-parse", "--git-path", "logs/HEAD"]).map(|path| root.join(path));
    if let Some(log) = log.filter(|log| log.exists()) {
        println!("cargo::rerun-if-changed={}", log.display());
    }
    let commit =
        env::var("QUORATE_COMMIT").ok().or_else(|| git(&["rev-parse", "--short=7", "HEAD"]));
    let rustc = env::var_os("RUSTC").and_then(|rustc| output(Command::new(rustc).arg("--version")));
    // The version is the second word, as in `rustc 1.95.0 (...)`.
    let rustc = rustc.as_deref().and_then(|text| text.split(' ').nth(1));
    println!("cargo::rustc-env=QUORATE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
    println!("cargo::rustc-env=QUORATE_RUSTC={}", rustc.unwrap_or("unknown"));
}

/// Returns the trimmed standard output, or `None` if the command fails.
fn output(command: &mut Command) -> Option<String> {
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
