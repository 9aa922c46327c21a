//! The check follows the rows of each kind of collection through a migration. The argument selects what that does.

use std::time::Duration;

use quorate_guest::Postcard;
use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

use super::objections::{names, objections_with};

const NAMES: Map<u32, String> = Map::new("names");
const GUESTS: Map<u32, String> = Map::new("guests");
const BY_NAME: Map<String, u32> = Map::new("by-name");
const BLOCKED: Set<u32> = Set::new("blocked");
const FEES: Map<u32, (u64, u64), Postcard> = Map::new("fees");
const MOTTO: Item<String> = Item::new("motto");
const IDS: Sequence = Sequence::new("ids");
const REMINDERS: Timers<u32> = Timers::new("reminders");
const REMINDER_TEXTS: Map<u32, String> = Map::new("reminders");

/// Defines a version of the module with all collections, these options of `#[module]`, and these functions.
macro_rules! version {
    ($name:ident($($option:tt)*) { $($function:tt)* }) => {
        struct $name;

        #[module(
            name = "clinic",
            collections(NAMES, GUESTS, BY_NAME, BLOCKED, FEES, MOTTO, IDS, REMINDER_TEXTS),
            $($option)*
        )]
        impl $name {
            #[timer(REMINDERS)]
            fn remind(_cx: &mut Context<Self>) -> Result<()> {
                Ok(())
            }

            $($function)*
        }
    };
}

version!(First() {
    #[command]
    fn fill(cx: &mut Context<Self>, names: Vec<String>) -> Result<()> {
        for (id, name) in (1..).zip(names) {
            NAMES.insert(cx, &id, &name)?;
            BLOCKED.insert(cx, &id)?;
            FEES.insert(cx, &id, &(10, 20))?;
            REMINDER_TEXTS.insert(cx, &id, &name)?;
            REMINDERS.set(cx, &id, cx.time().after(Duration::from_secs(3600)));
            IDS.next(cx)?;
        }
        MOTTO.set(cx, &"onwards".to_owned())
    }

    #[command]
    fn unblock(cx: &mut Context<Self>, id: u32) -> Result<()> {
        BLOCKED.remove(cx, &id).map(drop)
    }
});
version!(OneWay(state_version = 2) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<()> {
        migrate(cx, step.argument)
    }
});
version!(Dropping(state_version = 2, dropped("names")) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<()> {
        migrate(cx, step.argument)
    }
});
version!(BothWays(state_version = 2) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        migrate(cx, b"rekey")
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        BY_NAME.migrate_each(cx, |cx, name, id| {
            BY_NAME.remove(cx, &name)?;
            NAMES.insert(cx, &id, &name)
        })
    }
});

version!(Unblocking(state_version = 2) {
    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        cx.delete_collection("blocked")
    }

    #[migrate_down(to = 1)]
    fn down(cx: &mut Context<Self>) -> Result<()> {
        NAMES.migrate_each(cx, |cx, id, _| BLOCKED.insert(cx, &id).map(drop))
    }
});

const NICKNAMES: Map<u32, String> = Map::new("nicknames");

struct Plain;

#[module(name = "clinic", collections(NAMES))]
impl Plain {
    #[init]
    fn init(cx: &mut Context<Self>) -> Result<()> {
        NAMES.insert(cx, &1, &"ann".to_owned())
    }
}

/// Its rollback leaves the nicknames stored, and its next deployment overwrites them.
struct Nicknaming;

#[module(name = "clinic", state_version = 2, collections(NAMES, NICKNAMES))]
impl Nicknaming {
    #[command]
    fn call_her(cx: &mut Context<Self>, nickname: String) -> Result<()> {
        NICKNAMES.insert(cx, &1, &nickname)
    }

    #[migrate(from = 1)]
    fn up(cx: &mut Context<Self>) -> Result<()> {
        NAMES.migrate_each(cx, |cx, id, name| NICKNAMES.insert(cx, &id, &name))
    }

    #[migrate_down(to = 1)]
    fn down(_cx: &mut Context<Self>) -> Result<()> {
        Ok(())
    }
}

struct Empty;

#[module(name = "clinic", collections(NAMES, BLOCKED, FEES, MOTTO, IDS))]
impl Empty {}

