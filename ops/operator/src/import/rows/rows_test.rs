mod exports;
mod formats;
mod nested;
mod notations;
mod zones;

use serde_json::{Value, json};

use super::*;
use crate::import::CommandFile;

/// Returns the rows that a command with these fields gets, or the error with its hint. Fields that end with `?` are optional.
fn read_with(
    fields: &Value,
    file: impl AsRef<[u8]>,
    options: &RowOptions,
) -> Result<Vec<String>, String> {
    let mut properties = serde_json::Map::new();
    let mut required = Vec::new();
    for (name, ty) in fields.as_object().unwrap() {
        properties.insert(name.trim_end_matches('?').to_owned(), ty.clone());
        required.push(name);
    }
    let row = json!({ "type": "object", "properties": properties, "required": required });
    let command = json!({ "oneOf": [{ "type": "object", "properties": { "add": row }, "required": ["add"] }] });
    let document = json!({
        "name": "shop", "version": "1", "command": command, "response": true, "query": true, "answer": true, "request": true,
        "$defs": { "Timestamp": { "type": "integer", "description": "A time in microseconds since 1970." } },
    });
    let schema = Schema::parse(document.to_string().as_bytes()).unwrap();
    let saved = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&saved, file).unwrap();
    let options = RowOptions { command: "add".to_owned(), ..options.clone() };
    let file = CommandFile::open_rows(saved.path(), &schema, options).map_err(|error| {
        let shown = error.text(false).replace(saved.path().to_str().unwrap(), "FILE");
        shown.strip_prefix("error[invalid-input]: ").unwrap().to_owned()
    })?;
    let row_of = |line: Result<CommandLine>| {
        let CommandLine { number, json } = line.unwrap();
        format!("{number} {}", &json.get()[r#"{"add":"#.len()..json.get().len() - 1])
    };
    Ok(file.commands().map(row_of).collect())
}

fn read(fields: &Value, file: impl AsRef<[u8]>) -> Result<Vec<String>, String> {
    read_with(fields, file, &RowOptions::default())
}

fn of(name: &str) -> Value {
    json!({ "type": name })
}

fn nullable(ty: &Value) -> Value {
    json!({ "anyOf": [ty, of("null")] })
}

fn list(item: &Value) -> Value {
    json!({ "type": "array", "items": item })
}

fn time() -> Value {
    json!({ "$ref": "#/$defs/Timestamp" })
}

fn date() -> Value {
    json!({ "type": "string", "format": "date" })
}

fn bytes() -> Value {
    json!({ "type": "string", "contentEncoding": "base64" })
}

fn decimal() -> Value {
    json!({ "type": ["string", "number"], "pattern": r"^-?\d+(\.\d+)?([eE]\d+)?$" })
}

/// Checks cells of a file with this delimiter. Each has its JSON, or `!` and a part of the error.
#[track_caller]
fn check_cells(ty: &Value, delimiter: char, options: &RowOptions, cases: &[(&str, &str)]) {
    let fields = json!({ "id": of("integer"), "v": ty });
    for (cell, expected) in cases {
        let file = format!("id{delimiter}v\n1{delimiter}\"{}\"\n", cell.replace('"', "\"\""));
        match (read_with(&fields, file, options), expected.strip_prefix('!')) {
            (Err(error), Some(cause)) => {
                assert!(
                    error.starts_with("line 2 of FILE, column 2 (\"v\")") && error.contains(cause),
                    "{error}"
                );
            }
            (rows, _) => {
                assert_eq!(rows, Ok(vec![format!(r#"2 {{"id":1,"v":{expected}}}"#)]), "{cell}")
            }
        }
    }
}

#[track_caller]
fn check(ty: &Value, cases: &[(&str, &str)]) {
    check_cells(ty, ',', &RowOptions::default(), cases);
}

#[test]
fn numbers_keep_their_digits_or_are_refused() {
    check(
        &of("integer"),
        &[
            ("1780480268876910593", "1780480268876910593"),
            ("-9223372036854775808", "-9223372036854775808"),
            ("9223372036854775808", "!is not from"),
            (" +007 ", "7"),
            ("12.00", "12"),
            ("1,234,567", "1234567"),
            ("1\u{a0}234", "1234"),
            ("1.000", "!separator of thousands"),
            ("12.5", "!not an integer"),
            ("1.78048E+18", "!may have rounded"),
            ("", "!needs one"),
            ("-", "!not a number"),
        ],
    );
    check(
        &of("number"),
        &[
            ("1.234", "!separator of thousands"),
            ("1,234", "!separator of thousands"),
            ("0,125", "0.125"),
            ("1.234,5", "1234.5"),
            ("−1,234.5", "-1234.5"),
            (".5", "0.5"),
            ("0", "0"),
            ("1.7976931348623157e+308", "1.7976931348623157e308"),
            ("5e-324", "5e-324"),
            ("0.10000000000000001", "0.10000000000000001"),
            ("9007199254740993", "!exactly"),
            ("1e999", "!exactly"),
            ("1e-999", "!exactly"),
            ("NaN", "!not a finite"),
            ("1,2,3", "!not a number"),
            ("5 €", "!v=drop:€"),
            ("1.234,50-", "-1234.50"),
            ("12.-", "!not a number"),
        ],
    );
    check(&decimal(), &[("19.90", r#""19.90""#), ("0.00000000000000000000000000001", "!v=round")]);
    check(&of("string"), &[("007", r#""007""#), (" NaN ", r#"" NaN ""#)]);
    check(
        &json!({ "anyOf": [of("number"), { "const": "NaN" }] }),
        &[("NaN", r#""NaN""#), ("1.5", "1.5")],
    );
}

#[test]
fn dates_and_times_are_read_only_if_they_have_one_meaning() {
    let march = r#""2024-03-01""#;
    check(
        &date(),
        &[
            ("2024-03-01", march),
            ("2024/3/1", march),
            ("01.03.2024", march),
            ("1-Mar-2024", march),
            ("March 1, 2024", march),
            ("2024-03-01 00:00:00", march),
            ("13/03/2024", r#""2024-03-13""#),
            ("3/13/2024", r#""2024-03-13""#),
            ("01/03/2024", "!v=dmy|mdy"),
            ("01.03.24", "!v=years-from:1970"),
            ("2024-02-30", "!not a date"),
            ("0044-03-15 BC", "!not a date"),
            ("2024-03-01 09:30", "!v=round"),
            ("45352", "!not a date"),
        ],
    );
    check(
        &time(),
        &[
            ("2020-01-02 03:04:05.000006+00", "1577934245000006"),
            ("2020-01-02T08:34:05+05:30", "1577934245000000"),
            ("1577934245000000", "1577934245000000"),
            // As a number, this time would look like nanoseconds.
            ("9999-12-31 00:00:00+00", r#""9999-12-31T00:00:00Z""#),
            ("2020-01-02 03:04:05", "!no offset"),
            ("2020-01-02T03:04:05.0000001Z", "!v=round"),
            ("1969-12-31 23:59:59+00", "!before 1970"),
            ("45352", "!not a date"),
            ("20240313093002", "!v=%Y%m%d%H%M%S"),
            ("20240313093002123", "!not a plausible time"),
        ],
    );
    let days = read(&json!({ "at": time() }), r#"{"at":45123}"#);
    assert!(days.unwrap_err().contains("not a plausible time"));
    let cutting = RowOptions { cuts_nanoseconds: true, ..RowOptions::default() };
    let cases = [
        ("2020-01-02T03:04:05.123456789Z", "1577934245123456"),
        ("9999-12-31 23:59:59.9999999+00", r#""9999-12-31T23:59:59.999999Z""#),
    ];
    check_cells(&time(), ',', &cutting, &cases);
    let date_time = json!({ "type": "string", "format": "date-time" });
    check(&date_time, &[("1900-01-01 00:19:32+00:19:32", r#""1900-01-01T00:00:00Z""#)]);
    let options = RowOptions {
        date_order: Some(DateOrder::MonthFirst),
        zone: Zone::parse("-05:00"),
        ..RowOptions::default()
    };
    check_cells(
        &date_time,
        ',',
        &options,
        &[
            ("1/3/2024 12:30 AM", r#""2024-01-03T00:30:00-05:00""#),
            ("1/3/2024 1:30 pm Z", r#""2024-01-03T13:30:00Z""#),
            ("13/3/2024", "!not a date"),
        ],
    );
}

#[test]
fn cells_of_postgresql_are_read() {
    check(&of("boolean"), &[("t", "true"), ("FALSE", "false"), ("2", "!true|false")]);
    check(
        &bytes(),
        &[
            (r"\x00ff", r#""AP8=""#),
            (r"\x", r#""""#),
            ("AP8=", r#""AP8=""#),
            ("deadbeef", "!hexadecimal or"),
        ],
    );
    check(&list(&json!({ "type": "integer", "format": "uint8" })), &[(r"\x00ff", "[0,255]")]);
    check(
        &list(&nullable(&of("string"))),
        &[
            (
                r#"{a,NULL,"NULL","","b,\"c\" \\ {}",ü}"#,
                r#"["a",null,"NULL","","b,\"c\" \\ {}","ü"]"#,
            ),
            ("{}", "[]"),
            (r#"["a", null]"#, r#"["a",null]"#),
            ("{{a}}", "!single values"),
            (r#"{"a}"#, "!not an array"),
            ("[0:0]={a}", "!not JSON"),
        ],
    );
    check(
        &list(&list(&of("integer"))),
        &[("{{1,2},{3,4}}", "[[1,2],[3,4]]"), ("{{1,NULL}}", "!needs one")],
    );
    check(&list(&bytes()), &[(r#"{"\\x00ff"}"#, r#"["AP8="]"#)]);
    check(&json!(true), &[(r#"{"id": 1780480268876910593}"#, r#"{"id": 1780480268876910593}"#)]);
    let exact = r#"["\\", 19.90, "\" 1234567890.123456789"]"#;
    check(&json!(true), &[(exact, exact), (r#"{"p": [1234567890.123456789]}"#, "!v=round")]);
    let uuid = "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11";
    check(
        &json!({ "type": "string", "format": "uuid" }),
        &[(uuid, &format!("{uuid:?}")), ("n/a", "!not a UUID")],
    );
}

#[test]
fn null_and_the_empty_string_stay_apart() {
    let file = "id,v\n1,\n2,\"\"\n";
    let read_as =
        |name: &str, ty: Value, file| read(&json!({ "id": of("integer"), name: ty }), file);
    assert_eq!(
        read_as("v", nullable(&of("string")), file).unwrap(),
        [r#"2 {"id":1,"v":null}"#, r#"3 {"id":2,"v":""}"#]
    );
    assert_eq!(
        read_as("v?", of("string"), file).unwrap(),
        [r#"2 {"id":1}"#, r#"3 {"id":2,"v":""}"#]
    );
    assert_eq!(read_as("v", of("string"), "id,v\n1,").unwrap(), [r#"2 {"id":1,"v":""}"#]);

    // psql writes a NULL in the only column as an empty line.
    let fields = json!({ "v": nullable(&of("string")) });
    assert!(read(&fields, "v\n\na\n").unwrap_err().starts_with("line 2 of FILE is empty"));
    let options = RowOptions { empty_rows: Some(EmptyRows::Import), ..RowOptions::default() };
    assert_eq!(
        read_with(&fields, "v\n\na\n", &options).unwrap(),
        [r#"2 {"v":null}"#, r#"3 {"v":"a"}"#]
    );
}

fn people() -> Value {
    json!({ "id": of("integer"), "fullName": of("string") })
}

#[test]
fn spreadsheet_has_a_title_and_gaps() {
    for line_end in ["\n", "\r\n", "\r"] {
        for delimiter in [",", ";", "\t"] {
            let lines = [
                "\u{feff}Kunden 2024,,",
                "",
                "ID,Full name,",
                "1,\"Zoë",
                "\"\"Z\"\" \\n\",",
                ",,",
                "",
                "2,名,",
            ];
            let file = lines.join(line_end).replace(',', delimiter);
            let name = json!(format!("Zoë{line_end}\"Z\" \\n"));
            let expected = [
                format!(r#"4 {{"id":1,"fullName":{name}}}"#),
                r#"8 {"id":2,"fullName":"名"}"#.to_owned(),
            ];
            assert_eq!(read(&people(), file).unwrap(), expected);
        }
    }
}

#[test]
fn row_above_a_header_is_never_taken_for_a_title() {
    let fields = json!({ "name": of("string"), "city?": of("string"), "count?": of("integer") });
    for (file, cause) in [
        (
            "name,city\nann,Bonn\nname,city,count\nbob,Oslo,2",
            r#"line 3 of FILE: "name" has 3 columns"#,
        ),
        ("NULL\nname\nzoe", "looks like a row"),
        ("ann\nname\nzoe", "looks like a row"),
        ("ann,,\nname,city,count\nzoe,Rome,1", "looks like a row"),
        ("\"Send\nname,city\nann,Bonn\"", "closing quote"),
        ("name,age\nann,3\nname\nbob", r#"("age") has no field"#),
    ] {
        let error = read(&fields, file).expect_err(cause);
        assert!(error.contains(cause), "{error}");
    }
    let rows = read(&fields, "name\n\"Send\nname,city\nann,Bonn\"").unwrap();
    assert_eq!(rows, [r#"2 {"name":"Send\nname,city\nann,Bonn"}"#]);
}

#[test]
fn space_after_a_delimiter_is_padding_only_if_the_header_has_it() {
    let padded = read(&people(), "id, \"fullName\"\n1, a\n2, \" b, c\"\n").unwrap();
    assert_eq!(padded, [r#"2 {"id":1,"fullName":"a"}"#, r#"3 {"id":2,"fullName":" b, c"}"#]);
    assert_eq!(read(&people(), "id,fullName\n1, a\n").unwrap(), [r#"2 {"id":1,"fullName":" a"}"#]);
}

fn choice(column: &str, field: Option<&str>) -> ColumnChoice {
    ColumnChoice { column: column.to_owned(), field: field.map(str::to_owned) }
}

#[test]
fn columns_can_be_renamed_and_left_out() {
    let options = RowOptions {
        columns: vec![choice("Nr.", Some("id")), choice("note", None)],
        ..RowOptions::default()
    };
    for file in ["Nr.,note,full_name\n1,x,a", "\n{\"Nr.\":1,\"note\":[],\"full_name\":\"a\"}"] {
        assert_eq!(read_with(&people(), file, &options).unwrap(), [r#"2 {"id":1,"fullName":"a"}"#]);
    }
}

#[test]
fn short_row_is_filled_only_with_the_option_that_its_error_names() {
    let fields = json!({ "id": of("integer"), "note": nullable(&of("string")) });
    let error = read(&fields, "id,note\n1\n").unwrap_err();
    assert!(error.contains("--fill-short-rows"), "{error}");
    let options = RowOptions { fills_short_rows: true, ..RowOptions::default() };
    assert_eq!(
        read_with(&fields, "id,note\n1\n", &options).unwrap(),
        [r#"2 {"id":1,"note":null}"#]
    );

    // An empty cell would not help an integer.
    assert!(!read(&fields, "note,id\na\n").unwrap_err().contains("--fill-short-rows"));
    assert!(read_with(&fields, "note,id\na\n", &options).unwrap_err().contains("needs one"));
}

#[test]
fn json_has_an_array_or_lines() {
    let first = r#"{"id":"1780480268876910593","fullName":19.90}"#;
    let second = r#"{"fullName":"] \"}\\", "id":2}"#;
    let rows =
        [r#"{"id":1780480268876910593,"fullName":"19.90"}"#, r#"{"fullName":"] \"}\\","id":2}"#];
    // The items of an array count from 1, wherever they stand.
    let array = read(&people(), format!("\u{feff}\n\n[{first},{second}]\n"));
    assert_eq!(array.unwrap(), [format!("1 {}", rows[0]), format!("2 {}", rows[1])]);
    let lines = read(&people(), format!("# People\r\n{first}\r\n\r\n{second}"));
    assert_eq!(lines.unwrap(), [format!("2 {}", rows[0]), format!("4 {}", rows[1])]);
    for empty in ["[ ]", "id,fullName\n"] {
        assert_eq!(read(&people(), empty), Ok(Vec::new()));
    }
}

#[test]
fn file_in_utf_16_has_the_rows_of_a_file_in_utf_8() {
    // The rows fill several buffers.
    let rows: String = (1..20_000).map(|id| format!("{id},Zoë 🦀\r\n")).collect();
    for text in [&*format!("Gäste\r\nid,fullName\r\n{rows}"), r#"[{"id":1,"fullName":"Zoë"}]"#] {
        let expected = read(&people(), text).unwrap();
        for to_bytes in [u16::to_le_bytes, u16::to_be_bytes] {
            let saved: Vec<u8> =
                format!("\u{feff}{text}").encode_utf16().flat_map(to_bytes).collect();
            assert!(read(&people(), saved).unwrap() == expected);
        }
    }
}

#[test]
fn wrong_file_is_refused_with_its_line() {
    for (file, cause) in [
        (&b""[..], "FILE is empty"),
        (b"1,a\n", "FILE has no header with the fields of `add`"),
        (b"id\n1\n", "line 1 of FILE has no column for the field `fullName`"),
        (b"id,fullName,age\n", r#"line 1 of FILE, column 3 ("age") has no field"#),
        (b"id,fullName,ID\n", r#"line 1 of FILE, column 3 ("ID") has no field"#),
        (b"1,a\nid,fullName\n", r#"line 1 of FILE: "1" looks like a row"#),
        (b"id,fullName\n1,a\nid,fullName\n", r#"line 3 of FILE: "id" seems to be no row"#),
        (b"id,fullName\n1,a\n\xef\xbb\xbfid,fullName\n", r#"line 3 of FILE: "\u{feff}id" seems"#),
        (b"id\tfullName\n1\t\\N\n", r#"line 2 of FILE, column 2 ("fullName"): "\\N" may be null"#),
        (b"id,fullName\n--,--------\n1,a\n", r#"line 2 of FILE: "--" seems to be no row"#),
        (b"id,fullName\n1,a,b\n", r#"line 2 of FILE: "1" has 3 columns"#),
        (b"id,fullName\n1,a,\n2,b\n", r#"line 2 of FILE: "1" has 3 columns"#),
        (b"fullName,id\na\n", r#"line 2 of FILE: "a" has 1 columns"#),
        (b"id,fullName,\n1,a,b\n", "line 2 of FILE, column 3"),
        (
            b"id,fullName\n1,\"a\n2,b\n",
            r#"line 2 of FILE, column 2 ("fullName"): "\"a\n2,b\n" does not"#,
        ),
        (b"id,fullName\n1,\"a\"\"", r#"line 2 of FILE, column 2 ("fullName"): "\"a\"\"" does not"#),
        (
            b"id,fullName\n1,\"a\" b\n",
            r#"line 2 of FILE, column 2 ("fullName"): "\"a\" b" does not"#,
        ),
        (b"id,fullName\n1,caf\xe9\n", r#"FILE is not UTF-8. If "1,café" looks wrong"#),
        (b"i\0d\0", "FILE is not UTF-8"),
        (
            b"[\n{\"id\":1.5,\"fullName\":\"a\"}]",
            r#"item 1 of FILE, at "id": 1.5 is not an integer"#,
        ),
        (b"{\"id\":1,\"id\":2}", r#"line 1 of FILE: {"id":1,"id":2} has the key "id" twice"#),
        (b"{\"id\":1}", "line 1 of FILE has no column for the field `fullName`"),
        (b"{\"age\":1}", r#"line 1 of FILE: the key "age" has no field"#),
        (b"\n{\"id\":1,", "line 2 of FILE is not JSON"),
    ] {
        let error = read(&people(), file).expect_err(cause);
        assert!(error.starts_with(cause), "{error}");
    }
}

#[test]
fn title_is_not_taken_for_a_choice_or_placeholder() {
    let error = read(&people(), "id,fullName,NAME|OFFSET\n1,a,b\n").unwrap_err();
    assert!(error.contains("--column 'NAME|OFFSET='"), "{error}");
    assert!(!error.contains("choose at") && !error.contains("in capitals"), "{error}");
}
