//! Reads the times that users give to `--at` and `--since`.

use std::time::{SystemTime, UNIX_EPOCH};

use quorate_backup::time::{self, Moment};

/// Returns the microseconds since the Unix epoch.
pub(super) fn now_us() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_micros() as u64
}

/// Parses a time, or an age such as `2h`. A [`Moment`] is a range of microseconds, because a written time has a limited
/// precision.
pub(crate) fn parse_time(text: &str) -> Result<Moment, &'static str> {
    time::parse(text, now_us()).ok_or(
        "expected a time with a clear zone, such as 2026-12-26T09:10:00Z or 2026-12-26 10:10 +01, \
         or 2h for two hours ago",
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 2024-01-19T16:00:00Z.
    const TIME_US: u64 = 1_705_680_000_000_000;

    #[test]
    fn times_of_other_tools_are_read() {
        for text in [
            "2024-01-19T16:00:00Z",
            "2024-01-19t16:00:00z",
            "2024-01-19T16:00Z",
            "20240119T160000Z",
            "2024-01-19T17:00:00+0100",
            "2024-01-19T17:00:00,000000000+01:00",
            "2024-01-19 17:00:00+01",
            "2024-01-19 21:30:00+05:30",
            "2024-01-19 17:00 +01",
            "2024-01-19 08:00:00 -0800",
            "2024-01-19 10:00:00 -0600 CST",
            "2024-01-19 16:00:00 UTC",
            "Fri 2024-01-19 17:00:00 CET",
            "Fri Jan 19 16:00:00 UTC 2024",
            "Fri Jan 19 20:00:00 +04 2024",
            "Fri Jan 19 04:00:00 PM UTC 2024",
            "Fri 19 Jan 2024 11:00:00 AM EST",
            "Fri 19 Jan 16:00:00 GMT 2024",
            "Fri Jan 19 17:00:00 2024 +0100",
            "Fri, 19 Jan 2024 17:00:00 +0100",
            "19/Jan/2024:16:00:00 +0000",
            "@1705680000",
        ] {
            assert_eq!(parse_time(text), Ok(TIME_US..=TIME_US), "{text}");
        }
        // A time before 1970 becomes 0.
        assert_eq!(parse_time("1000y"), Ok(0..=0));
        // The second argument is the current time: two hours and one microsecond after the epoch.
        assert_eq!(time::parse("2 hours ago", 7_200_000_001), Some(1..=1));
    }

    #[test]
    fn time_needs_a_clear_zone() {
        for text in [
            "2024-01-19 16:00:00",
            "2024-01-19",
            "Jan 19 16:00:00",
            // CST is the name of several zones.
            "Fri Jan 19 10:00:00 CST 2024",
            "2024-01-19 16:00:00 UTC+1",
            "16:00",
            "1705680000",
            "",
        ] {
            assert!(parse_time(text).is_err(), "{text}");
        }
    }

    #[test]
    fn printed_time_includes_its_entry() {
        for time_us in [TIME_US, TIME_US + 123_000, TIME_US + 123_456] {
            assert_eq!(parse_time(&time::show(time_us)), Ok(time_us..=time_us));
            // The admin API prints only milliseconds. Such a time stands for all microseconds of its millisecond.
            assert!(parse_time(&quorate_admin_api::rfc3339(time_us)).unwrap().contains(&time_us));
        }
    }
}
