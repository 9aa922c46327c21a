//! Reads numbers as databases and spreadsheets write them, such as `-1234.5`, `1.234,5` and `1 234`.

use std::borrow::Cow;
use std::fmt;
use std::ops::RangeInclusive;

use super::notation::Notation;
use super::problem::Problem;

/// A decimal of the Rust library has 96 bits, of which at most 28 digits follow the point.
const DECIMAL_BITS: u32 = 96;
const DECIMAL_SCALE_MAX: usize = 28;
/// No float has more significant digits.
const FLOAT_DIGITS_MAX: usize = 767;
/// A float of 64 bits, and one of 32, hold all integers with this many digits.
const WHOLE_DIGITS_MAX: [usize; 2] = [15, 7];
/// Separators of thousands, besides the point and the comma.
const GAPS: [char; 6] = [' ', '\u{a0}', '\u{2009}', '\u{202f}', '\'', '’'];
const CURRENCY_SIGNS: [char; 8] = ['$', '€', '£', '¥', '₹', '₽', '₩', '₺'];
/// A spreadsheet gives a number an exponent from twelve digits on, and few ids have more than thirty.
const EXPONENTS_OF_IDS: RangeInclusive<i32> = 11..=29;
/// No integer or decimal has more digits.
const WRITTEN_OUT_DIGITS_MAX: u32 = 40;

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DecimalMark {
    Point,
    Comma,
}

impl DecimalMark {
    /// Returns the mark that `text` shows by itself, or `None` if it has no point or comma.
    fn of(text: &str) -> Result<Option<Self>, Problem> {
        let text = split_sign(text).1;
        let Some(last) = text.rfind(['.', ',']) else { return Ok(None) };
        let mark = if text[last..].starts_with('.') { Self::Point } else { Self::Comma };
        let before = &text[..last];
        let after = &text[last + 1..];
        if before.contains(mark.char()) {
            return Ok(Some(mark.other()));
        }
        if is_first_group(before) && after.len() == 3 && is_digits(after) {
            return Err(Problem::AmbiguousNumber);
        }
        Ok(Some(mark))
    }

    fn char(self) -> char {
        match self {
            Self::Point => '.',
            Self::Comma => ',',
        }
    }

    fn other(self) -> Self {
        match self {
            Self::Point => Self::Comma,
            Self::Comma => Self::Point,
        }
    }
}

/// Reads a number, and notes its mark. `1.500` has a fraction if its column shows points, and no comma. For an integer,
/// `1.000` is no more likely to be 1 than 1000.
pub(super) fn read<'t>(
    text: &'t str,
    is_integer: bool,
    notation: &mut Notation,
) -> Result<Number<'t>, Problem> {
    let written = if text.contains('.') { DecimalMark::Point } else { DecimalMark::Comma };
    let shown = DecimalMark::of(text);
    let mark = match (notation.decimal_mark, &shown) {
        (Some(mark), _) => mark,
        (None, Ok(shown)) => shown.unwrap_or(DecimalMark::Point),
        (None, Err(_)) if is_integer && !split_sign(text).1.ends_with("000") => {
            notation.shown_marks.insert(written.other());
            return Err(Problem::UnnamedThousands);
        }
        (None, Err(_)) if !is_integer && notation.shown_marks.iter().eq([&written]) => written,
        (None, Err(ambiguous)) => return Err(ambiguous.clone()),
    };
    let number =
        Number::parse(text, mark).map_err(|problem| unit(text, notation).unwrap_or(problem))?;
    notation.shown_marks.extend(shown.ok().flatten());
    notation.has_number_without_unit |= !number.whole.is_empty();
    Ok(number)
}

