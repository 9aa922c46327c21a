//! The SDK of a project in TypeScript: one archive, which `package.json` names as the package `quorate`.
//!
//! `npm install` unpacks it for editors and other tools. A build does not rely on that copy, which is outdated after an
//! update until the next `npm install`. The build unpacks the archive to [`UNPACKED`], where `tsconfig.json` looks first.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use cargo_metadata::semver::Version;
use flate2::read::GzDecoder;
use serde_json::value::RawValue;

use super::{
    DIRECTORY, Edits, NPM_PACKAGE, SOURCE_COPY, archives, file_error, parse_release,
    replace_packages,
};
use crate::error::{CliError, ErrorKind, Result, Slug};
use crate::library::FIRST_TYPESCRIPT;

const PACKAGE: &str = "quorate";
const EXTENSION: &str = "tgz";
/// `runtime/project.mjs` and the templates' `tsconfig.json` name this directory too.
const UNPACKED: &str = "target/sdk";
/// The file in [`UNPACKED`] with the hash of the archive.
const STAMP: &str = "archive.blake3";
/// Each text that names a copy of the sources in a `tsconfig.json` of up to 0.1.6, and its replacement.
const TSCONFIG_CHANGES: [(&str, &str); 4] = [
    ("\"./sdk/index.ts\"", "\"./target/sdk/index.ts\""),
    ("\"./sdk/*.ts\"", "\"./target/sdk/*.ts\""),
    (", \"sdk\"", ""),
    (", \"../sdk/host.d.ts\"", ""),
];

/// Returns the release of the SDK that a project has, as a package or as a copy of the sources.
pub(crate) fn installed_release(project: &Path) -> Option<Version> {
    let of_archive = |archive: &PathBuf| {
        let version_and_hash = archive.file_stem()?.to_str()?.strip_prefix("quorate-")?;
        parse_release(version_and_hash.rsplit_once('-')?.0)
    };
    let of_copy =
        source_copy(project).map(|copy| release_of_copy(&copy).unwrap_or(FIRST_TYPESCRIPT));
    archives(project, EXTENSION).iter().filter_map(of_archive).chain(of_copy).max()
}

fn source_copy(project: &Path) -> Option<PathBuf> {
    let copy = project.join(SOURCE_COPY);
    let is_library = ["start.ts", "host.d.ts"].iter().all(|file| copy.join(file).is_file());
    if is_library { Some(copy) } else { None }
}

/// Reads the line `export const VERSION = "0.1.3";`.
fn release_of_copy(copy: &Path) -> Option<Version> {
    let source = fs::read_to_string(copy.join("version.ts")).ok()?;
    let value = source.lines().find_map(|line| line.strip_prefix("export const VERSION ="))?;
    parse_release(value.split('"').nth(1)?)
}

/// Returns true if `project` has a module in TypeScript, even if its library is lost.
pub(crate) fn is_project(project: &Path) -> bool {
    // The `tsconfig.json` of such a project maps the import "quorate" to the library.
    let tsconfig = fs::read_to_string(project.join("tsconfig.json")).unwrap_or_default();
    let has_library = installed_release(project).is_some() || tsconfig.contains("\"quorate\"");
    project.join("package.json").is_file() && has_library
}

/// Gives a project the package of this program. Returns the copy of the SDK's sources, which nothing uses any more.
pub(crate) fn install(project: &Path, edits: &mut Edits) -> Result<Option<PathBuf>> {
    replace_packages(project, &archives(project, EXTENSION), &[&NPM_PACKAGE], edits)?;
    let path = project.join("package.json");
    let manifest = fs::read_to_string(&path).map_err(|error| file_error("read", &path, &error))?;
    let source = format!("\"file:{DIRECTORY}/{}\"", NPM_PACKAGE.path);
    let manifest = with_dependency(&manifest, &source).map_err(|error| {
        CliError::new(ErrorKind::Usage, Slug::NoModuleCrate, format!("{}: {error}", path.display()))
            .hint("nothing was changed; correct the file")
    })?;
    edits.write(&path, manifest)?;
    let copy = source_copy(project);
    if copy.is_some() {
        convert_tsconfigs(project, edits)?;
    }
    Ok(copy)
}

/// These files may have comments, so they are edited as text.
fn convert_tsconfigs(project: &Path, edits: &mut Edits) -> Result<()> {
    for path in ["tsconfig.json", "src/tsconfig.json"].map(|file| project.join(file)) {
        let Ok(mut text) = fs::read_to_string(&path) else { continue };
        for (old, new) in TSCONFIG_CHANGES {
            text = text.replace(old, new);
        }
        edits.write(&path, text)?;
    }
    let tsconfig = fs::read_to_string(project.join("tsconfig.json")).unwrap_or_default();
    if tsconfig.contains(UNPACKED) {
        return Ok(());
    }
    let text = "cannot find the paths of the library in tsconfig.json";
    Err(CliError::refused(Slug::NotApplied, text).hint(format!(
        r#"nothing was changed; set "paths" to {{ "quorate": ["./{UNPACKED}/index.ts"], "quorate/*": ["./{UNPACKED}/*.ts"] }}, and try again"#
    )))
}

