//! Reads and appends custom sections of WebAssembly modules. A module carries its manifest and its
//! schema in such sections.

use wasm_encoder::{CustomSection, Section as _};
use wasmparser::{BinaryReaderError, Parser, Payload};

/// Name of the section with the schema.
pub const SECTION: &str = "quorate_schema";

/// Returns the content of the first section with this name.
pub(crate) fn read<'a>(code: &'a [u8], name: &str) -> Result<Option<&'a [u8]>, BinaryReaderError> {
    for payload in Parser::new(0).parse_all(code) {
        if let Payload::CustomSection(section) = payload?
            && section.name() == name
        {
            return Ok(Some(section.data()));
        }
    }
    Ok(None)
}

pub(crate) fn append(code: &[u8], name: &str, data: &[u8]) -> Vec<u8> {
    let mut code = code.to_vec();
    CustomSection { name: name.into(), data: data.into() }.append_to(&mut code);
    code
}
