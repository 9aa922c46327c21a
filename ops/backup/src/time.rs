//! Parses the times that people pass to the backup commands, and formats the times that these commands print.
//!
//! An operator often copies a time from a log or from `date`, so many spellings are accepted.
//!
//! | source | example |
//! |---|---|
//! | a time ago | `2h`, `2 hours ago` |
//! | ISO 8601, `journalctl -o short-iso` | `2026-12-26T09:10:00Z`, `2026-12-26T10:10:00+0100` |
//! | `date` | `Sat Dec 26 09:10:00 UTC 2026` |
//! | `date -R` | `Sat, 26 Dec 2026 10:10:00 +0100` |
//! | `systemctl` | `Sat 2026-12-26 10:10:00 CET` |
//! | `psql` | `2026-12-26 10:10:00.25+01` |
//! | `git log` | `Sat Dec 26 10:10:00 2026 +0100` |
//! | Unix time | `@1798276200` |
//!
//! A date without a time zone is refused.

use std::ops::RangeInclusive;
use std::time::Duration;

use chrono::{DateTime, FixedOffset, Weekday};
use humantime_serde::re::humantime::{format_duration, parse_duration};
pub use quorate_admin_api::exact_rfc3339 as show;

pub(crate) const HOUR_US: u64 = 3_600_000_000;
pub(crate) const DAY_US: u64 = 24 * HOUR_US;
const SECONDS_PER_DAY: u64 = 86_400;

/// A time that a person has given, as a range of microseconds since the Unix epoch.
///
/// The range is usually a single microsecond. But some commands print the time of an entry only in milliseconds, and
/// that text must still find the entry. So `12:00:00.123` stands for `12:00:00.123000` to `12:00:00.123999`.
pub type Moment = RangeInclusive<u64>;

/// The accepted spellings, without the day of the week and the time zone.
const FORMATS: [&str; 11] = [
    "%Y-%m-%dT%H:%M:%S%.f",
    "%Y-%m-%d %H:%M:%S%.f",
    "%Y-%m-%dT%H:%M",
    "%Y-%m-%d %H:%M",
    "%Y%m%dT%H%M%S",
    "%b %d %H:%M:%S%.f %Y",
    "%b %d %I:%M:%S %p %Y",
    "%d %b %Y %H:%M:%S",
    "%d %b %Y %I:%M:%S %p",
    "%d %b %H:%M:%S %Y",
    "%d/%b/%Y:%H:%M:%S",
];

/// Offsets from UTC, and their abbreviations. CST, CDT, IST and PST are left out, because each names several zones.
const ZONES: [(&str, &[&str]); 14] = [
    ("-1000", &["HST"]),
    ("-0700", &["MST", "PDT"]),
    ("-0600", &["MDT"]),
    ("-0500", &["EST"]),
    ("-0400", &["EDT"]),
    ("+0000", &["UTC", "GMT", "WET", "Z"]),
    ("+0100", &["CET", "BST", "WEST"]),
    ("+0200", &["CEST", "EET", "SAST"]),
    ("+0300", &["EEST", "MSK"]),
    ("+0900", &["JST", "KST"]),
    ("+1000", &["AEST"]),
    ("+1100", &["AEDT"]),
    ("+1200", &["NZST"]),
    ("+1300", &["NZDT"]),
];

/// Formats a duration with days as its largest unit. humantime would print `365d` as `11months 30days 3h 50m 24s`.
pub fn show_duration(duration: Duration) -> String {
    let days = duration.as_secs() / SECONDS_PER_DAY;
    let rest = Duration::from_secs(duration.as_secs() % SECONDS_PER_DAY);
    if days == 0 {
        format_duration(rest).to_string()
    } else if rest.is_zero() {
        format!("{days}d")
    } else {
        format!("{days}d {}", format_duration(rest))
    }
}

/// Converts a duration to microseconds. Saturates.
pub(crate) fn microseconds(duration: Duration) -> u64 {
    duration.as_micros().try_into().unwrap_or(u64::MAX)
}

/// Parses a duration before `now_us` (`2h ago`), seconds since the Unix epoch (`@1800000000`), or a date and a time
/// with its zone.
pub fn parse(text: &str, now_us: u64) -> Option<Moment> {
    let text = text.trim();
    if let Ok(ago) = parse_duration(text.strip_suffix(" ago").unwrap_or(text)) {
        let time_us = now_us.saturating_sub(microseconds(ago));
        return Some(time_us..=time_us);
    }
    let time = match text.strip_prefix('@') {
        Some(seconds) => DateTime::parse_from_str(seconds, "%s%.f").ok()?,
        None => parse_date_and_time(text)?,
    };
    let first_us = u64::try_from(time.timestamp_micros()).unwrap_or(0);
    // A time in milliseconds stands for all its microseconds. See [`Moment`].
    let last_us = if is_in_milliseconds(text) { first_us + 999 } else { first_us };
    Some(first_us..=last_us)
}

fn parse_date_and_time(text: &str) -> Option<DateTime<FixedOffset>> {
    if let Ok(time) = DateTime::parse_from_rfc3339(text) {
        return Some(time);
    }
    let text = normalize(text)?;
    FORMATS
        .into_iter()
        .find_map(|format| DateTime::parse_from_str(&text, &format!("{format} %#z")).ok())
}

/// Returns true if exactly three digits follow a decimal point or comma.
fn is_in_milliseconds(text: &str) -> bool {
    let mut fractions = text.split(['.', ',']).skip(1);
    fractions.any(|fraction| fraction.bytes().take_while(u8::is_ascii_digit).count() == 3)
}

/// Rewrites a time for [`FORMATS`]: drops the day of the week, and moves the zone to the end, as an offset. Returns
/// `None` if the zone has an unknown abbreviation. For example, `Fri Jan 15 09:00:00 CET 2027` becomes
/// `Jan 15 09:00:00 2027 +0100`.
fn normalize(text: &str) -> Option<String> {
    let mut words = Vec::new();
    let mut offset = None;
    let mut zone = None;
    for word in text.split_whitespace() {
        let is_uppercase = word.bytes().all(|byte| byte.is_ascii_uppercase());
        let is_weekday = word.trim_end_matches(',').parse::<Weekday>().is_ok();
        if word.starts_with(['+', '-']) {
            offset = Some(word);
        } else if is_uppercase && word != "AM" && word != "PM" {
            zone = Some(word);
        } else if !is_weekday {
            words.push(word);
        }
    }
    if let Some(offset) = offset {
        words.push(offset);
    } else if let Some(zone) = zone {
        words.push(offset_of(zone)?);
    }
    // ISO 8601 allows a decimal comma, but the formats have a point.
    Some(words.join(" ").replace(',', "."))
}

fn offset_of(zone: &str) -> Option<&'static str> {
    let (offset, _) = ZONES.iter().find(|(_, names)| names.contains(&zone))?;
    Some(*offset)
}
