//! Joins the source files of a runtime into one text, which becomes a file or the start of a client.
//!
//! The *runtime* is the part of a client that is the same for all modules.
//!
//! The files in `client/typescript/` and `client/python/` are valid source files that import each other, so that linters
//! and type checkers can read them where they are. To be joined, they must follow three rules:
//!
//! - Blank lines must separate imports and lists of exports from other code, because `join` drops whole paragraphs.
//! - All files share one namespace with the types that are generated for the user's module. If two names collide, the
//!   generator renames the type, which breaks the programs that use it. So in Python, begin a new top-level name
//!   with `_`.
//! - Code that runs at the top level of a file may use only the files before it.

use std::collections::BTreeSet;

use crate::runtime_file::RELEASE;

macro_rules! sources {
    ($directory:literal: $($file:literal),+ $(,)?) => {
        &[$(include_str!(concat!("../../../", $directory, "/", $file))),+]
    };
}

const TYPESCRIPT: &[&str] = sources!("client/typescript/src":
    "client.ts",
    "errors.ts",
    "link.ts",
    "client-call.ts",
    "session.ts",
    "deadline.ts",
    "transport.ts",
    "response.ts",
    "retries.ts",
    "platform.ts",
    "batching.ts",
    "call-request.ts",
    "spreading.ts",
    "live.ts",
    "live-stream.ts",
    "live-request.ts",
    "live-pages.ts",
    "feeds.ts",
    "store.ts",
    "store-owner.ts",
    "streams.ts",
    "shapes.ts",
    "dates.ts",
    "dispatcher.ts",
    "tls.ts",
    "page-connections.ts",
    "exit.ts",
    "work.ts",
    "job-attempt.ts",
    "partitions.ts",
    "scopes.ts",
    "routes.ts",
    "user-routing.ts",
    "live-routing.ts",
    "stream-routing.ts",
    "tokens.ts",
    "contexts.ts",
    "module-types.ts",
    "options.ts",
);
const REACT: &[&str] = sources!("client/typescript/react": "hooks.ts");
const PYTHON: &[&str] = sources!("client/python/quorate_client":
    "module_types.py",
    "client.py",
    "errors.py",
    "link.py",
    "call.py",
    "live.py",
    "streams.py",
    "deadline.py",
    "shapes.py",
    "tls.py",
    "sequences.py",
    "blocking_http.py",
    "blocking_io.py",
    "async_http.py",
    "async_io.py",
    "batching.py",
    "spreading.py",
    "dates.py",
    "feeds.py",
    "work.py",
    "job_attempt.py",
    "partitions.py",
    "scopes.py",
    "routes.py",
    "user_routing.py",
    "tokens.py",
    "options.py",
);
/// Only a runtime in a file of its own has these.
const TYPESCRIPT_RELEASE: &[&str] = sources!("client/typescript/src": "release.ts");
const PYTHON_RELEASE: &[&str] = sources!("client/python/quorate_client": "release.py");

/// A paragraph that begins with one of these words is left out.
const LEFT_OUT_OF_TYPESCRIPT: &[&str] = &["import ", "export {", "export type {"];
const LEFT_OUT_OF_PYTHON: &[&str] = &["import ", "from "];

/// Python demands that this import comes first.
const FUTURE_IMPORT: &str = "from __future__ import annotations";

pub(super) fn typescript() -> String {
    join(TYPESCRIPT, "\n\n", LEFT_OUT_OF_TYPESCRIPT)
}

/// Returns the hooks. Each client has its own, so that the providers of several modules can be nested.
pub(super) fn react() -> String {
    join(REACT, "\n\n", LEFT_OUT_OF_TYPESCRIPT)
}

/// Returns the function that refuses a client from a different release.
pub(super) fn typescript_release_check() -> String {
    fill(&join(TYPESCRIPT_RELEASE, "", LEFT_OUT_OF_TYPESCRIPT), "@release@", RELEASE)
}

/// Like [`typescript_release_check`].
pub(super) fn python_release_check() -> String {
    fill(&join(PYTHON_RELEASE, "", LEFT_OUT_OF_PYTHON), "@release@", RELEASE)
}

/// `further_imports` are the lines that the generated code needs.
pub(super) fn python(further_imports: &[&str]) -> String {
    let mut lines = further_imports.to_vec();
    for &source in PYTHON {
        lines.extend(source.lines());
    }
    let code = join(PYTHON, "\n\n\n", LEFT_OUT_OF_PYTHON);
    format!("{}\n{code}", python_imports(&lines))
}

/// Collects the imports from the standard library in `lines`, each once, and in the order of isort.
pub(super) fn python_imports(lines: &[&str]) -> String {
    let mut module_imports = BTreeSet::new();
    let mut name_imports = BTreeSet::new();
    let mut typing_names: Vec<&str> = Vec::new();
    for &line in lines {
        if line.starts_with("from .") || line == FUTURE_IMPORT {
            continue;
        }
        if let Some(names) = line.strip_prefix("from typing import ") {
            typing_names.extend(names.split(", "));
        } else if line.starts_with("import ") {
            module_imports.insert(line);
        } else if line.starts_with("from ") {
            name_imports.insert(line);
        }
    }
    // Classes come before functions.
    typing_names.sort_by_key(|name| (name.starts_with(char::is_lowercase), name.to_lowercase()));
    typing_names.dedup();

    let mut imports = format!("{FUTURE_IMPORT}\n\n");
    for line in module_imports.into_iter().chain(name_imports) {
        imports += &format!("{line}\n");
    }
    if typing_names.is_empty() {
        return imports;
    }
    imports += "from typing import (\n";
    for name in typing_names {
        imports += &format!("    {name},\n");
    }
    imports + ")\n"
}

/// Joins the files, without the paragraphs that begin with one of the prefixes in `left_out`.
fn join(sources: &[&str], separator: &str, left_out: &[&str]) -> String {
    let is_kept = |paragraph: &&str| !left_out.iter().any(|start| paragraph.starts_with(start));
    let mut files = Vec::new();
    for source in sources {
        let paragraphs: Vec<&str> = source.trim_end().split("\n\n").filter(is_kept).collect();
        files.push(paragraphs.join("\n\n"));
    }
    files.join(separator) + "\n"
}

/// Replaces `marker` in a runtime.
///
/// # Panics
/// If the runtime lacks the marker. That depends on no input, so every test of a client shows it.
pub(super) fn fill(runtime: &str, marker: &str, text: &str) -> String {
    assert!(runtime.contains(marker), "the runtime lacks `{marker}`");
    runtime.replace(marker, text)
}
