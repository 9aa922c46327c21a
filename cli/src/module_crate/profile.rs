//! The settings with which a module in Rust is compiled.

use std::collections::{BTreeMap, BTreeSet};
use std::env;
use std::path::Path;
use std::process::Command;

use toml::{Table, Value};

use super::package_overrides::{self, PackageOverride, read_table};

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
/// The settings that also change what a build script or a macro generates.
const CHECKS: [&str; 2] = ["overflow-checks", "debug-assertions"];

/// Overrules each place in which cargo finds profiles: the manifest of the workspace, its configuration files, and the
/// environment. These are meant for the user's programs.
#[derive(Debug)]
pub(super) struct ProfileSettings {
    /// The settings of [`RELEASE`] as TOML, with the values that the module has chosen itself.
    release: BTreeMap<&'static str, String>,
    overrides: BTreeSet<PackageOverride>,
}

impl ProfileSettings {
    /// Only a module that is the root of its workspace chooses settings, because cargo ignores the profiles of a member.
    /// Blocks.
    pub(super) fn read(workspace: &Path, is_module_the_root: bool) -> Self {
        let manifest = if is_module_the_root {
            read_table(&workspace.join("Cargo.toml"))
        } else {
            Table::new()
        };
        let chosen = manifest.get("profile").and_then(|profiles| profiles.get("release"));
        let release = RELEASE.map(|(name, default)| {
            let value = chosen.and_then(|chosen| chosen.get(name));
            (name, value.map_or_else(|| default.to_owned(), Value::to_string))
        });
        let overrides = package_overrides::read(workspace, quorate_toolchain::cargo_home());
        Self { release: release.into(), overrides }
    }

    /// Makes `cargo` build with `profile`.
    pub(super) fn apply(&self, profile: Profile, cargo: &mut Command) {
        for (variable, _) in env::vars_os() {
            if variable.as_encoded_bytes().starts_with(b"CARGO_PROFILE_") {
                cargo.env_remove(variable);
            }
        }
        // The workspace may have a profile of the same name, so no setting is left to inheritance.
        let name = profile.name();
        let mut settings = self.release.clone();
        if profile != Profile::Release {
            settings.insert("inherits", "'release'".to_owned());
            settings.insert("strip", "'debuginfo'".to_owned());
        }
        settings.extend(profile.changes().iter().map(|&(name, value)| (name, value.to_owned())));

        let mut set = |table: &str, setting: &str| {
            if let Some(value) = settings.get(setting) {
                cargo.arg(format!("--config=profile.{name}.{table}{setting}={value}"));
            }
        };
        for setting in settings.keys() {
            set("", setting);
        }
        for setting in CHECKS {
            set("build-override.", setting);
        }
        for found in &self.overrides {
            if found.profile == name || found.profile == Profile::Release.name() {
                set(&format!("package.{}.", Value::from(found.package.as_str())), &found.setting);
            }
        }
        cargo.arg(format!("--profile={name}"));
    }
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

    fn name(self) -> &'static str {
        match self {
            Self::Release => "release",
            Self::Thin => "quorate-thin",
            Self::Small => "quorate-small",
            Self::Quick => "quorate-quick",
            Self::Plain => "quorate-plain",
        }
    }

    /// Returns the settings in which this profile differs from `release`.
    fn changes(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Release => &[],
            Self::Thin => &[("lto", "'thin'")],
            Self::Small => &[("opt-level", "'z'"), ("lto", "'fat'")],
            Self::Quick => &[("opt-level", "'s'"), ("lto", "'off'"), ("codegen-units", "256")],
            Self::Plain => &[("opt-level", "0"), ("lto", "'off'"), ("codegen-units", "256")],
        }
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
    use std::fs;

    use cargo_metadata::{ArtifactProfile, Message};

    use super::*;

    const WORKSPACE: &str =
        "[workspace]\nmembers = ['module']\nexclude = ['helper']\nresolver = '3'\n";
    /// Each place with a profile changes something that no other place changes.
    const TUNING: [(&str, &str); 3] = [
        (
            "project/Cargo.toml",
            "[profile.release]\noverflow-checks = false\n\
             [profile.release.package.'module@0.0.0']\noverflow-checks = false\n\
             [profile.release.package.'*']\ndebug-assertions = true\n\
             [profile.release.build-override]\ndebug-assertions = true\n\
             [profile.quorate-thin]\ninherits = 'dev'\nopt-level = 1\n\
             [profile.quorate-thin.package.helper]\nopt-level = 0\n",
        ),
        (
            ".cargo/config.toml",
            "include = [{ path = 'more.toml' }]\n[profile.release.package.helper]\ndebug = true\n",
        ),
        (".cargo/more.toml", "[profile.release.package.helper]\noverflow-checks = false\n"),
    ];

    /// Returns the settings with which cargo compiles the module, its dependency and its build script.
    fn compiled_with(workspace: &Path, profile: Profile) -> BTreeMap<String, ArtifactProfile> {
        let mut cargo = quorate_toolchain::process::cargo(workspace);
        cargo.args(["check", "--offline", "--message-format=json"]);
        cargo.env("CARGO_TARGET_DIR", workspace.join("target"));
        ProfileSettings::read(workspace, false).apply(profile, &mut cargo);
        let output = quorate_toolchain::process::read(&mut cargo).unwrap();
        let mut profiles = BTreeMap::new();
        for message in Message::parse_stream(output.as_bytes()) {
            if let Message::CompilerArtifact(artifact) = message.unwrap() {
                profiles.insert(artifact.target.name, artifact.profile);
            }
        }
        profiles
    }

    #[test]
    fn profiles_of_a_workspace_reach_no_crate_of_a_module() {
        let directory = tempfile::tempdir().unwrap();
        let append = |file: &str, text: &str| {
            let file = directory.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(&file, fs::read_to_string(&file).unwrap_or_default() + text).unwrap();
        };
        append("project/Cargo.toml", WORKSPACE);
        for name in ["module", "helper"] {
            let manifest = format!("[package]\nname = '{name}'\nedition = '2024'\n");
            append(&format!("project/{name}/Cargo.toml"), &manifest);
            append(&format!("project/{name}/src/lib.rs"), "");
        }
        append("project/module/Cargo.toml", "[dependencies]\nhelper.path = '../helper'\n");
        append("project/module/build.rs", "fn main() {}");
        let workspace = directory.path().join("project");
        let compile =
            || [Profile::Release, Profile::Thin].map(|profile| compiled_with(&workspace, profile));

        let untuned = compile();
        assert!(untuned[0].len() == 3 && untuned[0]["module"].overflow_checks, "{untuned:?}");
        for (file, text) in TUNING {
            append(file, text);
        }
        assert_eq!(compile(), untuned);
    }

    #[test]
    fn module_that_is_the_root_keeps_its_own_settings() {
        let directory = tempfile::tempdir().unwrap();
        let manifest = "[profile.release]\noverflow-checks = false";
        fs::write(directory.path().join("Cargo.toml"), manifest).unwrap();
        let settings = ProfileSettings::read(directory.path(), true).release;
        assert_eq!(settings["overflow-checks"], "false");
        assert_eq!(settings["opt-level"], "3");
    }
}
