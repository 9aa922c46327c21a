//! Tests upgrades and snapshots in the simulator, with modules that run as native code.
//!
//! Most tests start with the module in `probe.rs`, which has state version 1 and stores a note. Its later versions are
//! defined here, and append to the note when they migrate. The probe sends the request "welcome" to each new session.
//! Its error code `REFUSED` is 7.
//!
//! The *state version* is the number that a module gives the format of its data. A later test uses a shop instead,
//! which changes that format without raising the number.

use quorate_guest::prelude::*;
use quorate_sim::{NotActivated, Sim, StartError};

use crate::probe::{Command, NOTE, Probe, REFUSED};

/// Defines a later version of the probe, which only migrates. `$version` is its state version. `from` and `down` list
/// the state versions from which and down to which it can migrate. The closure is the body of its `migrate`.
macro_rules! version {
    ($name:ident, $version:literal, from: $from:expr, down: $down:expr,
     |$cx:ident, $argument:ident| $migrate:expr) => {
        struct $name;

        impl Module for $name {
            const STATE_VERSION: u32 = $version;
            const MIGRATES_FROM: &'static [u32] = $from;
            const MIGRATES_DOWN_TO: &'static [u32] = $down;
            type Codec = Json;
            type Command = ();
            type Response = ();
            type Query = ();
            type Answer = String;
            type Request = ();

            fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
                Ok(())
            }

            fn query(cx: &ReadContext, (): ()) -> Result<String> {
                Ok(NOTE.get(cx)?.unwrap_or_default())
            }

            fn migrate($cx: &mut Context<Self>, _: u32, $argument: &[u8]) -> Result<()> {
                $migrate
            }

            /// The argument says whether the migration fails.
            fn migrate_down(cx: &mut Context<Self>, to: u32, argument: &[u8]) -> Result<()> {
                let note = NOTE.get(cx)?.unwrap_or_default();
                NOTE.set(cx, &format!("{note}, back to {to}"))?;
                match argument {
                    b"refuse" => Err(Error::new(REFUSED, "no way back")),
                    b"panic" => panic!("out of bread"),
                    _ => Ok(()),
                }
            }
        }

        export_module!($name, name: "probe");
    };
}

version!(Two, 2, from: &[1], down: &[1], |cx, argument| {
    let note = NOTE.get(cx)?.unwrap_or_default();
    let argument = String::from_utf8_lossy(argument);
    NOTE.set(cx, &format!("{note}, migrated by {argument}"))
});
version!(Refuses, 2, from: &[1], down: &[], |cx, _argument| {
    NOTE.set(cx, &"never".into())?;
    Err(Error::new(REFUSED, "not this one"))
});
version!(Panics, 2, from: &[1], down: &[], |cx, _argument| {
    NOTE.set(cx, &"never".into())?;
    panic!("out of cheese")
});
version!(FromNowhere, 3, from: &[], down: &[], |_cx, _argument| Ok(()));

/// Starts the probe with one session and the note "first".
fn probe_with_note() -> Sim<Probe> {
    let mut sim = Sim::native::<Probe>();
    let session = sim.session(&[]);
    sim.call(session, Command::Note("first".into())).unwrap();
    // The later versions list no collections, and append to the note at each migration.
    sim.accept_change("note");
    sim
}

#[test]
fn data_is_migrated_to_the_next_version_and_back() {
    let sim = probe_with_note();
    let session = sim.sessions()[0];
    let mut sim = sim.upgrade_to::<Two>(b"hand").unwrap();
    assert_eq!(sim.query(()).unwrap(), "first, migrated by hand");
    // The session continues.
    sim.call(session, ()).unwrap();
    // On the way back, the newer module migrates the data, with its `migrate_down`.
    let mut sim = sim.upgrade_to::<Probe>(b"").unwrap();
    let answer = sim.query(()).unwrap();
    assert_eq!(answer, "first, migrated by hand, back to 1");
    assert_eq!(sim.requests(session), ["welcome"]);
}

