//! Shortens the backtrace of a trap to the functions that the module's author can look up.

/// Rust's own crates, and those of the SDK. Their functions handle a panic, or call the author's code.
const LIBRARY_CRATES: [&str; 6] =
    ["core", "std", "alloc", "__rustc", "quorate_guest", "quorate_layout"];
/// Begin the names of the same crates' functions that have no path, such as the exports of the SDK.
const LIBRARY_SYMBOLS: [&str; 4] = ["rust_", "__rust", "quorate_", "_quorate_"];

/// Returns the functions of the author and of the author's dependencies, innermost first, without generic arguments.
/// A recursive function appears once. The result is empty for a module in TypeScript, whose functions are those of
/// QuickJS, and have only numbers.
pub fn readable_backtrace(backtrace: &[String]) -> Vec<String> {
    let mut functions = Vec::new();
    for function in backtrace {
        let name = without_generic_arguments(function);
        if !is_unnamed(&name) && !is_of_library(&name) && !functions.contains(&name) {
            functions.push(name);
        }
    }
    functions
}

/// See [`function_name`](crate::function_name).
fn is_unnamed(name: &str) -> bool {
    name.strip_prefix("function ").is_some_and(|index| index.parse::<u32>().is_ok())
}

fn is_of_library(name: &str) -> bool {
    // A method is written as `<Type>::method` or `<Type as Trait>::method`, and the type need not have a path.
    let mut words = name.split(|character| "<>&()[], ".contains(character));
    match words.find_map(|word| word.split_once("::")) {
        Some((first_crate, _)) => LIBRARY_CRATES.contains(&first_crate),
        None => LIBRARY_SYMBOLS.iter().any(|start| name.starts_with(start)),
    }
}

fn without_generic_arguments(name: &str) -> String {
    let name = name.replace("->", "");
    let mut kept = String::new();
    let mut depth = 0;
    for (position, character) in name.char_indices() {
        // The brackets of `<Type as Trait>::method` and `module::<impl Trait for Type>::method` are part of the path.
        let is_of_path = position == 0 || name[position..].starts_with("<impl ");
        match character {
            '<' if depth > 0 || !is_of_path => {
                depth += 1;
                kept.truncate(kept.trim_end_matches("::").len());
            }
            '>' if depth > 0 => depth -= 1,
            _ if depth == 0 => kept.push(character),
            _ => {}
        }
    }
    kept
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backtrace_keeps_each_function_of_the_author_once() {
        let backtrace = [
            "function 17",
            "rust_panic",
            "core::panicking::panic_fmt",
            "<&str as core::fmt::Display>::fmt",
            "<quorate_guest::store::Map<u64, bank::Account>>::get",
            "bank::is_even::<fn() -> u8, alloc::vec::Vec<u8>>::{closure#0}",
            "bank::is_odd",
            "bank::is_even::<u8>::{closure#0}",
            "bank::is_odd",
            "<bank::Bank<u8> as quorate_guest::Module>::command",
            "quorate_module_probe::run",
            "dispatch",
            "quorate_apply",
        ];
        let expected = [
            "bank::is_even::{closure#0}",
            "bank::is_odd",
            "<bank::Bank as quorate_guest::Module>::command",
            "quorate_module_probe::run",
            "dispatch",
        ];
        assert_eq!(readable_backtrace(&backtrace.map(str::to_owned)), expected);
    }
}
