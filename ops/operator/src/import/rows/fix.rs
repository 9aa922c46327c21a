//! The options that an import's error proposes, and their spelling in a shell.
//!
//! If a value has two meanings and the file favours none, the option has a *choice* such as `dmy|mdy`, or a
//! *placeholder* in capitals. The import refuses both, so that nobody runs a guess.

use std::fmt;

use super::{Backslashes, ByteNotation, ColumnChoice, EmptyRows, Quotes, RowOptions, Zone};

/// Stands for the title of a column that only the user can find.
pub(super) const TITLE: &str = "TITLE";
/// Stands for the field of a column that has no title, or a misleading one.
const FIELD: &str = "FIELD";

/// An option that settles a problem. In a variant with only an `Option`, `None` leaves the choice to the user.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Fix {
    /// Without `is_western`, the user must name the encoding.
    Encoding {
        is_western: bool,
    },
    /// Asks for the fields of a file without titles.
    Header {
        columns: usize,
        delimiter: char,
    },
    /// Gives a column to a field, or leaves it out.
    Column {
        key: String,
        field: Option<String>,
    },
    /// Asks for the field of this column.
    OpenColumn(String),
    /// Asks for the column of this field.
    Title(String),
    Format {
        path: String,
        format: Format,
    },
    Null(String),
    UtcOffset,
    /// Without `is_hex`, the bytes may also be base64.
    Bytes {
        is_hex: bool,
    },
    EmptyRows,
    Backslashes(Option<Backslashes>),
    Quotes(Option<Quotes>),
    AllowExponents,
    FillShortRows,
    SkipLines(Vec<usize>),
}

/// The value of `--format`. Each list has at least one element, and several are a choice.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Format {
    Certain(String),
    /// An order of dates, or a decimal mark.
    Notation(Vec<&'static str>),
    NullOrText(String),
    Replace {
        old: String,
        new: Vec<String>,
    },
    /// Asks for the offset of the time zone with this abbreviation.
    Offset(String),
}

impl Fix {
    /// Returns true if `options` have this option, which a command line can have only once.
    pub(super) fn is_taken(&self, options: &RowOptions) -> bool {
        match self {
            Self::UtcOffset => options.zone.is_some(),
            Self::Bytes { .. } => options.bytes.is_some(),
            Self::EmptyRows => options.empty_rows.is_some(),
            Self::Backslashes(_) => options.backslashes.is_some(),
            Self::Quotes(_) => options.quotes.is_some(),
            _ => false,
        }
    }

    /// Tries one meaning of a choice or placeholder, so that the next round finds the problems that this one hides.
    pub(super) fn apply(&self, options: &mut RowOptions) {
        match self.clone() {
            Self::Encoding { .. } => options.encoding = Some(encoding_rs::WINDOWS_1252),
            Self::Header { .. } | Self::Title(_) => {}
            Self::Column { key, field } => {
                options.columns.push(ColumnChoice { column: key, field })
            }
            Self::OpenColumn(key) => {
                options.columns.push(ColumnChoice { column: key, field: None })
            }
            Self::Format { path, format } => {
                options.formats.push(format!("{path}={}", format.tried()));
            }
            Self::Null(word) => options.nulls.push(word),
            Self::UtcOffset => options.zone = Some(Zone::UTC),
            Self::Bytes { .. } => options.bytes = Some(ByteNotation::Hex),
            Self::EmptyRows => options.empty_rows = Some(EmptyRows::Skip),
            Self::Backslashes(meaning) => {
                options.backslashes = Some(meaning.unwrap_or(Backslashes::Escape));
            }
            Self::Quotes(meaning) => options.quotes = Some(meaning.unwrap_or(Quotes::Enclose)),
            Self::AllowExponents => options.allows_exponents = true,
            Self::FillShortRows => options.fills_short_rows = true,
            Self::SkipLines(numbers) => options.skipped_lines.extend(numbers),
        }
    }

