//! Tests which names reach a function: aliases, conditional functions, and names that the libraries use too.

#[path = "../../macros/src/library_methods.rs"]
mod library_methods;

use std::fs;
use std::path::Path;

use quorate_guest::ModuleFunctions;
use quorate_guest::prelude::*;
use quorate_sim::{PayloadKind, Sim};

struct Auction;

#[module(name = "auction")]
impl Auction {
    #[cfg(not(test))]
    #[command]
    fn absent(_: &mut Context<Self>, value: NoSuchType) -> Result<()> {
        Ok(())
    }

    #[command]
    #[cfg(test)]
    fn bid(_: &mut Context<Self>, #[serde(alias = "sum")] amount: u64) -> Result<u64> {
        Ok(amount)
    }

    #[command]
    #[deny(unfulfilled_lint_expectations)]
    #[expect(deprecated, reason = "the macro must warn that `Client::close` hides this command")]
    fn close(_: &mut Context<Self>) -> Result<bool> {
        Ok(true)
    }

    #[query]
    #[expect(deprecated, reason = "the macro must warn that `Sim::time` hides this query")]
    fn time(_: &ReadContext) -> Result<u8> {
        Ok(12)
    }
}

#[test]
fn function_exists_only_if_its_condition_holds() {
    let mut sim = Sim::native::<Auction>();
    assert_eq!(sim.bid(5), Ok(5));
    assert!(sim.payload_from_json(PayloadKind::Command, r#""absent""#).is_err());
}

#[test]
fn argument_arrives_under_its_alias() {
    let mut sim = Sim::native::<Auction>();
    let session = sim.session(&[]);
    let old = r#"{"bid":{"sum":5}}"#;
    assert_eq!(sim.call_bytes(session, old.as_bytes()).unwrap(), b"5");
    let converted = sim.payload_from_json(PayloadKind::Command, old).unwrap();
    assert_eq!(sim.call_bytes(session, &converted).unwrap(), b"5");
    assert!(sim.call_bytes(session, br#"{"bid":{"sum":5,"amount":6}}"#).is_err());
}

#[test]
fn hidden_function_is_called_through_its_trait() {
    assert_eq!(AuctionCalls::close(&mut Sim::native::<Auction>()), Ok(true));
}

#[test]
fn hidden_function_is_a_method_of_the_wrapper() {
    let mut sim = Sim::native::<Auction>();
    assert_eq!(ModuleFunctions(&mut sim).close(), Ok(true));
    assert_eq!(ModuleFunctions(&mut sim).time(), Ok(12));
}

fn read_sources(path: &Path) -> String {
    if path.is_file() {
        return fs::read_to_string(path).unwrap();
    }
    fs::read_dir(path).unwrap().map(|entry| read_sources(&entry.unwrap().path())).collect()
}

/// Returns the name of the type in a header such as `impl<M> Caller<M> for &mut Sim<M> {`.
fn implementing_type(header: &str) -> &str {
    let ty = header.split_once(" for ").or_else(|| header.trim_end_matches(" {").split_once("> "));
    let path = ty.map_or(header, |(_, ty)| ty).split(['<', '{']).next().unwrap();
    path.trim_end().rsplit([' ', ':', '&']).next().unwrap()
}

#[test]
fn macro_knows_each_method_that_can_hide_a_function() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let source = read_sources(&root.join("client/src")) + &read_sources(&root.join("sim/src"));
    let blocks: Vec<_> = source
        .split("\nimpl")
        .filter_map(|rest| rest.split("\n}").next()?.split_once('\n'))
        .collect();
    let callers: Vec<_> = blocks
        .iter()
        .filter(|(header, _)| header.contains(" Caller<M> for "))
        .map(|(header, _)| implementing_type(header))
        .collect();

    let mut names = Vec::new();
    for (_, body) in
        blocks.iter().filter(|(header, _)| callers.contains(&implementing_type(header)))
    {
        for item in body.split("    pub ").skip(1) {
            let signature = item.split('{').next().unwrap().split("where").next().unwrap();
            let Some((start, parameters)) = signature.split_once("self") else { continue };
            let name = start.split(['(', '<']).next().unwrap().rsplit(' ').next().unwrap();
            let count = parameters.matches(": ").count();
            assert!(
                library_methods::is_library_method(name, count),
                "library_methods.rs lacks `{name}` with {count} arguments"
            );
            names.push(name);
        }
    }
    assert!(["close", "for_key", "advance", "work_on"].iter().all(|name| names.contains(name)));
}
