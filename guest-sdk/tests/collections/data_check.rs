//! The check of stored data, for each kind of collection.

use std::panic::{AssertUnwindSafe, catch_unwind};

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

const ITEM: Item<u64> = Item::new("item");
const MAP: Map<u32, u64> = Map::new("map");
const SET: Set<u32> = Set::new("set");
const NUMBERS: Sequence = Sequence::new("numbers");
const TABLE: Table<u32, u64> = Table::new("table", &[&BY_VALUE]);
const BY_VALUE: Index<u64, u32, u64> = Index::new("table-by-value", |value| Some(*value));
const TOPICS: Topics<u32> = Topics::new("topics");
const OWNED: SessionMap<u32, u64> = SessionMap::new("owned");
const SESSIONS: Sessions = Sessions::new("sessions");
const JOBS: Jobs<u64> = Jobs::new("jobs");
/// A later version reads this item as a sequence.
const TEXT: Item<String> = Item::new("text");
/// A later version reads this map as sessions.
const USERS: Map<String, u64> = Map::new("users");

// The same names with other types.
const OTHER_ITEM: Item<bool> = Item::new("item");
const OTHER_MAP: Map<u32, bool> = Map::new("map");
const OTHER_SET: Set<String> = Set::new("set");
const OTHER_TEXT: Sequence = Sequence::new("text");
const OTHER_TABLE: Table<u32, bool> = Table::new("table", &[&BY_FLAG]);
const BY_FLAG: Index<u64, u32, bool> = Index::new("table-by-value", |_| None);
const OTHER_TOPICS: Topics<String> = Topics::new("topics");
const OTHER_OWNED: SessionMap<u32, bool> = SessionMap::new("owned");
const OTHER_USERS: Sessions = Sessions::new("users");
const OTHER_JOBS: Jobs<bool> = Jobs::new("jobs");

/// A request for a worker. The tests do not read it.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Request;

impl<J> From<Job<J>> for Request {
    fn from(_: Job<J>) -> Self {
        Self
    }
}

macro_rules! module {
    ($name:ident, $($collection:ident),+) => {
        struct $name;

        impl Module for $name {
            const STATE_VERSION: u32 = 1;
            const COLLECTIONS: Collections<Self> = &[$(&$collection),+];
            type Codec = Json;
            type Command = ();
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = Request;

            /// Writes to all collections.
            fn command(cx: &mut Context<Self>, (): ()) -> Result<()> {
                let session = cx.require_session()?;
                ITEM.set(cx, &7)?;
                MAP.insert(cx, &1, &7)?;
                SET.insert(cx, &1)?;
                NUMBERS.next(cx)?;
                TABLE.insert(cx, &1, &7)?;
                TOPICS.subscribe(cx, session, &1)?;
                OWNED.insert(cx, session, &1, &7)?;
                JOBS.submit(cx, Job::new("role=worker", 7))?;
                JOBS.submit(cx, Job::new("role=nobody", 7))?;
                TEXT.set(cx, &"seven".to_owned())?;
                USERS.insert(cx, "ann", &7)
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }
        }

        export_module!($name, name: "tested");
    };
}

module!(All, ITEM, MAP, SET, NUMBERS, TABLE, TOPICS, OWNED, SESSIONS, JOBS, TEXT, USERS);
module!(ChangedItem, OTHER_ITEM);
module!(ChangedMap, OTHER_MAP);
module!(ChangedSet, OTHER_SET);
module!(ChangedText, OTHER_TEXT);
module!(ChangedTable, OTHER_TABLE);
module!(ChangedTopics, OTHER_TOPICS);
module!(ChangedOwned, OTHER_OWNED);
module!(ChangedUsers, OTHER_USERS);
module!(ChangedJobs, OTHER_JOBS);

/// Upgrades a module with data in all collections to `M`. Returns the message of a panic.
fn upgrade_to<M: ExportedModule>() -> Result<(), String> {
    let mut sim = Sim::native::<All>();
    let worker = sim.session(&[("role", "worker"), ("room", "x")]);
    sim.call(worker, ()).unwrap();
    let upgrade = || drop(sim.upgrade_to::<M>(b"").unwrap());
    let panicked = catch_unwind(AssertUnwindSafe(upgrade));
    panicked.map_err(|panic| *panic.downcast::<String>().unwrap())
}

#[test]
fn module_decodes_its_own_data() {
    assert_eq!(upgrade_to::<All>(), Ok(()));
}

#[test]
fn changed_type_is_found_in_each_collection() {
    for (upgraded, name) in [
        (upgrade_to::<ChangedItem>(), "item"),
        (upgrade_to::<ChangedMap>(), "map"),
        (upgrade_to::<ChangedSet>(), "set"),
        (upgrade_to::<ChangedText>(), "text"),
        (upgrade_to::<ChangedTable>(), "table"),
        (upgrade_to::<ChangedTopics>(), "topics"),
        (upgrade_to::<ChangedOwned>(), "owned"),
        (upgrade_to::<ChangedUsers>(), "users"),
        (upgrade_to::<ChangedJobs>(), "jobs"),
    ] {
        let message = upgraded.unwrap_err();
        assert!(message.contains(&format!("malformed state in {name:?}")), "{message}");
    }
}
