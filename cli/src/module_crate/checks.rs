//! Turns on overflow checks and debug assertions for the release build of a module.
//!
//! A module's tests run with both, and cargo leaves both out of a release. The deployed module would then silently
//! wrap an integer where its tests panic. A project that sets these options itself keeps its own choice.

use std::fs;
use std::path::Path;

use cargo_metadata::Metadata;

/// Keeps `debug_assert!`, but not the checks of preconditions in `std`. Those would be compiled into all generic code.
const ONLY_OWN_ASSERTIONS: [&str; 3] =
    ["-Cdebug-assertions=off", "--cfg=debug_assertions", "-Aexplicit_builtin_cfgs_in_flags"];

/// The arguments that turn on the checks which the profile `release` of a workspace lacks.
#[derive(Debug, Default)]
pub(super) struct CheckArguments {
    pub(super) of_cargo: Vec<&'static str>,
    /// For the module's own crate.
    pub(super) of_rustc: Vec<&'static str>,
}

impl CheckArguments {
    /// Blocks.
    pub(super) fn missing_in(metadata: &Metadata) -> Self {
        let manifest = fs::read_to_string(metadata.workspace_root.join("Cargo.toml"));
        Self::new(&manifest.unwrap_or_default(), || workspace_has_debug_code(metadata))
    }

    /// `manifest` is the text of the workspace's `Cargo.toml`. `has_debug_code` tells whether any source mentions
    /// `debug_assertions`. It reads all sources, so it is called only if the answer matters.
    fn new(manifest: &str, has_debug_code: impl FnOnce() -> bool) -> Self {
        let manifest = manifest.parse::<toml::Table>().unwrap_or_default();
        let release = manifest.get("profile").and_then(|profiles| profiles.get("release"));
        let setting = |name| release.and_then(|release| release.get(name));
        let mut arguments = Self::default();
        if setting("overflow-checks").is_none() {
            arguments.of_cargo.push("--config=profile.release.overflow-checks=true");
        }
        // Debug assertions also turn on code under `cfg(debug_assertions)`. Such code may skip a check or fill in sample
        // data, and must not reach a node. For the same reason, dependencies get no debug assertions.
        if setting("debug-assertions").is_none() && !has_debug_code() {
            arguments.of_cargo.push("--config=profile.release.debug-assertions=true");
            arguments.of_cargo.push("--config=profile.release.package.'*'.debug-assertions=false");
            arguments.of_rustc.extend(ONLY_OWN_ASSERTIONS);
            // Cargo has not passed this option, because it follows from the debug assertions.
            if setting("overflow-checks").and_then(toml::Value::as_bool) != Some(false) {
                arguments.of_rustc.push("-Coverflow-checks=on");
            }
        }
        arguments
    }
}

fn workspace_has_debug_code(metadata: &Metadata) -> bool {
    metadata.workspace_packages().iter().any(|member| {
        let Some(directory) = member.manifest_path.parent() else { return false };
        mentions_debug_assertions(directory.join("src").as_std_path())
    })
}

/// Returns true if a file at or below `path` contains the word `debug_assertions`.
fn mentions_debug_assertions(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| mentions_debug_assertions(&entry.path())),
        // `path` is not a directory.
        Err(_) => fs::read_to_string(path).is_ok_and(|text| text.contains("debug_assertions")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_keeps_its_own_settings_and_its_code_for_debugging() {
        assert_eq!(CheckArguments::new("", || false).of_cargo.len(), 3);
        let with_debug_code = CheckArguments::new("", || true);
        assert_eq!(with_debug_code.of_cargo, ["--config=profile.release.overflow-checks=true"]);
        assert!(with_debug_code.of_rustc.is_empty());
        let wrapping = "[profile.release]\noverflow-checks = false";
        assert_eq!(CheckArguments::new(wrapping, || false).of_rustc, ONLY_OWN_ASSERTIONS);
        let own = CheckArguments::new(&format!("{wrapping}\ndebug-assertions = false"), || false);
        assert!(own.of_cargo.is_empty() && own.of_rustc.is_empty());
    }
}
