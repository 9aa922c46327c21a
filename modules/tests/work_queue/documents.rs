//! Checks that the JSON examples in the manual of the work queue are valid payloads of the module.

use quorate_guest::Job;
use quorate_module_work_queue::{Command, Query, Response};

#[test]
fn documented_payloads_are_valid() {
    let text = include_str!("../../../docs/call/work-queue.md");
    let mut commands = 0;
    let mut queries = 0;
    let mut requests = 0;
    for line in text.lines() {
        // Every second piece is between backticks. A row of a table begins with a command or query. Any further JSON in
        // the row of a command is a response.
        let mut quoted = line.split('`').skip(1).step_by(2);
        let Some(first) = quoted.next() else {
            continue;
        };
        let is_row = line.starts_with("| `");
        if is_row && serde_json::from_str::<Command>(first).is_ok() {
            commands += 1;
            for answer in quoted.filter(|answer| answer.starts_with(['{', '"'])) {
                serde_json::from_str::<Response>(answer).expect(line);
            }
        } else if is_row && serde_json::from_str::<Query>(first).is_ok() {
            queries += 1;
        } else if serde_json::from_str::<Job<String>>(first).is_ok() {
            requests += 1;
        } else if is_row && first.starts_with(['{', '"']) {
            panic!("neither command nor query: {line}");
        }
    }
    // The page shows every command and query, and one request to a worker.
    assert_eq!((commands, queries, requests), (5, 4, 1));
}
