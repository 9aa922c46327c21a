//! Reads offsets from UTC and the names of time zones, and finds the moment that a local time means.

use chrono::{DateTime, Datelike as _, FixedOffset, NaiveDateTime, NaiveTime, Timelike as _};
use jiff::tz::{AmbiguousOffset, TimeZone};

use super::numbers::is_digits;
use super::problem::Problem;

const OUT_OF_RANGE: Problem = Problem::Expected("a time from the years up to 9999");

#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Zone {
    Offset(FixedOffset),
    /// Its rules are built into the program, so that a file means the same on each machine.
    Named(TimeZone),
}

impl Zone {
    pub(super) const UTC: Self = Self::Offset(FixedOffset::east_opt(0).expect("0 is an offset"));

    /// Reads `Z`, `UTC`, `+01`, `-0530`, `GMT+05:30` or `Europe/Berlin`. PostgreSQL adds seconds for old times.
    pub fn parse(text: &str) -> Option<Self> {
        // The database also has names without a slash, but its `CET` has summer time, and `EST` is only one of several.
        if text.contains('/') {
            return TimeZone::get(text).ok().filter(|zone| !zone.is_unknown()).map(Self::Named);
        }
        if ["Z", "UTC", "GMT"].iter().any(|name| text.eq_ignore_ascii_case(name)) {
            return Some(Self::UTC);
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
        let seconds = (time - NaiveTime::MIN).num_seconds() as i32;
        FixedOffset::east_opt(sign * seconds).map(Self::Offset)
    }

    /// Returns the moment at which the clocks of the zone show `local`. Fails unless there is exactly one.
    pub(super) fn moment(&self, local: NaiveDateTime) -> Result<DateTime<FixedOffset>, Problem> {
        let offset = match self {
            Self::Offset(offset) => *offset,
            Self::Named(zone) => {
                match zone.to_ambiguous_timestamp(civil(local).ok_or(OUT_OF_RANGE)?).offset() {
                    AmbiguousOffset::Unambiguous { offset } => {
                        FixedOffset::east_opt(offset.seconds()).ok_or(OUT_OF_RANGE)?
                    }
                    AmbiguousOffset::Gap { .. } => return Err(Problem::SkippedTime),
                    AmbiguousOffset::Fold { before, after } => {
                        return Err(Problem::RepeatedTime(before.to_string(), after.to_string()));
                    }
                }
            }
        };
        local.and_local_timezone(offset).single().ok_or(OUT_OF_RANGE)
    }
}

/// Leaves out the fraction, because offsets change only at whole seconds.
fn civil(local: NaiveDateTime) -> Option<jiff::civil::DateTime> {
    let year = local.year().try_into().ok()?;
    let [month, day, hour, minute, second] =
        [local.month(), local.day(), local.hour(), local.minute(), local.second()]
            .map(|part| part as i8);
    jiff::civil::DateTime::new(year, month, day, hour, minute, second, 0).ok()
}
