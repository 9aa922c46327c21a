//! A query gets the instance of an earlier one, if its module lists its variables.

use std::sync::Arc;

use quorate_core::context::CallContext;
use quorate_core::module::{CallResult, ModuleHash, Trap};
use quorate_engine::{Config, Diagnostic, Engine, LOG_LINES_MAX};

use crate::common::{RecordedDiagnostics, load, module_with, pair, query, response};

/// Lists the byte at the address 2, which no query changes.
const LIST: &str = r#"(@custom "quorate_variables" "\02\00\00\00\01\00\00\00")"#;

/// A module whose query runs `body`, and answers with the number of queries in its instance.
struct Counter {
    engine: Engine,
    hash: ModuleHash,
    diagnostics: Arc<RecordedDiagnostics>,
}

impl Counter {
    fn new(body: &str, list: &str) -> Self {
        let diagnostics = Arc::new(RecordedDiagnostics::default());
        let engine = Engine::new(Config::default()).unwrap().with_diagnostics(diagnostics.clone());
        let functions = format!(
            r#"(func (export "quorate_apply") (export "quorate_query") (param i32 i32) (result i64)
                 (i32.store8 (i32.const 1) (i32.add (i32.load8_u (i32.const 1)) (i32.const 1)))
                 {body} {}) {list}"#,
            pair(0, 2)
        );
        let log = r#"(import "quorate" "log" (func $log (param i32 i32 i32)))"#;
        let hash =
            load(&engine, &module_with(log, r#"(memory (export "memory") 1 100)"#, &functions));
        Self { engine, hash, diagnostics }
    }

    /// Each query has a runner of its own.
    fn ask(&self, input: &[u8]) -> CallResult {
        query(&self.engine, self.hash, input, &mut CallContext::default(), 1_000).unwrap()
    }

    fn three_answers(&self) -> [u8; 3] {
        [(); 3].map(|()| response(&self.ask(b""))[0])
    }
}

#[test]
fn only_a_module_with_a_list_keeps_its_instance() {
    assert_eq!(Counter::new("", LIST).three_answers(), [1, 2, 3]);
    assert_eq!(Counter::new("", "").three_answers(), [1, 1, 1]);
}

#[test]
fn instance_that_has_grown_much_is_not_kept() {
    let counter = Counter::new("(drop (memory.grow (i32.const 40)))", LIST);
    assert_eq!(counter.three_answers(), [1, 2, 1]);
}

#[test]
fn query_that_lacks_memory_runs_again_in_a_new_instance() {
    let grow = "(if (i32.eq (memory.grow (i32.const 60)) (i32.const -1)) (then (unreachable)))";
    assert_eq!(Counter::new(grow, LIST).three_answers(), [1, 1, 1]);
}

#[test]
fn trap_in_a_kept_instance_is_reported_once() {
    let counter = Counter::new("(if (local.get 1) (then (unreachable)))", LIST);
    assert_eq!(counter.three_answers(), [1, 2, 3]);
    assert_eq!(counter.ask(b"trap").outcome, Err(Trap::Wasm));
    assert!(matches!(counter.diagnostics.0.lock().unwrap()[..], [Diagnostic::Trapped { .. }]));
    assert_eq!(counter.three_answers(), [1, 2, 3]);
}

#[test]
fn kept_instance_goes_on_logging() {
    let counter = Counter::new("(call $log (i32.const 3) (i32.const 0) (i32.const 1))", LIST);
    let queries = LOG_LINES_MAX as usize + 3;
    let last = (0..queries).map(|_| response(&counter.ask(b""))[0]).max();
    assert_eq!(last, Some(queries as u8));
    let logged = counter.diagnostics.0.lock().unwrap();
    assert_eq!(
        logged.iter().filter(|line| matches!(line, Diagnostic::Logged { .. })).count(),
        queries
    );
}
