//! The manifest of a module, a custom section with JSON.

use quorate_core::module::{Manifest, ModuleRejection};
use serde::Deserialize;

use super::reject;

pub(super) const MANIFEST_SECTION: &str = "quorate_manifest";
const MANIFEST_BYTES_MAX: usize = 64 << 10;
/// Supported version of the guest ABI.
const ABI: u32 = 1;
/// Longest name or version, in characters.
const NAME_CHARACTERS_MAX: usize = 64;
/// Most entries of `migrates-from` or `migrates-down-to`.
const MIGRATIONS_MAX: usize = 1_024;

/// Unknown fields are ignored, because later SDKs may add some.
#[derive(Deserialize)]
#[serde(rename_all = "kebab-case")]
struct ManifestJson {
    name: String,
    version: String,
    abi: u32,
    state_version: u32,
    #[serde(default)]
    migrates_from: Vec<u32>,
    #[serde(default)]
    migrates_down_to: Vec<u32>,
    codec: String,
    #[serde(default)]
    sdk: Option<String>,
}

/// Parses and checks the manifest. `sections` are all custom sections with its name.
pub(super) fn parse(sections: &[&[u8]]) -> Result<Manifest, ModuleRejection> {
    let bad = |detail: String| reject("module-manifest", detail);
    let [section] = sections else {
        let count = sections.len();
        return Err(bad(format!(
            "the module has {count} custom sections {MANIFEST_SECTION}, it must have one"
        )));
    };
    if section.len() > MANIFEST_BYTES_MAX {
        let bytes = section.len();
        return Err(bad(format!(
            "the manifest has {bytes} bytes, {MANIFEST_BYTES_MAX} are allowed"
        )));
    }
    let manifest: ManifestJson = serde_json::from_slice(section)
        .map_err(|error| bad(format!("the manifest is not valid: {error}")))?;
    if manifest.abi != ABI {
        let abi = manifest.abi;
        return Err(reject(
            "module-abi",
            format!("the module is for ABI version {abi}, but this engine has version {ABI}"),
        ));
    }
    check(&manifest).map_err(bad)?;
    Ok(Manifest {
        name: manifest.name,
        version: manifest.version,
        state_version: manifest.state_version,
        migrates_from: manifest.migrates_from,
        migrates_down_to: manifest.migrates_down_to,
        codec: manifest.codec,
    })
}

/// The fields of a manifest that only the engine uses.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct EngineFields {
    /// The module promises that a live query reports each read of the time.
    pub(crate) reports_time: bool,
    /// The module is built with one of our libraries.
    pub(crate) has_sdk: bool,
}

impl EngineFields {
    pub(super) fn read(section: &[u8]) -> Self {
        let manifest = serde_json::from_slice::<serde_json::Value>(section).unwrap_or_default();
        Self {
            reports_time: manifest["reports-time"] == true,
            has_sdk: manifest["sdk"].is_string(),
        }
    }
}

fn check(manifest: &ManifestJson) -> Result<(), String> {
    // This field is for tools. serde has checked its type.
    let _ = &manifest.sdk;
    let is_name = |byte: u8| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-');
    let name = &manifest.name;
    if name.is_empty() || name.len() > NAME_CHARACTERS_MAX || !name.bytes().all(is_name) {
        return Err(format!(
            "the name must be 1 to {NAME_CHARACTERS_MAX} of a-z, 0-9 and -, not {name:?}"
        ));
    }
    let version = &manifest.version;
    if !is_semantic_version(version) {
        return Err(format!(
            "the version must be a semantic version such as 1.2.3, not {version:?}"
        ));
    }
    if manifest.state_version == 0 {
        return Err("the state version must be at least 1".into());
    }
    let codec = manifest.codec.as_str();
    if !matches!(codec, "json" | "postcard" | "raw") {
        return Err(format!("the codec must be json, postcard or raw, not {codec:?}"));
    }
    for versions in [&manifest.migrates_from, &manifest.migrates_down_to] {
        if versions.len() > MIGRATIONS_MAX || versions.contains(&0) {
            return Err(format!(
                "a list of migrations may have at most {MIGRATIONS_MAX} state versions, each at \
                 least 1"
            ));
        }
    }
    Ok(())
}

/// Returns true for a version as defined by semver.org, version 2.0.0.
fn is_semantic_version(version: &str) -> bool {
    if version.len() > NAME_CHARACTERS_MAX {
        return false;
    }
    let (version, build) = match version.split_once('+') {
        Some((version, build)) => (version, Some(build)),
        None => (version, None),
    };
    let (core, pre_release) = match version.split_once('-') {
        Some((core, pre_release)) => (core, Some(pre_release)),
        None => (version, None),
    };
    let is_number = |part: &str| {
        !part.is_empty()
            && part.bytes().all(|byte| byte.is_ascii_digit())
            && (part == "0" || !part.starts_with('0'))
    };
    let is_identifier = |part: &str| {
        !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    };
    let is_pre_release = |part: &str| {
        is_identifier(part) && (is_number(part) || !part.bytes().all(|byte| byte.is_ascii_digit()))
    };
    core.split('.').count() == 3
        && core.split('.').all(is_number)
        && pre_release.is_none_or(|text| text.split('.').all(is_pre_release))
        && build.is_none_or(|text| text.split('.').all(is_identifier))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn semantic_versions_are_recognised() {
        for good in ["0.1.0", "10.20.30", "1.0.0-alpha.1", "1.0.0-0a", "1.0.0+b.01", "1.0.0-a-b+c"]
        {
            assert!(is_semantic_version(good), "{good}");
        }
        for bad in [
            "", "1", "1.2", "1.2.3.4", "01.2.3", "1.2.x", "1.2.3-", "1.2.3-01", "1.2.3+", "v1.2.3",
            "1.2.3 ",
        ] {
            assert!(!is_semantic_version(bad), "{bad}");
        }
    }
}
