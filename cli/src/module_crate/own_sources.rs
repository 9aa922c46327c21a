//! Searches the sources that a module's author has written, for code that behaves differently on a node.
//!
//! The search goes by lines, and only leads to warnings and to options of the build.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use cargo_metadata::{DependencyKind, Package};

use super::SDK;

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
    texts: BTreeMap<PathBuf, String>,
}

/// A line that is compiled into the module.
struct CodeLine<'a> {
    file: &'a Path,
    number: usize,
    text: &'a str,
}

impl OwnSources {
    /// Blocks.
    pub(super) fn read(package: &Package) -> Self {
        let mut sources = Self::default();
        for target in package.targets.iter().filter(|target| target.is_cdylib()) {
            sources.crates.push(target.name.replace('-', "_"));
            sources.add(target.src_path.with_file_name("").as_std_path());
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
        for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
            let path = entry.path();
            // A library whose root is beside its manifest has these two directories among its sources.
            let is_foreign = entry.file_name() == "target" || path.join("Cargo.toml").exists();
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && !is_foreign {
                self.add(&path);
            } else if path.extension().is_some_and(|extension| extension == "rs")
                && let Ok(text) = fs::read_to_string(&path)
            {
                self.texts.insert(path, text);
            }
        }
    }

    pub(super) fn crates(&self) -> &[String] {
        &self.crates
    }

    /// Returns true if a line outside comments and tests has one of `words`.
    pub(super) fn mention(&self, words: &[&str]) -> bool {
        self.lines().any(|line| words.iter().any(|word| line.text.contains(word)))
    }

    /// Returns the warnings about the files among `compiled`. Their paths are shown relative to `root`.
    pub(super) fn warnings(&self, compiled: &[PathBuf], root: &Path) -> Vec<String> {
        let is_compiled = |file: &Path| {
            compiled.iter().any(|compiled| compiled == file) && !file.ends_with("build.rs")
        };
        let lines: Vec<_> = self.lines().filter(|line| is_compiled(line.file)).collect();
        let location = |line: &CodeLine<'_>| {
            format!(
                "{}:{}",
                line.file.strip_prefix(root).unwrap_or(line.file).display(),
                line.number
            )
        };
        let mut warnings = Vec::new();

        let prints: Vec<_> = lines.iter().filter(|line| prints(line.text)).map(location).collect();
        if !prints.is_empty() {
            warnings.push(format!(
                "warning: a node drops the output of println! and dbg!, at {}\n  \
                 hint: the lines of `log::info!` appear in `quorate module logs`",
                prints.join(", ")
            ));
        }

        let list = constants_list(&lines);
        for line in &lines {
            let Some(lazy) = LazyStatic::declared_in(line.text) else { continue };
            // The list reaches any other static through some function, whose name says nothing about the static.
            let is_prepared = list.as_ref().is_some_and(|list| {
                !lazy.can_be_listed || words(list).any(|word| word == lazy.name)
            });
            if !is_prepared {
                warnings.push(lazy.warning(&location(line)));
            }
        }
        warnings
    }

    fn lines(&self) -> impl Iterator<Item = CodeLine<'_>> {
        self.texts.iter().flat_map(|(file, text)| code_lines(file, text))
    }
}

/// Returns the lines of a file without comments, and without the items that only tests or other targets have.
fn code_lines<'a>(file: &'a Path, text: &'a str) -> Vec<CodeLine<'a>> {
    let mut code = Vec::new();
    let mut lines = (1..).zip(text.lines());
    while let Some((number, text)) = lines.next() {
        let trimmed = text.trim_start();
        if ["#[cfg(test)]", "#[test]", "#[cfg(not(target_"]
            .iter()
            .any(|start| trimmed.starts_with(start))
        {
            // The item ends with the first `;` or `}` at the attribute's own depth.
            let depth = indentation(text);
            lines.find(|(_, text)| {
                indentation(text) <= depth && text.trim_end().ends_with([';', '}'])
            });
        } else if !trimmed.starts_with("//") {
            code.push(CodeLine { file, number, text });
        }
    }
    code
}

fn indentation(line: &str) -> usize {
    line.len() - line.trim_start().len()
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '_').filter(|word| !word.is_empty())
}

fn prints(line: &str) -> bool {
    let before_calls = line.match_indices("!(").map(|(position, _)| &line[..position]);
    before_calls.filter_map(|before| words(before).last()).any(|name| PRINT_MACROS.contains(&name))
}

/// Returns the text of the call of `constants!`.
fn constants_list(lines: &[CodeLine<'_>]) -> Option<String> {
    let start = lines.iter().position(|line| line.text.contains("constants!"))?;
    let mut list = String::new();
    for line in &lines[start..] {
        list += line.text;
        list += "\n";
        if indentation(line.text) <= indentation(lines[start].text)
            && line.text.contains([';', '}'])
        {
            break;
        }
    }
    Some(list)
}

struct LazyStatic<'a> {
    name: &'a str,
    /// False if only a function can build the static, or if it may be inside one.
    can_be_listed: bool,
}

impl<'a> LazyStatic<'a> {
    fn declared_in(line: &'a str) -> Option<Self> {
        let (before_type, ty) = line.split_once(": ")?;
        let head = words(before_type).skip_while(|word| ["pub", "crate", "super"].contains(word));
        // Only the outermost type counts.
        let ty = words(ty.split('<').next()?).last().unwrap_or_default();
        match head.collect::<Vec<_>>()[..] {
            ["static", "ref", name] => Some(Self { name, can_be_listed: indentation(line) <= 4 }),
            ["static", name] if LAZY_TYPES.contains(&ty) => {
                Some(Self { name, can_be_listed: indentation(line) == 0 })
            }
            ["static", name] if ONCE_TYPES.contains(&ty) => {
                Some(Self { name, can_be_listed: false })
            }
            _ => None,
        }
    }

    fn warning(&self, location: &str) -> String {
        let name = self.name;
        let remedy = if self.can_be_listed {
            format!("name it in `quorate_guest::constants!({name});`")
        } else {
            "call the function that uses it in `quorate_guest::constants!(..);`".to_owned()
        };
        format!(
            "warning: the lazy static {name} at {location} is built again for each call\n  \
             hint: to build it once, with the module, {remedy}"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first line of each warning about a file with this text.
    fn warnings(text: &str) -> Vec<String> {
        let file = PathBuf::from("/mine/src/lib.rs");
        let sources =
            OwnSources { crates: Vec::new(), texts: [(file.clone(), text.to_owned())].into() };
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
