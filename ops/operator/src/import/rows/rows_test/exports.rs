//! Nulls, escapes and quotes, as other programs write them.

use super::*;

const DELIMITERS: [char; 4] = [',', ';', '\t', '|'];

/// Returns the values of the column `v` as a JSON array. The other column is the string `id`.
fn values(ty: &Value, file: &str, options: &RowOptions) -> Result<Value, String> {
    let rows = read_with(&json!({ "id": of("string"), "v": ty }), file, options)?;
    let value = |row: &String| {
        serde_json::from_str::<Value>(row.split_once(' ').unwrap().1).unwrap()["v"].take()
    };
    Ok(rows.iter().map(value).collect())
}

fn text() -> Value {
    nullable(&of("string"))
}

fn with_nulls(words: &[&str]) -> RowOptions {
    RowOptions { nulls: words.iter().map(ToString::to_string).collect(), ..RowOptions::default() }
}

fn with_escapes(quotes: Option<Quotes>) -> RowOptions {
    RowOptions { backslashes: Some(Backslashes::Escape), quotes, ..RowOptions::default() }
}

#[test]
fn word_for_null_is_refused_until_an_option_names_its_meaning() {
    for word in ["NULL", r"\N", "null", "(null)", "NA", "NaN", "None", "<NA>", "#N/A", "#NV"] {
        for delimiter in DELIMITERS {
            let file =
                format!("id,v\na,{word}\nb,\nc,\"{word}\"\n").replace(',', &delimiter.to_string());
            for ty in [text(), nullable(&of("number")), nullable(&date()), nullable(&bytes())] {
                let error = values(&ty, &file, &RowOptions::default()).unwrap_err();
                assert!(error.contains("line 2 of FILE, column 2 (\"v\")"), "{error}");
                assert!(
                    error.contains("--null") || error.contains(&format!(":{word}'")),
                    "{error}"
                );
            }
            let named = with_nulls(&[word]);
            assert_eq!(values(&text(), &file, &named), Ok(json!([null, "", word])));
            assert_eq!(values(&nullable(&date()), &file, &named), Ok(json!([null, null, null])));
            assert_eq!(values(&text(), &file, &with_nulls(&[""])), Ok(json!([word, null, word])));
            assert_eq!(
                values(&text(), &file, &with_nulls(&[word, ""])),
                Ok(json!([null, null, word]))
            );
        }
    }
}

#[test]
fn ordinary_word_is_a_text_unless_null_is_plausible() {
    let plain = RowOptions::default();
    let file = "id,v\na,NA\nb,None\n";
    assert_eq!(values(&of("string"), file, &plain), Ok(json!(["NA", "None"])));
    let choices = nullable(&json!({ "enum": ["NA", "None"] }));
    assert_eq!(values(&choices, file, &plain), Ok(json!(["NA", "None"])));
    let names = "id,v\na,Null\nb,Nan\nc,n/a\nd,NULL value\n";
    assert_eq!(values(&text(), names, &plain), Ok(json!(["Null", "Nan", "n/a", "NULL value"])));
    assert_eq!(values(&json!(true), "id,v\na,null\n", &plain), Ok(json!([null])));

    // R would have put the text in quotes.
    let from_r = "\"id\",\"v\"\n\"a\",NA\n";
    assert!(values(&choices, from_r, &plain).unwrap_err().contains("v=null:NA"));

    // A field that needs a value is not offered `--null NULL`, which would only lead to the next error.
    for (file, word) in [(from_r, "NA"), ("id,v\na,NULL\n", "NULL")] {
        let error = values(&of("string"), file, &plain).unwrap_err();
        assert!(error.contains(&format!("=text:{word}")) && !error.contains("--null"), "{error}");
        assert!(
            values(&of("string"), file, &with_nulls(&[word])).unwrap_err().contains("needs one")
        );
    }
}

#[test]
fn string_is_null_only_if_it_is_exactly_the_word() {
    let file = "id,v\na,NULL \nb,NULL\n";
    assert_eq!(values(&text(), file, &with_nulls(&["NULL"])), Ok(json!(["NULL ", null])));
}

