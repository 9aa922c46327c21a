//! Times as people type them, and as the commands for archives print them.

use std::ops::RangeInclusive;
use std::time::{Duration, UNIX_EPOCH};

use chrono::{DateTime, Weekday};
use humantime_serde::re::humantime::{format_duration, format_rfc3339_micros, parse_duration};

/// Microseconds since the Unix epoch. A time in milliseconds stands for a thousand of them, because other
/// commands print the time of an entry without its last digits.
pub type Moment = RangeInclusive<u64>;

/// Spellings without the day of the week and the zone.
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

/// Abbreviations with one meaning. CST, CDT, IST and PST each name several zones.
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

/// Formats a time with all its digits, so that it selects its entry.
pub fn show(time_us: u64) -> String {
    const END_OF_9999: u64 = 253_402_300_799_999_999;
    format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(time_us.min(END_OF_9999))).to_string()
}

/// Formats a duration with days as its largest unit. humantime would make `11months 30days 3h 50m 24s` of `365d`.
pub fn show_duration(duration: Duration) -> String {
    match (duration.as_secs() / 86_400, duration.as_secs() % 86_400) {
        (0, seconds) => format_duration(Duration::from_secs(seconds)).to_string(),
        (days, 0) => format!("{days}d"),
        (days, seconds) => format!("{days}d {}", format_duration(Duration::from_secs(seconds))),
    }
}

/// Parses a time with its zone, `@` and seconds since the Unix epoch, or a duration before `now_us`.
pub fn parse(text: &str, now_us: u64) -> Option<Moment> {
    let text = text.trim();
    if let Ok(ago) = parse_duration(text.strip_suffix(" ago").unwrap_or(text)) {
        let time_us = now_us.saturating_sub(ago.as_micros().try_into().unwrap_or(u64::MAX));
        return Some(time_us..=time_us);
    }
    let time = match text.strip_prefix('@') {
        Some(seconds) => DateTime::parse_from_str(seconds, "%s%.f").ok()?,
        None => DateTime::parse_from_rfc3339(text).ok().or_else(|| {
            let text = with_offset_last(text)?;
            let parse = |format| DateTime::parse_from_str(&text, &format!("{format} %#z")).ok();
            FORMATS.into_iter().find_map(parse)
        })?,
    };
    let time_us = u64::try_from(time.timestamp_micros()).unwrap_or(0);
    let digits = |rest: &str| rest.bytes().take_while(u8::is_ascii_digit).count();
    let is_in_milliseconds = text.split(['.', ',']).skip(1).any(|rest| digits(rest) == 3);
    Some(time_us..=time_us + if is_in_milliseconds { 999 } else { 0 })
}

/// Leaves out the day of the week, and moves the zone to the end, as an offset.
fn with_offset_last(text: &str) -> Option<String> {
    let (mut words, mut offset, mut zone) = (Vec::new(), None, None);
    for word in text.split_whitespace() {
        if word.starts_with(['+', '-']) {
            offset = Some(word);
        } else if word.bytes().all(|it| it.is_ascii_uppercase()) && !["AM", "PM"].contains(&word) {
            zone = Some(word);
        } else if word.trim_end_matches(',').parse::<Weekday>().is_err() {
            words.push(word);
        }
    }
    if let (None, Some(zone)) = (offset, zone) {
        offset = Some(ZONES.iter().find(|(_, names)| names.contains(&zone))?.0);
    }
    words.extend(offset);
    Some(words.join(" ").replace(',', "."))
}
