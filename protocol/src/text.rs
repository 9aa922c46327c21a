//! Removes the line endings and byte order marks that editors give to text. Encodings are left to
//! `quorate_runtime::text`, because each project compiles this crate.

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_of_all_editors_give_the_same_text() {
        for saved in ["a\n\nb\n", "a\r\n\r\nb\r\n", "a\r\rb\r", "\u{feff}a\r\n\n\u{feff}b\n"] {
            assert_eq!(normalize(saved), "a\n\nb\n", "{saved:?}");
        }
    }
}
