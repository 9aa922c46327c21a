//! The public items that commit 386b63d has besides those of `api_common.rs`.

#![allow(dead_code, deprecated, reason = "it only has to compile")]

use quorate_sim::PayloadKind::{Answer, Command, Error, Query, Request, Response};
use quorate_sim::{Failure, PayloadKind, Problem, Sim, SimMachine, SimResult};

fn program(mut sim: Sim, kind: PayloadKind) {
    let (Command | Response | Query | Answer | Request | Error) = kind;
    let _: Result<Vec<u8>, Failure> = sim.payload_from_json(kind, "null");
    let _: Result<String, Failure> = sim.payload_to_json(kind, b"payload");
    let machine: &mut SimMachine = sim.machine();
    let _: SimResult<Vec<u8>> = machine.payload_from_json(kind, "null");
    let _: SimResult<String> = machine.payload_to_json(kind, b"payload");
    let _: SimResult<()> = machine.dry_run_migration(1_u32, 2_u32, b"argument");
    let _: SimMachine = sim.into_machine();
    let _ = Problem::UnreadableData(String::new());
}
