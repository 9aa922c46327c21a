//! A module of commit ed451dc, and the public items that only this commit has.

// With the feature `schema`, payloads need `JsonSchema`.
#![cfg(not(feature = "schema"))]
#![allow(dead_code, deprecated, reason = "it only has to compile")]

use std::any::Any;

use quorate_guest::Progress::{Done, More};
use quorate_guest::native::{self, Ended, Entry, Export, Exported, Host, KeyRange, Panic, Parts};
use quorate_guest::{Order, prelude::*};
use quorate_sim::Sim;

const SESSIONS: Sessions = Sessions::new("sessions");
const NUMBERS: Sequence = Sequence::new("numbers");
const SEEN: Map<Vec<u8>, u64> = Map::new("seen");

/// A payload without `JsonSchema`.
#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Number(u64);

struct Old;

impl Module for Old {
    const STATE_VERSION: u32 = 1;
    type Codec = Json;
    type Command = Number;
    type Response = Number;
    type Query = Number;
    type Answer = Number;
    type Request = Number;

    fn command(cx: &mut Context<Self>, Number(last): Number) -> Result<Number> {
        NUMBERS.go_on_after(cx, last)?;
        let next = NUMBERS.next(cx)?;
        SEEN.insert(cx, &b"a\0"[..], &next)?;
        Ok(Number(SEEN.get(cx, &b"a\0".to_vec())?.unwrap_or(0)))
    }

    fn query(cx: &ReadContext, _: Number) -> Result<Number> {
        Ok(Number(SESSIONS.with(cx, "role").count() as u64))
    }

    fn session_created(cx: &mut Context<Self>, id: SessionId, has: &Capabilities) -> Result<()> {
        SESSIONS.begin(cx, id, &[("replaced".to_owned(), String::new())].into())?;
        SESSIONS.begin(cx, id, has)
    }

    fn session_expired(
        cx: &mut Context<Self>,
        id: SessionId,
        _: SessionEnd,
        _: &Capabilities,
    ) -> Result<()> {
        SESSIONS.end(cx, id)
    }

    fn migrate_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<Progress> {
        SEEN.migrate_step(cx, step, 1_u32, |_: &mut Context<Self>, _: Vec<u8>, _: u64| Ok(()))
    }

    fn migrate_down_step(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<Progress> {
        Ok(match Self::migrate_step(cx, step)? {
            Done => Progress::Done,
            More(cursor) => Progress::More(cursor),
        })
    }
}

export_module!(Old, name: "old");

#[test]
fn module_of_ed451dc_works() {
    let mut sim = Sim::native::<Old>();
    let session = sim.session(&[("role", "test")]);
    assert_eq!(sim.call(session, Number(41)), Ok(Number(42)));
    assert_eq!(sim.query(Number(0)), Ok(Number(1)));
    sim.expire(session);
    let keys: Vec<Vec<u8>> = sim.state().into_keys().collect();
    assert_eq!(keys, [&b"numbers\0"[..], b"seen\0a\0\xff\0\x01"]);
}

struct OwnHost;

impl Host for OwnHost {
    fn get(&self, _: &[u8]) -> Option<Vec<u8>> {
        native::end_call("why")
    }
    fn put(&self, _: &[u8], _: &[u8]) {}
    fn delete(&self, _: &[u8]) {}
    fn delete_range(&self, KeyRange { start: _, end: _ }: KeyRange<'_>, _: u32) -> u32 {
        native::SCAN_KEYS_MAX
    }
    fn scan(&self, _: KeyRange<'_>, _: Order, parts: Parts, _: u32, _: usize) -> Vec<Entry> {
        let (Parts::Keys | Parts::KeysAndValues) = parts;
        Vec::with_capacity(native::LOG_BYTES_MAX)
    }
    fn emit(&self, _: &[u8]) {}
    fn log(&self, _: Level, _: &str) {}
}

fn calls<M: Exported>(why: Box<dyn Any + Send>) {
    let _ = [Export::Init, Export::Query, Export::Migrate, Export::MigrateDown];
    let _ = [Export::PayloadFromJson, Export::PayloadToJson];
    let _: Result<Vec<u8>, Ended> = native::call::<M>(&OwnHost, Export::Apply, M::MANIFEST);
    let panic = Panic { message: String::new(), file: String::new(), line: 1_u32 };
    let _ = [Ended::Panicked(panic), Ended::ByHost(why)];
}
