//! Makes new, larger versions of a WebAssembly module, for the benchmark `deploy`.

use anyhow::{Context, Result, bail, ensure};

/// Length of the magic number and the format version, which come before the first section.
const PREAMBLE_BYTES: usize = 8;
// The ids of sections.
const CUSTOM: u8 = 0;
const FUNCTIONS: u8 = 3;
const CODE: u8 = 10;
/// The start of the custom section with the manifest: the length of its name, and the name.
const MANIFEST: &[u8] = b"\x10quorate_manifest";

/// Returns `module` with a different version in its manifest, and with `copies` copies of each function.
///
/// Nothing calls the copies, but nodes have to check and compile them.
pub(crate) fn enlarge(module: &[u8], copies: usize, version: &str) -> Result<Vec<u8>> {
    ensure!(module.len() > PREAMBLE_BYTES, "this is no module");
    let (preamble, mut rest) = module.split_at(PREAMBLE_BYTES);
    let mut out = preamble.to_vec();
    while let Some((&id, after)) = rest.split_first() {
        let (length, after) = decode_leb128(after)?;
        let (section, after) = after.split_at_checked(length).context("a section is cut off")?;
        rest = after;
        let section = match id {
            // One section has the types of the functions, the other one their code.
            FUNCTIONS | CODE => repeat(section, copies)?,
            CUSTOM if section.starts_with(MANIFEST) => with_version(section, version)?,
            _ => section.to_vec(),
        };
        out.push(id);
        encode_leb128(section.len(), &mut out);
        out.extend_from_slice(&section);
    }
    Ok(out)
}

/// Appends `copies` copies of all elements to a section. The section must be a vector: a count, and then the elements.
fn repeat(section: &[u8], copies: usize) -> Result<Vec<u8>> {
    let (count, elements) = decode_leb128(section)?;
    let mut out = Vec::new();
    encode_leb128(count * (copies + 1), &mut out);
    for _ in 0..=copies {
        out.extend_from_slice(elements);
    }
    Ok(out)
}

/// Returns the manifest section with a different value in the JSON field `version`.
fn with_version(section: &[u8], version: &str) -> Result<Vec<u8>> {
    const FIELD: &str = "\"version\":\"";
    let text = std::str::from_utf8(section)?;
    let begin = text.find(FIELD).context("the manifest has no version")? + FIELD.len();
    let length = text[begin..].find('"').context("the version has no end")?;
    let after = &text[begin + length..];
    Ok(format!("{}{version}{after}", &text[..begin]).into_bytes())
}

/// Decodes an unsigned LEB128 number. Also returns the bytes after it.
fn decode_leb128(bytes: &[u8]) -> Result<(usize, &[u8])> {
    let mut number = 0;
    // Each byte has 7 bits of the number, and its top bit says that more follow. A number of 32 bits needs up to 5
    // bytes.
    for (n, byte) in bytes.iter().take(5).enumerate() {
        number |= usize::from(byte & 127) << (7 * n);
        if byte & 128 == 0 {
            return Ok((number, &bytes[n + 1..]));
        }
    }
    bail!("a number is too long")
}

/// Appends an unsigned LEB128 number.
fn encode_leb128(mut left: usize, out: &mut Vec<u8>) {
    while left > 127 {
        out.push((left & 127) as u8 | 128);
        left >>= 7;
    }
    out.push(left as u8);
}
