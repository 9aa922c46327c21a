//! Packs the SDK: each crate as cargo would publish it, with its file in a registry's index, and the library for
//! TypeScript as npm would.
//!
//! The same sources give the same bytes, so the checksums in a project's `Cargo.lock` hold on every machine.
//!
//! Cargo and npm never unpack a package again whose version they know, and two builds of one release can differ. So a
//! hash of the sources is part of each crate's version, and of the name of npm's archive.

use std::collections::BTreeMap;

use flate2::Compression;
use flate2::write::GzEncoder;
use serde_json::json;
use sha2::{Digest as _, Sha256};
use toml::{Table, Value};

use crate::manifest::{self, REGISTRY_INDEX};

const CRATES_IO_INDEX: &str = "https://github.com/rust-lang/crates.io-index";

/// The text of each file of a package, by its path in the package.
pub(crate) type Sources = BTreeMap<String, String>;

/// A file in a project's directory `quorate-sdk/`.
pub(crate) struct PackedFile {
    pub(crate) path: String,
    pub(crate) bytes: Vec<u8>,
}

pub(crate) struct PackedCrate {
    pub(crate) name: String,
    pub(crate) archive: PackedFile,
    pub(crate) index: PackedFile,
}

/// Packs a crate. `manifest` inherits nothing.
pub(crate) fn pack_crate(mut manifest: Table, mut sources: Sources) -> PackedCrate {
    let field = |key: &str| manifest["package"][key].as_str().expect("it is text").to_owned();
    let name = field("name");
    sources.insert("Cargo.toml".to_owned(), manifest.to_string());
    let version = format!("{}+{}", field("version"), short_hash(&sources));
    manifest["package"]["version"] = version.as_str().into();
    sources.insert("Cargo.toml".to_owned(), manifest.to_string());

    let archive = archive(&format!("{name}-{version}"), &sources);
    let checksum = sha256(&archive);
    // The format is that of the chapter "Registry Index" in the Cargo Book.
    let entry = json!({
        "v": 2,
        "name": name,
        "vers": version,
        "cksum": checksum,
        "rust_version": manifest["package"]["rust-version"],
        "features": manifest.get("features").map_or_else(|| json!({}), |features| json!(features)),
        "deps": index_dependencies(&manifest),
    });
    PackedCrate {
        archive: PackedFile { path: format!("{name}-{version}.crate"), bytes: archive },
        index: PackedFile {
            path: format!("index/{}/{}/{name}", &name[..2], &name[2..4]),
            bytes: format!("{entry}\n").into_bytes(),
        },
        name,
    }
}

fn index_dependencies(manifest: &Table) -> Vec<serde_json::Value> {
    let mut entries = Vec::new();
    for dependency in manifest::dependencies(manifest) {
        let settings = dependency.settings;
        let flag = |key: &str| settings.get(key).and_then(Value::as_bool);
        let is_own = settings.get("registry-index").and_then(Value::as_str) == Some(REGISTRY_INDEX);
        entries.push(json!({
            "name": dependency.name,
            "package": settings.get("package"),
            "req": settings["version"],
            "features": settings.get("features").map_or_else(|| json!([]), |list| json!(list)),
            "optional": flag("optional").unwrap_or(false),
            "default_features": flag("default-features").unwrap_or(true),
            "target": dependency.target,
            "kind": "normal",
            "registry": if is_own { None } else { Some(CRATES_IO_INDEX) },
        }));
    }
    entries
}

/// Packs the library for TypeScript as the npm package `quorate`.
pub(crate) fn pack_typescript(mut sources: Sources) -> PackedFile {
    let version = env!("CARGO_PKG_VERSION");
    let manifest = json!({
        "name": "quorate",
        "version": version,
        "description": "Library for writing Quorate modules",
        "license": env!("CARGO_PKG_LICENSE"),
        "type": "module",
        "engines": { "node": ">=26" },
        "exports": { ".": "./index.ts", "./*": "./*.ts", "./package.json": "./package.json" },
    });
    sources.insert("package.json".to_owned(), format!("{manifest:#}\n"));
    PackedFile {
        path: format!("quorate-{version}-{}.tgz", short_hash(&sources)),
        bytes: archive("package", &sources),
    }
}

/// Returns a compressed tar archive with the files below `directory`. Times and owners are fixed.
fn archive(directory: &str, sources: &Sources) -> Vec<u8> {
    let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::default()));
    for (path, text) in sources {
        let mut header = tar::Header::new_gnu();
        header.set_entry_type(tar::EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(0o644);
        header.set_uid(0);
        header.set_gid(0);
        // Some tools take the time 0 for a missing file.
        header.set_mtime(1);
        let added =
            archive.append_data(&mut header, format!("{directory}/{path}"), text.as_bytes());
        added.expect("the archive is in memory");
    }
    archive.into_inner().and_then(GzEncoder::finish).expect("the archive is in memory")
}

fn short_hash(sources: &Sources) -> String {
    let all: String = sources.iter().map(|(path, text)| format!("{path}\0{text}\0")).collect();
    sha256(all.as_bytes())[..8].to_owned()
}

fn sha256(bytes: &[u8]) -> String {
    Sha256::digest(bytes).iter().map(|byte| format!("{byte:02x}")).collect()
}
