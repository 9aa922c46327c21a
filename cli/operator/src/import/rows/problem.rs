//! The reasons why a value of a row is refused.

/// Each text continues a sentence that begins with the value.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum Problem {
    #[error("is not {0}")]
    Expected(&'static str),
    #[error("is not one of {0:?}")]
    NoChoice(Vec<String>),
    #[error("is not from {min} to {max}")]
    OutOfRange { min: i128, max: i128 },
    #[error("may have a decimal mark or a separator of thousands")]
    AmbiguousNumber,
    #[error("has an exponent, so a spreadsheet may have rounded it")]
    Exponent,
    #[error("cannot be stored exactly as a number of this field")]
    Inexact,
    #[error("is not a finite number")]
    NotFinite,
    #[error("may have the day or the month first")]
    AmbiguousDate,
    #[error("has no year of four digits")]
    ShortYear,
    #[error("has no offset from UTC")]
    NoOffset,
    #[error("is before 1970, which a timestamp cannot be")]
    Before1970,
    #[error("has more digits of a second than this field keeps")]
    TooPrecise,
    #[error("has more than the six digits of a second that a timestamp keeps")]
    Nanoseconds,
    #[error("may be hexadecimal or base64")]
    AmbiguousBytes,
    #[error("is no value, but this field needs one")]
    Null,
    #[error("is one of two kinds of empty cells in this column, but the field has no null")]
    NullAndEmpty,
    #[error("is a NULL in a format with backslashes, which is not CSV")]
    EscapedNull,
    #[error("is no plausible time in microseconds since 1970")]
    ImplausibleTime,
    #[error("is not UTF-8")]
    NotUtf8,
    #[error("has no field `{0}`")]
    MissingField(String),
    #[error("has the field {0:?}, which the command does not know")]
    UnknownField(String),
    #[error("has the field `{0}` twice")]
    RepeatedField(String),
}

impl Problem {
    pub(super) fn advice(&self) -> Option<&'static str> {
        Some(match self {
            Self::AmbiguousNumber => "add `--decimal-mark point` or `--decimal-mark comma`",
            Self::Exponent => "export the column as text, with all digits",
            Self::Inexact => {
                "round it in the export, or give the field a type that holds it, such as a string"
            }
            Self::NotFinite => "give the field a type that holds it, such as a string",
            Self::AmbiguousDate => "add `--date-order dmy` or `--date-order mdy`",
            Self::ShortYear => "write dates as 2024-03-01",
            Self::NoOffset => "add the offset of such times, as in `--utc-offset +01:00`",
            Self::Nanoseconds => "add `--cut-nanoseconds`, unless these digits tell two rows apart",
            Self::AmbiguousBytes => r"write hexadecimal with `\x` before it",
            Self::Null | Self::NullAndEmpty => "fill it in, or make the field nullable",
            Self::EscapedNull => {
                r"export with `csv header`, or put the cell in quotes if it is a text"
            }
            Self::ImplausibleTime => "write the time as 2024-03-01T09:30:00Z",
            Self::NotUtf8 => crate::import::input::UTF_8_HINT,
            Self::MissingField(_) | Self::UnknownField(_) => super::COLUMN_HINT,
            _ => return None,
        })
    }
}
