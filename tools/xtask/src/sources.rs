//! Lists the files of the workspace, for the checks that read all sources.

use std::fs;
use std::process::Command;

use anyhow::Result;
use quorate_toolchain::process;

use crate::workspace;

/// The files in directories with these names are *frozen*: they never change, so no check may ask for a change.
const FROZEN_DIRECTORIES: [&str; 2] = ["releases", "golden"];

/// Returns the files that git does not ignore and that are not frozen, relative to the root of the workspace.
pub(crate) fn list() -> Result<Vec<String>> {
    // Git gets an empty repository, so `ls-files --others` lists all files as untracked. This way, the checks also work
    // in a copy of the sources without `.git`.
    let root = workspace::root();
    let empty_repository = workspace::target_dir().join("empty.git");
    let git = || {
        let mut git = Command::new("git");
        git.env("GIT_DIR", &empty_repository).env_remove("GIT_INDEX_FILE").current_dir(&root);
        git
    };
    fs::create_dir_all(&empty_repository)?;
    process::read(git().args(["init", "--bare"]))?;

    let list = ["--work-tree=.", "ls-files", "-z", "--others", "--exclude-standard"];
    let names = process::read(git().args(list).arg("--exclude=node_modules"))?;
    Ok(names.split_terminator('\0').filter(|name| !is_frozen(name)).map(str::to_owned).collect())
}

fn is_frozen(name: &str) -> bool {
    name.split('/').any(|part| FROZEN_DIRECTORIES.contains(&part))
}
