//! Checks the Markdown documents: the table of contents of docs/, links, paths of source files, wording, and code.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use quorate_tests::{quorate_binary, succeed};

use crate::interop::environment::Environment;

/// The pages that tests write from the source code.
const GENERATED_PAGES: [&str; 4] = [
    "internals/admin-json.md",
    "reference/commands.md",
    "reference/configuration.md",
    "reference/metrics.md",
];

/// Returns the root of the repository.
fn root() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

/// Returns the files with this extension at or below `path`, except for hidden, built and downloaded files.
fn files(path: PathBuf, extension: &str) -> Vec<PathBuf> {
    let is_ours =
        |name: &str| !name.starts_with('.') && !["target", "node_modules"].contains(&name);
    // `read_dir` fails for a file.
    match fs::read_dir(&path) {
        Ok(entries) => entries
            .map(|entry| entry.unwrap())
            .filter(|entry| is_ours(&entry.file_name().to_string_lossy()))
            .flat_map(|entry| files(entry.path(), extension))
            .collect(),
        Err(_) if path.extension().is_some_and(|found| found == extension) => vec![path],
        Err(_) => Vec::new(),
    }
}

/// Returns the documents in docs/.
fn pages() -> Vec<PathBuf> {
    files(root().join("docs"), "md")
}

/// Returns the pages and the documents in the root directory, each with its text.
fn manual() -> impl Iterator<Item = (PathBuf, String)> {
    let top = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md"];
    let top = top.map(|name| root().join(name));
    pages().into_iter().chain(top).map(|path| (path.clone(), fs::read_to_string(path).unwrap()))
}

/// Returns true if the path of `document` ends with one of the `names`.
fn is_one_of(document: &Path, names: &[&str]) -> bool {
    names.iter().any(|name| document.ends_with(name))
}

/// Returns the relative links of a document.
fn links(text: &str) -> Vec<&str> {
    let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
    links.filter(|link| !link.is_empty() && !link.contains("://")).collect()
}

/// Returns the anchor of a line that is a heading. For example, `## Back up` has the anchor `back-up`.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').strip_prefix(' ')?;
    let kept = title.chars().filter(|letter| letter.is_alphanumeric() || " -_".contains(*letter));
    Some(kept.collect::<String>().to_lowercase().replace(' ', "-"))
}

#[test]
fn summary_lists_every_page() {
    let docs = root().join("docs");
    let summary = fs::read_to_string(docs.join("SUMMARY.md")).unwrap();
    let listed = links(&summary);
    for page in pages() {
        let name = page.strip_prefix(&docs).unwrap().to_str().unwrap();
        assert!(name == "SUMMARY.md" || listed.contains(&name), "SUMMARY.md lacks {name}");
    }
}

#[test]
fn links_lead_to_existing_files_and_headings() {
    for (document, text) in manual() {
        for link in links(&text) {
            let (file, heading) = link.split_once('#').unwrap_or((link, ""));
            let target =
                if file.is_empty() { document.clone() } else { document.with_file_name(file) };
            let has_heading = || {
                let text = fs::read_to_string(&target).unwrap();
                text.lines().filter_map(anchor).any(|anchor| anchor == heading)
            };
            let exists = target.exists() && (heading.is_empty() || has_heading());
            assert!(exists, "{} links to {link}", document.display());
        }
    }
}

#[test]
fn only_the_table_of_releases_names_their_commits() {
    let table = fs::read_to_string(root().join("docs/run/older-releases.md")).unwrap();
    let rows = table.lines().filter(|line| line.starts_with("| 0."));
    // A row begins like "| 0.1.0 | `HASH` |". Take the first seven digits of the hash. The newest release has none.
    let cells = rows.filter_map(|row| row.split(" | `").nth(1)?.get(..7));
    let commits: Vec<_> = cells.filter(|cell| u32::from_str_radix(cell, 16).is_ok()).collect();
    // Make sure that the table was understood.
    assert!(commits.len() >= 3, "{commits:?}");
    for (document, text) in manual() {
        // Each hash appears once in the table's page, and nowhere else.
        let allowed = usize::from(document.ends_with("older-releases.md"));
        for commit in &commits {
            assert_eq!(text.matches(*commit).count(), allowed, "{}: {commit}", document.display());
        }
    }
}

#[test]
fn only_the_pages_about_releases_name_older_ones() {
    // 0.1.0 and 0.2.0 are missing here, because they are also versions of modules in examples.
    let older_releases = ["0.1.1", "0.1.2", "0.1.3", "0.1.4", "0.1.5", "0.1.6"];
    let exempt = ["CHANGELOG.md", "older-releases.md", "releasing.md", "upgrade-to-0.3.md"];
    for (document, text) in manual() {
        if is_one_of(&document, &exempt) || is_one_of(&document, &GENERATED_PAGES) {
            continue;
        }
        // Whole numbers are compared, so that the address 10.0.1.1 does not count.
        let numbers = text.split(|letter: char| !letter.is_ascii_digit() && letter != '.');
        for number in numbers.map(|number| number.trim_matches('.')) {
            assert!(!older_releases.contains(&number), "{} names {number}", document.display());
        }
    }
}

