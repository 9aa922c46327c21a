//! Joins the parts of a runtime into one text, because a generated client is one file.
//!
//! The parts in `typescript/` and `python/` are modules, so that linters and type checkers can read them where
//! they are. Their imports and their lists of exports are paragraphs of their own, which are left out here.

use std::collections::BTreeSet;

macro_rules! parts {
    ($directory:literal: $($file:literal),+) => {
        &[$(include_str!(concat!($directory, "/", $file))),+]
    };
}

// The top level of a part may use only earlier parts.
const TYPESCRIPT: &[&str] = parts!("typescript":
    "client.ts", "errors.ts", "link.ts", "retries.ts", "batching.ts", "live.ts", "streams.ts", "shapes.ts", "platform.ts",
    "live-stream.ts", "dates.ts", "live-pages.ts", "store.ts", "work.ts", "partitions.ts",
    "call-request.ts", "tokens.ts"
);
const PYTHON: &[&str] = parts!("python":
    "client.py", "errors.py", "link.py", "live.py", "streams.py", "shapes.py", "tls.py",
    "sequences.py", "blocking_io.py", "async_io.py", "batching.py", "dates.py", "work.py", "partitions.py",
    "tokens.py"
);
const FUTURE: &str = "from __future__ import annotations";
const LEFT_OUT_OF_TYPESCRIPT: &[&str] = &["import ", "export {", "export type {"];

pub(super) fn typescript() -> String {
    join(TYPESCRIPT, "\n\n", LEFT_OUT_OF_TYPESCRIPT)
}

/// Returns the hooks, which follow the runtime for TypeScript.
pub(super) fn react() -> String {
    let hooks = join(parts!("react": "hooks.ts"), "", LEFT_OUT_OF_TYPESCRIPT);
    format!("\nimport * as React from \"react\";\n\n{hooks}")
}

/// Begins with the imports of all parts from the standard library, and with `imports` for the generated code.
pub(super) fn python(imports: impl Iterator<Item = &'static str>) -> String {
    let lines = PYTHON.iter().flat_map(|&part| part.lines()).chain(imports);
    let (mut modules, mut others, mut types) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for line in lines.filter(|line| !line.starts_with("from .") && *line != FUTURE) {
        if let Some(names) = line.strip_prefix("from typing import ") {
            types.extend(names.split(", ").map(|name| format!("    {name},\n")));
        } else if line.starts_with("import ") {
            modules.insert(format!("{line}\n"));
        } else if line.starts_with("from ") {
            others.insert(format!("{line}\n"));
        }
    }
    // The order of isort: classes, and then functions.
    types.sort_by_key(|name| (name.trim().starts_with(char::is_lowercase), name.to_lowercase()));
    types.dedup();
    let (imports, types) = (String::from_iter(modules.into_iter().chain(others)), types.concat());
    let code = join(PYTHON, "\n\n\n", &["import ", "from "]);
    format!("{FUTURE}\n\n{imports}from typing import (\n{types})\n\n{code}")
}

fn join(parts: &[&str], separator: &str, left_out: &[&str]) -> String {
    let is_kept = |paragraph: &&str| !left_out.iter().any(|start| paragraph.starts_with(start));
    let code =
        |part: &&str| Vec::from_iter(part.trim_end().split("\n\n").filter(is_kept)).join("\n\n");
    Vec::from_iter(parts.iter().map(code)).join(separator) + "\n"
}

/// Replaces `marker` in a runtime.
///
/// # Panics
/// If the runtime lacks it. That depends on no input, so every test of a client shows it.
pub(super) fn fill(runtime: &str, marker: &str, text: &str) -> String {
    assert!(runtime.contains(marker), "the runtime lacks `{marker}`");
    runtime.replace(marker, text)
}
