//! Decodes text files, whatever line endings and byte order marks an editor has given them. All readers of text
//! files in Quorate use this module.

/// Removes the byte order mark of UTF-8 from the start of `bytes`.
pub fn without_byte_order_mark(bytes: &[u8]) -> &[u8] {
    bytes.strip_prefix("\u{feff}".as_bytes()).unwrap_or(bytes)
}

/// Removes byte order marks from the start of lines, and turns CRLF and CR into LF. Files that were joined
/// with `cat` have several marks.
pub fn normalize(text: &str) -> String {
    let text = text.trim_start_matches('\u{feff}');
    text.replace("\r\n", "\n").replace('\r', "\n").replace("\n\u{feff}", "\n")
}

/// Decodes the content of a text file, and applies [`normalize`].
///
/// # Errors
/// If the bytes are not UTF-8, returns words for an error message: `UTF-16, not UTF-8`, or just `not UTF-8`.
pub fn decode(bytes: &[u8]) -> Result<String, &'static str> {
    if is_utf_16(bytes) {
        return Err("UTF-16, not UTF-8");
    }
    str::from_utf8(bytes).map(normalize).map_err(|_| "not UTF-8")
}

/// Returns true if a file that begins with these bytes is in UTF-16, as Windows PowerShell writes it.
pub fn is_utf_16(start: &[u8]) -> bool {
    let has_byte_order_mark = matches!(start, [0xff, 0xfe, ..] | [0xfe, 0xff, ..]);
    // ASCII in UTF-16 is also valid UTF-8, in which every second byte is zero.
    let begins_with_ascii = matches!(start, [_, 0, _, 0, ..] | [0, _, 0, _, ..]);
    has_byte_order_mark || begins_with_ascii
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_all_editors_give_the_same_text() {
        for saved in ["a\n\nb\n", "a\r\n\r\nb\r\n", "a\r\rb\r", "\u{feff}a\r\n\n\u{feff}b\n"] {
            assert_eq!(decode(saved.as_bytes()).as_deref(), Ok("a\n\nb\n"), "{saved:?}");
        }
    }

    #[test]
    fn other_encodings_are_named() {
        for utf_16 in [&b"\xff\xfea\0"[..], b"\xfe\xff\0a", b"a\0b\0", b"\0a\0b"] {
            assert_eq!(decode(utf_16), Err("UTF-16, not UTF-8"));
        }
        assert_eq!(decode(b"caf\xe9"), Err("not UTF-8"));
    }
}