#[test]
fn failed_migration_names_the_reason_and_changes_nothing() {
    let mut sim = probe_with_note();
    let state = sim.state();
    let snapshot = sim.machine().snapshot().unwrap();

    let failed = sim.upgrade_to::<Refuses>(b"").unwrap_err();
    assert_eq!(
        failed.to_string(),
        "the upgrade failed: the migration answered error 7: not this one"
    );
    let failed = failed.sim.upgrade_to::<Panics>(b"").unwrap_err();
    let text = failed.to_string();
    assert!(
        text.starts_with("the upgrade failed: the migration trapped: panicked (panicked at ")
            && text.ends_with(": out of cheese)"),
        "{text}"
    );
    let failed = failed.sim.upgrade_to::<FromNowhere>(b"").unwrap_err();
    let StartError::NotActivated { slug, why, .. } = &failed.why else {
        panic!("{failed}");
    };
    assert_eq!(*slug, "module-state-version");
    assert_eq!(**why, NotActivated::NoMigration { from: 1, to: 3 });

    let mut sim = failed.sim;
    assert_eq!(sim.state(), state);
    // The snapshots cannot be equal, because every entry changes index, time and hash. But an equal length shows that
    // the failed upgrades have left nothing behind, such as their code.
    assert_eq!(sim.machine().snapshot().unwrap().len(), snapshot.len());
    let session = sim.sessions()[0];
    sim.call(session, Command::Note("on we go".into())).unwrap();
    assert_eq!(sim.query(()).unwrap(), "on we go");
}

#[test]
fn failed_migration_to_an_older_version_changes_nothing() {
    let sim = probe_with_note();
    let session = sim.sessions()[0];
    let sim = sim.upgrade_to::<Two>(b"hand").unwrap();
    let state = sim.state();
    let failed = sim.upgrade_to::<Probe>(b"refuse").unwrap_err();
    assert_eq!(
        failed.to_string(),
        "the upgrade failed: the migration answered error 7: no way back"
    );
    let failed = failed.sim.upgrade_to::<Probe>(b"panic").unwrap_err();
    let text = failed.to_string();
    assert!(
        text.starts_with("the upgrade failed: the migration trapped: panicked (panicked at ")
            && text.ends_with(": out of bread)"),
        "{text}"
    );
    let mut sim = failed.sim;
    assert_eq!(sim.state(), state);
    // The newer module is still active.
    sim.call(session, ()).unwrap();
    assert_eq!(sim.query(()).unwrap(), "first, migrated by hand");
    let mut sim = sim.upgrade_to::<Probe>(b"").unwrap();
    let answer = sim.query(()).unwrap();
    assert_eq!(answer, "first, migrated by hand, back to 1");
}

#[test]
fn simulation_continues_from_a_snapshot() {
    let mut sim = probe_with_note();
    let session = sim.sessions()[0];
    sim.call(session, Command::Timer("t".into(), 60)).unwrap();
    let last_response = sim.call(session, Command::Random);
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("state.snapshot");
    std::fs::write(&file, sim.machine().snapshot().unwrap()).unwrap();

    let mut restored = Sim::builder().native_from_snapshot::<Probe>(&file).unwrap();
    assert_eq!(restored.state(), sim.state());
    assert_eq!(restored.time(), sim.time());
    assert_eq!(restored.sessions(), [session]);
    assert_eq!(restored.requests(session), ["welcome"]);
    // The client reconnects, and continues with the next command id. So it does not get the stored response.
    assert_ne!(restored.call(session, Command::Random), last_response);
    // The timer is due after 60 seconds. Its handler stores one more key.
    restored.advance(std::time::Duration::from_secs(61));
    assert_eq!(restored.state().len(), sim.state().len() + 1, "the timer fired");
    // A new session does not reuse the id of a restored one.
    let other = restored.session(&[]);
    assert_ne!(other, session);

    let mut bytes = std::fs::read(&file).unwrap();
    // A flipped bit is noticed near the start, in the middle and at the end.
    for at in [40, bytes.len() / 2, bytes.len() - 1] {
        bytes[at] ^= 1;
        std::fs::write(&file, &bytes).unwrap();
        let refused = Sim::builder().native_from_snapshot::<Probe>(&file).unwrap_err();
        assert!(matches!(refused, StartError::Snapshot(_)), "{refused}");
        bytes[at] ^= 1;
    }
    std::fs::write(&file, &bytes).unwrap();
    // The intact snapshot is refused for a module with a different state version.
    let refused = Sim::builder().native_from_snapshot::<Two>(&file).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "cannot use the snapshot: its active module is probe with state version 1, not probe with \
         state version 2"
    );
}

#[test]
fn init_receives_its_argument_and_may_fail() {
    let sim = Sim::builder().argument("hello").native::<Probe>();
    assert_eq!(sim.unwrap().query(()).unwrap(), "hello");
    // The probe's `init` fails at this argument, and stores any other as its note.
    let refused = Sim::builder().argument("refuse").native::<Probe>();
    assert_eq!(refused.unwrap_err().to_string(), "quorate_init answered error 7: refused");
}

/// A price with a field that version 1 does not store.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Price {
    cents: u64,
    currency: String,
}

const PRICES: Map<String, u64> = Map::new("prices");
const NEW_PRICES: Map<String, Price> = Map::new("prices");

