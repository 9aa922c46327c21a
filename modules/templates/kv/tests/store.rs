//! Tests of the module, in the simulator.
//!
//! `#[module]` generates the trait `KvCalls`, with a method for each command and query.
//! `sim.by(session)` calls in a session. `sim.requests(session)` has what the module sent to it.

use quorate_guest::Error;
use quorate_module_kv_template::{Entry, Kv, KvCalls, KvError, VALUE_BYTES_MAX};
use quorate_sim::{Failure, Search, Sim};

fn entry(key: &str, value: Option<&str>) -> Entry {
    Entry { key: key.to_owned(), value: value.map(str::to_owned) }
}

#[test]
fn compare_and_set_needs_the_present_value() -> Result<(), Failure> {
    let mut sim = Sim::native::<Kv>();
    sim.compare_and_set("a", None, "1")?;
    let mismatch = KvError::Mismatch { actual: Some("1".to_owned()) };
    assert_eq!(sim.compare_and_set("a", None, "2"), Err(mismatch.into()));
    assert_eq!(sim.get("a")?.as_deref(), Some("1"));
    Ok(())
}

#[test]
fn watch_reports_each_change() -> Result<(), Failure> {
    let mut sim = Sim::native::<Kv>();
    let watcher = sim.session(&[]);
    sim.by(watcher).watch("a")?;
    sim.set("a", "1")?;
    assert!(sim.delete("a")?);
    sim.by(watcher).unwatch("a")?;
    sim.set("a", "2")?;
    // `watch` first sends the present value. The two changes follow, and nothing after `unwatch`.
    assert_eq!(sim.requests(watcher), [entry("a", None), entry("a", Some("1")), entry("a", None)]);
    Ok(())
}

#[test]
fn range_has_pages() -> Result<(), Failure> {
    let mut sim = Sim::native::<Kv>();
    for key in ["a", "b", "c"] {
        sim.set(key, "1")?;
    }
    let first = sim.range("b", None, 1)?;
    assert_eq!(first.items, [entry("b", Some("1"))]);
    assert_eq!(sim.range("b", first.next, 5)?.items, [entry("c", Some("1"))]);
    Ok(())
}

#[test]
fn each_stored_value_can_be_read() -> Result<(), Failure> {
    let mut sim = Sim::native::<Kv>();
    // JSON needs six bytes for this character.
    let longest = "\0".repeat(VALUE_BYTES_MAX);
    assert_eq!(sim.set("a", format!("{longest}x")), Err(KvError::ValueTooLong.into()));
    sim.set("a", longest.clone())?;
    assert_eq!(sim.range("", None, 1)?.items, [entry("a", Some(&longest))]);
    let mismatch = KvError::Mismatch { actual: Some(longest) };
    assert_eq!(sim.compare_and_set("a", None, "2"), Err(mismatch.into()));
    Ok(())
}

#[test]
fn operator_cannot_change_a_value_behind_its_watchers() {
    let corrected = Sim::native::<Kv>().as_operator().set("values", &"a".to_owned(), r#""1""#);
    assert_eq!(corrected.map_err(|failure| failure.code()), Err(Some(Error::FORBIDDEN)));
}

#[test]
fn search_finds_no_bug() {
    // Takes random steps, and fails if one breaks an invariant, panics, or makes a hook fail.
    let report = Search::new(&Sim::native::<Kv>()).run();
    // If a function needs special values, offer them with `Search::values`.
    assert_eq!(report.never_succeeded, []);
}
