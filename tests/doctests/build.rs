//! Turns each block of Rust in the manual into a documentation test. `contexts.md` completes those that are fragments.
//!
//! A block with `file=NAME` belongs to a project, which `cli/tests/cli/templates/` builds.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

const MANUAL: &str = "../../docs";
const CONTEXTS: &str = "contexts.md";
/// Stands for the block in its context.
const PLACEHOLDER: &str = "BLOCK\n";

struct Block {
    /// The nearest heading above the block, without its `##`.
    heading: String,
    line: usize,
    /// The text after the opening fence, such as `rust,no_run`.
    kind: String,
    code: String,
}

fn main() {
    println!("cargo::rerun-if-changed={MANUAL}");
    println!("cargo::rerun-if-changed={CONTEXTS}");
    let mut contexts = rust_blocks(Path::new(CONTEXTS));
    let mut tests = String::new();
    for path in pages(Path::new(MANUAL)) {
        let page = path.strip_prefix(MANUAL).expect("it is in the manual").display().to_string();
        for Block { line, kind, mut code, .. } in rust_blocks(&path) {
            if let Some(at) = contexts.iter().position(|context| context.is_for(&page, &code)) {
                code = contexts.remove(at).code.replace(PLACEHOLDER, &code);
            }
            // A documentation test would leave out the functions with this attribute.
            let doc = format!("```{kind}\n{}```", code.replace("#[test]\n", ""));
            let name = page.replace(['/', '-', '.'], "_");
            writeln!(tests, "#[doc = {doc:?}]\nmod {name}_line_{line} {{}}").expect("it can grow");
        }
    }
    // An error of this script would also stop builds that run no documentation test.
    for Block { heading, .. } in contexts {
        let message = format!("{CONTEXTS}: the manual has no block for {heading}");
        writeln!(tests, "compile_error!({message:?});").expect("it can grow");
    }
    let directory = PathBuf::from(env::var_os("OUT_DIR").expect("cargo runs this script"));
    fs::write(directory.join("manual.rs"), tests).expect("the tests can be written");
}

impl Block {
    /// The heading of a context has a page, and the beginning of a block in backticks.
    fn is_for(&self, page: &str, code: &str) -> bool {
        let start = self.heading.strip_prefix(page).and_then(|rest| rest.split('`').nth(1));
        start.is_some_and(|start| code.starts_with(start))
    }
}

fn pages(path: &Path) -> Vec<PathBuf> {
    match fs::read_dir(path) {
        Ok(entries) => entries.flatten().flat_map(|entry| pages(&entry.path())).collect(),
        Err(_) if path.extension().is_some_and(|found| found == "md") => vec![path.to_owned()],
        Err(_) => Vec::new(),
    }
}

fn rust_blocks(path: &Path) -> Vec<Block> {
    let text = fs::read_to_string(path).expect("the page can be read");
    let mut lines = (1..).zip(text.lines());
    let mut heading = "";
    let mut blocks = Vec::new();
    while let Some((number, line)) = lines.next() {
        heading = line.strip_prefix("## ").unwrap_or(heading);
        let Some(kind) = line.trim_start().strip_prefix("```") else { continue };
        let mut code = String::new();
        // `take_while` also consumes the closing fence.
        for (_, line) in lines.by_ref().take_while(|(_, line)| line.trim_start() != "```") {
            code.extend([line, "\n"]);
        }
        if kind.starts_with("rust") && !kind.contains(" file=") {
            let heading = heading.to_owned();
            blocks.push(Block { heading, line: number, kind: kind.to_owned(), code });
        }
    }
    blocks
}
