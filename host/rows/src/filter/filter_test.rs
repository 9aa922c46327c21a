//! Tests single conditions, with types in the form in which a module describes them.

use proptest::prelude::*;
use quorate_upgrade::declared::Declared;
use serde_json::json;

use super::*;

/// The time `at` is 2026-03-01T09:30:00Z. The id is 2^53 + 1, which a float would round.
const ORDER: &str = r#"{"id":9007199254740993,"trader":"null","zip":"01234","note":null,"buy":true,
    "price":"19.90","at":1772357400000000,"due":"2026-03-31","status":"open","end":{"filled":{"by":"bob"}},
    "tags":["red","big"],"lines":[{"qty":2,"sent":"2026-03-01T09:30:00.5Z"},{"qty":10}],"span":[-1.5,7],
    "fees":{"fx":3},"pay":{"kind":"card","last":42},"extra":{"cost":"10.00","zip":"01234","at":1772357400000000}}"#;

fn order_type() -> Type {
    let line = json!({"fields": [[["qty"], "u32"], [["sent"], {"optional": "string"}]]});
    let kind = |name: &str| json!([["kind"], {"variants": [[[name], "null"]]}]);
    let row_type = json!({"fields": [
        [["id"], "u64"],
        [["owner", "trader"], "string"],
        [["zip"], "string"],
        [["note"], {"union": ["string", "null"]}],
        [["buy"], "bool"],
        [["price"], "any"],
        [["at"], "timestamp"],
        [["due"], "string"],
        [["status"], {"variants": [[["active", "open"], "null"], [["closed"], "null"]]}],
        [["end"], {"variants": [[["filled"], {"fields": [[["by"], "string"]]}], [["expired"], "null"]]}],
        [["tags"], {"list": "string"}],
        [["lines"], {"list": line}],
        [["span"], {"tuple": ["f64", "u8"]}],
        [["fees"], {"map": ["string", "u32"]}],
        [["pay"], {"union": [{"fields": [kind("cash")]}, {"fields": [kind("card"), [["last"], "u16"]]}]}],
        [["extra"], "any"],
    ]});
    let declared = Declared {
        row_type: serde_json::from_value(row_type).unwrap(),
        formats: serde_json::from_value(json!({"price": "decimal", "due": "date"})).unwrap(),
        ..Declared::default()
    };
    declared.row_type_with_formats()
}

fn holds(row_type: &Type, row: &str, condition: &str) -> bool {
    let row: &RawValue = serde_json::from_str(row).unwrap();
    let parsed = Condition::new(row_type, condition);
    parsed.unwrap_or_else(|problem| panic!("{condition}: {problem}")).holds_for(row)
}

#[track_caller]
fn check_order(holding: &[&str], failing: &[&str]) {
    let row_type = order_type();
    for condition in holding {
        assert!(holds(&row_type, ORDER, condition), "{condition} fails");
    }
    for condition in failing {
        assert!(!holds(&row_type, ORDER, condition), "{condition} holds");
    }
}

#[test]
fn numbers_are_compared_exactly() {
    check_order(
        &["id=9007199254740993", "id > 9007199254740992", "price=19.9", "price<1e2", "span.0<-1"],
        &["id=9007199254740992", "price>100", "price!=\"19.900\"", "span.0<=-2", "span.1<7"],
    );
}

#[test]
fn declared_type_decides_what_a_value_means() {
    check_order(
        &[
            "zip=01234",
            "zip<1",
            "buy=true",
            "trader=\"null\"",
            "trader!=null",
            "note=null",
            "note!=x",
        ],
        &["zip=1234", "buy=false", "trader=null", "note!=null", "note=\"null\"", "note<x"],
    );
}

#[test]
fn day_or_month_stands_for_all_its_times() {
    check_order(
        &[
            "at=2026-03-01",
            "at<=2026-03-01",
            "at>2026-02",
            "at=2026-03-01T10:30:00+01:00",
            "at=1772357400000000",
            "due=2026-03",
            "due>2026-03-30",
            "lines.sent>2026-03-01T09:30:00Z",
        ],
        &["at>2026-03-01", "at<2026", "at=2026-03-01T09:29", "due<2026-03-31", "due=2026-04"],
    );
}

#[test]
fn fields_and_variants_are_found_by_any_of_their_names() {
    check_order(
        &["owner=\"null\"", "status=active", "status!=closed", "end=filled", "end.filled.by=bob"],
        &["status=closed", "status!=open", "end=expired", "end.filled.by=ann"],
    );
}

#[test]
fn path_leads_through_lists_maps_and_unions() {
    check_order(
        &[
            "tags=big",
            "tags!=old",
            "tags.0=red",
            "lines.qty>9",
            "fees.fx=3",
            "pay.kind=card",
            "pay.last=42",
        ],
        &["tags!=red", "tags.0=big", "lines.qty>10", "fees.tax=3", "pay.kind=cash"],
    );
}

#[test]
fn field_of_unknown_type_is_compared_by_its_json() {
    check_order(
        &["extra.cost>9", "extra.zip=01234", "extra.at=2026-03", "extra.other=null"],
        &["extra.cost=\"10\"", "extra.zip=1234", "extra.zip=001234", "extra.at<2026-03"],
    );
}

#[test]
fn row_without_fields_is_called_value() {
    assert!(holds(&Type::Text(Default::default()), "\"ann\"", "value=ann"));
    assert!(!holds(&Type::Named("u8".to_owned()), "7", "value>7"));
    let problem = Condition::new(&Type::Text(Default::default()), "name=ann").unwrap_err();
    assert_eq!(problem, "there is no field name; the fields are: value");
}

#[test]
fn mistake_is_refused_with_the_valid_choices() {
    let row_type = order_type();
    for (condition, expected) in [
        ("stauts=open", "no field stauts; the fields are: at, buy, due, end, extra, fees, id,"),
        ("lines.price=1", "no field price; the fields are: qty, sent"),
        ("id.x=1", "there are no fields"),
        ("status=opne", "expected active or closed or open"),
        ("pay.kind=cheque", "expected card or cash"),
        ("status>open", "no order"),
        ("note>null", "no order"),
        ("id=ten", "expected a number"),
        ("buy=yes", "expected true or false"),
        ("due=2026-02-31", "expected a date"),
        ("at>2026-03-1", "expected a time"),
        ("at>2026-03-01 09:30", "expected a time"),
        ("lines=2", "such as lines.qty"),
        ("price", "expected a field, one of"),
        ("=1", "expected a field, one of"),
        ("zip==1", "one operator"),
        ("zip='1'", "one operator"),
        ("zip=1 and id=2", "one operator"),
        ("zip=\"1", "not a JSON string"),
    ] {
        let problem = Condition::new(&row_type, condition).unwrap_err();
        assert!(problem.contains(expected), "{condition}: {problem}");
    }
}

#[test]
fn deeply_nested_lists_do_not_overflow_the_stack() {
    let row = format!(r#"{{"a":{}1{}}}"#, "[".repeat(20_000), "]".repeat(20_000));
    assert!(!holds(&Type::Any, &row, "a=2"));
}

proptest! {
    #[test]
    fn numbers_have_the_order_of_floats(stored in -2000..2000_i32, written in -2000..2000_i32) {
        // The same number is written in two ways, such as `-1.5` and `-150e-2`.
        let row = (f64::from(stored) / 100.0).to_string();
        let row_type = Type::Named("f64".to_owned());
        prop_assert_eq!(holds(&row_type, &row, &format!("value<{written}e-2")), stored < written);
        let is_equal = holds(&row_type, &row, &format!("value={stored}e-2"));
        prop_assert!(is_equal);
    }
}