/// Defines a module that declares the collection `$prices`. Its command always writes a price of the old type.
macro_rules! shop {
    ($name:ident, $prices:ident) => {
        struct $name;

        impl Module for $name {
            const STATE_VERSION: u32 = 1;
            const COLLECTIONS: Collections<Self> = &[&$prices];
            type Codec = Json;
            type Command = String;
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = ();

            fn command(cx: &mut Context<Self>, article: String) -> Result<()> {
                PRICES.insert(cx, &article, &5)
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }
        }

        export_module!($name, name: "shop");
    };
}

shop!(Shop, PRICES);
// Its author has changed the type of the prices, but forgotten to raise the state version.
shop!(ForgottenVersion, NEW_PRICES);

#[test]
#[should_panic = "malformed state in \"prices\": invalid type: integer `5`, expected struct Price at \
                  line 1 column 1, at the key \"tea\""]
fn changed_type_without_a_new_state_version_is_found() {
    let mut sim = Sim::native::<Shop>();
    let session = sim.session(&[]);
    sim.call(session, "tea".to_owned()).unwrap();
    let _ = sim.upgrade_to::<ForgottenVersion>(b"");
}

#[derive(Serialize, Deserialize)]
struct Card {
    remark: Option<u32>,
    note: Option<u32>,
}

#[derive(Serialize, Deserialize)]
struct BlankCard {}

const CARDS: Map<u32, Card> = Map::new("cards");
const BLANK_CARDS: Map<u32, BlankCard> = Map::new("cards");

struct Board;

#[module(name = "board", collections(CARDS))]
impl Board {
    #[command]
    fn add_thousand(cx: &mut Context<Self>, first: u32) -> Result<()> {
        for id in first..first + 1000 {
            let from = |start| Some(id).filter(|id| *id >= start);
            CARDS.insert(cx, &id, &Card { remark: from(5500), note: from(7500) })?;
        }
        Ok(())
    }
}

struct BlankBoard;

#[module(name = "board", collections(BLANK_CARDS))]
impl BlankBoard {}

/// After the first 4,000 rows, the check compares several batches of 1,000 rows independently.
#[test]
fn each_loss_in_a_large_collection_names_its_first_row() {
    let mut sim = Sim::native::<Board>();
    for first in (0..8000).step_by(1000) {
        sim.add_thousand(first).unwrap();
    }
    let Err(failed) = sim.upgrade_to::<BlankBoard>(b"") else { panic!("the upgrade was accepted") };
    let refusal = failed.why.to_string();
    for (path, key) in [("cards.remark:", "at the key 5500"), ("cards.note:", "at the key 7500")] {
        assert!(
            refusal.lines().any(|line| line.contains(path) && line.ends_with(key)),
            "{refusal}"
        );
    }
}

/// Defines a version of a module that sends each order back to its caller, as a request.
macro_rules! orders {
    ($name:ident, $order:ident { $($variants:tt)* }) => {
        #[derive(Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
        enum $order { $($variants)* }

        struct $name;

        #[module(name = "orders", request = $order)]
        impl $name {
            #[command(unnamed)]
            fn order(cx: &mut Context<Self>, order: $order) -> Result<()> {
                cx.send(cx.require_session()?, &order)
            }
        }
    };
}

orders!(FirstOrders, FirstOrder { Assign { shard: u32 } });
orders!(WiderOrders, WiderOrder { Assign { shard: u32, #[serde(default)] epoch: u32 }, Drain });
orders!(BreakingOrders, BreakingOrder { Assign { shard: u32, epoch: u32 } });

#[test]
fn waiting_requests_are_read_after_an_upgrade_and_a_rollback() {
    let mut sim = Sim::native::<FirstOrders>();
    let agent = sim.session(&[]);
    sim.by(agent).order(FirstOrder::Assign { shard: 1 }).unwrap();

    let mut sim = sim.upgrade_to::<WiderOrders>(&[]).unwrap();
    assert_eq!(sim.requests(agent), [WiderOrder::Assign { shard: 1, epoch: 0 }]);
    sim.by(agent).order(WiderOrder::Drain).unwrap();
    sim.by(agent).order(WiderOrder::Assign { shard: 2, epoch: 9 }).unwrap();

    let sim = sim.upgrade_to::<FirstOrders>(&[]).unwrap();
    assert_eq!(sim.requests(agent), [1, 2].map(|shard| FirstOrder::Assign { shard }));
}

#[test]
#[should_panic(expected = "Give each new field a default")]
fn unreadable_waiting_request_is_reported_with_its_remedy() {
    let mut sim = Sim::native::<FirstOrders>();
    let agent = sim.session(&[]);
    sim.by(agent).order(FirstOrder::Assign { shard: 1 }).unwrap();
    sim.upgrade_to::<BreakingOrders>(&[]).unwrap().requests(agent);
}
