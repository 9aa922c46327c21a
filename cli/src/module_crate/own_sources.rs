//! Searches the sources that a module's author has written, for code that behaves differently on a node.
//!
//! The search only leads to warnings and to trial builds. It never decides what a module contains.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, Package};
use walkdir::{DirEntry, WalkDir};

use super::SDK;
use super::outline::{Outline, Static, StaticKind};

const PRINT_MACROS: [&str; 5] = ["print", "println", "eprint", "eprintln", "dbg"];
/// The types of statics that build themselves at their first use.
const LAZY_TYPES: [&str; 2] = ["LazyLock", "Lazy"];
/// The types of statics that a function fills.
const ONCE_TYPES: [&str; 2] = ["OnceLock", "OnceCell"];

/// The Rust files of a module's crate, and of its dependencies by path other than the SDK.
#[derive(Debug, Default)]
pub(super) struct OwnSources {
    /// The names of these crates, as paths in Rust have them.
    crates: Vec<String>,
    files: BTreeMap<PathBuf, Outline>,
}

impl OwnSources {
    /// Blocks.
    pub(super) fn read(package: &Package) -> Self {
        let mut sources = Self::default();
        for target in package.targets.iter().filter(|target| target.is_cdylib()) {
            sources.crates.push(target.name.replace('-', "_"));
            sources.add(target.src_path.with_file_name("").as_std_path());
        }
        for program in package.targets.iter().filter(|target| target.is_bin()) {
            sources.files.remove(program.src_path.as_std_path());
        }
        for dependency in &package.dependencies {
            if let Some(path) = &dependency.path
                && dependency.kind == DependencyKind::Normal
                && dependency.name != SDK
            {
                sources.crates.push(dependency.name.replace('-', "_"));
                sources.add(path.join("src").as_std_path());
            }
        }
        sources
    }

    fn add(&mut self, directory: &Path) {
        // A library whose root is beside its manifest has these two directories among its sources.
        let is_own = |entry: &DirEntry| {
            entry.file_name() != "target" && !entry.path().join("Cargo.toml").exists()
        };
        for entry in WalkDir::new(directory).min_depth(1).into_iter().filter_entry(is_own).flatten()
        {
            if entry.path().extension().is_some_and(|extension| extension == "rs")
                && let Ok(text) = fs::read_to_string(entry.path())
            {
                self.files.insert(entry.into_path(), Outline::of(&text));
            }
        }
    }

    pub(super) fn crates(&self) -> &[String] {
        &self.crates
    }

    /// Returns true if the sources have such an identifier. The module need not contain that code.
    pub(super) fn has_name(&self, is_wanted: impl Fn(&str) -> bool) -> bool {
        self.files.values().flat_map(|outline| &outline.names).any(|name| is_wanted(name))
    }

    /// Returns the warnings about the files among `compiled`. Their paths are shown relative to `root`.
    pub(super) fn warnings(&self, compiled: &[PathBuf], root: &Path) -> Vec<String> {
        let files = || {
            self.files
                .iter()
                .filter(|(file, _)| compiled.contains(file) && !file.ends_with("build.rs"))
        };
        let location = |file: &Path, line: usize| {
            format!("{}:{line}", file.strip_prefix(root).unwrap_or(file).display())
        };
        let mut prints = Vec::new();
        // The identifiers in the call of `constants!`, if there is one.
        let mut constants = None;
        for (file, outline) in files() {
            for call in &outline.macro_calls {
                if PRINT_MACROS.contains(&call.name.as_str()) {
                    prints.push(location(file, call.line));
                } else if call.name == "constants" {
                    constants = Some(&call.names);
                }
            }
        }
        prints.dedup();

        let mut warnings = Vec::new();
        if !prints.is_empty() {
            warnings.push(format!(
                "warning: a node drops the output of println! and dbg!, at {}\n  \
                 hint: the lines of `log::info!` appear in `quorate module logs`",
                prints.join(", ")
            ));
        }
        let lazy_types = self.with_aliases(&LAZY_TYPES);
        let once_types = self.with_aliases(&ONCE_TYPES);
        for (file, outline) in files() {
            for Static { name, line, kind, is_in_function } in &outline.statics {
                let can_be_listed = match kind {
                    StaticKind::OfType(ty) if once_types.contains(ty.as_str()) => false,
                    StaticKind::OfType(ty) if !lazy_types.contains(ty.as_str()) => continue,
                    StaticKind::OfType(_) | StaticKind::Ref => !is_in_function,
                };
                // The list reaches any other static through some function, whose name says nothing about the static.
                if !constants.is_some_and(|list| !can_be_listed || list.contains(name)) {
                    warnings.push(lazy_warning(name, &location(file, *line), can_be_listed));
                }
            }
        }
        warnings
    }

