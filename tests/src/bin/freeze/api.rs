//! Writes a program that uses each public item of the public crates, from the JSON of rustdoc.
//!
//! The program calls each function with its declared types and bounds, matches each enum, and both
//! uses and implements each trait. So it stops compiling if a later release breaks any program that
//! does one of these.

mod crates;
mod items;
mod syntax;

use anyhow::Result;

use self::crates::Crates;
use crate::{Release, output};

const PUBLIC: [&str; 4] = ["quorate-protocol", "quorate-client", "quorate-guest", "quorate-sim"];
/// The public crates export items of these.
const INTERNAL: [&str; 3] = ["quorate-core", "quorate-engine", "quorate-zmtp"];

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
    lines.extend(crates.names.iter().map(|name| format!("use {name} as _;")));
    let uses = crates.exported().flat_map(|(path, item)| items::uses(&crates, path, item));
    lines.extend(uses.map(|code| format!("const _: () = {{ {code} }};")));
    Ok(lines.join("\n") + "\n")
}