#[test]
fn empty_string_between_tabs_is_null_only_with_an_option() {
    let file = "id\tv\na\t\n";
    assert!(values(&text(), file, &RowOptions::default()).unwrap_err().ends_with("--null ''\n"));
    assert_eq!(values(&text(), file, &with_nulls(&[""])), Ok(json!([null])));
    assert_eq!(values(&text(), file, &with_nulls(&[r"\N"])), Ok(json!([""])));
}

/// A program's way to write a text.
struct Exporter {
    name: &'static str,
    write: fn(&str, char) -> String,
    backslashes: Backslashes,
    quotes: Quotes,
}

fn escape(text: &str, special: &[char]) -> String {
    let mut escaped = String::new();
    for char in text.chars() {
        if special.contains(&char) {
            escaped.push('\\');
        }
        escaped.push(char);
    }
    escaped
}

const EXPORTERS: [Exporter; 5] = [
    Exporter {
        name: "CSV",
        write: |text, delimiter| {
            let needs_quotes = text.contains([delimiter, '"', '\n']);
            if needs_quotes {
                format!("\"{}\"", text.replace('"', "\"\""))
            } else {
                text.to_owned()
            }
        },
        backslashes: Backslashes::Text,
        quotes: Quotes::Enclose,
    },
    Exporter {
        name: "COPY as text, mysql --batch and ClickHouse",
        write: |text, delimiter| {
            escape(text, &['\\', delimiter, '\n']).replace('\n', "n").replace('\t', "t")
        },
        backslashes: Backslashes::Escape,
        quotes: Quotes::Text,
    },
    Exporter {
        name: "INTO OUTFILE",
        write: |text, delimiter| escape(text, &['\\', delimiter, '\n']),
        backslashes: Backslashes::Escape,
        quotes: Quotes::Text,
    },
    Exporter {
        name: "INTO OUTFILE with ENCLOSED BY",
        write: |text, _| format!("\"{}\"", escape(text, &['\\', '"', '\n'])),
        backslashes: Backslashes::Escape,
        quotes: Quotes::Enclose,
    },
    Exporter {
        name: "Spark",
        write: |text, delimiter| {
            let needs_quotes = text.contains([delimiter, '"', '\n', '\\']);
            if needs_quotes {
                format!("\"{}\"", escape(text, &['\\', '"']))
            } else {
                text.to_owned()
            }
        },
        backslashes: Backslashes::Escape,
        quotes: Quotes::Enclose,
    },
];

#[test]
fn short_texts_of_each_exporter_are_read_exactly_or_refused() {
    for delimiter in [',', '\t'] {
        let alphabet = ['n', 'N', '\\', '"', '\n', delimiter];
        let mut texts = vec![String::new()];
        for _ in 0..3 {
            let longer = texts.iter().flat_map(|text| alphabet.map(|char| format!("{text}{char}")));
            texts = longer.chain([String::new()]).collect();
        }
        for Exporter { name, write, backslashes, quotes } in EXPORTERS {
            let options = RowOptions {
                backslashes: Some(backslashes),
                quotes: Some(quotes),
                ..with_nulls(&["NULL"])
            };
            for original in texts.iter().filter(|text| !text.is_empty()) {
                let file = format!("id{delimiter}v\na{delimiter}{}\n", write(original, delimiter));
                let expected = json!([original]);
                assert_eq!(
                    values(&text(), &file, &options),
                    Ok(expected.clone()),
                    "{name}: {file:?}"
                );

                // Without options, such a text can be valid CSV.
                let is_quotation =
                    quotes == Quotes::Text && original.starts_with('"') && original.ends_with('"');
                if !is_quotation && let Ok(read) = values(&text(), &file, &RowOptions::default()) {
                    assert_eq!(read, expected, "{name}: {file:?}");
                }
            }
        }
    }
}

