//! Turns the bytes of a user's file into text, however an editor or a shell has saved it.
//!
//! A file is in UTF-8, unless its byte order mark says UTF-16, as with the files of Windows PowerShell.

use std::fmt;

use quorate_protocol::text::normalize;

/// A file is not text in UTF-8, or in the encoding that its byte order mark names.
#[derive(Debug, PartialEq, Eq)]
pub struct NotText {
    /// The first line with a wrong byte, from 1.
    pub line: usize,
}

impl fmt::Display for NotText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("not UTF-8")
    }
}

/// Returns the text of a file, without byte order marks, and with LF at the end of its lines.
///
/// # Errors
/// If a byte is invalid. The character zero counts as invalid too, because no text file has it.
pub fn decode(bytes: &[u8]) -> Result<String, NotText> {
    let (text, _, has_invalid_bytes) = encoding_rs::UTF_8.decode(bytes);
    let text = normalize(&text);
    let is_wrong = |letter| letter == '\0' || (has_invalid_bytes && letter == '\u{fffd}');
    match text.lines().position(|line| line.contains(is_wrong)) {
        Some(index) => Err(NotText { line: index + 1 }),
        None => Ok(text),
    }
}

/// Like [`decode`], for a file of which only a part matters. Invalid bytes become U+FFFD.
pub fn decode_lossy(bytes: &[u8]) -> String {
    normalize(&encoding_rs::UTF_8.decode(bytes).0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_all_editors_and_shells_give_the_same_text() {
        let saved = "\u{feff}café 🦀\r\n\u{fffd}\r\n";
        let little_endian: Vec<u8> = saved.encode_utf16().flat_map(u16::to_le_bytes).collect();
        let big_endian: Vec<u8> = saved.encode_utf16().flat_map(u16::to_be_bytes).collect();
        for bytes in [saved.as_bytes(), &little_endian, &big_endian] {
            assert_eq!(decode(bytes).as_deref(), Ok("café 🦀\n\u{fffd}\n"));
            assert_eq!(decode_lossy(bytes), "café 🦀\n\u{fffd}\n");
        }
    }

    #[test]
    fn other_bytes_are_refused_with_their_line() {
        assert_eq!(decode(b"a\ncaf\xe9"), Err(NotText { line: 2 }));
        // UTF-16 that is cut off, and UTF-16 without its mark.
        assert_eq!(decode(b"\xff\xfea\0\n\0b"), Err(NotText { line: 2 }));
        assert_eq!(decode(b"a\0b\0"), Err(NotText { line: 1 }));
    }
}
