//! Columns for the fields of nested objects, and the hints about columns.

use super::*;

fn object(properties: &Value, required: &[&str]) -> Value {
    json!({ "type": "object", "properties": properties, "required": required })
}

fn visit() -> Value {
    object(&json!({ "day": of("integer"), "name": of("string") }), &["day", "name"])
}

#[test]
fn column_fills_a_field_of_an_object() {
    let fields = json!({ "visit": visit() });
    let options =
        RowOptions { columns: vec![choice("Tag", Some("visit.day"))], ..RowOptions::default() };
    for file in [
        "visit.name,visit.day\nEva,1",
        "Visit.Name,Tag\nEva,1",
        "name,day\nEva,1",
        "visit\n\"{\"\"name\"\":\"\"Eva\"\",\"\"day\"\":1}\"",
        "\n{\"visit.name\":\"Eva\",\"Tag\":1}",
        "\n{\"name\":\"Eva\",\"day\":1}",
    ] {
        let rows = read_with(&fields, file, &options);
        assert_eq!(rows.unwrap(), [r#"2 {"visit":{"name":"Eva","day":1}}"#], "{file}");
    }

    let fields =
        json!({ "a.b": of("integer"), "a": object(&json!({ "last": visit() }), &["last"]) });
    let rows = read(&fields, "a.last.day,a.b,a.last.name\n1,2,Eva").unwrap();
    assert_eq!(rows, [r#"2 {"a":{"last":{"day":1,"name":"Eva"}},"a.b":2}"#]);
}

#[test]
fn object_is_null_if_all_its_cells_are() {
    let file = "id,visit.name,visit.day\n1,,\n2,,5\n";
    let rows = read(&json!({ "id": of("integer"), "visit": nullable(&visit()) }), file).unwrap();
    assert_eq!(rows, [r#"2 {"id":1,"visit":null}"#, r#"3 {"id":2,"visit":{"name":"","day":5}}"#]);

    let optional = json!({ "id": of("integer"), "visit?": visit() });
    assert_eq!(read(&optional, file).unwrap()[0], r#"2 {"id":1}"#);
    let error = read(&optional, "id,visit.name,visit.day\n1,Eva,\n").unwrap_err();
    assert!(error.starts_with("line 2 of FILE, column 3 (\"visit.day\")"), "{error}");
}

#[test]
fn hint_offers_only_a_column_option_that_can_work() {
    let fields = json!({ "id": of("integer"), "visit": visit() });
    for (file, cause, hint) in [
        ("1,2,Eva", "fields of `add`: id, visit.day, visit.name", "--header 'FIELD,FIELD,FIELD'"),
        ("a;b;c", r#"first line has: "a", "b", "c""#, "--column 'TITLE=visit.name'"),
        ("id,day,visit.name", r#"("day")"#, "--column 'day=visit.day'"),
        ("id,visit,age", r#"("age")"#, "--column 'age='"),
        ("id,visit,visit.day", "has no field", "--column 'visit.day='"),
        ("id,visit.name", "the field `visit.day`", "add a `--format`"),
        (
            r#"{"id":1,"visit":{"day":1,"name":"","age":1}}"#,
            r#"key "age""#,
            "--column 'visit.age='",
        ),
        ("a,b,visit", "the field `id`", "--column 'a=' --column 'b=' --column 'TITLE=id'"),
    ] {
        let error = read(&fields, file).unwrap_err();
        assert!(error.contains(cause) && error.contains(&format!("{hint}\n")), "{error}");
    }

    // R and pandas number the rows in a column without a name.
    let numbered = ",id,fullName\n0,7,Eva\n";
    assert!(read(&people(), numbered).unwrap_err().contains("--column '#1=FIELD'"));
    let options = RowOptions { columns: vec![choice("#1", None)], ..RowOptions::default() };
    assert_eq!(
        read_with(&people(), numbered, &options).unwrap(),
        [r#"2 {"id":7,"fullName":"Eva"}"#]
    );
}
