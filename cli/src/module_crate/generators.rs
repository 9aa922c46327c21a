//! Refuses a module in which a crate would give each call the same random numbers.
//!
//! A module has one source of randomness, `getrandom`. Each call begins with the statics of the build. So a generator
//! in a static repeats its numbers unless it takes its seed from there, as that of `fastrand` does only with a feature.
//! The linker keeps the static only if the module's code can use it.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Command;

use quorate_engine::function_name;
use quorate_toolchain::{TARGET, process};

use crate::error::{CliError, Result, Slug};

/// A crate for random numbers has one of these in its name. That tells it from a hash map, whose key may be constant.
const NAME_PARTS: [&str; 2] = ["rand", "rng"];
const SOURCE: &str = "getrandom";

/// `cargo_tree` is that command for the module's package and features. It runs only if `link_map` has a generator. Blocks.
pub(super) fn refuse_unseeded(link_map: &str, mut cargo_tree: Command) -> Result<()> {
    let paths: Vec<String> = link_map.lines().filter_map(writable_static_in).collect();
    let crates = paths.iter().filter_map(|path| path.trim_start_matches('<').split("::").next());
    let is_generator = |name: &&str| NAME_PARTS.iter().any(|part| name.contains(part));
    let generators: BTreeSet<&str> = crates.filter(is_generator).collect();
    if generators.is_empty() {
        return Ok(());
    }
    cargo_tree.args(["--target", TARGET, "--edges=normal,no-proc-macro", "--color=never"]);
    cargo_tree.args(["--prefix=depth", "--format= {lib} {p}"]);
    let tree = process::read(&mut cargo_tree).map_err(|error| CliError::host(error.to_string()))?;
    let dependencies = Dependencies::parse(&tree);
    match generators.into_iter().find(|name| dependencies.is_unseeded(name)) {
        Some(name) => Err(refusal(name)),
        None => Ok(()),
    }
}

/// Returns the path of a static that can change, such as `shop::CACHE`, if this line of the linker's map has one:
/// `104a10 0 8 shop.o:(.bss._ZN4shop5CACHE17h5d3c0a2b1e4f6789E)`.
fn writable_static_in(line: &str) -> Option<String> {
    let (_file, section) = line.strip_suffix(')')?.rsplit_once(":(")?;
    let (kind, symbol) = section.strip_prefix('.')?.split_once('.')?;
    if kind == "rodata" { None } else { Some(function_name(0, Some(symbol))) }
}

fn refusal(name: &str) -> CliError {
    let text = format!(
        "the crate {name} would give each call the same random numbers, because it takes no seed from getrandom"
    );
    let hint = match name {
        "fastrand" => "turn on that seed: cargo add fastrand@2.5 --features js",
        "nanorand" => "turn on that seed: cargo add nanorand --features getrandom",
        _ => {
            "use `cx.random()` or the crate rand, or seed a generator that is not a static from `cx.random()`"
        }
    };
    CliError::refused(Slug::BuildFailed, text).hint(hint)
}

/// The crates of a module, by the names of their libraries. All versions of a crate count as one.
#[derive(Default)]
struct Dependencies<'a> {
    direct: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// The crates that are not in a directory of the author, whose names say nothing about their purpose.
    published: BTreeSet<&'a str>,
}

impl<'a> Dependencies<'a> {
    /// Each line has the depth, the library and the package: `2 rand_core rand_core v0.9.5`. The directory of a local
    /// package follows in parentheses.
    fn parse(tree: &'a str) -> Self {
        let mut dependencies = Self::default();
        let mut ancestors: Vec<&str> = Vec::new();
        for line in tree.lines() {
            let mut words = line.split(' ');
            let Some(Ok(depth)) = words.next().map(str::parse) else { continue };
            let name = words.next().unwrap_or_default();
            ancestors.truncate(depth);
            if let Some(parent) = ancestors.last() {
                dependencies.direct.entry(parent).or_default().insert(name);
            }
            ancestors.push(name);
            if !line.contains(" (/") {
                dependencies.published.insert(name);
            }
        }
        dependencies
    }

    fn is_unseeded(&self, name: &str) -> bool {
        let mut reached = BTreeSet::new();
        let mut pending = vec![name];
        while let Some(next) = pending.pop() {
            if reached.insert(next) {
                pending.extend(self.direct.get(next).into_iter().flatten());
            }
        }
        self.published.contains(name) && !reached.contains(SOURCE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TREE: &str = "\
0 shop shop v0.1.0 (/home/ann/shop)
1 brands brands v0.1.0 (/home/ann/brands)
1 names names v1.0.0
2 quad_rand quad-rand v0.2.3
2 rand_core rand_core v0.9.5
3 getrandom getrandom v0.3.4
1 rand rand v0.9.5
2 rand_core rand_core v0.9.5 (*)
1 ahash ahash v0.8.17
1 fastrand fastrand v2.5.0
";

    /// Checks a module that has a static with this symbol.
    fn check(symbol: &str) -> Result<()> {
        let link_map = format!("110 310 4 shop.o:(.bss._ZN{symbol}17h5d3c0a2b1e4f6789E)");
        let mut cargo_tree = Command::new("sh");
        cargo_tree.args(["-c", r#"printf %s "$0""#, TREE]);
        refuse_unseeded(&link_map, cargo_tree)
    }

    #[test]
    fn link_map_names_only_the_writable_statics() {
        let link_map = "    Addr      Off     Size Out     In      Symbol
       -      1a0       20         my shop.o:(_ZN4shop3add17h5d3c0a2b1e4f6789E)
     100      300       10 .rodata
     100      300       10         my shop.o:(.rodata._ZN4shop5NAMES17h5d3c0a2b1e4f6789E)
     110      310        4         my shop.o:(.data._ZN4shop4NEXT17h5d3c0a2b1e4f6789E)
     110      310        4                 shop::NEXT::h5d3c0a2b1e4f6789
     124        0        c         cached.o:(.bss._ZN6cached5CACHE17h5d3c0a2b1e4f6789E.llvm.7)";
        let paths: Vec<_> = link_map.lines().filter_map(writable_static_in).collect();
        assert_eq!(paths, ["shop::NEXT", "cached::CACHE"]);
    }

    #[test]
    fn only_a_linked_generator_without_getrandom_is_refused() {
        for refused in ["8fastrand10global_rng3RNG", "9quad_rand12GLOBAL_STATE"] {
            assert!(check(refused).is_err(), "{refused}");
        }
        for allowed in ["4rand6thread3KEY", "6brands3ALL", "5ahash12random_state6SOURCE"] {
            assert!(check(allowed).is_ok(), "{allowed}");
        }
    }
}