#[test]
fn named_source_files_exist() {
    for (document, text) in manual() {
        let words = text.split(|letter: char| letter.is_whitespace() || "`(),".contains(letter));
        for path in words.filter(|word| word.contains("/src/") || word.contains("/tests/")) {
            // A path that does not start with one of our directories is relative, or belongs to a user's crate.
            let is_ours = root().join(path.split('/').next().unwrap()).is_dir();
            assert!(!is_ours || root().join(path).exists(), "{} names {path}", document.display());
        }
    }
}

#[test]
fn tests_that_the_guarantees_name_exist() {
    for path in ["docs/guarantees.md", "docs/reference/known-limits.md"] {
        let page = fs::read_to_string(root().join(path)).unwrap();
        let lists = page.split("\n\n").filter(|paragraph| paragraph.starts_with("Tests: "));
        assert_named_tests_exist(lists);
    }
}

#[test]
fn checks_of_the_invariants_exist() {
    let page = fs::read_to_string(root().join("tests/INVARIANTS.md")).unwrap();
    assert_named_tests_exist(page.lines());
}

/// Checks that each name in backticks is a file or a function.
fn assert_named_tests_exist<'a>(lists: impl Iterator<Item = &'a str>) {
    let quoted = lists.flat_map(|list| list.split('`').skip(1).step_by(2));
    let mut missing: BTreeSet<&str> = quoted.filter(|name| !root().join(name).is_file()).collect();
    assert!(!missing.is_empty(), "the page names no test");
    for file in files(root(), "rs") {
        let source = fs::read_to_string(file).unwrap();
        for function in source.split("fn ").filter_map(|rest| rest.split('(').next()) {
            missing.remove(function);
        }
    }
    assert!(missing.is_empty(), "no test is called {missing:?}");
}

/// From empty hosts to a verified backup, production.md lets the reader type only three different `quorate` commands,
/// and edit no file with `sed`. The commands that systemd runs, such as `serve`, do not count.
#[test]
fn three_typed_commands_lead_to_a_verified_backup() {
    let page = fs::read_to_string(root().join("docs/run/production.md")).unwrap();
    let (_, steps) = page.split_once("## Start the cluster").unwrap();
    let (steps, _) = steps.split_once("systemctl start quorate-backup-verify").unwrap();
    let words: Vec<&str> = steps.split([' ', '\n', '`']).collect();
    assert!(!words.contains(&"sed"));

    // A command is named by its first two words. The page may also run it in a loop with `until`.
    let typed: BTreeSet<String> = steps
        .lines()
        .filter_map(|line| line.trim().trim_start_matches("until ").strip_prefix("quorate "))
        .map(|arguments| arguments.split(' ').take(2).collect::<Vec<_>>().join(" "))
        .collect();
    assert_eq!(Vec::from_iter(typed), ["access add", "cluster form", "identity new"]);
}

/// The manual must use the words that programmers search for: machine, directory, CPU, generate keys, and revoke. The
/// check also covers the CLI's help, from which the page of commands is generated.
#[test]
fn manual_uses_the_usual_words() {
    let unusual = [" computer", " folder", "<folder>", " processor", "make the keys", "lock out"];
    for (document, text) in manual() {
        let text = text.to_lowercase().replace('\n', " ");
        let found = unusual.iter().find(|words| text.contains(**words));
        assert_eq!(found, None, "{}", document.display());
    }
}

/// tests/doctests/ compiles Rust, and `documents/code.mjs` checks TypeScript and Python. Each finds its blocks by their
/// opening fence.
#[test]
fn no_block_of_code_escapes_the_compilers() {
    let compiled = ["rust", "rust,no_run", "ts", "tsx", "python"];
    let others = "bash console diff dotenv ini json nginx promql sh sql text toml yaml";
    let sources = files(root().join("cli/tests/cli"), "rs");
    let project_tests: String =
        sources.iter().map(|path| fs::read_to_string(path).unwrap()).collect();
    for path in pages() {
        let page = path.strip_prefix(root()).unwrap().to_str().unwrap();
        let text = fs::read_to_string(&path).unwrap();
        let fences = text.lines().filter_map(|line| line.trim_start().strip_prefix("```"));
        for kind in fences.step_by(2) {
            let language = kind.split(' ').next().unwrap();
            let is_checked = if kind.starts_with("rust file=") {
                project_tests.contains(&format!("/{page}\")"))
            } else {
                compiled.contains(&kind) || others.split(' ').any(|other| other == language)
            };
            assert!(is_checked, "no test compiles the block `{kind}` of {page}");
        }
    }
}

#[test]
#[ignore = "tools"]
fn typescript_and_python_of_the_manual_have_correct_types() {
    let packages = "esbuild@0.28 typescript@7 @types/node@26 @types/react@19 @types/react-dom@19";
    let check = "require.resolve('@types/react-dom/package.json')";
    let node = Environment::node_with("node-manual-1", check, packages);
    let directory = tempfile::tempdir().unwrap();
    let mut script = node.command();
    script.arg(root().join("tests/cluster/documents/code.mjs")).arg(quorate_binary());
    script.arg(node.file("node_modules")).arg(Environment::mypy().file("bin/python"));
    succeed(script.arg(directory.path()));
}