fn migrate<M: Module>(cx: &mut Context<M>, argument: &[u8]) -> Result<()> {
    match argument {
        b"delete row" => NAMES.remove(cx, &2).map(drop),
        b"delete all" => cx.delete_collection("names"),
        b"rename" => cx.rename_collection("names", "guests"),
        b"rename and delete row" => {
            cx.rename_collection("names", "guests")?;
            GUESTS.remove(cx, &2).map(drop)
        }
        b"rekey" => NAMES.migrate_each(cx, |cx, id, name| {
            NAMES.remove(cx, &id)?;
            BY_NAME.insert(cx, &name, &id)
        }),
        b"set" => BLOCKED.remove(cx, &2).map(drop),
        b"binary" => FEES.migrate(cx, |(first, _): (u64, u64)| (first, 0)),
        b"item" => MOTTO.remove(cx),
        b"sequence" => cx.delete_collection("ids"),
        b"timer" => {
            REMINDERS.cancel(cx, &2);
            Ok(())
        }
        _ => {
            let id = IDS.next(cx)? as u32;
            BLOCKED.insert(cx, &id)?;
            REMINDERS.set(cx, &id, cx.time().after(Duration::from_secs(60)));
            NAMES.insert(cx, &id, &"new".to_owned())
        }
    }
}

fn filled(names: [&str; 2]) -> Sim<First> {
    let mut sim = Sim::native::<First>();
    sim.fill(names.map(str::to_owned).to_vec()).unwrap();
    sim
}

fn objections_to<N: ExportedModule>(argument: &str) -> Vec<String> {
    objections_with::<_, N>(filled(["ann", "bob"]), argument.as_bytes())
}

#[test]
fn removed_or_changed_row_is_named_in_each_kind_of_collection() {
    for (argument, expected) in [
        ("delete row", "names: the conversion removes or moves a row, at the key 2"),
        ("delete all", "names: the conversion removes or moves a row, at the key 1"),
        ("rename and delete row", "guests: the conversion removes or moves a row, at the key 2"),
        ("rekey", "names: the conversion removes or moves a row, at the key 1"),
        ("set", "blocked: the conversion removes or moves a row, at the key 2"),
        ("binary", "fees: the conversion turns a row into other bytes, at the key 1"),
        ("item", "motto: the conversion removes or moves a row"),
        ("sequence", "ids: the conversion removes or moves a row"),
        ("timer", "reminders: the conversion removes or moves a timer, at the key 2"),
    ] {
        assert_eq!(objections_to::<OneWay>(argument), [expected], "{argument}");
    }
}

#[test]
fn renamed_dropped_and_added_rows_need_no_consent() {
    assert_eq!(objections_to::<OneWay>("rename"), [""; 0]);
    assert_eq!(objections_to::<OneWay>("add"), [""; 0]);
    assert_eq!(objections_to::<Dropping>("delete all"), [""; 0]);
}

#[test]
fn rows_may_get_other_keys_unless_two_of_them_collide() {
    assert_eq!(names::<_, BothWays>(filled(["ann", "bob"])), [""; 0]);
    assert_eq!(names::<_, BothWays>(filled(["ann", "ann"])), ["names"]);
}

#[test]
fn way_back_may_not_add_a_row() {
    assert_eq!(names::<_, Unblocking>(filled(["ann", "bob"])), [""; 0]);
    let mut sim = filled(["ann", "bob"]);
    sim.unblock(2).unwrap();
    assert_eq!(names::<_, Unblocking>(sim), ["blocked"]);
}

#[test]
fn rollback_leaves_no_rows_that_the_next_deployment_would_overwrite() {
    let with_nickname = |nickname: &str| {
        let mut sim = Sim::native::<Plain>().upgrade_to::<Nicknaming>(b"").unwrap();
        sim.call_her(nickname.to_owned()).unwrap();
        sim
    };
    assert_eq!(names::<_, Plain>(with_nickname("ann")), [""; 0]);
    assert_eq!(names::<_, Plain>(with_nickname("annie")), ["nicknames"]);
}

#[test]
fn collection_and_timers_of_one_name_need_consent_each() {
    let mut sim = filled(["ann", "bob"]);
    sim.accept_change("reminders");
    assert_eq!(names::<_, Empty>(sim), ["loss:data:reminders", "loss:timers:reminders"]);
}
