//! Finds a time that is a number in the wrong unit. In the JSON of a module, a time is a number of microseconds since
//! 1970. So a module would accept seconds or milliseconds as a time in 1970, and nanoseconds as one in the far future.

use std::fmt;
use std::ops::{Range, RangeInclusive};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use humantime_serde::re::humantime::{format_rfc3339_micros, format_rfc3339_millis};
use quorate_core::module::PayloadKind;
use quorate_layout::calls::JOB_FUNCTION;
use serde_json::Value;

use crate::{Schema, Type};

/// The years 1973 to 2099, in seconds since 1970. A number is suspect if it falls into these years in a wrong unit.
/// Read as microseconds, such a number would be before March 1970 or after the year 5000, which hardly anybody means.
const USUAL_SECONDS: Range<u64> = 100_000_000..4_102_444_800;
/// The years 5138 to 9999, in microseconds. Such a time usually stands for "never". As nanoseconds, it would be in the
/// 1970s.
const FAR_FUTURE: RangeInclusive<u64> = 100_000_000_000_000_000..=253_402_300_799_999_999;
const MICROSECONDS_PER_SECOND: u64 = 1_000_000;

/// A unit in which other programs write times.
#[derive(Debug, Clone, Copy)]
struct TimeUnit {
    name: &'static str,
    per_second: u64,
}

const WRONG_UNITS: [TimeUnit; 3] = [
    TimeUnit { name: "seconds", per_second: 1 },
    TimeUnit { name: "milliseconds", per_second: 1000 },
    TimeUnit { name: "nanoseconds", per_second: 1_000_000_000 },
];

/// A number that would be a plausible time in a unit other than microseconds.
#[derive(Debug)]
pub struct SuspectTime {
    field_path: String,
    number: u64,
    unit: TimeUnit,
}

impl SuspectTime {
    /// Returns the first suspect time in the JSON of a command.
    pub fn find(schema: &Schema, command: &str) -> Option<Self> {
        let command = serde_json::from_str(command).ok()?;
        let is_suspect = |number| likely_unit(number).is_some();
        let (field_path, number) = schema.find_timestamp(&schema.command, &command, &is_suspect)?;
        Self::new(field_path, number)
    }

    /// Returns `None` if the number is not suspect.
    pub fn new(field_path: String, number: u64) -> Option<Self> {
        Some(Self { field_path, number, unit: likely_unit(number)? })
    }

    /// Returns the time that was probably meant, in microseconds.
    pub fn meant_micros(&self) -> u64 {
        let scaled = u128::from(self.number) * u128::from(MICROSECONDS_PER_SECOND);
        (scaled / u128::from(self.unit.per_second)) as u64
    }

    /// Returns the time that was probably meant, as RFC 3339 text.
    pub fn meant(&self) -> String {
        rfc3339(self.meant_micros())
    }
}

/// Returns false if [`Schema::check_strict_times`] passes `json` for any schema. That is so for most payloads, which
/// then need neither the schema nor a parser.
pub fn may_break_strict_times(json: &str) -> bool {
    let is_in_number = |letter: char| matches!(letter, '0'..='9' | '.' | 'e' | 'E' | '+' | '-');
    json.split(|letter| !is_in_number(letter))
        .filter(|word| word.starts_with(|letter: char| letter.is_ascii_digit()))
        .filter_map(|word| {
            word.parse().or_else(|_| word.parse().map(|number: f64| number as u64)).ok()
        })
        .any(is_refused)
}

fn is_refused(number: u64) -> bool {
    likely_unit(number).is_some() && !FAR_FUTURE.contains(&number)
}

impl Schema {
    /// Checks the JSON of a command or query, if the module asks for *strict times*.
    ///
    /// The module cannot make this check itself: a test in the simulator begins in 1970, and so sends such times on
    /// purpose.
    ///
    /// # Errors
    /// The reason for the sender, if a timestamp seems to have the wrong unit.
    pub fn check_strict_times(&self, kind: PayloadKind, json: &str) -> Result<(), String> {
        if !self.has_strict_times() {
            return Ok(());
        }
        let Ok(value) = serde_json::from_str::<Value>(json) else { return Ok(()) };
        for (name, types) in &self.jobs {
            if let Some(report) = value.get(format!("{JOB_FUNCTION}{name}")) {
                return self.refuse_wrong_unit(&types.result, &report["result"]);
            }
        }
        self.refuse_wrong_unit(self.payload_type(kind), &value)
    }

    /// Like [`Self::check_strict_times`], for the result of one of the `jobs`.
    ///
    /// # Errors
    /// The reason for the worker.
    pub fn check_times_of_result(&self, jobs: &str, json: &str) -> Result<(), String> {
        match (self.jobs.get(jobs), serde_json::from_str(json)) {
            (Some(types), Ok(value)) if self.has_strict_times() => {
                self.refuse_wrong_unit(&types.result, &value)
            }
            _ => Ok(()),
        }
    }

