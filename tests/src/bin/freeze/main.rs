//! `cargo xtask freeze VERSION COMMIT`: records what a release writes and offers, in `tests/releases/VERSION/`.
//!
//! Compatibility tests compare each later build with these frozen files (docs/internals/releasing.md).
//! Everything comes from the sources of the commit, and from the `quorate` that is built from them. The
//! programs and steps that they run are in `tests/freeze/`.

mod api;
mod command_line;
mod libraries;
mod recordings;

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context as _, Result, bail, ensure};
use quorate_tests::till::till;
use quorate_tests::{QUICK_BUILD, release, released_binary, released_sources};
use tempfile::TempDir;

/// The release that is being frozen.
struct Release {
    /// A directory with the files of the released commit.
    sources: PathBuf,
    /// The `quorate` that was built from these sources.
    binary: PathBuf,
    /// The directory that gets the frozen files.
    frozen: PathBuf,
    /// The directory that collects the modules and their scripts, until they are packed into one frozen archive.
    modules: TempDir,
}

impl Release {
    fn quorate(&self, arguments: &[&str]) -> Command {
        let mut command = Command::new(&self.binary);
        command.args(arguments);
        command
    }

    /// Returns a cargo command in the sources.
    ///
    /// A stable rustdoc writes JSON only with `RUSTC_BOOTSTRAP`. All commands get this variable, because one
    /// without it would compile all dependencies again.
    fn cargo(&self, verb: &str) -> Command {
        let mut cargo = Command::new("cargo");
        cargo.args([verb, "--locked", "--target-dir=target"]);
        cargo.env("RUSTC_BOOTSTRAP", "1").envs(QUICK_BUILD).current_dir(&self.sources);
        cargo
    }

    /// Writes a frozen file.
    fn write(&self, file: &str, content: impl AsRef<[u8]>) -> Result<()> {
        eprintln!("writing {file}");
        fs::write(self.frozen.join(file), content).with_context(|| format!("write {file}"))
    }

    /// Adds a module or its script to those that will be packed.
    fn write_module(&self, file: &str, content: impl AsRef<[u8]>) -> Result<()> {
        fs::write(self.modules.path().join(file), content).with_context(|| format!("write {file}"))
    }

