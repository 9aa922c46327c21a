//! Copies the frozen Rust programs without the rules that the tests of 0.2.0 state, as its upgrade guide asks. The frozen
//! files never change, so `releases/programs.rs` compiles these copies.

use std::path::{Path, PathBuf};
use std::{env, fs, io};

/// `api.rs` uses one item in each line.
const WITHDRAWN: [&str; 3] = ["quorate_sim::Step", "quorate_sim::Call ", "quorate_sim::Call)"];
/// Each of these statements in `stored.rs` ends with [`STATEMENT_END`].
const RULES: [&str; 2] = ["    sim.rule(", "    sim.model("];
const STATEMENT_END: &str = "    });";

fn main() -> io::Result<()> {
    let copies = PathBuf::from(env::var_os("OUT_DIR").expect("cargo sets OUT_DIR"));
    println!("cargo::rerun-if-changed=releases");
    for release in fs::read_dir("releases")? {
        let release = release?;
        if release.file_type()?.is_dir() {
            copy_programs(&release.path(), &copies.join(release.file_name()))?;
        }
    }
    Ok(())
}

fn copy_programs(release: &Path, copies: &Path) -> io::Result<()> {
    fs::create_dir_all(copies)?;
    for file in fs::read_dir(release)? {
        let file = file?;
        if file.path().extension().is_some_and(|extension| extension == "rs") {
            let source = fs::read_to_string(file.path())?;
            fs::write(copies.join(file.file_name()), without_rules(&source))?;
        }
    }
    Ok(())
}

fn without_rules(source: &str) -> String {
    let mut kept = String::new();
    let mut is_in_rule = false;
    for line in source.lines() {
        is_in_rule |= RULES.iter().any(|start| line.starts_with(start));
        // `include!` allows no inner attributes.
        let is_inner = line.starts_with("//!") || line.starts_with("#![");
        if !is_in_rule && !is_inner && !WITHDRAWN.iter().any(|name| line.contains(name)) {
            kept += line;
        }
        kept.push('\n');
        is_in_rule &= line != STATEMENT_END;
    }
    kept
}
