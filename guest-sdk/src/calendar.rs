//! The Gregorian calendar, and times as text. The library for TypeScript has the same rules and messages.

pub(crate) const DAY_MINUTES: i64 = 1440;

const NOT_A_TIME: &str = "a time such as 2020-01-02T03:04:05Z, or microseconds since 1970";
const NO_OFFSET: &str = "a time that ends with its offset, such as Z or +01:00";
const TOO_EXACT: &str = "a time with at most six digits of a second";
const TOO_EARLY: &str = "a time in 1970 or later";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Date {
    pub(crate) year: i64,
    pub(crate) month: i64,
    pub(crate) day: i64,
}

// Both conversions let a year begin in March. A leap day is then the last day of its year, of its four years, and of
// its 400 years. Five months have 153 days.
impl Date {
    /// Converts days since 1970.
    pub(crate) fn from_days(days: i64) -> Self {
        let mut day = days + 719_468;
        let mut year = 0;
        for (length, years, count_max) in
            [(146_097, 400, i64::MAX), (36_524, 100, 3), (1461, 4, 24), (365, 1, 3)]
        {
            let count = day.div_euclid(length).min(count_max);
            day -= count * length;
            year += count * years;
        }
        let month = (5 * day + 2) / 153;
        Self {
            year: year + i64::from(month >= 10),
            month: (month + 2) % 12 + 1,
            day: day - (153 * month + 2) / 5 + 1,
        }
    }

    /// Returns the days since 1970. The month 13 is January of the next year.
    pub(crate) fn days(self) -> i64 {
        let year = self.year - i64::from(self.month < 3);
        let leap_days = year.div_euclid(4) - year.div_euclid(100) + year.div_euclid(400);
        let month = (self.month + 9) % 12;
        365 * year + leap_days + (153 * month + 2) / 5 + self.day - 1 - 719_468
    }
}

/// Converts days since 1970, which began on a Thursday. Sunday is 0.
pub(crate) fn weekday(days: i64) -> i64 {
    (days + 4).rem_euclid(7)
}

/// Returns the microseconds since 1970 for a time of RFC 3339, or else what was expected.
///
/// Also takes the spellings of SQL: a space before the hour, and offsets such as `+01` and `+0100`.
pub(crate) fn parse_time(text: &str) -> Result<u64, &'static str> {
    let mut rest = Reader(text.as_bytes());
    let local_seconds = rest.date_and_time().ok_or(NOT_A_TIME)?;
    let micros = if rest.take(b".").is_some() { rest.fraction()? } else { 0 };
    if rest.0.is_empty() {
        return Err(NO_OFFSET);
    }
    let offset_minutes = rest.offset().filter(|_| rest.0.is_empty()).ok_or(NOT_A_TIME)?;
    let seconds = local_seconds - 60 * offset_minutes;
    u64::try_from(seconds * 1_000_000 + micros).map_err(|_| TOO_EARLY)
}

struct Reader<'a>(&'a [u8]);

impl Reader<'_> {
    /// Reads one of these bytes.
    fn take(&mut self, allowed: &[u8]) -> Option<u8> {
        let (first, rest) = self.0.split_first().filter(|(first, _)| allowed.contains(first))?;
        self.0 = rest;
        Some(*first)
    }

    fn digit(&mut self) -> Option<i64> {
        self.take(b"0123456789").map(|digit| i64::from(digit - b'0'))
    }

    /// Reads two digits.
    fn up_to(&mut self, max: i64) -> Option<i64> {
        Some(10 * self.digit()? + self.digit()?).filter(|number| *number <= max)
    }

    fn after(&mut self, separators: &[u8], max: i64) -> Option<i64> {
        self.take(separators)?;
        self.up_to(max)
    }

    /// Returns seconds since 1970.
    fn date_and_time(&mut self) -> Option<i64> {
        let year = 100 * self.up_to(99)? + self.up_to(99)?;
        let date = Date { year, month: self.after(b"-", 12)?, day: self.after(b"-", 31)? };
        if Date::from_days(date.days()) != date {
            return None;
        }
        let minute = 60 * self.after(b"Tt ", 23)? + self.after(b":", 59)?;
        Some(60 * (DAY_MINUTES * date.days() + minute) + self.after(b":", 59)?)
    }

    /// Returns microseconds.
    fn fraction(&mut self) -> Result<i64, &'static str> {
        let mut micros = self.digit().ok_or(NOT_A_TIME)?;
        for _ in 1..6 {
            micros = 10 * micros + self.digit().unwrap_or(0);
        }
        while self.take(b"0").is_some() {}
        self.digit().map_or(Ok(micros), |_| Err(TOO_EXACT))
    }

    /// Returns minutes.
    fn offset(&mut self) -> Option<i64> {
        let sign = match self.take(b"Zz+-")? {
            b'+' => 1,
            b'-' => -1,
            _ => return Some(0),
        };
        let hours = self.up_to(23)?;
        if self.0.is_empty() {
            return Some(sign * 60 * hours);
        }
        self.take(b":");
        Some(sign * (60 * hours + self.up_to(59)?))
    }
}

#[cfg(test)]
mod tests {
    use chrono::{Datelike, NaiveDate};

    use super::*;

    #[test]
    fn dates_agree_with_chrono() {
        for days in (-719_528..900_000).step_by(7).chain(-800..12_000) {
            let known = NaiveDate::from_num_days_from_ce_opt(days + 719_163).unwrap();
            let (month, day) = (known.month().into(), known.day().into());
            let date = Date { year: known.year().into(), month, day };
            assert_eq!(Date::from_days(days.into()), date);
            assert_eq!(date.days(), i64::from(days));
            assert_eq!(weekday(days.into()), i64::from(known.weekday().num_days_from_sunday()));
        }
    }
}
