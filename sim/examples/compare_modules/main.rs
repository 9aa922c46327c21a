//! Compares two builds of a module, by running a test script (docs/reference/scripts.md) with both.
//!
//! `cargo xtask modules --check` runs this for each module that ships. Imports, exports, limits and
//! manifest must be equal. For each call, the outcome, writes, effects (such as timers) and JSON payloads must be
//! equal too. Fuel, the count of executed instructions, may differ, because it depends on the compiler.

mod shape;

use std::fs;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use quorate_sim::{Sim, script};
use shape::Shape;

fn main() -> Result<()> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [script, old, new] = arguments.as_slice() else {
        bail!("usage: compare_modules SCRIPT OLD.wasm NEW.wasm");
    };
    let read = |path: &str| fs::read(path).with_context(|| format!("read {path}"));
    let old_code = read(old)?;
    let new_code = read(new)?;
    // A shape has the imports, exports, limits and manifest of a module.
    let old_shape = Shape::read(&old_code)?;
    let new_shape = Shape::read(&new_code)?;
    if old_shape != new_shape {
        bail!("the modules differ\n {old}\n{old_shape}\n {new}\n{new_shape}");
    }
    let text = fs::read_to_string(script).with_context(|| format!("read {script}"))?;
    let directory = Path::new(script).parent().unwrap_or_else(|| Path::new("."));
    // The simulator runs each operation twice, and compares the runs. `beside` gives the second run the new build.
    let mut machine = Sim::builder().beside(new_code).code(&old_code)?.into_machine();
    let report = script::run(&mut machine, &text, directory, &mut |_| ())
        .with_context(|| format!("{old} and {new} behave differently"))?;
    println!("equal in {} calls", report.calls);
    Ok(())
}
