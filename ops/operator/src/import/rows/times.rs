//! Reads dates and times as databases and spreadsheets write them, such as `2024-03-01 09:30:00+00`, `1.3.2024` and
//! `Mar 1, 2024 9:30 AM`.

use chrono::format::{Parsed, StrftimeItems};
use chrono::{Datelike as _, Month, NaiveDate, NaiveDateTime, NaiveTime, Timelike as _};

use super::notation::Notation;
use super::numbers::is_digits;
use super::problem::Problem;

const NO_DATE: Problem = Problem::Expected("a date such as 2024-03-01");
const NO_TIME: Problem = Problem::Expected("a time such as 2024-03-01T09:30:00Z");

/// The first two need AM or PM.
const CLOCKS: [&str; 4] = ["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];
/// The import proposes these for a time that it cannot read.
const PATTERNS: [&str; 9] = [
    "%a, %d %b %Y %H:%M:%S %z",
    "%a, %d %b %Y %H:%M:%S %Z",
    "%a %b %d %H:%M:%S %z %Y",
    "%A, %B %d, %Y",
    "%Y%m%d%H%M%S",
    "%d%b%Y",
    "%Y-%m",
    "%B %Y",
    "%Y-%m-%d-%H.%M.%S%.f",
];

/// The order of a date that does not begin with a year of four digits.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DateOrder {
    DayFirst,
    MonthFirst,
    YearFirst,
}

impl DateOrder {
    pub(super) const ALL: [Self; 3] = [Self::DayFirst, Self::MonthFirst, Self::YearFirst];
}

/// The seconds by which a clock is ahead of UTC.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct UtcOffset(pub(super) i32);

impl UtcOffset {
    /// Reads `Z`, `UTC`, `+01`, `-0530` or `GMT+05:30`. PostgreSQL adds seconds for old times.
    pub fn parse(text: &str) -> Option<Self> {
        if ["Z", "UTC", "GMT"].iter().any(|name| text.eq_ignore_ascii_case(name)) {
            return Some(Self(0));
        }
        let text = text.trim_start_matches("UTC").trim_start_matches("GMT");
        let (sign, rest) = match text.strip_prefix('-') {
            Some(rest) => (-1, rest),
            None => (1, text.strip_prefix('+')?),
        };
        let digits = rest.replace(':', "");
        let has_pairs = !rest.contains(':') || rest.split(':').all(|part| part.len() == 2);
        if !(matches!(digits.len(), 2 | 4 | 6) && has_pairs && is_digits(&digits)) {
            return None;
        }
        let time = NaiveTime::parse_from_str(&format!("{digits:0<6}"), "%H%M%S").ok()?;
        Some(Self(sign * (time - NaiveTime::MIN).num_seconds() as i32))
    }
}

/// A date and time as a clock shows them. A date alone stands for its midnight.
#[derive(Debug)]
pub(super) struct WrittenTime {
    pub(super) local: NaiveDateTime,
    pub(super) offset: Option<UtcOffset>,
}

impl WrittenTime {
    pub(super) fn parse(text: &str, notation: &mut Notation) -> Result<Self, Problem> {
        if let Some(time) = notation.patterns.iter().find_map(|own| Self::by_pattern(text, own)) {
            return Ok(time);
        }
        // A date that contradicts the pattern, such as `3/13/2024`, casts doubt on all others.
        let is_usual = notation.patterns.is_empty() || text.get(..4).is_some_and(is_digits);
        let time = if is_usual { Self::parse_usual(text, notation) } else { Err(NO_DATE) };
        time.map_err(|problem| if problem.is_misfit() { propose(text, problem) } else { problem })
    }

    fn parse_usual(text: &str, notation: &mut Notation) -> Result<Self, Problem> {
        let Some(colon) = text.find(':') else {
            return Ok(Self { local: parse_date(text, notation)?.into(), offset: None });
        };
        let date = text[..colon].trim_end_matches(|char: char| char.is_ascii_digit());
        let clock = text[date.len()..].replacen(',', ".", 1);
        let date = parse_date(date.trim_end_matches(['T', 't', ' ', ',']), notation)?;
        let parse = |pattern: &&str| NaiveTime::parse_and_remainder(&clock, pattern).ok();
        let clocks = if clock.contains(['M', 'm']) { &CLOCKS[..] } else { &CLOCKS[2..] };
        let (time, zone) = clocks.iter().find_map(parse).ok_or(NO_TIME)?;
        // chrono takes leap seconds, and skips the digits beyond the ninth.
        let fraction = clock[..clock.len() - zone.len()].split_once('.').unwrap_or_default().1;
        let fraction = fraction.trim_end_matches(|char: char| !matches!(char, '1'..='9'));
        if time.nanosecond() >= 1_000_000_000 || fraction.len() > 9 {
            return Err(NO_TIME);
        }
        let zone = zone.trim();
        let offset = UtcOffset::parse(zone);
        if offset.is_none() && !zone.is_empty() {
            let is_name = zone.len() > 2 && zone.chars().all(|char| char.is_ascii_uppercase());
            return Err(if is_name { Problem::Zone(zone.to_owned()) } else { NO_TIME });
        }
        Ok(Self { local: date.and_time(time), offset })
    }