    /// Returns the names of `types`, and all other names that the sources give them.
    fn with_aliases<'a>(&'a self, types: &[&'a str]) -> BTreeSet<&'a str> {
        let mut names = BTreeSet::new();
        let mut pending = types.to_vec();
        while let Some(name) = pending.pop() {
            if names.insert(name) {
                let aliases = self.files.values().flat_map(|outline| &outline.aliases);
                pending
                    .extend(aliases.filter(|alias| alias.target == name).map(|alias| &*alias.name));
            }
        }
        names
    }
}

fn lazy_warning(name: &str, location: &str, can_be_listed: bool) -> String {
    let remedy = if can_be_listed {
        format!("name it in `quorate_guest::constants!({name});`")
    } else {
        "call the function that uses it in `quorate_guest::constants!(..);`".to_owned()
    };
    format!(
        "warning: the lazy static {name} at {location} is built again for each call\n  \
         hint: to build it once, with the module, {remedy}"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first line of each warning about a file with this text.
    fn warnings(text: &str) -> Vec<String> {
        let file = PathBuf::from("/mine/src/lib.rs");
        let sources =
            OwnSources { crates: Vec::new(), files: [(file.clone(), Outline::of(text))].into() };
        let warnings = sources.warnings(&[file], Path::new("/mine"));
        warnings.iter().map(|warning| warning.lines().next().unwrap().to_owned()).collect()
    }

    #[test]
    fn prints_are_found_outside_comments_and_tests() {
        let text = "#[cfg(test)]\nmod more;\nfn a() {\n    // println!(\"a\");\n    std::eprintln!(\"b\");\n    \
                    blueprint!(1);\n}\n#[cfg(test)]\nmod tests {\n    fn b() {\n    }\n    dbg!(2);\n}\n\
                    fn c() { let c = dbg!(3); }\n";
        let expected =
            "warning: a node drops the output of println! and dbg!, at src/lib.rs:5, src/lib.rs:14";
        assert_eq!(warnings(text), [expected]);
    }

    #[test]
    fn prints_are_found_with_any_brackets_but_not_in_strings_or_block_comments() {
        let text = r#"fn a() {
            /* println!("a");
               dbg!(1); */
            let b = "println!(b)";
            println! { "{b}" }
            let c = vec![dbg! (1); 2];
        }"#;
        let expected =
            "warning: a node drops the output of println! and dbg!, at src/lib.rs:5, src/lib.rs:6";
        assert_eq!(warnings(text), [expected]);
    }

    #[test]
    fn lazy_static_is_found_behind_aliases() {
        let text = "use std::sync::LazyLock as Late;\ntype Pattern = Late<Regex>;\n\
                    static A:\n    Pattern = Late::new(a);";
        assert_eq!(
            warnings(text),
            ["warning: the lazy static A at src/lib.rs:3 is built again for each call"]
        );
    }

    #[test]
    fn statics_are_reported_until_they_are_constants() {
        let statics = "pub(crate) static A: std::sync::LazyLock<Regex> = LazyLock::new(a);\n\
                       lazy_static! {\n    static ref AB: u8 = 1;\n}\n\
                       fn c() {\n    static C: OnceLock<u8> = OnceLock::new();\n}\n\
                       static PLAIN: &'static str = \"\";\n";
        assert_eq!(warnings(statics).len(), 3);
        let expected = "warning: the lazy static A at src/lib.rs:1 is built again for each call";
        assert_eq!(
            warnings(&format!("{statics}constants!(AB, c());\nfn a() {{ A; }}")),
            [expected]
        );
        assert_eq!(warnings(&format!("{statics}constants!(\n    A,\n    AB,\n);")), [""; 0]);
    }
}
