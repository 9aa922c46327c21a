//! The settings with which a module in Rust is compiled.

use std::fs;

use cargo_metadata::{Metadata, Package};

/// The profile `release` of a module. It optimises for speed, which saves fuel, and keeps the names of functions, which the
/// logs show after a trap. Cargo's defaults are listed too, so that the profile of a workspace changes nothing.
const RELEASE: [(&str, &str); 9] = [
    ("opt-level", "3"),
    ("lto", "'fat'"),
    ("codegen-units", "16"),
    ("incremental", "false"),
    ("panic", "'abort'"),
    ("debug", "false"),
    ("strip", "'debuginfo'"),
    // Without these checks, a module would silently wrap an integer where its tests panic.
    ("overflow-checks", "true"),
    // This option would also turn on the code under `cfg(debug_assertions)`, which may skip a check or fill in sample data.
    ("debug-assertions", "false"),
];

/// Returns cargo's arguments for each setting of [`RELEASE`] that the module has not chosen itself. The profile of a
/// workspace is meant for its programs, so a member takes nothing from there. Blocks.
pub(super) fn release_defaults(metadata: &Metadata, package: &Package) -> Vec<String> {
    // Cargo ignores the profiles of a member.
    let is_root = package.manifest_path.parent() == Some(&*metadata.workspace_root);
    let manifest = if is_root { fs::read_to_string(&package.manifest_path).ok() } else { None };
    settings_missing_in(&manifest.unwrap_or_default())
}

fn settings_missing_in(manifest: &str) -> Vec<String> {
    let manifest = manifest.parse::<toml::Table>().unwrap_or_default();
    let release = manifest.get("profile").and_then(|profiles| profiles.get("release"));
    let is_chosen = |name: &str| release.is_some_and(|release| release.get(name).is_some());
    let missing = RELEASE.iter().filter(|(name, _)| !is_chosen(name));
    missing.map(|(name, value)| format!("--config=profile.release.{name}={value}")).collect()
}

/// A profile of cargo. All but the first are derived from the profile `release`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Profile {
    Release,
    /// Inlines less between crates, so functions stay smaller.
    Thin,
    /// The smallest code, which needs the most fuel.
    Small,
    /// Quick to rebuild. Even this profile must optimise: unoptimised functions have so many locals that nodes refuse
    /// them. It optimises for size, because nodes compile small code fastest.
    Quick,
    /// Inlines nothing, so that the calls between crates can be read. This code never runs.
    Plain,
}

impl Profile {
    /// The profiles that `quorate module build` tries, until nodes admit the result.
    pub(crate) const FOR_RELEASE: [Self; 4] = [Self::Release, Self::Thin, Self::Small, Self::Quick];
    /// The same for `quorate dev --watch`. With the same profiles, both commands admit the same sources.
    pub(crate) const FOR_WATCHING: [Self; 4] =
        [Self::Quick, Self::Release, Self::Thin, Self::Small];

    pub(super) fn cargo_arguments(self) -> Vec<String> {
        let (name, settings): (_, &[_]) = match self {
            Self::Release => return vec!["--release".to_owned()],
            Self::Thin => ("quorate-thin", &["lto='thin'"]),
            Self::Small => ("quorate-small", &["opt-level='z'", "lto='fat'"]),
            Self::Quick => ("quorate-quick", &["opt-level='s'", "lto='off'", "codegen-units=256"]),
            Self::Plain => ("quorate-plain", &["opt-level=0", "lto='off'", "codegen-units=256"]),
        };
        let settings = ["inherits='release'", "strip='debuginfo'"].iter().chain(settings);
        let settings = settings.map(|setting| format!("--config=profile.{name}.{setting}"));
        settings.chain([format!("--profile={name}")]).collect()
    }

    pub(super) fn is_incremental(self) -> bool {
        matches!(self, Self::Quick | Self::Plain)
    }

    /// Completes the phrase "the build ...".
    pub(super) fn description(self) -> &'static str {
        match self {
            Self::Release => "with the profile `release`",
            Self::Thin => "with less inlining",
            Self::Small => "for the smallest size",
            Self::Quick => "with few optimisations",
            Self::Plain => "without optimisations",
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn project_keeps_its_own_settings() {
        let checks = "--config=profile.release.overflow-checks=true".to_owned();
        assert!(settings_missing_in("").contains(&checks));
        let wrapping = settings_missing_in("[profile.release]\noverflow-checks = false");
        assert!(!wrapping.contains(&checks));
        assert_eq!(wrapping.len(), RELEASE.len() - 1);
    }
}
