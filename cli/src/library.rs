//! Finds out from a module's manifest which library it was built with, and warns if that library has known bugs.
//!
//! The *library* is the SDK for modules, in Rust or TypeScript. Each project has its own copy of it, so installing a
//! new `quorate` does not fix those bugs.
//!
//! The manifest also tells whether the module contains QuickJS.

use std::sync::Once;

use cargo_metadata::semver::Version;
use serde::Deserialize;

/// A release that fixes bugs which gave wrong results. `rust` and `typescript` describe the symptoms in each library,
/// and are empty for a library that did not have the bugs.
struct Correction {
    release: Version,
    rust: &'static str,
    typescript: &'static str,
}

const BEFORE_0_1_5: &str = "an ended session can keep a lock, a changed index can give wrong rows, and a split can \
                            repeat an id or separate a row from its owner";

const BEFORE_0_2_0: &str = "failed jobs beyond 10,000 are deleted, a job can be retried after its refund, a write to another \
     partition's row is lost, two partitions can choose the same number, and a correction leaves a sum wrong";

static CORRECTIONS: [Correction; 4] = [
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
    Correction { release: Version::new(0, 1, 5), rust: BEFORE_0_1_5, typescript: BEFORE_0_1_5 },
    Correction { release: Version::new(0, 2, 0), rust: BEFORE_0_2_0, typescript: BEFORE_0_2_0 },
];

/// The first release with a library for TypeScript. It is assumed if such a library does not name its release.
pub(crate) const FIRST_TYPESCRIPT: Version = Version::new(0, 1, 2);

/// The fields of a module's manifest that describe its library.
#[derive(Deserialize)]
struct Manifest {
    /// The release of the library.
    sdk: Option<Version>,
    /// The version of QuickJS. Only a module in TypeScript has it.
    quickjs: Option<String>,
}

/// Returns the manifest of a compiled module, as JSON.
fn manifest_of(code: &[u8]) -> Option<Vec<u8>> {
    quorate_engine::inspect(code).ok()?.manifest
}

/// Returns the version of QuickJS, if the module contains it.
pub(crate) fn quickjs_version(code: &[u8]) -> Option<String> {
    let manifest: serde_json::Value = serde_json::from_slice(&manifest_of(code)?).ok()?;
    Some(manifest.get("quickjs")?.as_str()?.to_owned())
}

/// Warns on standard error about a module that was just built, at most once in a process.
pub(crate) fn warn_if_outdated(code: &[u8]) {
    static WARNED: Once = Once::new();
    let Some(manifest) = manifest_of(code) else { return };
    if let Some(warning) = warning(&manifest) {
        WARNED.call_once(|| eprintln!("{warning}"));
    }
}

/// Returns a warning about the known bugs of the library. A library that is not one of Quorate's gets no warning.
fn warning(manifest: &[u8]) -> Option<String> {
    let Manifest { sdk, quickjs } = serde_json::from_slice(manifest).ok()?;
    let is_typescript = quickjs.is_some();
    let release = match sdk {
        Some(release) => release,
        None if is_typescript => FIRST_TYPESCRIPT,
        None => return None,
    };
    let mut known_bugs = String::new();
    for correction in &CORRECTIONS {
        let symptoms = if is_typescript { correction.typescript } else { correction.rust };
        if release < correction.release && !symptoms.is_empty() {
            known_bugs += &format!("  before {}, {symptoms}\n", correction.release);
        }
    }
    if known_bugs.is_empty() {
        return None;
    }
    Some(format!(
        "warning: the project's copy of the library lacks corrections of wrong results\n\
         {known_bugs}  hint: run `quorate module update-sdk`, and deploy the new build"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_library_before_a_correction_gets_its_warning() {
        let warning = |manifest: &str| warning(manifest.as_bytes()).unwrap_or_default();
        assert!(warning(r#"{"sdk":"0.1.0"}"#).contains("before 0.1.3, a float"));
        assert!(warning(r#"{"quickjs":"0.11.0"}"#).contains("before 0.1.3, a union"));
        assert!(warning(r#"{"sdk":"0.1.4"}"#).contains("before 0.1.5, an ended"));
        let current = env!("CARGO_PKG_VERSION");
        // No warning for a current or later library, or for a library that is not one of Quorate's.
        for manifest in [
            &format!(r#"{{"sdk":"{current}"}}"#),
            &format!(r#"{{"sdk":"{current}","quickjs":"0.11.0"}}"#),
            r#"{"sdk":"0.10.0"}"#,
            r#"{"sdk":"a library for Zig"}"#,
            "{}",
        ] {
            assert_eq!(warning(manifest), "", "{manifest}");
        }
    }
}
