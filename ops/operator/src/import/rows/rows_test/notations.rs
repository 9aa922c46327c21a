//! Numbers and bytes, in the notations of other programs and of Quorate itself.

use quorate_rows::KeyTypes;

use super::*;

/// Returns the values of the column `v`, separated by spaces. The result is the same for each delimiter, and for JSON.
#[track_caller]
fn column(ty: &Value, cells: &[&str], options: &RowOptions) -> Result<String, String> {
    let fields = json!({ "id": of("integer"), "v": ty });
    let csv = |delimiter| {
        let rows = cells.iter().map(|cell| format!("1{delimiter}\"{cell}\"\n"));
        format!("id{delimiter}v\n{}", rows.collect::<String>())
    };
    let json = cells.iter().map(|cell| format!("\n{}", json!({ "id": 1, "v": cell }))).collect();
    let values = |file: String| {
        let rows = read_with(&fields, file, options)
            .map_err(|error| error.replace("column 2 (\"v\")", "at \"v\""))?;
        let values =
            rows.iter().map(|row| row.split_once("\"v\":").unwrap().1.trim_end_matches('}'));
        Ok(values.collect::<Vec<_>>().join(" "))
    };
    let result = values(json);
    for delimiter in [',', ';', '\t', '|'] {
        assert_eq!(values(csv(delimiter)), result);
    }
    result
}

#[test]
fn mark_before_three_digits_is_decimal_only_if_its_column_shows_that() {
    let numbers = |cells: &[&str]| column(&of("number"), cells, &RowOptions::default());
    assert_eq!(numbers(&["1.250", "0.125"]).unwrap(), "1.250 0.125");
    assert_eq!(numbers(&["1.250", "1,234,567"]).unwrap(), "1.250 1234567");
    assert_eq!(numbers(&["2,5", "1,250"]).unwrap(), "2.5 1.250");
    assert_eq!(
        numbers(&["12 500", "1'250.500", "1\u{202f}250,5"]).unwrap(),
        "12500 1250.500 1250.5"
    );
    for cells in [
        &["950", "12.500"][..],
        &["950", "12,500"],
        &["1,5", "12.500"],
        &["1.5", "12,500"],
        &["1.5", "12.500", "1.250.000"],
    ] {
        for ty in [of("number"), decimal()] {
            let error = column(&ty, cells, &RowOptions::default()).unwrap_err();
            assert!(error.starts_with("line 3") && error.contains("--decimal-mark"), "{error}");
        }
    }

    let comma = RowOptions { decimal_mark: Some(DecimalMark::Comma), ..RowOptions::default() };
    assert_eq!(column(&of("number"), &["12.500", "1,250"], &comma).unwrap(), "12500 1.250");
    assert!(column(&of("number"), &["1.25"], &comma).unwrap_err().contains("not a number"));

    let fields = json!({ "latitude": of("number"), "price": of("number") });
    let error = read(&fields, "latitude,price\n52.52,12.500\n").unwrap_err();
    assert!(error.starts_with("line 2 of FILE, column 2"), "{error}");
}

#[test]
fn numbers_of_json_and_of_arrays_always_have_points() {
    let comma = RowOptions { decimal_mark: Some(DecimalMark::Comma), ..RowOptions::default() };
    for options in [RowOptions::default(), comma] {
        let cases = [("{1.250,2}", "[1.250,2]"), ("[1.250]", "[1.250]")];
        check_cells(&list(&of("number")), ';', &options, &cases);
    }
}

