//! The options that a refusal proposes, and the values that they give.

use super::*;

/// Returns the formats that the refusal of a column proposes, and then its values.
#[track_caller]
fn settled(ty: &Value, cells: &[&str]) -> String {
    let fields = json!({ "id": of("integer"), "v": ty });
    let file: String = cells.iter().map(|cell| format!("1;{cell}\n")).collect();
    let file = format!("id;v\n{file}");
    let error = read(&fields, &file).err().unwrap_or_default();
    let words = error.lines().last().unwrap_or_default().split("--format").skip(1);
    let formats: Vec<_> =
        words.map(|word| word.trim_matches([' ', '#', '\'']).to_owned()).collect();
    let options = RowOptions { formats: formats.clone(), ..RowOptions::default() };
    let rows = read_with(&fields, &file, &options).expect(&error);
    let values = rows.iter().map(|row| row.split_once("\"v\":").unwrap().1.trim_end_matches('}'));
    format!("{} -> {}", formats.join(" "), values.collect::<Vec<_>>().join(" "))
}

/// Returns the command line of a refusal.
fn proposal(error: &str) -> &str {
    error.lines().map(str::trim).find(|line| line.starts_with(['-', '#'])).unwrap_or_default()
}

#[test]
fn one_refusal_has_all_formats_of_a_column() {
    let amount = nullable(&of("number"));
    for (ty, cells, expected) in [
        (
            &amount,
            &["-$30.93", "Not available", "($1,250)", "$0.020713949999999999"][..],
            "v=drop:$ v=replace:(:- v=drop:) v=point v=null:Not available v=round -> -30.93 null -1250 2.071395e-2",
        ),
        (&amount, &["Rs.500", "Rs.1.5"], "v=drop:Rs. -> 500 1.5"),
        (&date(), &["08-02-2024", "26-01-2024"], r#" -> "2024-02-08" "2024-01-26""#),
        (&date(), &["2/3/99", "01/29/16"], r#"v=years-from:1970 -> "1999-02-03" "2016-01-29""#),
        (
            &nullable(&date()),
            &["2024-03", "0000-00-00"],
            r#"v=%Y-%m v=null:0000-00-00 -> "2024-03-01" null"#,
        ),
        (&time(), &["1577934245"], "v=seconds -> 1577934245000000"),
        (&json!({ "enum": ["debit"] }), &["Debit"], r#"v=replace:Debit:debit -> "debit""#),
    ] {
        assert_eq!(settled(ty, cells), expected);
    }
}

#[test]
fn no_option_is_guessed_for_a_column_with_two_meanings() {
    for (ty, cells, end) in [
        (date(), "01/02/2024", "'v=dmy|mdy'"),
        (date(), "24/01/26", "'v=dmy|ymd'"),
        (date(), "13/02/2024\n1;02/13/2024\n1;01/02/2024", "`--skip-lines 4`"),
        (nullable(&of("string")), "NA", "'v=null|text:NA'"),
        (of("number"), "$5\n1;€5", "add a `--format`"),
        (of("number"), "1.5K\n1;900", "`--skip-lines 2`"),
        (time(), "2024-03-01 09:30 PST", "'v=replace:PST:OFFSET'"),
    ] {
        let error = read(&json!({ "id": of("integer"), "v": ty }), format!("id;v\n1;{cells}\n"));
        assert!(error.as_ref().unwrap_err().trim_end().ends_with(end), "{error:?}");
    }
}

#[test]
fn refusal_names_the_problems_of_all_columns_and_lines() {
    let fields = json!({
        "day": date(), "amountEur": of("number"), "waehrung": of("string"), "change": of("integer"),
    });
    let file = b"Day;Amount (EUR);W\xe4hrung;Change %;Change\n1.3.24;5 \x80;x;9;1;\n2.3.24;oops;x;9;2;\nTotal;5\n";
    let error = read(&fields, file).unwrap_err();
    let options = "--encoding windows-1252 --column '#3=waehrung' --format 'amountEur=drop:€' \
                   --format 'day=years-from:1970' # --column 'Change %=' --skip-lines 4\n";
    assert!(error.contains(options) && error.contains(r#""oops" is not a number"#), "{error}");

    let options = RowOptions {
        encoding: Encoding::for_label(b"windows-1252"),
        columns: vec![choice("Währung", Some("waehrung")), choice("#4", None)],
        formats: vec!["Amount (EUR)=drop:€".to_owned(), "Day=%d.%m.%y".to_owned()],
        skipped_lines: vec![3, 4],
        ..RowOptions::default()
    };
    let row = r#"2 {"day":"2024-03-01","amountEur":5,"waehrung":"x","change":1}"#;
    assert_eq!(read_with(&fields, file, &options).unwrap(), [row]);
}

#[test]
fn option_replaces_a_missing_header() {
    let options = RowOptions { header: Some("id;fullName".to_owned()), ..RowOptions::default() };
    assert_eq!(
        read_with(&people(), "7;a,b", &options).unwrap(),
        [r#"1 {"id":7,"fullName":"a,b"}"#]
    );

    let fields = json!({ "id": of("integer"), "color": nullable(&of("string")) });
    let error = read(&fields, "7\t\n8\tred").unwrap_err();
    assert_eq!(proposal(&error), r"--header 'FIELD'$'\t''FIELD' --null ''", "{error}");
    let options = RowOptions { header: Some("FIELD\tFIELD".to_owned()), ..RowOptions::default() };
    assert!(read_with(&fields, "7\t\n8\tred", &options).is_err());
}

#[test]
fn options_that_leave_out_data_follow_a_comment_sign() {
    let fields = json!({ "id": of("integer"), "day?": date(), "zip?": of("string") });
    for (file, line) in [
        ("id,day,Zip/Postal Code\n1,,a", "--column 'Zip/Postal Code=zip'"),
        ("id,day,PLZ\n1,,a", "# --column 'PLZ=' --column 'TITLE=zip'"),
        ("id,day,zip,\n1,,a,b", "--column '#4=FIELD'"),
        ("id,day,zip\n1,,a,b\n2,,a,b,c", "--column '#4=FIELD' --column '#5=FIELD'"),
        ("id,day,zip\n1,,a\nTotal,,", "# --skip-lines 3"),
        ("id,day,zip\n1,2024-03-01 09:30,a", "# --format 'day=round'"),
        (
            "id,day,zip\n1,soon,a\n2,-,a\n3,2024-03-01,a",
            "--format 'day=null:-' # --format 'day=null:soon'",
        ),
        ("id,day,zip\n1,no\tday,a\n2,1.3.2024,a", r"# --format 'day=null:no'$'\t''day'"),
        ("名,日\n1,", "--column 'TITLE=id' --column 'TITLE=day' --column 'TITLE=zip'"),
    ] {
        let error = read(&fields, file).unwrap_err();
        assert_eq!(proposal(&error), line, "{error}");
    }

    let read_as = |title| {
        let columns = vec![choice("#2", None), choice(title, Some("zip"))];
        read_with(&fields, "id,PLZ\n1,a", &RowOptions { columns, ..RowOptions::default() })
    };
    assert!(read_as("TITLE").unwrap_err().starts_with("FILE has no column TITLE"));
    assert_eq!(read_as("PLZ").unwrap(), [r#"2 {"id":1,"zip":"a"}"#]);
}

#[test]
fn time_without_a_column_is_offered_an_offset() {
    let fields = json!({ "id": of("integer"), "at?": time() });
    for (file, line) in [
        (
            &b"\xb1\xe0\xba\xc5,\xca\xb1\n1,"[..],
            "--encoding NAME --column 'TITLE=id' --column 'TITLE=at' --utc-offset OFFSET",
        ),
        (b"id,Zeit\n1,", "# --column 'Zeit=' --column 'TITLE=at' --utc-offset OFFSET"),
        (b"id,\n1,2024-03-01 09:30", "--column '#2=FIELD' --utc-offset OFFSET"),
    ] {
        let error = read(&fields, file).unwrap_err();
        assert_eq!(proposal(&error), line, "{error}");
        assert!(error.contains("not checked yet"), "{error}");
        let options = RowOptions { zone: Zone::parse("Z"), ..RowOptions::default() };
        assert!(!read_with(&fields, file, &options).unwrap_err().contains("OFFSET"));
    }
}

#[test]
fn title_above_only_words_is_doubted_and_hides_no_damaged_row() {
    let fields = json!({ "id": of("integer"), "amount?": of("number"), "currency": of("string") });
    let file = "id,Amount,\n1,EUR,2.5\n,,\"7\"\n2,USD,3\n";
    let error = read(&fields, file).unwrap_err();
    assert_eq!(proposal(&error), "--column '#3=FIELD' --column '#2=FIELD'", "{error}");
    for part in ["probably names another column", "the field `currency`", "`--skip-lines 3`"] {
        assert!(error.contains(part), "{error}");
    }
    let columns = vec![choice("#3", Some("amount")), choice("#2", Some("currency"))];
    let options = RowOptions { columns, skipped_lines: vec![3], ..RowOptions::default() };
    let rows = read_with(&fields, file, &options).unwrap();
    assert_eq!(rows[0], r#"2 {"id":1,"currency":"EUR","amount":2.5}"#);

    // A word of JSON needs a value beside it too.
    let fields = json!({ "v?": of("number") });
    assert!(!read(&fields, r#"[{"v":"EUR"},{"v":"a1b2"}]"#).unwrap_err().contains("null:"));
    assert!(read(&fields, r#"[{"v":"none"},{"v":1}]"#).unwrap_err().contains("v=null:none"));
}

#[test]
fn cells_behind_the_header_need_their_numbers() {
    let fields = json!({ "id": of("integer"), "note?": of("string") });
    let columns = vec![choice("#2", Some("note")), choice("#3", None)];
    let options = RowOptions { columns, ..RowOptions::default() };
    let rows = read_with(&fields, "id\n1\n2,a,b\n", &options).unwrap();
    assert_eq!(rows, [r#"2 {"id":1}"#, r#"3 {"id":2,"note":"a"}"#]);
    assert!(read_with(&fields, "id\n1,a,b,c\n", &options).unwrap_err().contains("has 4 columns"));
    assert!(!read(&people(), "id,fullName\n1,a\n2,a,b\n").unwrap_err().contains("--column"));
}

#[test]
fn skipping_is_offered_only_for_a_few_whole_rows() {
    for (rows, is_offered) in
        [("1,a\n2,\"b \"c\"\"\n", true), ("1,a\n2,\"b\n3,c\n", false), ("x,a\ny,b\n", false)]
    {
        let error = read(&people(), format!("id,fullName\n{rows}")).unwrap_err();
        assert_eq!(error.contains("--skip-lines"), is_offered, "{error}");
    }
}

#[test]
fn white_space_after_a_closing_quote_is_padding() {
    for backslashes in [Backslashes::Text, Backslashes::Escape].map(Some) {
        let options =
            RowOptions { backslashes, quotes: Some(Quotes::Enclose), ..RowOptions::default() };
        let rows = read_with(&people(), "id,fullName\n\"1\"\t\t,\"a \" \n", &options);
        assert_eq!(rows.unwrap(), [r#"2 {"id":1,"fullName":"a "}"#]);
    }
}

#[test]
fn wrong_encoding_hides_no_other_problem() {
    let file = b"id,fullName\n$1,\x8d\x91\x96\xaf\x82\n";
    let error = read(&people(), file).unwrap_err();
    assert!(error.ends_with("--encoding NAME --format 'id=drop:$'\n"), "{error}");
    let options = RowOptions { encoding: Encoding::for_label(b"euc-jp"), ..RowOptions::default() };
    let error = read_with(&people(), file, &options).unwrap_err();
    assert!(error.contains("damaged character") && error.contains("drop:$"), "{error}");
}
