//! Converts between dates and days since 1970, and parses times of RFC 3339.
//!
//! Schedules and timestamps need this even without the optional feature `chrono`. The library for
//! TypeScript has the same rules and messages.

pub(crate) const DAY_MINUTES: i64 = 1440;

/// Days from 1 March of the year 0 to 1 January 1970.
const DAYS_BEFORE_1970: i64 = 719_468;

// The errors of `parse_time`. Each completes the sentence "expected ...".
const NOT_A_TIME: &str = "a time such as 2020-01-02T03:04:05Z, or microseconds since 1970";
const NO_OFFSET: &str = "a time that ends with its offset, such as Z or +01:00";
const TOO_EARLY: &str = "a time in 1970 or later";

/// A day of the Gregorian calendar. Months and days count from 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Date {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
}

/// A period after which the pattern of leap years repeats.
struct Cycle {
    years: i64,
    days: i64,
    /// Maximum number of complete cycles before a day, within the next larger cycle. For example, the
    /// last day of a four-year cycle comes after 4 × 365 days. But it is the leap day of the fourth
    /// year, so only 3 years are complete.
    count_max: i64,
}

/// The cycles of the Gregorian calendar, the longest first.
const CYCLES: [Cycle; 4] = [
    Cycle { years: 400, days: 146_097, count_max: i64::MAX },
    Cycle { years: 100, days: 36_524, count_max: 3 },
    Cycle { years: 4, days: 1461, count_max: 24 },
    Cycle { years: 1, days: 365, count_max: 3 },
];

// The conversions to and from days let a year begin in March. A leap day is then the last day of its cycle.
impl Date {
    /// Converts days since 1970.
    pub(crate) fn from_days(days: i64) -> Self {
        let mut days_left = days + DAYS_BEFORE_1970;
        let mut year = 0;
        // Take away as many whole cycles as fit, the longest first. The day of the year remains.
        for cycle in CYCLES {
            let count = days_left.div_euclid(cycle.days).min(cycle.count_max);
            days_left -= count * cycle.days;
            year += count * cycle.years;
        }
        // This is the inverse of `days_since_march`.
        let months_since_march = (5 * days_left + 2) / 153;
        // The loop above has counted years from March, so January and February belong to the next calendar year.
        let is_january_or_february = months_since_march >= 10;
        Self {
            year: if is_january_or_february { year + 1 } else { year },
            month: (months_since_march + 2) % 12 + 1,
            day: days_left - days_since_march(months_since_march) + 1,
        }
    }

    /// Returns the days since 1970. The month 13 is January of the next year.
    pub(crate) fn days(self) -> i64 {
        let year = if self.month < 3 { self.year - 1 } else { self.year };
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        let months_since_march = (self.month + 9) % 12;
        let day_of_year = days_since_march(months_since_march) + self.day - 1;
        365 * year + leap_days + day_of_year - DAYS_BEFORE_1970
    }
}

/// Returns the number of days in the first `months` months from March on: 0, 31, 61, 92 and so on.
///
/// From March on, the lengths of the months repeat the pattern 31, 30, 31, 30, 31. These are 153 days
/// in five months. Adding 2 makes the division round to exactly this pattern.
fn days_since_march(months: i64) -> i64 {
    (153 * months + 2) / 5
}

/// Returns the day of the week for days since 1970, which began on a Thursday. Sunday is 0.
pub(crate) fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns the microseconds since 1970 for a time of RFC 3339. The error says what was expected.
///
/// Also takes the spellings of SQL: a space before the hour, and offsets such as `+01` and `+0100`.
///
/// Digits beyond the microsecond are cut off. Rounding could move a time into the next day.
pub(crate) fn parse_time(text: &str) -> Result<u64, &'static str> {
    let mut reader = Reader { rest: text.as_bytes() };
    let local_seconds = reader.date_and_time().ok_or(NOT_A_TIME)?;
    let micros = if reader.take(b".").is_some() { reader.fraction()? } else { 0 };
    if reader.rest.is_empty() {
        return Err(NO_OFFSET);
    }
    let offset_minutes = reader.offset().ok_or(NOT_A_TIME)?;
    if !reader.rest.is_empty() {
        return Err(NOT_A_TIME);
    }
    let seconds = local_seconds - 60 * offset_minutes;
    u64::try_from(seconds * 1_000_000 + micros).map_err(|_| TOO_EARLY)
}

