//! Gives a module the checks of its tests, which cargo leaves out of a release.

use std::fs;
use std::path::Path;

use cargo_metadata::Metadata;

/// Returns the settings that the profile `release` of a workspace lacks, as arguments of cargo. Blocks.
pub(super) fn missing_settings(metadata: &Metadata) -> Vec<&'static str> {
    let manifest = fs::read_to_string(metadata.workspace_root.join("Cargo.toml"));
    let members = metadata.workspace_packages();
    let sources = members.iter().filter_map(|member| member.manifest_path.parent());
    let sources: Vec<_> = sources.map(|directory| directory.join("src").into()).collect();
    settings(&manifest.unwrap_or_default(), || {
        sources.iter().any(|directory: &std::path::PathBuf| asks_for_the_profile(directory))
    })
}

fn settings(manifest: &str, asks_for_the_profile: impl FnOnce() -> bool) -> Vec<&'static str> {
    let manifest = manifest.parse::<toml::Table>().unwrap_or_default();
    let release = manifest.get("profile").and_then(|profiles| profiles.get("release"));
    let lacks = |name| release.and_then(|release| release.get(name)).is_none();
    let mut settings = Vec::new();
    if lacks("overflow-checks") {
        settings.push("--config=profile.release.overflow-checks=true");
    }
    // Code under `cfg(debug_assertions)` may skip a check or fill in samples, and must not reach a node.
    if lacks("debug-assertions") && !asks_for_the_profile() {
        settings.push("--config=profile.release.debug-assertions=true");
        settings.push("--config=profile.release.package.'*'.debug-assertions=false");
    }
    settings
}

/// Returns true if a source file at or below `path` names `debug_assertions`.
fn asks_for_the_profile(path: &Path) -> bool {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().any(|entry| asks_for_the_profile(&entry.path())),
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
