//! Names the class of each named error. Generated clients and the OpenAPI document use the same name.

use heck::ToUpperCamelCase as _;

use crate::{NamedError, Schema};

/// Classes of the runtimes and of JavaScript that a generated error class must not hide. Names that Python has too,
/// such as `TypeError`, are not listed, because `error_class` checks Python's built-ins separately.
const RESERVED_ERROR_CLASSES: [&str; 5] =
    ["Error", "QuorateError", "AggregateError", "EvalError", "RangeError"];
/// The built-in exceptions of Python, without the suffix `Error`.
const BUILT_IN_ERRORS: &str = "Arithmetic Assertion Attribute BlockingIO BrokenPipe Buffer \
    ChildProcess Connection ConnectionAborted ConnectionRefused ConnectionReset EOF \
    Environment FileExists FileNotFound FloatingPoint IO Import Indentation \
    Index Interrupted IsADirectory Key Lookup Memory ModuleNotFound Name \
    NotADirectory NotImplemented OS Overflow Permission ProcessLookup Recursion \
    Reference Runtime Syntax System Tab Timeout Type UnboundLocal Unicode \
    UnicodeDecode UnicodeEncode UnicodeTranslate Value ZeroDivision";
/// The suffixes of the other built-in exceptions.
const BUILT_IN_SUFFIXES: [&str; 6] =
    ["Warning", "Exception", "ExceptionGroup", "Exit", "Iteration", "Interrupt"];

impl Schema {
    /// Returns the name for the class of an error. If the plain name would hide a class of either
    /// language, it gets the module's name as a prefix.
    pub fn error_class(&self, error: &NamedError) -> String {
        let name = error.name.to_upper_camel_case();
        let class = format!("{}Error", name.strip_suffix("Error").unwrap_or(&name));
        if may_be_python_built_in(&class) || RESERVED_ERROR_CLASSES.contains(&class.as_str()) {
            return self.name.to_upper_camel_case() + &class;
        }
        class
    }
}

/// Returns true if a generated class with this name could hide a built-in of Python, such as `KeyError`. To be safe,
/// any name that begins in lower case counts as a built-in.
pub fn may_be_python_built_in(name: &str) -> bool {
    let is_built_in_error = name
        .strip_suffix("Error")
        .is_some_and(|stem| BUILT_IN_ERRORS.split(' ').any(|known| known == stem));
    is_built_in_error
        || name.starts_with(|char: char| char.is_ascii_lowercase())
        || ["Ellipsis", "NotImplemented"].contains(&name)
        || BUILT_IN_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}
