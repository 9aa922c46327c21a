//! Tells the author of a module if its library lacks a correction of a wrong result.
//!
//! Each project has its own copy of the library, so a new `quorate` alone does not correct it.

use std::sync::Once;

use cargo_metadata::semver::Version;
use serde::Deserialize;

/// A release that corrects wrong results, with their symptoms in each library. The text is
/// empty for a library without wrong results.
struct Correction {
    release: Version,
    rust: &'static str,
    typescript: &'static str,
}

static CORRECTIONS: [Correction; 2] = [
    Correction {
        release: Version::new(0, 1, 3),
        rust: "a float can be read back changed, an index can lose its rows, a cursor can show a \
           filtered row, and a deployment can erase a renamed field",
        typescript: "a union can lose a field, an index can lose its rows, a cursor can show a \
                 filtered row, and a deployment can erase a renamed field",
    },
    Correction {
        release: Version::new(0, 1, 4),
        rust: "an unknown field of an argument is dropped, null is read as absence, and two collections can \
           share a name",
        typescript: "an unknown field of a row or of an argument is dropped",
    },
];

const NOT_STRICT_RUST: &str = "\
warning: the module drops unknown fields within its arguments, and reads null as absence
  hint: to end this, add default = [\"quorate-guest/strict\"] to [features] in Cargo.toml";
const NOT_STRICT_TYPESCRIPT: &str = "\
warning: the module drops the unknown fields of rows and arguments, and only logs that
  hint: to refuse them, add \"quorate\": { \"strict\": true } to package.json";

/// The first release with a library for TypeScript. That library does not name its release.
pub(crate) const FIRST_TYPESCRIPT: Version = Version::new(0, 1, 2);

/// The fields of a module's manifest that tell its library.
#[derive(Deserialize)]
struct Manifest {
    sdk: Option<Version>,
    quickjs: Option<String>,
    strict: Option<bool>,
}

/// Warns on standard error about a module that was just built, at most once in a process.
pub(crate) fn warn_if_outdated(code: &[u8]) {
    static WARNED: Once = Once::new();
    let manifest = quorate_engine::inspect(code).ok().and_then(|module| module.manifest);
    if let Some(warning) = manifest.and_then(|manifest| warning(&manifest)) {
        WARNED.call_once(|| eprintln!("{warning}"));
    }
}

/// Returns true if a module has the library of 0.1.3 or a later one, whose projects expect dates in their clients.
pub(crate) fn expects_dates(code: &[u8]) -> bool {
    let manifest = quorate_engine::inspect(code).ok().and_then(|module| module.manifest);
    let manifest = manifest.and_then(|it| serde_json::from_slice::<Manifest>(&it).ok());
    manifest.and_then(|it| it.sdk).is_some_and(|release| release >= Version::new(0, 1, 3))
}

fn warning(manifest: &[u8]) -> Option<String> {
    let Manifest { sdk, quickjs, strict } = serde_json::from_slice(manifest).ok()?;
    let is_typescript = quickjs.is_some();
    let release = sdk.or_else(|| is_typescript.then_some(FIRST_TYPESCRIPT))?;
    let missing = CORRECTIONS.iter().filter(|correction| release < correction.release);
    let missing = missing.filter_map(|correction| {
        let symptoms = if is_typescript { correction.typescript } else { correction.rust };
        (!symptoms.is_empty()).then(|| format!("  before {}, {symptoms}\n", correction.release))
    });
    let missing: String = missing.collect();
    if !missing.is_empty() {
        return Some(format!(
            "warning: the project's copy of the library lacks corrections of wrong results\n\
             {missing}  hint: run `quorate module update-sdk`, and deploy the new build"
        ));
    }
    let advice = if is_typescript { NOT_STRICT_TYPESCRIPT } else { NOT_STRICT_RUST };
    strict.is_none().then(|| advice.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_library_before_a_correction_gets_its_warning() {
        let warning = |manifest: &str| warning(manifest.as_bytes()).unwrap_or_default();
        assert!(warning(r#"{"sdk":"0.1.0"}"#).contains("before 0.1.3, a float"));
        assert!(warning(r#"{"quickjs":"0.11.0"}"#).contains("before 0.1.3, a union"));
        let current = env!("CARGO_PKG_VERSION");
        assert_eq!(warning(&format!(r#"{{"sdk":"{current}"}}"#)), NOT_STRICT_RUST);
        for manifest in [
            &format!(r#"{{"sdk":"{current}","strict":true}}"#),
            &format!(r#"{{"sdk":"{current}","quickjs":"0.11.0","strict":true}}"#),
            r#"{"sdk":"0.1.10","strict":true}"#,
            r#"{"sdk":"a library for Zig"}"#,
            "{}",
        ] {
            assert_eq!(warning(manifest), "", "{manifest}");
        }
    }
}
