//! Decides whether a cell of CSV is null. Each program has its own way to write that, and most ways are also texts.

use super::csv::{Cell, Dialect, ESCAPED_NULL, Quotes};
use super::notation::Notation;
use super::problem::Problem;
use super::value_type::ValueType;

/// Hardly any text consists of one of these words.
const MARKERS: [&str; 15] = [
    // Databases, and their clients.
    ESCAPED_NULL,
    "NULL",
    "null",
    "(null)",
    "[null]",
    "[NULL]",
    "<null>",
    "ᴺᵁᴸᴸ",
    // pandas.
    "<NA>",
    "NaT",
    // Spreadsheets, in several languages.
    "#N/A",
    "#NV",
    "#N/D",
    "#N/B",
    "#Н/Д",
];
/// R and Python write null like this, but `NA` is also Namibia, and `None` an answer.
const ORDINARY_WORDS: [&str; 4] = ["NA", "None", "NaN", "nan"];

pub(super) fn is_null_word(text: &str) -> bool {
    MARKERS.contains(&text) || ORDINARY_WORDS.contains(&text)
}

/// Returns true for a word such as `n/a` or `-`, which says no more than null does.
pub(super) fn is_usual_null(word: &str) -> bool {
    is_null_word(word) || word.eq_ignore_ascii_case("n/a") || !word.contains(char::is_alphanumeric)
}

/// A database writes its word in all columns. A spreadsheet's `#N/A` stands beside empty cells that are null too.
pub(super) fn is_null_of_database(word: &str) -> bool {
    MARKERS.contains(&word.trim()) && !word.starts_with('#')
}

/// The ways in which one file writes null.
pub(super) struct Nulls<'a> {
    /// The words that the user has named.
    named: &'a [String],
    /// The word of the file's format: `\N` if it has escapes instead of quotes, and otherwise the empty cell.
    usual: &'static str,
    has_escapes: bool,
    /// True if the file quotes every text, as those of R and pgAdmin do.
    quotes_all_texts: bool,
}

impl<'a> Nulls<'a> {
    pub(super) fn new(named: &'a [String], dialect: Dialect, titles: &[Cell]) -> Self {
        let Dialect { has_escapes, quotes, .. } = dialect;
        let usual = if has_escapes && quotes != Some(Quotes::Enclose) { ESCAPED_NULL } else { "" };
        let quotes_all_texts = titles.iter().all(|title| title.is_quoted);
        Self { named, usual, has_escapes, quotes_all_texts }
    }

    fn includes(&self, word: &str) -> bool {
        (self.has_escapes && word == ESCAPED_NULL)
            || (self.named.is_empty() && word == self.usual)
            || self.named.iter().any(|named| named == word)
    }

    /// A string is compared with its spaces, as PostgreSQL does.
    pub(super) fn is_null(&self, cell: &Cell, ty: &ValueType, notation: &Notation) -> bool {
        let text = String::from_utf8_lossy(&cell.bytes);
        match notation.is_null(&text, ty) {
            Some(is_null) => is_null,
            None if ty.has_empty_text() => cell.is_bare() && self.includes(&text),
            None => text.trim().is_empty() || self.includes(text.trim()),
        }
    }

    /// Refuses a cell that `ty` can read, but that may be null, although [`Self::is_null`] denies it.
    pub(super) fn check_word(
        &self,
        cell: &Cell,
        ty: &ValueType,
        takes_null: bool,
    ) -> Result<(), Problem> {
        let text = String::from_utf8_lossy(&cell.bytes);
        let word = text.trim();
        if !is_null_word(word) || !self.named.is_empty() || (!cell.is_bare() && ty.has_empty_text())
        {
            return Ok(());
        }
        let is_choice = ty.has_choice(word);
        let is_ordinary =
            ORDINARY_WORDS.contains(&word) && (is_choice || ty.is_text()) && !self.quotes_all_texts;
        match (takes_null, is_ordinary, is_choice) {
            (true, false, _) => Err(Problem::UnnamedNull(text.into_owned())),
            (true, true, false) => Err(Problem::AmbiguousNull(text.into_owned())),
            (false, false, false) => Err(Problem::AmbiguousRequired(text.into_owned())),
            _ => Ok(()),
        }
    }
}
