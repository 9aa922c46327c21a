//! Tests searches in a table of orders. A fake module describes the table, and upgrades its old rows.

use std::sync::Arc;

use quorate_admin_api::{Matches, RowSelection, SkippedRows};
use quorate_core::codec::Record as _;
use quorate_core::context::CallContext;
use quorate_core::keys;
use quorate_core::memory::InMemoryState;
use quorate_core::module::{
    CallResult, Export, Instance, Manifest, ModuleHash, ModuleLimits, ModuleRejection,
    ModuleReturn, Modules,
};
use quorate_core::module_input::HEADER_BYTES;
use quorate_core::records::ActiveModule;
use quorate_core::state::Fault;
use serde_json::{Value, json};

use crate::application::state_key;
use crate::{Application, ReadError, RowReader};

const DAY_US: u64 = 86_400_000_000;

/// In version 1 of the table, a row was only `true` for an open order, or `false`.
#[derive(Debug)]
struct Exchange;

impl Modules for Exchange {
    fn load(
        &self,
        _: ModuleHash,
        _: &[u8],
        _: &ModuleLimits,
    ) -> Result<Result<Manifest, ModuleRejection>, Fault> {
        unreachable!("the module is loaded")
    }

    fn is_loaded(&self, _: ModuleHash) -> bool {
        true
    }

    fn level_max(&self) -> u32 {
        1
    }

    fn instantiate(&self, _: ModuleHash, _: &ModuleLimits) -> Result<Box<dyn Instance>, Fault> {
        Ok(Box::new(Self))
    }
}

impl Instance for Exchange {
    fn call(
        &mut self,
        _: Export,
        input: &[u8],
        _: u64,
        _: &mut CallContext,
    ) -> Result<CallResult, Fault> {
        // The call for the description has no body. The other call has a position, a length and one row.
        let response = match &input[HEADER_BYTES..] {
            [] => description().to_string().into_bytes(),
            body => match upgraded(&body[8..]) {
                Some(row) => [&(row.len() as u32).to_le_bytes()[..], row].concat(),
                None => u32::MAX.to_le_bytes().to_vec(),
            },
        };
        let outcome = Ok(ModuleReturn::Success(response));
        Ok(CallResult { outcome, fuel: 0, charged_fuel: 0, discard_instance: false })
    }
}

fn description() -> Value {
    let status = json!({"variants": [[["open"], "null"], [["filled"], "null"]]});
    let index = json!({"table": "orders", "unique": false, "staged": false});
    json!({"language": "rust", "collections": [
        {"name": "notes", "kind": "map", "key": ["string"], "codec": "raw"},
        {"name": "orders", "kind": "map", "key": ["u32"], "codec": "json", "version": 2,
         "value": {"fields": [[["status"], status]]}},
        {"name": "by-trader", "kind": "index", "key": ["string", "timestamp"], "index": index},
    ]})
}

const OPEN: &[u8] = br#"v2 {"status":"open"}"#;
const FILLED: &[u8] = br#"v2 {"status":"filled"}"#;

fn upgraded(stored: &[u8]) -> Option<&'static [u8]> {
    match stored {
        OPEN | b"true" => Some(OPEN),
        FILLED | b"false" => Some(FILLED),
        _ => None,
    }
}

/// Returns the orders 1 to 6, of which 6 is unreadable. Order N was placed at noon on January N, 1970.
fn exchange() -> Application {
    let manifest = Manifest {
        name: "exchange".to_owned(),
        version: "1.0.0".to_owned(),
        state_version: 2,
        migrates_from: Vec::new(),
        migrates_down_to: Vec::new(),
        codec: "json".to_owned(),
    };
    let active = ActiveModule { hash: ModuleHash([0; 32]), index: 1, manifest };
    let mut state = InMemoryState::default();
    state.0.insert(keys::ACTIVE_MODULE.to_vec(), active.to_bytes().into());
    let orders: [(&str, &[u8]); 6] = [
        ("bob", OPEN),
        ("ann", b"true"),
        ("anna", OPEN),
        ("ann", b"false"),
        ("ann", OPEN),
        ("cy", b"7"),
    ];
    for (id, (trader, row)) in (1_u32..).zip(orders) {
        let placed = u64::from(id) * DAY_US - DAY_US / 2;
        let entry = [trader.as_bytes(), b"\0\x01", &placed.to_be_bytes(), &id.to_be_bytes()];
        state.0.insert(state_key("orders", &id.to_be_bytes()), row.into());
        state.0.insert(state_key("by-trader", &entry.concat()), Vec::new().into());
    }
    state.0.insert(state_key("notes", b"42\0\x01"), Vec::new().into());
    let declared = RowReader::new(&state, &Exchange).unwrap().declared().map(<[_]>::to_vec);
    Application { state: Arc::new(state), declared }
}

