//! The settings with which a module in Rust is compiled.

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
    ("overflow-checks", "true"),
    ("debug-assertions", "false"),
];

/// Returns cargo's arguments for each setting of [`RELEASE`] that the module has not chosen itself.
pub(super) fn release_defaults(is_chosen: impl Fn(&str) -> bool) -> Vec<String> {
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
            Self::Quick => (
                "quorate-quick",
                &["opt-level='s'", "lto='off'", "incremental=true", "codegen-units=256"],
            ),
            Self::Plain => (
                "quorate-plain",
                &["opt-level=0", "lto='off'", "incremental=true", "codegen-units=256"],
            ),
        };
        let settings = ["inherits='release'", "strip='debuginfo'"].iter().chain(settings);
        let settings = settings.map(|setting| format!("--config=profile.{name}.{setting}"));
        settings.chain([format!("--profile={name}")]).collect()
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