    /// Packs files of a directory into a frozen archive, without this machine's user names and timestamps.
    fn pack(&self, archive: &str, directory: &Path, files: &[&str]) -> Result<()> {
        eprintln!("writing {archive}");
        let mut tar = Command::new("tar");
        tar.args(["--sort=name", "--owner=0", "--group=0", "--numeric-owner", "--mtime=@0"]);
        // A node creates these again: its reserve of disk space, and its compiled modules.
        tar.args(["--exclude=reserve", "--exclude=code", "--sparse", "-cJf"]);
        tar.arg(self.frozen.join(archive)).args(files).current_dir(directory);
        output(&mut tar).map(drop)
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [version, commit] = &arguments[..] else { bail!("usage: freeze VERSION COMMIT") };
    let numbers: Vec<_> = version.split('.').map(str::parse::<u32>).collect();
    ensure!(matches!(numbers[..], [Ok(_), Ok(_), Ok(_)]), "{version} is not a version like 0.1.3");
    let is_hash = commit.len() >= 7 && commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    ensure!(is_hash, "name the commit by its hash, not as {commit}");
    let destination = release::directory(version);
    ensure!(!destination.exists(), "{} exists, and must never change", destination.display());

    let unknown = || format!("the history lacks the commit {commit}");
    let sources = released_sources(commit)?.with_context(unknown)?;
    let binary = released_binary(commit)?.with_context(unknown)?;
    // Write into a temporary directory, so that the tests see the release only when it is complete.
    let unfinished = tempfile::tempdir_in(binary.with_file_name(""))?;
    let frozen = unfinished.path().to_owned();
    let release = Release { sources, binary, frozen, modules: tempfile::tempdir()? };

    release.write("commit", format!("{commit}\n"))?;
    release.write("default.toml", output(&mut release.quorate(&["config", "default"]))?)?;
    release.write("metrics.txt", metrics(&release)?)?;
    command_line::freeze(&release)?;
    freeze_modules(&release)?;
    libraries::freeze_modules(&release)?;
    release.pack(release::MODULES, release.modules.path(), &["."])?;
    recordings::freeze(&release).await?;
    release.write("api.rs", api::program(&release, version)?)?;
    libraries::freeze_rust(&release)?;
    libraries::freeze_typescript(&release)?;

    let previous = release::last();
    copy_directory(&release.frozen, &destination)?;
    register_programs(&previous, version)?;
    eprintln!("froze {version} in {}", destination.display());
    Ok(())
}

/// Adds the release to `tests/releases/programs.rs`, so that the tests compile its frozen Rust programs.
/// Its `api.rs` replaces that of the `previous` release.
fn register_programs(previous: &str, version: &str) -> Result<()> {
    let programs = release::directory("programs.rs");
    let line = format!("release!(v{}, \"{version}\");\n", version.replace('.', "_"));
    let text = fs::read_to_string(&programs)?;
    let mut text = text.replace(&format!("{previous}/api.rs"), &format!("{version}/api.rs"));
    if !text.contains(&line) {
        text += &line;
    }
    fs::write(programs, text)?;
    Ok(())
}

/// Returns a path in `tests/freeze/`.
fn input(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("freeze").join(path)
}

/// Runs a program, and returns its standard output.
fn output(command: &mut Command) -> Result<String> {
    let output = command.stderr(Stdio::inherit()).output();
    let output = output.with_context(|| format!("run {command:?}"))?;
    let text = String::from_utf8(output.stdout)?;
    ensure!(output.status.success(), "{command:?} has failed ({}):\n{text}", output.status);
    Ok(text)
}

fn copy_directory(from: &Path, to: &Path) -> Result<()> {
    output(Command::new("cp").arg("-R").arg(from.join(".")).arg(to)).map(drop)
}

/// Returns a line for each metric of a node, with its type and labels.
///
/// A running node shows some metrics only after a rare event. So they are read from the table in the manual,
/// which a test compares with the code.
fn metrics(release: &Release) -> Result<String> {
    let mut lines = String::new();
    for row in fs::read_to_string(release.sources.join("docs/reference/metrics.md"))?.lines() {
        // A row of the table begins with `| names | type | labels |`. Skip all other lines.
        let cells: Vec<_> = row.split('|').map(str::trim).collect();
        let ["", names, kind @ ("counter" | "gauge" | "histogram" | "info"), labels, ..] =
            cells[..]
        else {
            continue;
        };
        for name in names.split(", ").map(|name| name.trim_matches('`')) {
            // Record the name of the metric family, which lacks the suffix of its samples.
            let suffix = if kind == "info" { "_info" } else { "_total" };
            let name = name.strip_suffix(suffix).unwrap_or(name);
            // The backup process is not a node. `recordings.rs` records its metrics.
            if !name.starts_with("quorate_backup_") {
                lines += format!("{name} {kind} {}", labels.replace(',', "")).trim_end();
                lines += "\n";
            }
        }
    }
    ensure!(!lines.is_empty(), "the manual has no table of metrics");
    Ok(lines)
}

/// Copies the prebuilt modules with the scripts that describe their behaviour, and the test module till.
fn freeze_modules(release: &Release) -> Result<()> {
    let read = |path: String| fs::read(release.sources.join("modules").join(path));
    for name in ["counter", "counter-c", "kv", "probe", "work-queue"] {
        release.write_module(&format!("{name}.wasm"), read(format!("prebuilt/{name}.wasm"))?)?;
        // The counter in C has no script of its own.
        if name != "counter-c" {
            let script = format!("{name}/behaviour.jsonl");
            // The module probe is not in `built-in/`, and in older commits no module is.
            let script = read(format!("built-in/{script}")).or_else(|_| read(script))?;
            release.write_module(&format!("{name}.jsonl"), script)?;
        }
    }
    let for_users = true;
    release.write_module("till.wasm", till(for_users))
}
