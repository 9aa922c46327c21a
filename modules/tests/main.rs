//! The tests of the built-in modules and of the templates, in one executable.
//!
//! The tests of a template are in its own directory, because `quorate new` copies them.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

mod kv;
mod work_queue;

#[path = "../built-in/counter/tests/counter.rs"]
mod counter;
#[path = "../templates/empty/tests/empty.rs"]
mod empty_template;
#[path = "../templates/kv/tests/store.rs"]
mod kv_template;
#[path = "../templates/ledger/tests/ledger.rs"]
mod ledger_template;
#[path = "../templates/partitioned/tests/bank.rs"]
mod partitioned_template;
#[path = "../templates/seats/tests/seats.rs"]
mod seats_template;
#[path = "../templates/work-queue/tests/queue.rs"]
mod work_queue_template;
