//! The public items that commit ed451dc has besides those of `api_common.rs`.

#![allow(dead_code, deprecated, reason = "it only has to compile")]

use quorate_sim::Kind::{Answer, Command, Error, Query, Request, Response};
use quorate_sim::{Failure, Kind, Machine, Sim, StartError, Told};

fn program(mut sim: Sim, kind: Kind) {
    let (Command | Response | Query | Answer | Request | Error) = kind;
    let _: Result<Vec<u8>, Failure> = sim.payload_from_json(kind, "null");
    let _: Result<String, Failure> = sim.payload_to_json(kind, b"payload");
    let machine: &mut Machine = sim.machine();
    let _: Told<Vec<u8>> = machine.payload_from_json(kind, "null");
    let _: Told<String> = machine.payload_to_json(kind, b"payload");
    let _: Told<()> = machine.rehearse_migration(1_u32, 2_u32, b"argument");
    let _: Machine = sim.into_machine();
    let _ = StartError::Limits(String::new());
}