    pub(super) fn has_choice(&self) -> bool {
        match self {
            Self::Format { format: Format::Notation(names), .. } => names.len() > 1,
            Self::Format { format: Format::Replace { new, .. }, .. } => new.len() > 1,
            Self::Format { format: Format::NullOrText(_), .. }
            | Self::Bytes { is_hex: false }
            | Self::EmptyRows
            | Self::Backslashes(None)
            | Self::Quotes(None) => true,
            _ => false,
        }
    }

    pub(super) fn has_placeholder(&self) -> bool {
        matches!(
            self,
            Self::Encoding { is_western: false }
                | Self::Header { .. }
                | Self::OpenColumn(_)
                | Self::Title(_)
                | Self::Format { format: Format::Offset(_), .. }
                | Self::UtcOffset
        )
    }
}

impl Format {
    fn tried(&self) -> String {
        match self {
            Self::Certain(format) => format.clone(),
            Self::Notation(names) => names[0].to_owned(),
            Self::NullOrText(word) => format!("null:{word}"),
            Self::Replace { old, new } => format!("replace:{old}:{}", new[0]),
            Self::Offset(zone) => format!("replace:{zone}:Z"),
        }
    }

    fn shown(&self) -> String {
        match self {
            Self::Certain(format) => format.clone(),
            Self::Notation(names) => names.join("|"),
            Self::NullOrText(word) => format!("null|text:{word}"),
            Self::Replace { old, new } => format!("replace:{old}:{}", new.join("|")),
            Self::Offset(zone) => format!("replace:{zone}:OFFSET"),
        }
    }
}

impl fmt::Display for Fix {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut option = |name: &str, value: &str| write!(f, "{name} {}", quoted(value));
        match self {
            Self::Encoding { is_western: true } => f.write_str("--encoding windows-1252"),
            Self::Encoding { is_western: false } => option("--encoding", "NAME"),
            Self::Header { columns, delimiter } => {
                option("--header", &vec![FIELD; *columns].join(&delimiter.to_string()))
            }
            Self::Column { key, field } => {
                option("--column", &format!("{key}={}", field.as_deref().unwrap_or_default()))
            }
            Self::OpenColumn(key) => option("--column", &format!("{key}={FIELD}")),
            Self::Title(field) => option("--column", &format!("{TITLE}={field}")),
            Self::Format { path, format } => {
                option("--format", &format!("{path}={}", format.shown()))
            }
            Self::Null(word) => option("--null", word),
            Self::UtcOffset => option("--utc-offset", "OFFSET"),
            Self::Bytes { is_hex: true } => option("--bytes", "hex"),
            Self::Bytes { is_hex: false } => option("--bytes", "hex|base64"),
            Self::EmptyRows => option("--empty-rows", "skip|import"),
            Self::Backslashes(Some(Backslashes::Escape)) => option("--backslashes", "escape"),
            Self::Backslashes(Some(Backslashes::Text)) => option("--backslashes", "text"),
            Self::Backslashes(None) => option("--backslashes", "escape|text"),
            Self::Quotes(Some(Quotes::Enclose)) => option("--quotes", "enclose"),
            Self::Quotes(Some(Quotes::Text)) => option("--quotes", "text"),
            Self::Quotes(None) => option("--quotes", "enclose|text"),
            Self::AllowExponents => f.write_str("--allow-exponents"),
            Self::FillShortRows => f.write_str("--fill-short-rows"),
            Self::SkipLines(numbers) => {
                let numbers: Vec<_> = numbers.iter().map(ToString::to_string).collect();
                write!(f, "--skip-lines {}", numbers.join(","))
            }
        }
    }
}

/// Returns the fixes as words of a shell.
pub(super) fn words<'a>(fixes: impl IntoIterator<Item = &'a Fix>) -> String {
    fixes.into_iter().map(Fix::to_string).collect::<Vec<_>>().join(" ")
}

/// Quotes a value for a shell. A tab is spelled out, because a terminal would turn it into spaces.
fn quoted(value: &str) -> String {
    if !value.is_empty() && value.chars().all(|char| char.is_ascii_alphanumeric()) {
        return value.to_owned();
    }
    format!("'{}'", value.replace('\'', r"'\''").replace('\t', r"'$'\t''"))
}