/// Returns the problem of a text that has something around a number, such as `-$30.93`, `5 kg` or `(12.50)`.
fn unit(text: &str, notation: &Notation) -> Option<Problem> {
    let first = text.find(|char: char| char.is_ascii_digit())?;
    let last = text.rfind(|char: char| char.is_ascii_digit())?;
    let digits = &text[first..=last];
    Number::parse(digits, DecimalMark::Point)
        .or_else(|_| Number::parse(digits, DecimalMark::Comma))
        .ok()?;
    let mut units = [&text[..first], &text[last + 1..]].into_iter().map(|around| {
        let unit =
            around.trim_matches(|char: char| char.is_whitespace() || "+-−–()".contains(char));
        // The point of `Rs.500` belongs to the unit, and that of `$.50` to the number.
        if unit.contains(char::is_alphabetic) { unit } else { unit.trim_matches(['.', ',']) }
    });
    match units.find(|unit| !unit.is_empty()) {
        // Without its letters, `INV-001` would be negative.
        Some(unit) if unit.contains(char::is_alphabetic) && text.contains(&format!("{unit}-")) => {
            None
        }
        Some(unit) if unit.contains(CURRENCY_SIGNS) || !notation.has_number_without_unit => {
            Some(Problem::Unit(unit.to_owned()))
        }
        Some(_) => Some(Problem::OddUnit),
        None if text.starts_with('(') && text.ends_with(')') => Some(Problem::Parentheses),
        None => None,
    }
}

/// Returns true for a text such as `4.00638E+12`, which is all that a spreadsheet leaves of a long id.
pub(super) fn looks_like_rounded_id(text: &str) -> bool {
    let Some((digits, exponent)) = text.split_once('+') else { return false };
    let Some(digits) = digits.strip_suffix(['e', 'E']) else { return false };
    let (whole, fraction) = digits.split_once(['.', ',']).unwrap_or((digits, ""));
    whole.len() == 1
        && is_digits(whole)
        && is_digits(fraction)
        && exponent.parse().is_ok_and(|exponent| EXPONENTS_OF_IDS.contains(&exponent))
}

/// A number with all its digits. It is displayed as JSON.
#[derive(Debug)]
pub(super) struct Number<'a> {
    is_negative: bool,
    /// Without leading zeros.
    whole: String,
    fraction: Cow<'a, str>,
    exponent: Option<i32>,
}

impl<'a> Number<'a> {
    pub(super) fn parse(text: &'a str, mark: DecimalMark) -> Result<Self, Problem> {
        let no_number = Problem::Expected("a number");
        let (is_negative, text) = split_sign(text);
        if ["nan", "inf", "infinity"].iter().any(|word| text.eq_ignore_ascii_case(word)) {
            return Err(Problem::NotFinite);
        }
        let (digits, exponent) = match text.split_once(['e', 'E']) {
            Some((digits, exponent)) => {
                (digits, Some(exponent.parse().map_err(|_| no_number.clone())?))
            }
            None => (text, None),
        };
        let (whole, fraction) = digits.split_once(mark.char()).unwrap_or((digits, ""));
        let groups: Vec<_> =
            whole.split(|char| char == mark.other().char() || GAPS.contains(&char)).collect();
        let is_grouped_rightly = match &groups[..] {
            // India has groups of two digits, as in 12,34,567.
            [first, middle @ .., last] => {
                is_first_group(first)
                    && middle.iter().all(|group| matches!(group.len(), 2 | 3))
                    && last.len() == 3
            }
            _ => true,
        };
        let whole = groups.concat();
        let has_digits = !whole.is_empty() || !fraction.is_empty();
        if !(has_digits && is_grouped_rightly && is_digits(&whole) && is_digits(fraction)) {
            return Err(no_number);
        }
        let whole = whole.trim_start_matches('0').to_owned();
        Ok(Self { is_negative, whole, fraction: fraction.into(), exponent })
    }

    /// Moves the point, so that the number needs no exponent.
    pub(super) fn written_out(self) -> Result<Self, Problem> {
        let Some(exponent) = self.exponent else { return Ok(self) };
        if exponent.unsigned_abs() > WRITTEN_OUT_DIGITS_MAX {
            return Err(Problem::Inexact);
        }
        let shift = exponent.unsigned_abs() as usize;
        let Self { is_negative, whole, fraction, .. } = self;
        let (digits, point) = if exponent < 0 {
            (format!("{whole:0>shift$}{fraction}"), whole.len().saturating_sub(shift))
        } else {
            (format!("{whole}{fraction:0<shift$}"), whole.len() + shift)
        };
        let whole = digits[..point].trim_start_matches('0').to_owned();
        Ok(Self { is_negative, whole, fraction: digits[point..].to_owned().into(), exponent: None })
    }

    /// Returns true for `9007199254740992.0`. pandas turns a column of integers into floats if it has a null.
    pub(super) fn looks_like_rounded_integer(&self) -> bool {
        self.fraction == "0"
            && self.whole.parse().is_ok_and(|whole: u128| whole >> f64::MANTISSA_DIGITS > 0)
    }

