//! Times with the name of a zone, in a cell, in a pattern or in an option.

use super::*;

/// Checks cells as [`check_cells`] does, for a field that keeps offsets. Times without a zone are in Berlin.
#[track_caller]
fn check_in_berlin(formats: &[&str], cases: &[(&str, &str)]) {
    let options = RowOptions {
        zone: Zone::parse("Europe/Berlin"),
        formats: formats.iter().map(|format| format!("v={format}")).collect(),
        ..RowOptions::default()
    };
    check_cells(&json!({ "type": "string", "format": "date-time" }), ';', &options, cases);
}

#[test]
fn named_zone_has_summer_time_and_no_guess_at_its_changes() {
    check_in_berlin(
        &[],
        &[
            ("2024-01-15 09:30", r#""2024-01-15T09:30:00+01:00""#),
            ("2024-07-15 09:30", r#""2024-07-15T09:30:00+02:00""#),
            ("2200-07-15", r#""2200-07-15T00:00:00+02:00""#),
            ("2024-03-31 01:59:59.9", r#""2024-03-31T01:59:59.900+01:00""#),
            ("2024-03-31 02:00", "!does not exist"),
            ("2024-10-27 02:30", "!twice in its time zone, at +02 and then at +01"),
            ("2024-10-27 02:30 +01", r#""2024-10-27T02:30:00+01:00""#),
            ("2024-07-15 12:30 America/Lima", r#""2024-07-15T12:30:00-05:00""#),
            ("2024-11-03 1:30 AM America/New_York", "!twice"),
            ("2024-07-15 09:30 Europe/Atlantis", "!not a time"),
            ("2024-07-15 09:30 CET", "!replace:CET:OFFSET"),
            ("2024-07-15-05:00", "!not a time"),
        ],
    );
    check(&time(), &[("2020-01-02 04:04:05 Europe/Berlin", "1577934245000000")]);
    assert_eq!(["CET", "EST", "Etc/Unknown"].map(Zone::parse), [None, None, None]);
}

#[test]
fn pattern_never_skips_a_zone() {
    check_in_berlin(
        &["%d%b%Y %H:%M %Z"],
        &[
            ("01Mar2024 09:30", r#""2024-03-01T09:30:00+01:00""#),
            ("01Mar2024 09:30 GMT", r#""2024-03-01T09:30:00Z""#),
            ("01Mar2024 09:30 -0800", r#""2024-03-01T09:30:00-08:00""#),
            ("01Mar2024 09:30 Asia/Tokyo", r#""2024-03-01T09:30:00+09:00""#),
            ("01Mar2024 09:30 PST", "!replace:PST:OFFSET"),
            ("01Mar2024 09:30 pst", "!not a time"),
            ("01Mar2024 09:30 UTC+1", "!not a time"),
        ],
    );
    check_in_berlin(
        &["%Y%m%dT%H%M%SZ", "%d%b%Y %H:%M (UTC)", "%d%b%Y %H:%M GMT%z %Z"],
        &[
            ("20240301T093000Z", r#""2024-03-01T09:30:00Z""#),
            ("01Mar2024 09:30 (UTC)", r#""2024-03-01T09:30:00Z""#),
            ("01Mar2024 09:30 GMT-0600 (CST)", r#""2024-03-01T09:30:00-06:00""#),
        ],
    );
}

#[test]
fn refusal_asks_for_each_abbreviation_and_its_answers_do_not_interfere() {
    const PATTERN: &str = "at=%a, %d %b %Y %H:%M:%S %Z";
    let fields = json!({ "id": of("integer"), "at": time() });
    let file = "id;at\n1;Fri, 01 Mar 2024 09:30:00 EST\n2;Mon, 01 Jul 2024 09:30:00 CEST\n";
    let error = read(&fields, file).unwrap_err();
    let line =
        format!("'{PATTERN}' --format 'at=replace:EST:OFFSET' --format 'at=replace:CEST:OFFSET'");
    assert!(error.trim_end().ends_with(&line), "{error}");

    let formats = [PATTERN, "at=replace:EST:-05:00", "at=replace:CEST:Europe/Berlin"];
    let options = RowOptions { formats: formats.map(String::from).into(), ..RowOptions::default() };
    assert_eq!(
        read_with(&fields, file, &options).unwrap(),
        [r#"2 {"id":1,"at":1709303400000000}"#, r#"3 {"id":2,"at":1719819000000000}"#]
    );
}
