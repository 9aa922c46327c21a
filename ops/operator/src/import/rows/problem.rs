//! The reasons why a row is refused.

use super::nulls::is_usual_null;

/// A problem, and the place where a file has it.
#[derive(Debug, Clone)]
pub(super) struct Finding {
    /// The line, or the position in a JSON array.
    pub(super) number: usize,
    /// The column of a table, from 0.
    pub(super) column: Option<usize>,
    /// The [id](super::value_type::FieldType::id) of the field, or 0 for the whole row.
    pub(super) field: usize,
    /// The beginning of the value, as the subject of the problem's sentence. Empty if the subject is the row.
    pub(super) shown: String,
    pub(super) problem: Problem,
}

impl Finding {
    pub(super) fn of_line(
        number: usize,
        column: Option<usize>,
        shown: String,
        problem: Problem,
    ) -> Self {
        Self { number, column, field: 0, shown, problem }
    }
}

/// Each text continues a sentence that begins with the value. `report.rs` adds the option that settles the problem.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Problem {
    #[error("is not {0}")]
    Expected(&'static str),
    #[error(
        "is not {0}, nor is any value of its column, so the title probably names another column"
    )]
    OnlyWords(&'static str),
    #[error("is not one of {0:?}")]
    NoChoice(Vec<String>),
    /// Holds the word of the file, and the words that it may stand for.
    #[error("may mean {}", .1.join("|"))]
    OtherWord(String, Vec<String>),
    #[error("is not from {min} to {max}")]
    OutOfRange { min: i128, max: i128 },
    #[error("may have a separator of thousands or a decimal mark (see `--decimal-mark`)")]
    AmbiguousNumber,
    #[error("is an integer only if it has a separator of thousands")]
    UnnamedThousands,
    #[error("has the unit {0:?}")]
    Unit(String),
    /// A unit that only some numbers have may change them, as `K` and `DR` do.
    #[error("has a unit that other numbers lack. `--format` can drop or replace it")]
    OddUnit,
    #[error("is in parentheses, which mark a negative amount in accounting")]
    Parentheses,
    #[error("is written as a float, which may have rounded it. Export all digits if any are lost")]
    Exponent,
    #[error("is more precise than this field, and rounding may make two rows equal")]
    TooPrecise,
    #[error("cannot be stored exactly. Give the field a type that holds it, such as a string")]
    Inexact,
    #[error("is not a finite number. Give the field a type that holds it, such as a string")]
    NotFinite,
    #[error("has more than one order of day, month and year")]
    AmbiguousDate,
    #[error("has a year of two digits, which may be from 1970 to 2069")]
    ShortYear,
    #[error("is written in an unusual way")]
    Pattern(&'static str),
    #[error("has no offset from UTC or time zone, such as +01:00, Z or Europe/Berlin")]
    NoOffset,
    #[error("has the abbreviation of a time zone instead of an offset, such as +01:00")]
    Abbreviation(String),
    #[error(
        "does not exist in its time zone, whose clocks skip it. Correct it, or give it an offset"
    )]
    SkippedTime,
    #[error("occurs twice in its time zone, at {0} and then at {1}. Give it one of these offsets")]
    RepeatedTime(String, String),
    #[error("is before 1970, which a timestamp cannot be")]
    Before1970,
    #[error("may count {0} since 1970. If it counts microseconds, add `--allow-1970` instead")]
    TimeUnit(&'static str),
    #[error("may be hexadecimal or base64")]
    AmbiguousBytes,
    #[error("has no prefix that marks it as hexadecimal")]
    BareHex,
    #[error("has raw bytes. Export the column with `hex(...)`, and add `--bytes hex`")]
    RawBytes,
    #[error("may be null or a value")]
    AmbiguousNull(String),
    #[error("may be null, which this field is not. For a text, add `--format FIELD=text:{0}`")]
    AmbiguousRequired(String),
    #[error("seems to stand for null")]
    UnnamedNull(String),
    #[error(r"seems to be null. If it is the empty string, add `--null '\N'` instead")]
    AmbiguousEmpty,
    #[error("is no value, but this field needs one. Fill it in, or make the field nullable")]
    Null,
    #[error("has a backslash that may be text, or an escape of PostgreSQL or MySQL")]
    AmbiguousBackslash,
    #[error("has an unknown escape. Use `--backslashes text` if the file has no escapes")]
    UnknownEscape,
    #[error("ends with a carriage return. With escapes, as from MySQL, that is a part of the text")]
    LoneCr,
    #[error("has quotes that may enclose the text or be a part of it")]
    AmbiguousQuotes,
    #[error("is followed by a carriage return, which is a part of the text if quotes are too")]
    AmbiguousCr,
    #[error("is the empty string if quotes are text, as from bcp")]
    LoneNul,
    #[error("does not end with its closing quote. In quotes, write each quote of the text twice")]
    UnclosedQuote,
    #[error("begins with a quote that encloses nothing")]
    StrayQuote,
    #[error("has quotes with backslashes")]
    EscapedQuote,
    #[error("is not UTF-8")]
    NotUtf8,
    /// Holds the name of the column in `--column`.
    #[error("is in a column without a title")]
    UnnamedColumn(String),
    /// `key` names the column in `--column`, and `similar` is a field that may be meant.
    #[error("has no field. Leave it out, or name one after the `=`")]
    UnknownColumn { key: String, similar: Option<String> },
    #[error("has no column for the field `{0}`")]
    MissingField(String),
    #[error("has the key {0:?} twice")]
    RepeatedKey(String),
    #[error("has {0} columns instead of {1}. A cell with a delimiter or line break needs quotes")]
    Length(usize, usize),
    #[error("lacks the last cells, which are empty unless the file is cut off")]
    ShortRow,
    #[error("is empty, but the command would take it")]
    EmptyRow,
    #[error("looks like a row, but is above the header. Move it below")]
    AboveHeader,
    #[error("seems to be no row, but {0}")]
    NoRow(&'static str),
}

impl Problem {
    pub(super) fn is_about_columns(&self) -> bool {
        matches!(self, Self::UnknownColumn { .. } | Self::UnnamedColumn(_) | Self::MissingField(_))
    }

    /// Returns true if the option for this problem leaves out a line, a column, digits or a word.
    pub(super) fn costs_data(&self) -> bool {
        use Problem::*;
        matches!(self, NoRow(_) | TooPrecise | UnknownColumn { similar: None, .. })
            || matches!(self, UnnamedNull(word) if !is_usual_null(word))
    }

    /// Returns true if the value is of a different kind than its field. With any other problem, it has the right type.
    pub(super) fn is_misfit(&self) -> bool {
        use Problem::*;
        matches!(self, Expected(_) | NoChoice(_) | OtherWord(..) | OutOfRange { .. } | Before1970)
            || matches!(self, Unit(_) | OddUnit | Parentheses | Pattern(_) | UnnamedNull(_) | Null)
            || matches!(self, OnlyWords(_) | UnnamedColumn(_) | Length(..) | ShortRow)
    }
}

/// Returns the beginning of a value, for a message.
pub(super) fn shorten(text: &str) -> String {
    match text.char_indices().nth(60) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}
