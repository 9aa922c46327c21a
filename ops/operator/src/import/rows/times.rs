//! Reads dates and times as databases and spreadsheets write them, such as `2024-03-01 09:30:00+00`, `1.3.2024` and
//! `Mar 1, 2024 9:30 AM`.

use std::iter;

use chrono::format::{Fixed, Item, Parsed, StrftimeItems};
use chrono::{
    Datelike as _, FixedOffset, Month, NaiveDate, NaiveDateTime, NaiveTime, Timelike as _,
};

use super::notation::Notation;
use super::numbers::is_digits;
use super::problem::Problem;
use super::zone::Zone;

const NO_DATE: Problem = Problem::Expected("a date such as 2024-03-01");
const NO_TIME: Problem = Problem::Expected("a time such as 2024-03-01T09:30:00Z");

/// The first two need AM or PM.
const CLOCKS: [&str; 4] = ["%I:%M:%S%.f %p", "%I:%M %p", "%H:%M:%S%.f", "%H:%M"];
/// The import proposes these for a time that it cannot read.
const PATTERNS: [&str; 10] = [
    "%a, %d %b %Y %H:%M:%S %z",
    "%a, %d %b %Y %H:%M:%S %Z",
    "%a %b %d %H:%M:%S %z %Y",
    "%a %b %d %H:%M:%S %Z %Y",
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

/// A date and time as a clock shows them. A date alone stands for its midnight.
#[derive(Debug)]
pub(super) struct WrittenTime {
    pub(super) local: NaiveDateTime,
    pub(super) zone: Option<Zone>,
}

impl WrittenTime {
    pub(super) fn parse(text: &str, notation: &mut Notation) -> Result<Self, Problem> {
        let readings = notation.patterns.iter().filter_map(|own| Self::by_pattern(text, own));
        if let Some(reading) = readings.min_by_key(Result::is_err) {
            return reading;
        }
        // A date that contradicts the pattern, such as `3/13/2024`, casts doubt on all others.
        let is_usual = notation.patterns.is_empty() || text.get(..4).is_some_and(is_digits);
        let time = if is_usual { Self::parse_usual(text, notation) } else { Err(NO_DATE) };
        time.map_err(|problem| if problem.is_misfit() { propose(text, problem) } else { problem })
    }

    fn parse_usual(text: &str, notation: &mut Notation) -> Result<Self, Problem> {
        let Some(colon) = text.find(':') else {
            return Ok(Self { local: parse_date(text, notation)?.into(), zone: None });
        };
        let date = text[..colon].trim_end_matches(|char: char| char.is_ascii_digit());
        let clock = text[date.len()..].replacen(',', ".", 1);
        // In XML, `2024-03-01-05:00` is a date with an offset.
        if date.ends_with('-') && clock.len() == "05:00".len() {
            return Err(NO_TIME);
        }
        let date = parse_date(date.trim_end_matches(['T', 't', ' ', ',']), notation)?;
        let parse = |pattern: &&str| {
            let (time, zone) = NaiveTime::parse_and_remainder(&clock, pattern).ok()?;
            // `America/Lima` does not begin with AM.
            let splits_word = pattern.ends_with("%p") && zone.starts_with(char::is_alphabetic);
            if splits_word { None } else { Some((time, zone)) }
        };
        let clocks = if clock.contains(['M', 'm']) { &CLOCKS[..] } else { &CLOCKS[2..] };
        let (time, zone) = clocks.iter().find_map(parse).ok_or(NO_TIME)?;
        // chrono takes leap seconds, and skips the digits beyond the ninth.
        let fraction = clock[..clock.len() - zone.len()].split_once('.').unwrap_or_default().1;
        let fraction = fraction.trim_end_matches(|char: char| !matches!(char, '1'..='9'));
        if time.nanosecond() >= 1_000_000_000 || fraction.len() > 9 {
            return Err(NO_TIME);
        }
        Ok(Self { local: date.and_time(time), zone: parse_zone(zone.trim())? })
    }

    /// Returns `None` if the text does not have the pattern. A pattern without a day or a time stands for the start of
    /// its month or day.
    fn by_pattern(text: &str, pattern: &str) -> Option<Result<Self, Problem>> {
        let mut parsed = Parsed::new();
        // The name of the zone, which chrono only skips.
        let mut name = String::new();
        let mut rest = text;
        for item in StrftimeItems::new(pattern) {
            let after =
                chrono::format::parse_and_remainder(&mut parsed, rest, iter::once(&item)).ok()?;
            match item {
                Item::Fixed(Fixed::TimezoneName) => {
                    name.push_str(&rest[..rest.len() - after.len()])
                }
                Item::Literal(literal) => name.push_str(zone_in(literal)),
                _ => {}
            }
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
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
        let zone = match parsed.offset() {
            // An offset says more than the name beside it, as in `GMT+0100 (CET)`.
            Some(seconds) => Ok(Some(Zone::Offset(FixedOffset::east_opt(seconds)?))),
            None => parse_zone(&name),
        };
        Some(zone.map(|zone| Self { local: date.and_time(time), zone }))
    }

    /// Spreadsheets add a midnight to their dates.
    pub(super) fn date(&self, drops_time: bool) -> Result<NaiveDate, Problem> {
        let is_date = self.local.time() == NaiveTime::MIN;
        if is_date || drops_time { Ok(self.local.date()) } else { Err(Problem::TooPrecise) }
    }
}

/// Returns `None` for an empty text. An abbreviation such as `CST` can mean several zones, so the user must say which.
fn parse_zone(text: &str) -> Result<Option<Zone>, Problem> {
    let zone = Zone::parse(text);
    if zone.is_some() || text.is_empty() {
        return Ok(zone);
    }
    let is_name = text.len() > 2 && text.chars().all(|char| char.is_ascii_uppercase());
    Err(if is_name { Problem::Abbreviation(text.to_owned()) } else { NO_TIME })
}

/// Returns the zone that a part of a pattern spells out, as `.000Z` and `(UTC)` do, or else the empty text.
fn zone_in(literal: &str) -> &str {
    let word = literal
        .trim_start_matches(|char: char| !char.is_alphabetic() && char != '+')
        .trim_end_matches([')', ']', ',']);
    if Zone::parse(word).is_some() { word } else { "" }
}

/// Replaces `problem` if a known pattern reads `text`.
pub(super) fn propose(text: &str, problem: Problem) -> Problem {
    let fits = |pattern: &&str| {
        matches!(
            WrittenTime::by_pattern(text, pattern),
            Some(Ok(_) | Err(Problem::Abbreviation(_)))
        )
    };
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
