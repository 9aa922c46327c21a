//! Turns on overflow checks and debug assertions for the release build of a module.
//!
//! A module's tests run with both, and cargo leaves both out of a release. The deployed module would then silently
//! wrap an integer where its tests panic. A project that sets these options itself keeps its own choice.

use std::fs;
use std::path::Path;

use cargo_metadata::{Metadata, Package};
use walkdir::WalkDir;

use super::outline::Outline;
use super::profile::release_defaults;

/// Keeps `debug_assert!`, but not the checks of preconditions in `std`. Those would be compiled into all generic code.
const ONLY_OWN_ASSERTIONS: [&str; 3] =
    ["-Cdebug-assertions=off", "--cfg=debug_assertions", "-Aexplicit_builtin_cfgs_in_flags"];

/// The arguments for the checks and the other settings that the profile `release` in a module's own manifest lacks.
/// The profile of a workspace is meant for its programs, so a member takes nothing from there.
#[derive(Debug, Default)]
pub(super) struct CheckArguments {
    pub(super) of_cargo: Vec<String>,
    /// For the module's own crate.
    pub(super) of_rustc: Vec<&'static str>,
}

impl CheckArguments {
    /// Blocks.
    pub(super) fn missing_in(metadata: &Metadata, package: &Package) -> Self {
        // Cargo ignores the profiles of a member.
        let is_root = package.manifest_path.parent() == Some(&*metadata.workspace_root);
        let manifest = if is_root { fs::read_to_string(&package.manifest_path).ok() } else { None };
        Self::new(&manifest.unwrap_or_default(), || workspace_has_debug_code(metadata))
    }

    /// `manifest` is the text of the module's own `Cargo.toml`. `has_debug_code` tells whether any code uses
    /// `debug_assertions`. It reads all sources, so it is called only if the answer matters.
    fn new(manifest: &str, has_debug_code: impl FnOnce() -> bool) -> Self {
        let manifest = manifest.parse::<toml::Table>().unwrap_or_default();
        let release = manifest.get("profile").and_then(|profiles| profiles.get("release"));
        let setting = |name: &str| release.and_then(|release| release.get(name));
        let of_cargo = release_defaults(|name| setting(name).is_some());
        let mut arguments = Self { of_cargo, of_rustc: Vec::new() };
        // Debug assertions also turn on code under `cfg(debug_assertions)`. Such code may skip a check or fill in sample
        // data, and must not reach a node. For the same reason, dependencies get no debug assertions.
        if setting("debug-assertions").is_none() && !has_debug_code() {
            // A later setting replaces an earlier one.
            let settings = ["debug-assertions=true", "package.'*'.debug-assertions=false"];
            arguments
                .of_cargo
                .extend(settings.map(|setting| format!("--config=profile.release.{setting}")));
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
        uses_debug_assertions(directory.join("src").as_std_path())
    })
}

/// Returns true if the code in a file below `directory` has the identifier `debug_assertions`. Files with any extension
/// count, because of `include!`.
fn uses_debug_assertions(directory: &Path) -> bool {
    const NAME: &str = "debug_assertions";
    let entries = WalkDir::new(directory).follow_links(true).into_iter().flatten();
    let mut texts = entries.filter_map(|entry| fs::read_to_string(entry.path()).ok());
    // The search in the text spares most files the parser.
    texts.any(|text| text.contains(NAME) && Outline::of(&text).names.contains(NAME))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_code_turns_debug_assertions_off() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir(directory.path().join("inner")).unwrap();
        for (source, expected) in [
            ("// No debug_assertions here.\n/* cfg!(debug_assertions) */ fn a() {}", false),
            (r#"const A: &str = "debug_assertions";"#, false),
            ("#[cfg(debug_assertions)] fn a() {}", true),
            ("#[cfg_attr(not(debug_assertions), inline)] fn a() {}", true),
            ("fn a() { assert!(cfg!(debug_assertions)); }", true),
        ] {
            fs::write(directory.path().join("inner/a.rs"), source).unwrap();
            assert_eq!(uses_debug_assertions(directory.path()), expected, "{source}");
        }
    }

    #[test]
    fn project_keeps_its_own_settings_and_its_code_for_debugging() {
        // Returns the value that cargo takes for a setting.
        let value = |arguments: &CheckArguments, name: &str| {
            let prefix = format!("--config=profile.release.{name}=");
            arguments
                .of_cargo
                .iter()
                .rev()
                .find_map(|own| Some(own.strip_prefix(&prefix)?.to_owned()))
        };
        assert_eq!(value(&CheckArguments::new("", || false), "debug-assertions").unwrap(), "true");
        let with_debug_code = CheckArguments::new("", || true);
        assert_eq!(value(&with_debug_code, "debug-assertions").unwrap(), "false");
        assert_eq!(value(&with_debug_code, "overflow-checks").unwrap(), "true");
        assert!(with_debug_code.of_rustc.is_empty());
        let wrapping = "[profile.release]\noverflow-checks = false";
        assert_eq!(CheckArguments::new(wrapping, || false).of_rustc, ONLY_OWN_ASSERTIONS);
        let own = CheckArguments::new(&format!("{wrapping}\ndebug-assertions = false"), || false);
        assert_eq!(value(&own, "overflow-checks"), None);
        assert_eq!(value(&own, "debug-assertions"), None);
        assert_eq!(value(&own, "lto").unwrap(), "'fat'");
        assert!(own.of_rustc.is_empty());
    }
}