/// Returns the text of a `package.json` in which the package comes from `source`, a JSON string. All else keeps its form.
fn with_dependency(manifest: &str, source: &str) -> serde_json::Result<String> {
    // A raw value borrows from `manifest`, so its address tells its position.
    let position = |part: &str| part.as_ptr().addr() - manifest.as_ptr().addr();
    let fields_of = serde_json::from_str::<BTreeMap<String, &RawValue>>;
    let root = manifest.trim_start_matches('\u{feff}').trim_start();
    let fields = fields_of(root)?;
    let mut edited = manifest.to_owned();
    for list in ["dependencies", "devDependencies"].iter().filter_map(|key| fields.get(*key)) {
        if let Some(old) = fields_of(list.get())?.get(PACKAGE) {
            let start = position(old.get());
            edited.replace_range(start..start + old.get().len(), source);
            return Ok(edited);
        }
    }
    let entry = format!("\"{PACKAGE}\": {source}");
    let (object, field) = match fields.get("devDependencies") {
        Some(list) => (list.get(), entry),
        None => (root, format!("\"devDependencies\": {{ {entry} }}")),
    };
    // The new field comes first, with the same white space as the field that follows it.
    let inside = &object[1..];
    let white_space = &inside[..inside.len() - inside.trim_start().len()];
    let comma = if inside.trim_start().starts_with('}') { "" } else { "," };
    edited.insert_str(position(inside), &format!("{white_space}{field}{comma}"));
    Ok(edited)
}

/// Unpacks the project's archive for a build, unless that was done before. Blocks.
pub(crate) fn unpack(project: &Path) -> Result<()> {
    let unpacked = project.join(UNPACKED);
    let failed = |error| file_error("write", &unpacked, &error);
    let archive = match &archives(project, EXTENSION)[..] {
        [archive] => fs::read(archive).map_err(|error| file_error("read", archive, &error))?,
        // The project has the library elsewhere, and an earlier copy must not hide it.
        [] if unpacked.join(STAMP).exists() => {
            return fs::remove_dir_all(&unpacked).map_err(failed);
        }
        [] => return Ok(()),
        _ => return Err(damaged("has several archives")),
    };
    // Builds of one project can run at the same time.
    let target = project.join("target");
    let lock = fs::create_dir_all(&target).and_then(|()| File::create(target.join("sdk.lock")));
    let lock = lock.map_err(failed)?;
    lock.lock().map_err(failed)?;
    let hash = blake3::hash(&archive).to_string();
    if fs::read_to_string(unpacked.join(STAMP)).is_ok_and(|stamp| stamp == hash) {
        return Ok(());
    }
    let scratch = tempfile::tempdir_in(&target).map_err(failed)?;
    tar::Archive::new(GzDecoder::new(&archive[..]))
        .unpack(&scratch)
        .map_err(|error| damaged(&format!("has an archive that cannot be unpacked: {error}")))?;
    replace_directory(&scratch.path().join("package"), &unpacked).map_err(failed)?;
    fs::write(unpacked.join(STAMP), hash).map_err(failed)
}

fn replace_directory(new: &Path, old: &Path) -> io::Result<()> {
    if old.exists() {
        fs::remove_dir_all(old)?;
    }
    fs::rename(new, old)
}

fn damaged(problem: &str) -> CliError {
    CliError::refused(Slug::BuildFailed, format!("{DIRECTORY}/ {problem}"))
        .hint("run `quorate module update-sdk`")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dependency_is_added_or_replaced_in_place() {
        for (before, after) in [
            (
                "{\n  \"quorate\": {},\n  \"devDependencies\": {\n    \"a\": \"1\"\n  }\n}\n",
                "{\n  \"quorate\": {},\n  \"devDependencies\": {\n    \"quorate\": \"new\",\n    \"a\": \"1\"\n  }\n}\n",
            ),
            (r#"{"devDependencies":{}}"#, r#"{"devDependencies":{"quorate": "new"}}"#),
            (r#"{"dependencies":{"quorate":"old"}}"#, r#"{"dependencies":{"quorate":"new"}}"#),
            (
                "\u{feff}{\"a\":1}",
                "\u{feff}{\"devDependencies\": { \"quorate\": \"new\" },\"a\":1}",
            ),
        ] {
            assert_eq!(with_dependency(before, "\"new\"").unwrap(), after);
        }
        assert!(with_dependency("[]", "\"new\"").is_err());
    }
}