    pub(super) fn integer(&self, min: i128, max: i128) -> Result<String, Problem> {
        if self.exponent.is_some() {
            return Err(Problem::Exponent);
        }
        if self.fraction.bytes().any(|digit| digit != b'0') {
            return Err(Problem::Expected("an integer"));
        }
        let sign = if self.is_negative { "-" } else { "" };
        let text =
            if self.whole.is_empty() { "0".to_owned() } else { format!("{sign}{}", self.whole) };
        // The schema cannot express the range of 128 bits, so the module checks that.
        let is_wide = max > i128::from(u64::MAX);
        if is_wide || text.parse().is_ok_and(|number: i128| (min..=max).contains(&number)) {
            return Ok(text);
        }
        Err(Problem::OutOfRange { min, max })
    }

    /// Refuses a number whose digits the nearest float does not give back, such as an id of 64 bits, unless it `rounds`.
    pub(super) fn float(&self, is_single: bool, rounds: bool) -> Result<String, Problem> {
        let text = self.to_string();
        let digits = significant_digits(&text);
        let (nearest, shortest) = if is_single {
            let nearest: f32 = text.parse().map_err(|_| Problem::Inexact)?;
            (f64::from(nearest), format!("{nearest:e}"))
        } else {
            let nearest: f64 = text.parse().map_err(|_| Problem::Inexact)?;
            (nearest, format!("{nearest:e}"))
        };
        let precision = digits.len().saturating_sub(1).min(FLOAT_DIGITS_MAX);
        let is_exact = significant_digits(&shortest) == digits
            || significant_digits(&format!("{nearest:.precision$e}")) == digits;
        if nearest.is_finite() && (is_exact || rounds) {
            return Ok(if is_exact { text } else { shortest });
        }
        let keeps_whole = nearest.is_normal()
            && nearest.trunc().abs().to_string().len() <= WHOLE_DIGITS_MAX[usize::from(is_single)];
        Err(if keeps_whole { Problem::TooPrecise } else { Problem::Inexact })
    }

    /// Refuses a number that the library would round, unless it `rounds`.
    pub(super) fn decimal(&self, rounds: bool) -> Result<String, Problem> {
        let fits = |fraction: &str| {
            let mantissa = format!("0{}{fraction}", self.whole).parse::<u128>();
            fraction.len() <= DECIMAL_SCALE_MAX
                && mantissa.is_ok_and(|number| number >> DECIMAL_BITS == 0)
        };
        match self.exponent {
            Some(_) => Err(Problem::Exponent),
            None if !fits("") => Err(Problem::Inexact),
            None if rounds || fits(self.fraction.trim_end_matches('0')) => Ok(self.to_string()),
            None => Err(Problem::TooPrecise),
        }
    }
}

impl fmt::Display for Number<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let sign = if self.is_negative { "-" } else { "" };
        let point = if self.fraction.is_empty() { "" } else { "." };
        write!(f, "{sign}{:0>1}{point}{}", self.whole, self.fraction)?;
        match self.exponent {
            Some(exponent) => write!(f, "e{exponent}"),
            None => Ok(()),
        }
    }
}

/// Returns true for a negative number, and the text without the sign. Some banks write `12.50-`, but `12.-` is 12.
fn split_sign(text: &str) -> (bool, &str) {
    let before_minus = text.strip_suffix('-').map(str::trim_end);
    let before_minus =
        before_minus.filter(|rest| rest.ends_with(|char: char| char.is_ascii_digit()));
    match text.strip_prefix(['-', '−', '–']).or(before_minus) {
        Some(rest) => (true, rest.trim_start()),
        None => (false, text.strip_prefix('+').unwrap_or(text).trim_start()),
    }
}

pub(super) fn is_digits(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Returns true if a separator of thousands can follow.
fn is_first_group(text: &str) -> bool {
    (1..=3).contains(&text.len()) && is_digits(text) && !text.starts_with('0')
}

/// Returns `"1205"` for `-0.012050e3`.
fn significant_digits(number: &str) -> String {
    let digits: String =
        number.chars().take_while(|char| *char != 'e').filter(char::is_ascii_digit).collect();
    digits.trim_matches('0').to_owned()
}