#[test]
fn id_with_an_exponent_needs_an_option() {
    let rounded = ["4.00638E+12", "1,78048026887691E+018", "1.780480268876911e+18", "4E+11"];
    for ty in [of("string"), of("integer"), decimal()] {
        check(&ty, &rounded.map(|cell| (cell, "!--allow-exponents")));
    }
    check(&of("string"), &[("1E+5", r#""1E+5""#), ("12e45", r#""12e45""#), ("e+12", r#""e+12""#)]);

    let options = RowOptions { allows_exponents: true, ..RowOptions::default() };
    check_cells(&of("string"), ',', &options, &[("4E+11", r#""4E+11""#)]);
    let integers = [
        ("1e+05", "100000"),
        ("-1,25E+3", "-1250"),
        ("1500e-2", "15"),
        ("1.25e1", "!not an integer"),
        ("1e999999999", "!exactly"),
    ];
    check_cells(&of("integer"), ',', &options, &integers);
    check_cells(&decimal(), ',', &options, &[("1.5E-3", r#""0.0015""#), ("0E-2", r#""0.00""#)]);
}

#[test]
fn bytes_that_fit_two_notations_need_an_option() {
    let read = |cell, notation| {
        column(&bytes(), &[cell], &RowOptions { bytes: notation, ..RowOptions::default() })
    };
    for cell in [r"\x00ff", "0x00FF", "X'00FF'", "AP8="] {
        assert_eq!(read(cell, None).unwrap(), r#""AP8=""#);
    }
    for (cell, hex, base64) in [("0x00ff00", "AP8A", "0x00ff00"), ("00FF", "AP8=", "00FF")] {
        assert!(read(cell, None).unwrap_err().contains("--bytes 'hex|base64'"));
        assert_eq!(read(cell, Some(ByteNotation::Hex)), Ok(format!("{hex:?}")));
        assert_eq!(read(cell, Some(ByteNotation::Base64)), Ok(format!("{base64:?}")));
    }
    assert!(read("00ff00", None).unwrap_err().ends_with("--bytes hex\n"));
    assert!(read("AP8=", Some(ByteNotation::Hex)).unwrap_err().contains("not hexadecimal"));
    assert_eq!(read("", None).unwrap(), r#""""#);
    check(&bytes(), &[("AAEC\nAw==", r#""AAECAw==""#)]);

    let byte_list = list(&json!({ "type": "integer", "format": "uint8" }));
    assert_eq!(column(&byte_list, &["0x00ff00"], &RowOptions::default()).unwrap(), "[0,255,0]");
}

#[test]
fn printed_bytes_are_read_as_the_same_bytes_or_refused() {
    use base64::Engine as _;

    let key_types = KeyTypes::new(&["bytes".to_owned()]).unwrap();
    for length in 1..=6 {
        for byte in [0x00, 0xd3, 0xff] {
            let value = vec![byte; length];
            let base64 = base64::engine::general_purpose::STANDARD.encode(&value);
            let encoded = key_types.encode(&format!("0x{}", hex::encode(&value))).unwrap();
            let key = key_types.decode_whole(&encoded).unwrap().remove(0);
            let (_, exported) = quorate_rows::show_value(&value);
            for (printed, notation) in [
                (&key, ByteNotation::Hex),
                (&exported, ByteNotation::Hex),
                (&base64, ByteNotation::Base64),
            ] {
                let options = RowOptions { bytes: Some(notation), ..RowOptions::default() };
                let read = column(&bytes(), &[printed], &RowOptions::default()).or_else(|error| {
                    assert!(error.contains("--bytes"), "{error}");
                    column(&bytes(), &[printed], &options)
                });
                assert_eq!(read, Ok(format!("{base64:?}")), "{printed}");
            }
        }
    }
}

#[test]
fn printed_keys_are_read_with_the_same_meaning() {
    let date_time = json!({ "type": "string", "format": "date-time" });
    let uuid = json!({ "type": "string", "format": "uuid" });
    for (name, ty, key) in [
        ("i64", of("integer"), "-9223372036854775808"),
        ("bool", of("boolean"), "true"),
        ("date", date(), "0001-02-03"),
        ("timestamp", time(), "1970-01-01T00:00:00Z"),
        ("timestamp", time(), "2026-03-01T09:30:00.000001Z"),
        ("timestamp", time(), "9999-12-31T23:59:59Z"),
        ("date-time", date_time, "1969-07-20T20:17:40.123456789Z"),
        ("uuid", uuid, "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11"),
    ] {
        let key_types = KeyTypes::new(&[name.to_owned()]).unwrap();
        let encoded = key_types.encode(key).unwrap();
        let printed = key_types.decode_whole(&encoded).unwrap().remove(0);
        let read = column(&ty, &[&printed], &RowOptions::default()).unwrap();
        assert_eq!(key_types.encode(read.trim_matches('"')), Ok(encoded), "{printed}");
    }
}
