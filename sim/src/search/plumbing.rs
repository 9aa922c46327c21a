//! Recognises the functions of a module in Rust that only allocate, format or parse.
//!
//! They get no counters, because their paths would drown those of the author.

use quorate_engine::function_name;

/// A function is *plumbing* if its path, its type or its trait contains one of these.
const PARTS: [&str; 12] = [
    "serde_core::",
    "serde_json::",
    "core::fmt::",
    "core::str::",
    "core::num::",
    "core::ptr::drop_glue",
    "core::ptr::drop_in_place",
    "alloc::raw_vec::",
    "malloc",
    "__rust",
    "compiler_builtins::",
    "quorate_guest::codec::",
];

pub(super) fn is_plumbing(index: u32, symbol: Option<&str>) -> bool {
    let name = without_arguments(&function_name(index, symbol));
    PARTS.iter().any(|part| name.contains(part))
}

/// Returns false for the library, and for generic functions and methods of traits, which may hold the code of a derive.
pub(super) fn is_authors(index: u32, symbol: Option<&str>) -> bool {
    let name = function_name(index, symbol);
    // The method of a type begins with a bracket, as in `<bank::Bank>::pay`.
    !name.trim_start_matches('<').contains(['<', ' ']) && !name.contains("quorate_guest::")
        || symbol.is_none()
}

/// Removes the generic arguments. A function that only mentions a codec there may hold the author's inlined code.
fn without_arguments(name: &str) -> String {
    let name = name.replace("->", "");
    let mut kept = String::new();
    let mut depth = 0;
    for (position, character) in name.char_indices() {
        // The brackets of `<Type as Trait>::method` and `module::<impl Trait for Type>::method` are part of the path.
        let is_of_path = position == 0 || name[position..].starts_with("<impl ");
        match character {
            '<' if depth > 0 || !is_of_path => depth += 1,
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
    fn libraries_are_plumbing_in_both_forms_of_symbols() {
        for symbol in [
            "_RNvMs3_NtCsYjxeem0U9X_10serde_json2deINtB5_12DeserializerNtNtB7_4read7StrReadE18parse_long_decimalB7_",
            "_RINvNtCszmZzrkA6DC_4core3ptr9drop_glueNtNtCsjGPLWqvjYkG_5alloc6string6StringEBE_",
            "_RNvMsa_NtCszmZzrkA6DC_4core3fmtNtB5_9Formatter3pad",
            "_ZN46_$LT$T$u20$as$u20$serde_core..de..Expected$GT$3fmt17h656b6a889fafdbe7E",
            "bank::_::<impl serde_core::de::Deserialize for bank::Account>::deserialize",
        ] {
            assert!(is_plumbing(0, Some(symbol)), "{symbol}");
        }
    }

    #[test]
    fn derived_and_generic_functions_are_not_the_authors() {
        let is_authors = |symbol| is_authors(0, Some(symbol));
        assert!(is_authors("_RNvMs6_CseWPGhTy1XN1_2rsNtB5_9Wholesale4sums"));
        assert!(!is_authors("<bank::Line as schemars::JsonSchema>::json_schema"));
        assert!(!is_authors("<schemars::SchemaGenerator>::subschema_for::<bank::Line>"));
    }

    #[test]
    fn generic_arguments_make_no_function_plumbing() {
        for symbol in [
            "_RNvMCs1dCt8AcSN9Q_7counterNtB2_4Mine3run",
            "bank::pay::<fn() -> u8, core::num::NonZero<u8>>",
            "<bank::Ledger<quorate_guest::codec::Json> as bank::Book<serde_json::Value>>::post",
        ] {
            assert!(!is_plumbing(0, Some(symbol)), "{symbol}");
        }
    }
}
