//! Builds the versions of the modules in `tasks/`.
//!
//! Each language has one source, in which comments mark the lines that belong to a *feature*. A version and the shape
//! of the table select the features.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::Result;

use super::{Shape, Task, selected};
use crate::clients::{self, Language};
use crate::compare::{Arguments, SystemName, systems_in_order};
use crate::module_project::ModuleProject;
use crate::name;

pub(super) const MODULE_NAME: &str = "customers";
const TYPESCRIPT: &str = include_str!("../../../tasks/module.ts");
const RUST: &str = include_str!("../../../tasks/module.rs");
/// Directory of the built modules.
const TARGET: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tasks/target");

#[derive(Debug, Clone, Copy)]
pub(super) enum Version {
    First,
    /// A query has a changed line.
    Changed,
    /// A row upgrade turns euros into cents.
    Cents,
    /// An index by name is filled in the background.
    Staged,
    /// Queries read the index by name.
    ByName,
    /// An index by cents is added without staging.
    ByCents,
}

impl Version {
    /// Returns the versions that a task deploys, in their order.
    pub(super) fn deployed_by(task: Task) -> &'static [Self] {
        match task {
            Task::Deploy => &[Self::Changed],
            Task::Upgrade => &[Self::Cents],
            Task::IndexStaged => &[Self::Staged, Self::ByName],
            Task::Index => &[Self::ByCents],
            _ => &[],
        }
    }

    pub(super) fn file(self, system: SystemName) -> PathBuf {
        Path::new(TARGET).join(format!("{}-{self:?}.wasm", name(system)))
    }

    fn features(self) -> &'static [&'static str] {
        match self {
            Self::First => &[],
            Self::Changed => &["changed"],
            Self::Cents => &["changed", "cents"],
            Self::Staged => &["changed", "cents", "staged"],
            Self::ByName => &["changed", "cents", "by-name"],
            Self::ByCents => &["changed", "cents", "by-name", "by-cents"],
        }
    }

    /// Returns this version of `source`. The name of the shape is a feature too.
    fn source(self, source: &str, shape: Shape) -> String {
        let has = |feature: &str| self.features().contains(&feature) || feature == name(shape);
        let lines = source.lines().filter_map(|line| {
            let added = line.trim_start().strip_prefix("//+").and_then(|rest| rest.split_once(' '));
            match (added, line.rsplit_once(" //-")) {
                (Some((feature, code)), _) if has(feature) => Some(code),
                (_, Some((_, feature))) if has(feature) => None,
                _ => Some(line),
            }
        });
        lines.collect::<Vec<_>>().join("\n")
    }
}

/// Builds the versions that the requested systems and tasks need, and installs the clients.
pub(crate) fn build_modules(quorate: &Path, arguments: &Arguments) -> Result<()> {
    fs::create_dir_all(TARGET)?;
    for system in systems_in_order(arguments) {
        let builder = system.builder(quorate, arguments);
        let (project, source) = match system {
            SystemName::Quorate | SystemName::Baseline => {
                (ModuleProject::rust(builder, MODULE_NAME)?, RUST)
            }
            SystemName::TypeScript | SystemName::BaselineTypeScript => {
                (ModuleProject::typescript(builder, MODULE_NAME)?, TYPESCRIPT)
            }
            _ => continue,
        };
        let deployed = selected(arguments).into_iter().flat_map(Version::deployed_by);
        for version in [&Version::First].into_iter().chain(deployed) {
            project.build(&version.source(source, arguments.shape), &version.file(system))?;
        }
    }
    clients::install(Language::TypeScript)?;
    clients::install(Language::Python)
}
