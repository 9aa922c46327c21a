//! `quorate module check`: checks modules as a node does, without a cluster.

use std::path::Path;

use quorate_core::module::Manifest;
use serde::Serialize;

use crate::args::GlobalArgs;
use crate::args::module::ModuleCheckArgs;
use crate::error::CliError;
use crate::module_file::admission::{AdmittedModule, admit, read_module};
use crate::terminal::output::{Exit, print_result};

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct AdmittedOutput<'a> {
    path: String,
    name: &'a str,
    version: &'a str,
    bytes: usize,
    sha256: String,
    state_version: u32,
    migrates_from: &'a [u32],
    migrates_down_to: &'a [u32],
    codec: &'a str,
    init_fuel: u64,
    init_keys: usize,
}

pub(crate) fn run(args: &ModuleCheckArgs, options: &GlobalArgs) -> Result<Exit, Box<CliError>> {
    let mut errors: Option<Box<CliError>> = None;
    for file in &args.files {
        match read_module(file).and_then(|code| admit(file, &code)) {
            Ok(module) => {
                print_module(file, &module, options)?;
            }
            Err(error) => {
                errors = Some(match errors {
                    Some(first) => first.and(*error),
                    None => error,
                });
            }
        }
    }
    errors.map_or(Ok(Exit::OK), Err)
}

pub(super) fn print_module(
    file: &Path,
    module: &AdmittedModule,
    options: &GlobalArgs,
) -> Result<Exit, Box<CliError>> {
    let Manifest { name, version, state_version, migrates_from, migrates_down_to, codec, .. } =
        &module.manifest;
    let output = AdmittedOutput {
        path: file.display().to_string(),
        name,
        version,
        bytes: module.bytes,
        sha256: module.hash.to_string(),
        state_version: *state_version,
        migrates_from,
        migrates_down_to,
        codec,
        init_fuel: module.init_fuel,
        init_keys: module.init_keys,
    };
    print_result(&output, AdmittedOutput::text, options)
}

impl AdmittedOutput<'_> {
    fn text(&self) -> String {
        let Self { path, name, version, bytes, sha256, state_version, .. } = self;
        let Self { init_fuel, init_keys, .. } = self;
        format!(
            "{path}: admitted\n  \
             module         {name} {version}\n  \
             size           {bytes} bytes\n  \
             sha256         {sha256}\n  \
             state version  {state_version}\n  \
             init           {init_fuel} fuel, {init_keys} keys written"
        )
    }
}
