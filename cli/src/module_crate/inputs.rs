//! Finds the files that a build has read, even if it has failed, so that `quorate dev --watch` can watch them.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::Message;
use walkdir::WalkDir;

use super::REMAPPED_WORKSPACE;

/// The local crates and files that cargo's messages have named. Crates from a registry never change.
#[derive(Debug, Default)]
pub(super) struct BuildInputs {
    /// The directories of the packages, including those of indirect dependencies.
    pub(super) packages: BTreeSet<PathBuf>,
    /// The names of their crates, as in the names of the compiler's files.
    crates: BTreeSet<String>,
    /// The files of warnings and errors. After a syntax error, the compiler names them nowhere else.
    diagnosed: BTreeSet<PathBuf>,
}

impl BuildInputs {
    pub(super) fn note(&mut self, message: &Message) {
        let (package, target, spans) = match message {
            Message::CompilerArtifact(built) => (&built.package_id, &built.target, &[][..]),
            Message::CompilerMessage(said) => {
                (&said.package_id, &said.target, &said.message.spans[..])
            }
            _ => return,
        };
        if !package.repr.starts_with("path+") {
            return;
        }
        let mut directories = target.src_path.as_std_path().ancestors();
        let directory = directories.find(|directory| directory.join("Cargo.toml").is_file());
        self.packages.extend(directory.map(Path::to_owned));
        self.crates.insert(target.name.replace('-', "_"));
        self.diagnosed.extend(spans.iter().map(|span| PathBuf::from(&span.file_name)));
    }

    /// Returns the files that the compiler has read for these crates. The compiler runs in `workspace`, and lists them
    /// somewhere below `build_directory`.
    pub(super) fn files(&self, workspace: &Path, build_directory: &Path) -> Vec<PathBuf> {
        let mut files = self.diagnosed.clone();
        let remapped = self.diagnosed.iter().map(|file| file.strip_prefix(REMAPPED_WORKSPACE));
        files.extend(remapped.flatten().map(Path::to_owned));
        for entry in WalkDir::new(build_directory).into_iter().flatten() {
            // The name is `CRATE.d` or `CRATE-HASH.d`.
            let stem = entry.file_name().to_str().and_then(|name| name.strip_suffix(".d"));
            let name = stem.and_then(|stem| stem.split('-').next());
            if name.is_some_and(|name| self.crates.contains(name)) {
                files.extend(prerequisites(entry.path()));
            }
        }
        files.iter().map(|file| workspace.join(file)).filter(|file| file.is_file()).collect()
    }
}

/// Returns the sources in a file with rules for `make`, as cargo and the compiler write them.
pub(super) fn prerequisites(rules: &Path) -> Vec<PathBuf> {
    let rules = fs::read_to_string(rules).unwrap_or_default();
    // The first rule is `TARGET: SOURCE SOURCE`. A space within a path is escaped, and is hidden as NUL during the split.
    let rule = rules.lines().next().unwrap_or_default().replace("\\ ", "\0");
    let sources = rule.split_whitespace().skip(1);
    sources.map(|path| path.replace('\0', " ").into()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn failed_build_names_the_files_of_an_indirect_dependency() {
        let workspace = tempfile::tempdir().expect("a directory");
        let path = |name: &str| workspace.path().join(name);
        for (name, text) in [
            ("money/Cargo.toml", ""),
            ("money/tax rates.csv", ""),
            ("shared/broken.rs", ""),
            ("unrelated.rs", ""),
            (
                "target/deps/my_money-1f.d",
                "my_money-1f.d: money/tax\\ rates.csv\n\n# env-dep:A=b\n",
            ),
            ("target/deps/serde-2e.d", "serde-2e.d: unrelated.rs\n"),
        ] {
            fs::create_dir_all(path(name).with_file_name("")).expect("a directory");
            fs::write(path(name), text).expect("a file");
        }
        let span = json!({
            "file_name": "shared/broken.rs", "byte_start": 0, "byte_end": 0, "line_start": 1, "line_end": 1,
            "column_start": 1, "column_end": 1, "is_primary": true, "text": [],
        });
        let message = json!({
            "reason": "compiler-message",
            "package_id": "path+file:///money#my-money@0.1.0",
            "target": { "name": "my-money", "kind": ["lib"], "src_path": path("money/src/lib.rs") },
            "message": { "message": "wrong", "level": "error", "spans": [span], "children": [] },
        });
        let mut inputs = BuildInputs::default();
        inputs.note(&serde_json::from_str(&message.to_string()).expect("a message"));

        assert_eq!(inputs.packages, BTreeSet::from([path("money")]));
        let files = inputs.files(workspace.path(), &path("target"));
        assert_eq!(files, [path("money/tax rates.csv"), path("shared/broken.rs")]);
    }
}
