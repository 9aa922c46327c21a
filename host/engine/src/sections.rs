//! Copies and extends the sections of a module without decoding their items.

use wasm_encoder::{Encode as _, RawSection};
use wasmparser::{BinaryReader, Payload};

/// Returns the section that the parser has read from `code`. `None` for other payloads, such as a single function.
pub fn raw_section<'a>(code: &'a [u8], payload: &Payload<'_>) -> Option<RawSection<'a>> {
    let (id, range) = payload.as_section()?;
    Some(RawSection { id, data: &code[range.start as usize..range.end as usize] })
}

/// Appends encoded items to a section.
pub(crate) fn append(section: &[u8], items_count: usize, items: &[u8]) -> Vec<u8> {
    // A section begins with the number of its items.
    let mut reader = BinaryReader::new(section, 0);
    let old_count = reader.read_var_u32().expect("the module is valid") as usize;
    let old_items = &section[reader.current_position()..];
    let mut extended = Vec::with_capacity(section.len() + items.len() + 4);
    (old_count + items_count).encode(&mut extended);
    extended.extend_from_slice(old_items);
    extended.extend_from_slice(items);
    extended
}