    /// A pattern without a day or a time stands for the start of its month or day.
    fn by_pattern(text: &str, pattern: &str) -> Option<Self> {
        let mut parsed = Parsed::new();
        chrono::format::parse(&mut parsed, text, StrftimeItems::new(pattern)).ok()?;
        if parsed.to_naive_date().is_err() {
            parsed.set_month(parsed.month().unwrap_or(1).into()).ok()?;
            parsed.set_day(parsed.day().unwrap_or(1).into()).ok()?;
        }
        // `%Y` would take `24` for a year of antiquity.
        let date = parsed.to_naive_date().ok().filter(|date| date.year() >= 100)?;
        let time = if parsed.hour_mod_12().is_some() {
            parsed.to_naive_time().ok()?
        } else {
            NaiveTime::MIN
        };
        Some(Self { local: date.and_time(time), offset: parsed.offset().map(UtcOffset) })
    }

    /// Spreadsheets add a midnight to their dates.
    pub(super) fn date(&self, drops_time: bool) -> Result<NaiveDate, Problem> {
        let is_date = self.local.time() == NaiveTime::MIN;
        if is_date || drops_time { Ok(self.local.date()) } else { Err(Problem::TooPrecise) }
    }
}

/// Replaces `problem` if a known pattern reads `text`.
pub(super) fn propose(text: &str, problem: Problem) -> Problem {
    let fits = |pattern: &&str| WrittenTime::by_pattern(text, pattern).is_some();
    PATTERNS.into_iter().find(fits).map_or(problem, Problem::Pattern)
}

/// Notes the orders in which the date is not valid. The other dates of its column cannot have these either.
fn parse_date(text: &str, notation: &mut Notation) -> Result<NaiveDate, Problem> {
    let parts: Vec<_> = if text.len() == 8 && is_digits(text) {
        vec![&text[..4], &text[4..6], &text[6..]]
    } else {
        text.split(['-', '/', '.', ',', ' ']).filter(|part| !part.is_empty()).collect()
    };
    let [first, second, third] = parts[..] else { return Err(NO_DATE) };
    let first_year = notation.first_year;
    let date = |year: &str, month: &str, day: &str| {
        let year = match (year.len(), year.parse::<i32>().ok()?, first_year.unwrap_or(1970)) {
            (4, year, _) => year,
            (2, year, first) => first + (year - first).rem_euclid(100),
            _ => return None,
        };
        let name = if month == "Sept" { "Sep" } else { month };
        let month =
            month.parse().or_else(|_| name.parse().map(|name: Month| name.number_from_month()));
        NaiveDate::from_ymd_opt(year, month.ok()?, day.parse().ok()?)
    };
    if !text.starts_with(first) {
        return Err(NO_DATE);
    }
    if first.len() == 4 && is_digits(first) {
        return date(first, second, third).ok_or(NO_DATE);
    }
    let has_name = !is_digits(first) || !is_digits(second);
    let order = match notation.date_order {
        _ if !is_digits(first) => Some(DateOrder::MonthFirst),
        Some(order) if !has_name || (order == DateOrder::YearFirst && third.len() < 4) => {
            Some(order)
        }
        // The countries that write points put the day first.
        _ if has_name || text.contains('.') => Some(DateOrder::DayFirst),
        _ => None,
    };
    let read = |own: DateOrder| match own {
        _ if order.is_some_and(|order| order != own) => None,
        DateOrder::DayFirst => date(third, second, first),
        DateOrder::MonthFirst => date(third, first, second),
        DateOrder::YearFirst => date(first, second, third),
    };
    let readings = DateOrder::ALL.map(|order| (order, read(order)));
    let any = readings.iter().find_map(|(_, date)| *date).ok_or(NO_DATE)?;
    let is_evidence = !has_name && notation.date_order.is_none();
    let excluded = &mut notation.excluded_orders;
    excluded.extend(
        readings.iter().filter(|(_, date)| date.is_none() && is_evidence).map(|(order, _)| order),
    );
    if third.len() < 4 && first_year.is_none() {
        return Err(Problem::ShortYear);
    }
    if readings.iter().all(|(_, date)| date.is_none_or(|date| date == any)) {
        return Ok(any);
    }
    let mut left = readings
        .iter()
        .filter(|(order, _)| !excluded.contains(order))
        .filter_map(|(_, date)| *date);
    left.next().filter(|date| left.all(|other| other == *date)).ok_or(Problem::AmbiguousDate)
}
