//! The fuzz targets: each one feeds arbitrary bytes to a decoder, and panics if the decoder misbehaves.
//!
//! The fuzzer in `tools/fuzz/` runs them. Ordinary tests run them too, on the saved corpora and on generated inputs.

pub mod curve;
pub mod entry;
pub mod javascript;
pub mod protocol;
pub mod rust_json;
pub mod segment;
pub mod zmtp;

use std::env;
use std::sync::LazyLock;

/// Returns the check for the inputs in `tools/fuzz/corpus/NAME.hex`.
pub fn target(name: &str) -> fn(&[u8]) {
    match name {
        "archive_segment" => segment::segment,
        "core_entry" => entry::entry,
        // These two targets test the C runtime of TypeScript modules. The *probe* runs JavaScript in such a module.
        "js_json" => |input| javascript::with_probe(javascript::json, input),
        "js_shapes" => |input| javascript::with_probe(javascript::shapes, input),
        "protocol_v1" => protocol::version_1,
        "protocol_v2" => protocol::version_2,
        "rust_json" => rust_json::json,
        "zmtp_connection" => zmtp::connection,
        "zmtp_curve" => curve::connection,
        _ => panic!("there is no fuzz target {name:?}: tools/fuzz/corpus has their names"),
    }
}

/// Runs the target that the environment variable `QUORATE_FUZZ` names.
pub fn run(input: &[u8]) {
    static TARGET: LazyLock<fn(&[u8])> =
        LazyLock::new(|| target(&env::var("QUORATE_FUZZ").expect("QUORATE_FUZZ names a target")));
    TARGET(input);
}
