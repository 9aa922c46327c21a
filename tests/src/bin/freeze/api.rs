//! Generates the `api.rs` of a frozen release: a program that uses each public item of the public crates. The input is
//! rustdoc's JSON output.
//!
//! The program calls each function with its declared types and bounds, matches each enum, and both
//! uses and implements each trait. So it stops compiling if a later release breaks any program that
//! does one of these.
//!
//! [`crates`] finds the public items, [`items`] generates the code for each one, and [`syntax`] prints types as Rust.

mod crates;
mod items;
mod syntax;

use anyhow::Result;

use self::crates::Crates;
use crate::{Release, output};

/// The crates whose API must stay compatible.
const PUBLIC: [&str; 5] =
    ["quorate-protocol", "quorate-client", "quorate-guest", "quorate-sim", "quorate-cluster"];
/// The public crates re-export items of these crates.
const INTERNAL: [&str; 3] = ["quorate-core", "quorate-engine", "quorate-zmtp"];

/// Runs rustdoc on the sources of the release, and returns the source of the program.
pub(crate) fn program(release: &Release, version: &str) -> Result<String> {
    let mut cargo = release.cargo("doc");
    cargo.args(["--no-deps", "--lib", "--all-features"]);
    cargo.args(PUBLIC.iter().chain(&INTERNAL).map(|name| format!("--package={name}")));
    output(cargo.env("RUSTDOCFLAGS", "-Zunstable-options --output-format=json"))?;

    let crates = Crates::read(&release.sources.join("target/doc"), &PUBLIC, &INTERNAL)?;
    let mut lines = vec![format!(
        "//! Uses each public item of release {version}. It only has to compile.\n\n\
         #![allow(warnings, clippy::all, reason = \"generated, and never run\")]\n"
    )];
    for name in &crates.names {
        lines.push(format!("use {name} as _;"));
    }
    for (path, item) in crates.exported() {
        for code in items::uses(&crates, path, item) {
            // An anonymous constant gives each piece its own scope, so all pieces can use the same names.
            lines.push(format!("const _: () = {{ {code} }};"));
        }
    }
    Ok(lines.join("\n") + "\n")
}
