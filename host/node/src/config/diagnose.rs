//! Errors of a configuration. Each one shows its location: a line of the file, a variable or a flag.

use std::fmt::{self, Write as _};
use std::ops::Range;
use std::path::Path;

/// All problems of a configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Error {
    problems: Vec<Problem>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Problem {
    /// A sentence, which begins with the key if that is known.
    pub message: String,
    /// The location: `--> file:line:column` and the line with carets below the value, or the variable or flag.
    pub place: Option<String>,
    /// Advice for correcting the problem.
    pub hint: Option<String>,
}

impl Error {
    /// # Panics
    /// If `problems` is empty.
    pub(super) fn new(problems: Vec<Problem>) -> Self {
        assert!(!problems.is_empty(), "an error has at least one problem");
        Self { problems }
    }

    /// Returns at least one problem.
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }
}

impl From<Problem> for Error {
    fn from(problem: Problem) -> Self {
        Self::new(vec![problem])
    }
}

impl std::error::Error for Error {}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, problem) in self.problems.iter().enumerate() {
            let separator = if at == 0 { "" } else { "\n" };
            write!(f, "{separator}{problem}")?;
        }
        Ok(())
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)?;
        if let Some(place) = &self.place {
            write!(f, "\n{place}")?;
        }
        match &self.hint {
            Some(hint) => write!(f, "\n  hint: {hint}"),
            None => Ok(()),
        }
    }
}

/// Shows where `span`, a range of bytes in `text`, is. Only the first line of the span is shown:
///
/// ```text
///  --> node.toml:2:6
///   |
/// 2 | id = "one"
///   |      ^^^^^
/// ```
pub(super) fn excerpt(file: &Path, text: &str, span: Range<usize>) -> String {
    let start = floor_char_boundary(text, span.start);
    let line_start = text[..start].rfind('\n').map_or(0, |newline| newline + 1);
    let line_end = text[start..].find('\n').map_or(text.len(), |newline| start + newline);
    let end = floor_char_boundary(text, span.end).clamp(start, line_end);

    let line_number = text[..start].matches('\n').count() + 1;
    let column = text[line_start..start].chars().count() + 1;
    let caret_count = text[start..end].chars().count().max(1);
    // A tab becomes one space, so that the carets stay below the right characters.
    let line = text[line_start..line_end].trim_end().replace('\t', " ");

    let number = line_number.to_string();
    let margin = " ".repeat(number.len());
    let indent = " ".repeat(column - 1);
    let mut shown = String::new();
    let carets = "^".repeat(caret_count);
    write!(
        shown,
        "{margin}--> {}:{line_number}:{column}\n{margin} |\n{number} | {line}\n{margin} | \
         {indent}{carets}",
        file.display()
    )
    .expect("writing to a string cannot fail");
    shown
}

/// Returns the whole lines of `text` that `span` touches.
pub(super) fn lines_around(text: &str, span: Range<usize>) -> &str {
    let start = floor_char_boundary(text, span.start);
    let end = floor_char_boundary(text, span.end);
    let first_line_start = text[..start].rfind('\n').map_or(0, |newline| newline + 1);
    let last_line_end = text[end..].find('\n').map_or(text.len(), |newline| end + newline);
    &text[first_line_start..last_line_end]
}

/// Returns a hint if `text` has a character that looks like a different one, or is invisible. Text from web pages and
/// word processors has such characters.
pub(super) fn misleading_character(text: &str) -> Option<String> {
    text.chars().find_map(|char| {
        let (name, advice) = match char {
            '\u{a0}' | '\u{202f}' => ("a no-break space", "type a plain space"),
            '\u{ad}' | '\u{200b}'..='\u{200f}' | '\u{2060}' | '\u{feff}' => {
                ("an invisible character", "delete it")
            }
            '\u{2018}'..='\u{201f}' => ("a typographic quote", "type a plain quote"),
            '\u{2010}'..='\u{2015}' | '\u{2212}' => ("a typographic dash", "type a plain -"),
            _ if char.is_whitespace() && !char.is_ascii() => {
                ("an unusual space", "type a plain space")
            }
            _ => return None,
        };
        Some(format!("there is {name} (U+{:04X}); {advice}", u32::from(char)))
    })
}

/// Moves the byte offset `at` back to the start of a character, or to the end of `text`, so that slicing cannot panic.
fn floor_char_boundary(text: &str, at: usize) -> usize {
    text.floor_char_boundary(at.min(text.len()))
}
