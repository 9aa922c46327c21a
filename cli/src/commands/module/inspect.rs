//! `quorate module inspect`: shows the manifest, memory, exports and imports of a module. This also
//! works for a module that a node would reject.
//!
//! The *manifest* is JSON inside the module, with its name, its version and the versions of its data.

use std::fmt::Write as _;
use std::path::PathBuf;

use clap::Args;
use quorate_core::module::{Manifest, ModuleLimits, ModuleRejection};
use quorate_core::stored_modules::hash_of;
use quorate_engine::{Config, Engine, ModuleItem};
use quorate_operator::escape::one_line;
use serde::Serialize;
use serde_json::value::RawValue;

use crate::error::{CliError, Result};
use crate::library::quickjs_version;
use crate::module_file::admission::rejected;
use crate::module_file::read_module;
use crate::options::GlobalArgs;
use crate::terminal::output::print_result;

pub(crate) const HELP: &str = "\
Examples:
  quorate module inspect target/mine.wasm
  quorate module inspect target/mine.wasm -o json";

#[derive(Debug, Args)]
pub(crate) struct ModuleInspectArgs {
    /// Compiled module
    #[arg(value_name = "FILE")]
    file: PathBuf,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "kebab-case")]
struct InspectionOutput {
    path: String,
    bytes: usize,
    sha256: String,
    /// Null if a node would admit the module.
    rejected: Option<RejectionOutput>,
    functions: usize,
    memory_bytes: u64,
    memory_bytes_max: Option<u64>,
    stack_bytes: Option<u32>,
    /// The size of all data segments.
    data_bytes: u64,
    exports: Vec<ItemOutput>,
    imports: Vec<ItemOutput>,
    /// The manifest exactly as the module has it. Null if it is missing, or is not JSON.
    manifest: Option<Box<RawValue>>,
}

#[derive(Debug, Serialize)]
struct RejectionOutput {
    rule: &'static str,
    reason: String,
}

/// An export or import.
#[derive(Debug, Serialize)]
struct ItemOutput {
    name: String,
    #[serde(rename = "type")]
    ty: String,
}

pub(crate) fn run(args: &ModuleInspectArgs, options: &GlobalArgs) -> Result {
    let path = args.file.display().to_string();
    let code = read_module(&args.file)?;
    let inspection = quorate_engine::inspect(&code)
        .map_err(|why| rejected(why.code, format!("{path}: {}", why.detail)))?;
    let engine = Engine::new(Config::default())
        .map_err(|fault| CliError::host(format!("cannot check the module: {fault}")))?;
    let (manifest, rejection) = match engine.check(&code, &ModuleLimits::default()) {
        Ok(manifest) => (Some(manifest), None),
        Err(ModuleRejection { code: rule, detail: reason }) => {
            (None, Some(RejectionOutput { rule, reason }))
        }
    };
    let items = |items: Vec<ModuleItem>| {
        items.into_iter().map(|ModuleItem { name, ty }| ItemOutput { name, ty }).collect()
    };
    let output = InspectionOutput {
        path,
        bytes: code.len(),
        sha256: hash_of(&code).to_string(),
        rejected: rejection,
        functions: inspection.functions,
        memory_bytes: inspection.memory_bytes,
        memory_bytes_max: inspection.memory_bytes_max,
        stack_bytes: inspection.shadow_stack_bytes,
        data_bytes: inspection.data_bytes,
        exports: items(inspection.exports),
        imports: items(inspection.imports),
        manifest: inspection.manifest.and_then(|json| serde_json::from_slice(&json).ok()),
    };
    print_result(&output, |output| output.text(manifest.as_ref(), quickjs_version(&code)), options)
}

impl InspectionOutput {
    /// `manifest` is `None` for a rejected module. `quickjs` is the version of the interpreter in a TypeScript module.
    fn text(&self, manifest: Option<&Manifest>, quickjs: Option<String>) -> String {
        let mut text = format!("{}\n", self.path);
        let mut line = |label: &str, value: String| {
            // Writing to a string cannot fail.
            let _ = writeln!(text, "  {label:<17}{value}");
        };
        line("size", format!("{} bytes", self.bytes));
        line("sha256", self.sha256.clone());
        line(
            "verdict",
            match &self.rejected {
                None => "admitted".to_owned(),
                Some(RejectionOutput { rule, reason }) => format!("rejected: {reason} ({rule})"),
            },
        );
        if let Some(manifest) = manifest {
            line("name", manifest.name.clone());
            line("version", manifest.version.clone());
            line("state version", manifest.state_version.to_string());
            line("migrates from", format_versions(&manifest.migrates_from));
            line("migrates down to", format_versions(&manifest.migrates_down_to));
            line("codec", manifest.codec.clone());
        }
        if let Some(version) = quickjs {
            line("javascript", format!("QuickJS-ng {}", one_line(&version)));
        }
        let max = match self.memory_bytes_max {
            Some(bytes) => format!("at most {bytes}"),
            None => "no maximum".to_owned(),
        };
        line("memory", format!("{} bytes, {max}", self.memory_bytes));
        let stack = self.stack_bytes.map(|bytes| format!("{bytes} bytes"));
        line("stack", stack.unwrap_or_else(|| "unknown".to_owned()));
        line("data", format!("{} bytes", self.data_bytes));
        line("functions", self.functions.to_string());
        for (label, items) in [("export", &self.exports), ("import", &self.imports)] {
            for ItemOutput { name, ty } in items {
                line(label, format!("{name} {ty}"));
            }
        }
        text
    }
}

fn format_versions(versions: &[u32]) -> String {
    if versions.is_empty() {
        return "none".to_owned();
    }
    versions.iter().map(u32::to_string).collect::<Vec<_>>().join(", ")
}