#[test]
fn error_about_an_escape_names_the_option() {
    for delimiter in DELIMITERS {
        for cell in
            [r"a\nb", r"C:\\temp", r"a\,b", "a\\\nb", r#""C:\\temp""#, r#""a \"b\" c""#, r"\\x00ff"]
        {
            let file = format!("id,v\na,{cell}\n").replace(',', &delimiter.to_string());
            let error = values(&text(), &file, &RowOptions::default()).unwrap_err();
            assert!(error.starts_with("line 2 of FILE") && error.contains("column 2"), "{error}");
            assert!(error.replace('\'', "").contains("--backslashes escape"), "{error}");
        }
    }
}

#[test]
fn backslash_needs_no_option_if_the_file_shows_that_it_is_plain() {
    for (file, expected) in [
        ("id,v\na,C:\\temp\nb,C:\\Users\n", json!([r"C:\temp", r"C:\Users"])),
        ("id\tv\na\t\\\\server\\share\n", json!([r"\\server\share"])),
        ("id,v\na,C:\\temp\nb,\"c, d\"\n", json!([r"C:\temp", "c, d"])),
        ("\"id\",\"v\"\n\"a\",\"C:\\temp\"\n", json!([r"C:\temp"])),
        ("id,v\na,\"{\"\"b\"\":\"\"\\\\\"\"}\"\n", json!([r#"{"b":"\\"}"#])),
    ] {
        assert_eq!(values(&text(), file, &RowOptions::default()), Ok(expected));
    }
}

#[test]
fn text_format_keeps_null_the_empty_string_and_their_words_apart() {
    let file = "id\tv\na\t\\N\nb\t\nc\t\\\\N\nd\t\\0\\b\\f\\r\\t\\v\\'\ne\tx\\\ny\r.\nf\tNULL\n";
    let error = values(&text(), file, &with_escapes(None)).unwrap_err();
    assert!(error.starts_with("line 8") && error.contains("--null NULL"), "{error}");
    let options = RowOptions { nulls: vec![r"\N".to_owned()], ..with_escapes(None) };
    let expected = json!([null, "", r"\N", "\0\u{8}\u{c}\r\t\u{b}'", "x\ny\r.", "NULL"]);
    assert_eq!(values(&text(), file, &options), Ok(expected));

    let photos = "id\tv\na\t\\\\x00ff\nb\t\\\\x\nc\t\\N\n";
    assert_eq!(values(&nullable(&bytes()), photos, &options), Ok(json!(["AP8=", "", null])));
    for cell in [r"C:\Users", r"C:\New"] {
        let error = values(&text(), &format!("id\tv\na\t{cell}\n"), &options).unwrap_err();
        assert!(error.contains("has an unknown escape"), "{error}");
    }
}

#[test]
fn quotation_is_refused_where_programs_do_not_quote() {
    for delimiter in ['\t', '|'] {
        let file = format!("id{delimiter}v\na{delimiter}\"To be\"\n");
        for options in [RowOptions::default(), with_escapes(None)] {
            let error = values(&text(), &file, &options).unwrap_err();
            assert!(
                error.starts_with("line 2 of FILE, column 2") && error.contains("--quotes"),
                "{error}"
            );
            for (quotes, expected) in [(Quotes::Text, "\"To be\""), (Quotes::Enclose, "To be")] {
                let options = RowOptions { quotes: Some(quotes), ..options.clone() };
                assert_eq!(values(&text(), &file, &options), Ok(json!([expected])));
            }
        }
        let proven = format!("{file}b{delimiter}\"5\"\"\"\n");
        assert_eq!(values(&text(), &proven, &RowOptions::default()), Ok(json!(["To be", "5\""])));
    }
}

fn with_quotes(quotes: Quotes) -> RowOptions {
    RowOptions { quotes: Some(quotes), ..RowOptions::default() }
}

#[test]
fn quotes_are_refused_until_a_cell_proves_that_they_enclose() {
    for (file, expected) in [
        // No other text shows how the program writes texts.
        ("v\tid\n\"To be\"\t\n", json!(["\"To be\""])),
        // The two quotes would join both rows.
        ("id\tv\na\t\"Weird\nb\t12\"\n", json!(["\"Weird", "12\""])),
        ("id,v\na,\"To be\"\nb,\\N\n", json!(["\"To be\"", null])),
        ("id;v\na;\"To be\"\nb;12\"\n", json!(["\"To be\"", "12\""])),
    ] {
        let error = values(&text(), file, &with_nulls(&[r"\N"])).unwrap_err();
        assert!(error.starts_with("line 2") && error.contains("--quotes"), "{error}");
        let options = RowOptions { quotes: Some(Quotes::Text), ..with_nulls(&[r"\N"]) };
        assert_eq!(values(&text(), file, &options), Ok(expected));
    }
    for (file, expected) in [
        ("id,v\na,\"To be\"\n", json!(["To be"])),
        ("id,v\na,\"b,\nc\"\n", json!(["b,\nc"])),
        ("id\tv\na\t\"b\nc\"\n", json!(["b\nc"])),
        ("\"id\"\t\"v\"\n\"a\"\t\"To be\"\n", json!(["To be"])),
    ] {
        assert_eq!(values(&text(), file, &RowOptions::default()), Ok(expected));
    }
}

#[test]
fn carriage_return_of_mysql_stays_in_its_text() {
    let plain = RowOptions::default();
    let mysql = with_escapes(Some(Quotes::Text));
    for file in ["v\tid\nx\r\\\ny\ta\n", "id\tv\na\tx\r\\ny\n"] {
        let error = values(&text(), file, &plain).unwrap_err();
        assert!(error.starts_with("line 2 of FILE, column"), "{error}");
        assert!(error.replace('\'', "").contains("--backslashes escape"), "{error}");
        assert_eq!(values(&text(), file, &mysql), Ok(json!(["x\r\ny"])));
    }

    let at_end = "id\tv\na\tx\r\nb\ty\n";
    assert!(values(&text(), at_end, &plain).unwrap_err().contains("enclose|text"));
    assert_eq!(values(&text(), at_end, &mysql), Ok(json!(["x\r", "y"])));
    assert_eq!(values(&text(), at_end, &with_quotes(Quotes::Text)), Ok(json!(["x\r", "y"])));
    assert_eq!(values(&text(), at_end, &with_quotes(Quotes::Enclose)), Ok(json!(["x", "y"])));

    // The user has added a header to a file from Windows.
    for options in [plain, mysql] {
        assert_eq!(values(&text(), "id\tv\na\tx\r\nb\ty\r\n", &options), Ok(json!(["x", "y"])));
    }
}

#[test]
fn integer_that_pandas_wrote_as_a_float_is_refused_if_it_may_be_rounded() {
    let integer = of("integer");
    check(
        &integer,
        &[
            ("9007199254740991.0", "9007199254740991"),
            ("9007199254740993.00", "9007199254740993"),
            ("-9007199254740992.0", "!--allow-exponents"),
        ],
    );
    let exact = RowOptions { allows_exponents: true, ..RowOptions::default() };
    check_cells(&integer, ',', &exact, &[("9007199254740992.0", "9007199254740992")]);
}

#[test]
fn integer_is_offered_only_the_decimal_mark_that_works() {
    for (cell, name, mark) in
        [("1.250", "comma", DecimalMark::Comma), ("1,250", "point", DecimalMark::Point)]
    {
        let file = format!("id;v\na;{cell}\n");
        let error = values(&of("integer"), &file, &RowOptions::default()).unwrap_err();
        assert!(error.ends_with(&format!("--format 'v={name}'\n")), "{error}");
        let options = RowOptions { decimal_mark: Some(mark), ..RowOptions::default() };
        assert_eq!(values(&of("integer"), &file, &options), Ok(json!([1250])));
    }
}

#[test]
fn raw_bytes_are_not_blamed_on_the_encoding() {
    let error = read(&json!({ "v": bytes() }), b"v\n\xde\xad\xbe\xef\n").unwrap_err();
    assert!(error.contains("`hex(...)`") && !error.contains("UTF-8"), "{error}");
}

#[test]
fn empty_string_of_bcp_is_not_stored_as_a_nul() {
    let file = "id\tv\r\na\t\0\r\nb\t\r\n";
    assert!(values(&text(), file, &RowOptions::default()).unwrap_err().contains("enclose|text"));
    let options = RowOptions { backslashes: Some(Backslashes::Text), ..with_quotes(Quotes::Text) };
    assert_eq!(values(&text(), file, &options), Ok(json!(["", null])));
}

#[test]
fn option_for_csv_is_not_ignored_in_json() {
    let error = values(&text(), r#"{"id":"a","v":"NA"}"#, &with_nulls(&["NA"])).unwrap_err();
    assert!(error.starts_with("FILE is JSON"), "{error}");
}
