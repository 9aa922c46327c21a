//! Turns on overflow checks and debug assertions for the release build of a module.
//!
//! A module's tests run with both, and cargo leaves both out of a release. The deployed module would then silently
//! wrap an integer where its tests panic. A project that sets these options itself keeps its own choice.

use std::fs;
use std::path::Path;

use cargo_metadata::Metadata;

/// Returns the settings that the profile `release` of a workspace lacks, as arguments of cargo. Blocks.
pub(super) fn missing_settings(metadata: &Metadata) -> Vec<&'static str> {
    let manifest = fs::read_to_string(metadata.workspace_root.join("Cargo.toml"));
    settings(&manifest.unwrap_or_default(), || workspace_has_debug_code(metadata))
}

/// `manifest` is the text of the workspace's `Cargo.toml`. `has_debug_code` tells whether any source mentions
/// `debug_assertions`. It reads all sources, so it is called only if the answer matters.
fn settings(manifest: &str, has_debug_code: impl FnOnce() -> bool) -> Vec<&'static str> {
    let manifest = manifest.parse::<toml::Table>().unwrap_or_default();
    let release = manifest.get("profile").and_then(|profiles| profiles.get("release"));
    let lacks = |name| release.and_then(|release| release.get(name)).is_none();
    let mut settings = Vec::new();
    if lacks("overflow-checks") {
        settings.push("--config=profile.release.overflow-checks=true");
    }
    // Debug assertions also turn on code under `cfg(debug_assertions)`. Such code may skip a check or fill in sample
    // data, and must not reach a node. For the same reason, dependencies get no debug assertions.
    if lacks("debug-assertions") && !has_debug_code() {
        settings.push("--config=profile.release.debug-assertions=true");
        settings.push("--config=profile.release.package.'*'.debug-assertions=false");
    }
    settings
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
        assert_eq!(settings("", || false).len(), 3);
        assert_eq!(settings("", || true), ["--config=profile.release.overflow-checks=true"]);
        let own = "[profile.release]\noverflow-checks = false\ndebug-assertions = false";
        assert!(settings(own, || false).is_empty());
    }
}