fn selection(mut parameters: Value) -> RowSelection {
    parameters.as_object_mut().unwrap().entry("collection").or_insert_with(|| "orders".into());
    serde_json::from_value(parameters).unwrap()
}

fn page(selection: &RowSelection, is_time_up: bool) -> Result<Matches, ReadError> {
    let application = exchange();
    let mut reader = RowReader::new(&*application.state, &Exchange).unwrap();
    application.matching_entries(selection, &mut reader, || is_time_up)
}

fn keys_in(page: &Matches) -> Vec<String> {
    page.entries.iter().map(|entry| entry.key_text().to_owned()).collect()
}

#[test]
fn search_finds_the_same_rows_in_one_page_in_many_pages_and_as_a_count() {
    let cases: [(Value, &[&str]); 11] = [
        (json!({"where": "status=open"}), &["1", "2", "3", "5"]),
        (json!({"where": "status=open\nstatus=filled"}), &[]),
        (json!({"where": "status!=open", "from": "2", "to": "4"}), &["4"]),
        (json!({"index": "by-trader", "eq": "ann", "where": "status=open"}), &["2", "5"]),
        (json!({"index": "by-trader", "eq": "ann", "descending": true}), &["5", "4", "2"]),
        (json!({"index": "by-trader", "prefix": "ann"}), &["2", "4", "5", "3"]),
        (json!({"index": "by-trader", "prefix": "ann,"}), &["2", "4", "5"]),
        (json!({"index": "by-trader", "eq": "ann,1970-01-04"}), &["4"]),
        (json!({"index": "by-trader", "from": "ann,1970-01-04", "to": "ann"}), &["4", "5"]),
        (json!({"index": "by-trader", "to": "ann,1970-01-04"}), &["2", "4"]),
        (json!({"collection": "notes", "eq": "\"42\""}), &["\"42\""]),
    ];
    for (parameters, expected) in cases {
        let mut selection = selection(parameters);
        assert_eq!(keys_in(&page(&selection, false).unwrap()), expected, "{selection:?}");

        let counting = RowSelection { count: true, limit: Some(1), ..selection.clone() };
        let counted = page(&counting, false).unwrap();
        assert_eq!(counted.count, Some(expected.len() as u64), "{selection:?}");
        assert!(counted.entries.is_empty() && counted.next.is_none(), "{selection:?}");

        let mut keys = Vec::new();
        loop {
            let short_page = page(&selection, true).unwrap();
            keys.extend(keys_in(&short_page));
            let Some(next) = short_page.next else { break };
            selection.after = Some(next);
        }
        assert_eq!(keys, expected, "{selection:?}");
    }
}

#[test]
fn page_ends_when_its_time_is_up_even_without_a_match() {
    let parameters = json!({"index": "by-trader", "where": "status=filled"});
    let first = page(&selection(parameters), true).unwrap();
    assert!(first.entries.is_empty());
    assert_eq!(first.next.as_deref(), Some("ann,1970-01-02T12:00:00Z,2"));
}

#[test]
fn filter_reports_the_rows_that_the_module_cannot_read() {
    let skipped = Some(SkippedRows { rows: 1, first_key: "6".to_owned() });
    let filtered = selection(json!({"where": "status!=open"}));
    assert_eq!(page(&filtered, false).unwrap().skipped, skipped);

    // The console gets the same result.
    let application = exchange();
    let mut reader = RowReader::new(&*application.state, &Exchange).unwrap();
    let cells = application.rows(&filtered, &mut reader, || false).unwrap();
    assert_eq!(cells.rows.len(), 1);
    assert_eq!(cells.skipped, skipped);

    // Without a filter, the row is listed.
    let listed = page(&selection(json!({"from": "6"})), false).unwrap();
    assert!(listed.entries[0].unreadable.is_some());
    assert_eq!(listed.skipped, None);
}

#[test]
fn wrong_search_is_refused_with_the_valid_names() {
    for (parameters, cause) in [
        (json!({"collection": "order"}), "the declared collections are: notes, orders"),
        (json!({"index": "trader"}), "the indexes are: by-trader"),
        (json!({"collection": "notes", "index": "by-trader"}), "there are no indexes"),
        (json!({"index": "by-trader", "eq": "ann,soon"}), "is sorted by (string,timestamp)"),
        (json!({"index": "by-trader", "after": "2"}), "2 is not a key of by-trader"),
        (json!({"where": "state=open"}), "state=open: there is no field state"),
        (json!({"where": ""}), "expected a field"),
        (json!({"collection": "notes", "where": "value=a"}), "declared as JSON"),
    ] {
        let Err(ReadError::Invalid(text)) = page(&selection(parameters), false) else {
            panic!("not refused: {cause}")
        };
        assert!(text.contains(cause), "{text}");
    }
}