/// Returns true if [`parse_time`] cuts off a digit other than 0.
pub(crate) fn has_nanoseconds(text: &str) -> bool {
    let (_, fraction) = text.split_once('.').unwrap_or_default();
    fraction.bytes().take_while(u8::is_ascii_digit).skip(6).any(|digit| digit != b'0')
}

/// Consumes the parts of a time from left to right.
struct Reader<'a> {
    rest: &'a [u8],
}

impl Reader<'_> {
    /// Consumes the next byte, if it is one of the `allowed` ones.
    fn take(&mut self, allowed: &[u8]) -> Option<u8> {
        let (first, rest) = self.rest.split_first()?;
        if !allowed.contains(first) {
            return None;
        }
        self.rest = rest;
        Some(*first)
    }

    fn digit(&mut self) -> Option<i64> {
        self.take(b"0123456789").map(|digit| i64::from(digit - b'0'))
    }

    /// Reads a number from `00` to `max`.
    fn two_digits(&mut self, max: i64) -> Option<i64> {
        let number = 10 * self.digit()? + self.digit()?;
        if number <= max { Some(number) } else { None }
    }

    /// Reads one of the `separators`, and then a number from `00` to `max`.
    fn field(&mut self, separators: &[u8], max: i64) -> Option<i64> {
        self.take(separators)?;
        self.two_digits(max)
    }

    /// Reads `2020-01-02T03:04:05`. Returns seconds since 1970.
    fn date_and_time(&mut self) -> Option<i64> {
        let century = self.two_digits(99)?;
        let year = 100 * century + self.two_digits(99)?;
        let month = self.field(b"-", 12)?;
        let day = self.field(b"-", 31)?;
        let date = Date { year, month, day };
        let days = date.days();
        // A date such as 30 February comes back as a different one.
        if Date::from_days(days) != date {
            return None;
        }
        let hour = self.field(b"Tt ", 23)?;
        let minute = self.field(b":", 59)?;
        let second = self.field(b":", 59)?;
        Some(60 * (DAY_MINUTES * days + 60 * hour + minute) + second)
    }

    /// Reads the digits after the decimal point. Returns microseconds.
    fn fraction(&mut self) -> Result<i64, &'static str> {
        let mut micros = self.digit().ok_or(NOT_A_TIME)?;
        // Pad to six digits: `.5` is 500,000 microseconds.
        for _ in 1..6 {
            micros = 10 * micros + self.digit().unwrap_or(0);
        }
        while self.digit().is_some() {}
        Ok(micros)
    }

    /// Reads `Z`, `+01`, `+0100` or `+01:00`. Returns minutes east of UTC.
    fn offset(&mut self) -> Option<i64> {
        let sign = match self.take(b"Zz+-")? {
            b'+' => 1,
            b'-' => -1,
            _ => return Some(0),
        };
        let hours = self.two_digits(23)?;
        if self.rest.is_empty() {
            return Some(sign * 60 * hours);
        }
        // The colon is optional.
        self.take(b":");
        let minutes = self.two_digits(59)?;
        Some(sign * (60 * hours + minutes))
    }
}

#[cfg(test)]
mod tests {
    use chrono::{Datelike, NaiveDate};

    use super::*;

    #[test]
    fn dates_agree_with_chrono() {
        // Every seventh day from the year 0 on, and every day around 1970. chrono counts from the year 1, so its day
        // 719,163 is 1 January 1970.
        for days in (-719_528..900_000).step_by(7).chain(-800..12_000) {
            let known = NaiveDate::from_num_days_from_ce_opt(days + 719_163).unwrap();
            let date = Date {
                year: known.year().into(),
                month: known.month().into(),
                day: known.day().into(),
            };
            assert_eq!(Date::from_days(days.into()), date);
            assert_eq!(date.days(), i64::from(days));
            assert_eq!(weekday(days.into()), i64::from(known.weekday().num_days_from_sunday()));
        }
    }
}