    fn refuse_wrong_unit(&self, ty: &Type, value: &Value) -> Result<(), String> {
        let found = self.find_timestamp(ty, value, &is_refused);
        match found.and_then(|(field_path, number)| SuspectTime::new(field_path, number)) {
            Some(time) => {
                Err(format!("{time}; send microseconds, or text such as \"{}\"", time.meant()))
            }
            None => Ok(()),
        }
    }
}

impl fmt::Display for SuspectTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { field_path, number, unit } = self;
        let is_too_small = unit.per_second < MICROSECONDS_PER_SECOND;
        let read = if is_too_small { rfc3339(*number) } else { "after the year 5000".to_owned() };
        write!(f, "the time {number} ")?;
        if !field_path.is_empty() {
            write!(f, "in `{field_path}` ")?;
        }
        write!(
            f,
            "looks like {}, but JSON has microseconds since 1970, so it would be {read}",
            unit.name
        )
    }
}

/// Returns the wrong unit in which `number` falls into the [`USUAL_SECONDS`], if there is one.
fn likely_unit(number: u64) -> Option<TimeUnit> {
    WRONG_UNITS.into_iter().find(|unit| USUAL_SECONDS.contains(&(number / unit.per_second)))
}

/// Formats microseconds since the Unix epoch as RFC 3339. A time after the year 9999 becomes the end of that year.
pub fn rfc3339(microseconds: u64) -> String {
    format_rfc3339_millis(printable_time(microseconds)).to_string()
}

/// Like [`rfc3339`], but with all digits. Passed back to a command, this time selects the same log entry.
pub fn exact_rfc3339(microseconds: u64) -> String {
    format_rfc3339_micros(printable_time(microseconds)).to_string()
}

fn printable_time(microseconds: u64) -> SystemTime {
    const END_OF_YEAR_9999: u64 = *FAR_FUTURE.end();
    UNIX_EPOCH + Duration::from_micros(microseconds.min(END_OF_YEAR_9999))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_microseconds_are_a_usual_time() {
        let meant = |number| {
            let unit = likely_unit(number)?;
            Some((unit.name, SuspectTime { field_path: String::new(), number, unit }.meant()))
        };
        let time = rfc3339(1_577_934_245_000_000);
        assert_eq!(meant(1_577_934_245), Some(("seconds", time.clone())));
        assert_eq!(meant(1_577_934_245_000), Some(("milliseconds", time.clone())));
        assert_eq!(meant(1_577_934_245_000_000_000), Some(("nanoseconds", time)));
        for number in [0, 5, 1_577_934_245_000_000, u64::MAX] {
            assert_eq!(meant(number), None, "{number}");
        }
    }

    #[test]
    fn strict_times_refuse_a_wrong_unit_in_any_notation() {
        let description = crate::TIMESTAMP_DESCRIPTIONS[1];
        let payload = serde_json::json!({ "type": "array", "items": { "$ref": "#/$defs/Time" } });
        let document = serde_json::json!({
            "name": "a", "version": "1", "strict-times": true, "command": payload, "response": true,
            "query": payload, "answer": true, "request": true,
            "$defs": { "Time": { "type": "integer", "description": description } },
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
        for (json, is_wrong) in [
            ("[1767225600000]", true),
            ("[0,1767225600]", true),
            ("[1767225600000.0]", true),
            ("[1.7672256e+12]", true),
            ("[1767225600000000]", false),
            ("[253402300799999999]", false),
            (r#"["1970-01-21T10:53:45.600Z"]"#, false),
        ] {
            assert_eq!(may_break_strict_times(json), is_wrong, "{json}");
            for kind in [PayloadKind::Command, PayloadKind::Query] {
                assert_eq!(schema.check_strict_times(kind, json).is_err(), is_wrong, "{json}");
            }
        }
    }

    #[test]
    fn strict_times_hold_for_the_result_of_a_job() {
        let description = crate::TIMESTAMP_DESCRIPTIONS[1];
        let document = serde_json::json!({
            "name": "a", "version": "1", "strict-times": true, "command": true, "response": true,
            "query": true, "answer": true, "request": true,
            "jobs": { "mails": true }, "job-results": { "mails": { "$ref": "#/$defs/Time" } },
            "$defs": { "Time": { "type": "integer", "description": description } },
        });
        let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
        for (time, is_wrong) in [("1767225600", true), ("1767225600000000", false)] {
            let report =
                format!(r#"{{"quorate.jobs.mails":{{"job":1767225600,"result":{time}}}}}"#);
            assert_eq!(schema.check_strict_times(PayloadKind::Command, &report).is_err(), is_wrong);
            assert_eq!(schema.check_times_of_result("mails", time).is_err(), is_wrong);
        }
    }

    #[test]
    fn times_beyond_the_format_are_capped() {
        assert_eq!(rfc3339(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(rfc3339(1_705_680_000_123_456), "2024-01-19T16:00:00.123Z");
        assert_eq!(rfc3339(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
