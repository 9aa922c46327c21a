//! Escapes untrusted text, such as the log of a module, so that it cannot control the terminal.

/// Escapes control characters as in JSON, except line ends and tabs. Characters that change the
/// direction of text are escaped too.
pub fn escape_controls(text: &str) -> String {
    escape(text, |char| matches!(char, '\n' | '\t'))
}

/// Escapes like [`escape_controls`], and also line ends and tabs.
pub fn one_line(text: &str) -> String {
    escape(text, |_| false)
}

/// Returns true if [`one_line`] would leave the text as it is.
pub fn is_one_line(text: &str) -> bool {
    controls(text).next().is_none()
}

fn escape(text: &str, is_kept: fn(char) -> bool) -> String {
    let mut escaped = String::with_capacity(text.len());
    let mut copied = 0;
    for (at, char) in controls(text).filter(|(_, char)| !is_kept(*char)) {
        escaped.push_str(&text[copied..at]);
        match char {
            '\n' => escaped.push_str("\\n"),
            char => escaped.push_str(&format!("\\u{:04x}", u32::from(char))),
        }
        copied = at + char.len_utf8();
    }
    escaped + &text[copied..]
}

/// Returns the characters that can control a terminal, with their offsets.
fn controls(text: &str) -> impl Iterator<Item = (usize, char)> {
    // Each of them begins with one of these bytes in UTF-8, so the other characters need not be decoded.
    let starts =
        text.bytes().enumerate().filter(|(_, byte)| matches!(byte, ..0x20 | 0x7f | 0xc2 | 0xe2));
    let chars = starts.filter_map(|(at, _)| Some((at, text[at..].chars().next()?)));
    chars.filter(|(_, char)| char.is_control() || changes_direction(*char))
}

fn changes_direction(char: char) -> bool {
    matches!(char, '\u{200e}' | '\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_cannot_control_the_terminal() {
        let text = "a\tb\n\u{1b}[2K\u{9b}1G\u{202e}\r";
        assert_eq!(escape_controls(text), "a\tb\n\\u001b[2K\\u009b1G\\u202e\\u000d");
        assert_eq!(one_line(text), "a\\u0009b\\n\\u001b[2K\\u009b1G\\u202e\\u000d");
        assert_eq!(escape_controls("ä 漢 \u{1f600}"), "ä 漢 \u{1f600}");
    }

    #[test]
    fn search_by_bytes_finds_each_control_character() {
        let all: String = (char::MIN..=char::MAX).collect();
        let expected = all.chars().filter(|char| char.is_control() || changes_direction(*char));
        assert!(controls(&all).map(|(_, char)| char).eq(expected));
    }
}
