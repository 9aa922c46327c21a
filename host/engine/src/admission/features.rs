//! Validation with the WebAssembly features of the engine level.

use quorate_core::module::ModuleRejection;
use wasmparser::{Validator, WasmFeatures};

use super::reject;

/// Enabled features. `config` enables them in wasmtime too. The write barrier must know each instruction of these that
/// changes an instance.
const ENABLED: WasmFeatures = WasmFeatures::MUTABLE_GLOBAL
    .union(WasmFeatures::SATURATING_FLOAT_TO_INT)
    .union(WasmFeatures::SIGN_EXTENSION)
    .union(WasmFeatures::REFERENCE_TYPES)
    .union(WasmFeatures::MULTI_VALUE)
    .union(WasmFeatures::BULK_MEMORY)
    .union(WasmFeatures::FLOATS);

/// Disabled proposals, each with the features that it needs.
const PROPOSALS: [(&str, WasmFeatures); 13] = [
    ("SIMD", WasmFeatures::SIMD),
    ("relaxed SIMD", WasmFeatures::SIMD.union(WasmFeatures::RELAXED_SIMD)),
    ("threads", WasmFeatures::THREADS),
    ("64-bit memory", WasmFeatures::MEMORY64),
    ("multiple memories", WasmFeatures::MULTI_MEMORY),
    ("tail calls", WasmFeatures::TAIL_CALL),
    ("extended constant expressions", WasmFeatures::EXTENDED_CONST),
    ("external references", WasmFeatures::GC_TYPES),
    ("function references", WasmFeatures::FUNCTION_REFERENCES.union(WasmFeatures::GC_TYPES)),
    (
        "garbage collection",
        WasmFeatures::GC.union(WasmFeatures::GC_TYPES).union(WasmFeatures::FUNCTION_REFERENCES),
    ),
    (
        "exceptions",
        WasmFeatures::EXCEPTIONS
            .union(WasmFeatures::LEGACY_EXCEPTIONS)
            .union(WasmFeatures::GC_TYPES),
    ),
    ("wide arithmetic", WasmFeatures::WIDE_ARITHMETIC),
    ("custom page sizes", WasmFeatures::CUSTOM_PAGE_SIZES),
];

/// Validates `code`.
///
/// # Errors
/// `module-feature` if the module would be valid with a disabled proposal, otherwise
/// `module-invalid`.
pub(super) fn validate(code: &[u8]) -> Result<(), ModuleRejection> {
    let Err(error) = validate_with(code, ENABLED) else { return Ok(()) };
    for (name, features) in PROPOSALS {
        if validate_with(code, ENABLED.union(features)).is_ok() {
            return Err(reject(
                "module-feature",
                format!("the module needs {name}, which is disabled: {error}"),
            ));
        }
    }
    if validate_with(code, WasmFeatures::all()).is_ok() {
        return Err(reject(
            "module-feature",
            format!("the module needs disabled proposals: {error}"),
        ));
    }
    Err(reject("module-invalid", format!("the module is not valid: {error}")))
}

fn validate_with(code: &[u8], features: WasmFeatures) -> Result<(), wasmparser::Error> {
    Validator::new_with_features(features).validate_all(code).map(|_| ())
}
