//! Indexes of tables: reading, paging, and their content after upgrades and rollbacks.
//!
//! The first tests deploy one version of a module over another. They compare the data with that of a cluster in which
//! the new version has written all rows itself. The later tests read rows and pages, through the module `Lists`.

use std::ops::Bound;

use quorate_guest::native::ExportedModule;
use quorate_guest::prelude::*;
use quorate_sim::Sim;

#[derive(Serialize, Deserialize)]
struct User {
    name: String,
    age: u8,
}

const BY_NAME: Index<String, u32, User> = Index::new("by-name", |user| Some(user.name.clone()));
const BY_AGE: Index<u8, u32, User> = Index::new("by-age", |user| Some(user.age));
const BY_BOTH: Index<(String, u8), u32, User> =
    Index::new("by-both", |user| Some((user.name.clone(), user.age)));
// These three have the name of `BY_NAME`, so each replaces it. They differ in the function, the type or uniqueness.
const BY_CAPITALS: Index<String, u32, User> =
    Index::new("by-name", |user| (user.age > 0).then(|| user.name.to_uppercase()));
const BY_LENGTH: Index<u64, u32, User> = Index::new("by-name", |user| Some(user.name.len() as u64));
const BY_UNIQUE_NAME: Index<String, u32, User> =
    Index::unique("by-name", |user| Some(user.name.clone()));
// An index and a set whose names collide.
const BY_NOTE: Index<u8, u32, User> = Index::new("notes", |user| Some(user.age));
const NOTES: Set<u32> = Set::new("notes");

/// A command that writes users with consecutive ids. It has the first id, and the name and age of each user.
///
/// An empty name removes the user.
type Users = (u32, Vec<(String, u8)>);

/// A user with this name is written without updating the indexes.
const UNINDEXED_NAME: &str = "!";

/// Defines a version of the module whose table has these indexes.
macro_rules! version {
    ($name:ident, [$($index:ident),*]) => {
        struct $name;

        impl $name {
            const USERS: Table<u32, User> = Table::new("users", &[$(&$index),*]);
        }

        impl Module for $name {
            const STATE_VERSION: u32 = 1;
            const COLLECTIONS: Collections<Self> = &[&NOTES, &Self::USERS];
            type Codec = Json;
            type Command = Users;
            type Response = ();
            type Query = ();
            type Answer = ();
            type Request = ();

            fn command(cx: &mut Context<Self>, (first, users): Users) -> Result<()> {
                for (id, (name, age)) in (first..).zip(users) {
                    if name.is_empty() {
                        Self::USERS.remove(cx, &id)?;
                    } else if name == UNINDEXED_NAME {
                        Map::<u32, User>::new("users").insert(cx, &id, &User { name, age })?;
                    } else {
                        Self::USERS.insert(cx, &id, &User { name, age })?;
                    }
                }
                Ok(())
            }

            fn query(_: &ReadContext, (): ()) -> Result<()> {
                Ok(())
            }
        }

        export_module!($name, name: "users");
    };
}

version!(Plain, []);
version!(Indexed, [BY_NAME, BY_AGE]);
// The same indexes as `Indexed`, in a different module.
version!(Rebuilt, [BY_NAME, BY_AGE]);
version!(Capitals, [BY_CAPITALS, BY_AGE]);
version!(Lengths, [BY_LENGTH, BY_AGE]);
version!(Unique, [BY_UNIQUE_NAME, BY_AGE]);
version!(NameOfSet, [BY_NOTE]);

/// More rows than one step of a deployment can add to the indexes.
const MANY: u32 = 1500;

fn many_users() -> Users {
    (0, (0..MANY).map(|id| (format!("user {id}"), id as u8)).collect())
}

fn users(first: u32, names: &[&str]) -> Users {
    (first, names.iter().map(|name| ((*name).to_owned(), 30)).collect())
}

fn write<M: Module<Codec = Json, Command = Users>>(sim: &mut Sim<M>, users: &Users) {
    let session = sim.session(&[]);
    sim.call_bytes(session, &serde_json::to_vec(users).unwrap()).unwrap();
}

/// Returns a cluster in which `M` has written all rows itself.
fn written_by<M>(writes: &[Users]) -> Sim<M>
where
    M: ExportedModule + Module<Codec = Json, Command = Users>,
{
    let mut sim = Sim::native::<M>();
    writes.iter().for_each(|users| write(&mut sim, users));
    sim
}

/// Returns why the upgrade to `N` is refused, and checks that it changes nothing.
fn refusal<M, N: ExportedModule>(sim: Sim<M>) -> String {
    let before = sim.state();
    let failed = sim.upgrade_to::<N>(b"").unwrap_err();
    assert_eq!(failed.sim.state(), before);
    failed.why.to_string()
}

#[test]
fn new_index_is_filled() {
    for writes in [[users(0, &["ann", "bob", "ann"])], [many_users()]] {
        let sim = written_by::<Plain>(&writes).upgrade_to::<Indexed>(b"").unwrap();
        assert_eq!(sim.state(), written_by::<Indexed>(&writes).state());
    }
}

#[test]
fn index_follows_a_changed_function_or_type() {
    let writes = [many_users()];
    let sim = written_by::<Indexed>(&writes).upgrade_to::<Capitals>(b"").unwrap();
    assert_eq!(sim.state(), written_by::<Capitals>(&writes).state());
    let sim = sim.upgrade_to::<Lengths>(b"").unwrap();
    assert_eq!(sim.state(), written_by::<Lengths>(&writes).state());
}

#[test]
fn index_has_the_writes_of_a_version_without_it() {
    let original = users(0, &["ann", "bob", "cid"]);
    // Two users swap their names, one leaves, and a new one takes that name.
    let changes = users(0, &["bob", "ann", "", "cid"]);
    let mut sim = written_by::<Unique>(&[original]).upgrade_to::<Plain>(b"").unwrap();
    write(&mut sim, &changes);
    let sim = sim.upgrade_to::<Unique>(b"").unwrap();
    // The changes replace or remove each original row, so they give the expected data by themselves.
    assert_eq!(sim.state(), written_by::<Unique>(&[changes]).state());
}

/// Returns rows whose entries take several steps to write.
fn large_table() -> Users {
    (0, (0..1000).map(|id| (format!("user {id:0900}"), 30)).collect())
}

#[test]
fn commands_do_not_wait_for_an_unchanged_large_table() {
    let sim = written_by::<Indexed>(&[large_table()]);
    // The simulator's clock advances by a microsecond with each log entry, so the time counts the entries.
    let before = sim.time();
    let mut sim = sim.upgrade_to::<Rebuilt>(b"").unwrap();
    assert_eq!(sim.time().since(before).as_micros(), 2, "the upload and the activation");
    assert!(sim.machine().timers().unwrap().is_empty());
}

#[test]
fn index_with_one_wrong_entry_is_rebuilt() {
    let mut sim = written_by::<Indexed>(&[large_table()]);
    write(&mut sim, &users(500, &[UNINDEXED_NAME]));
    let state = sim.upgrade_to::<Rebuilt>(b"").unwrap().state();
    let names: Vec<_> = state.keys().filter(|key| key.starts_with(b"by-name\0")).collect();
    assert_eq!(names.len(), 1000);
    assert!(names[0].starts_with(b"by-name\0!"));
}

#[test]
fn changed_index_of_a_large_table_is_right_at_once() {
    let sim = written_by::<Indexed>(&[large_table()]).upgrade_to::<Capitals>(b"").unwrap();
    assert!(sim.state() == written_by::<Capitals>(&[large_table()]).state(), "another function");

    // `Plain` renames a user in the middle, and does not update the index. The deployment
    // rebuilds the index, because the previous version lacked it.
    let rename_500 = users(500, &["renamed"]);
    let mut sim = written_by::<Indexed>(&[large_table()]).upgrade_to::<Plain>(b"").unwrap();
    write(&mut sim, &rename_500);
    let mut sim = sim.upgrade_to::<Indexed>(b"").unwrap();
    let expected = written_by::<Indexed>(&[large_table(), rename_500]).state();
    assert!(sim.state() == expected, "a version without it");

    // The next user gets the same name. An index that becomes unique is also rebuilt, so the deployment finds
    // the two equal names.
    write(&mut sim, &users(501, &["renamed"]));
    assert!(refusal::<_, Unique>(sim).contains("first fix the row 500 or 501 of users"), "unique");
}

#[test]
fn rows_that_do_not_fit_into_an_index_refuse_the_upgrade() {
    // One more user gets the name of the last one.
    let twins = [many_users(), users(MANY, &["user 1499"])];
    let expected = "cannot fill the index by-name: two rows have the same field";
    for why in [
        refusal::<_, Unique>(written_by::<Plain>(&twins)),
        refusal::<_, Unique>(written_by::<Indexed>(&twins)),
    ] {
        assert!(why.contains(expected), "{why}");
    }
    let why = refusal::<_, Indexed>(written_by::<Plain>(&[users(0, &[&"n".repeat(1024)])]));
    assert!(why.contains("by-name: the field of a row is too long"), "{why}");
}

const STAGED_INITIAL: Index<String, u32, User> =
    Index::unique("by-name", |user: &User| Some(user.name[..1].to_owned())).staged();

version!(Initials, [STAGED_INITIAL]);

#[test]
fn duplicates_of_a_staged_index_do_not_count_after_its_function_has_changed() {
    let writes = [users(0, &["ann", "amy"])];
    let sim = written_by::<Initials>(&writes).upgrade_to::<Unique>(b"").unwrap();
    assert_eq!(sim.state(), written_by::<Unique>(&writes).state());
}

#[test]
fn index_with_the_name_of_another_collection_refuses_the_upgrade() {
    let why = refusal::<_, NameOfSet>(Sim::native::<Plain>());
    assert!(why.contains("two collections or indexes have the name `notes`"), "{why}");
}

/// Deploys `N`, and returns the number of log entries that this takes.
fn entries_to_deploy<N: ExportedModule>(sim: Sim<impl Sized>, argument: &[u8]) -> (u128, Sim<N>) {
    let before = sim.time();
    let sim = sim.upgrade_to::<N>(argument).unwrap();
    (sim.time().since(before).as_micros(), sim)
}

version!(NamesOnly, [BY_NAME]);

#[test]
fn new_index_does_not_rebuild_the_others() {
    let (both, _) = entries_to_deploy::<Indexed>(written_by::<Plain>(&[large_table()]), b"");
    let (one, _) = entries_to_deploy::<Indexed>(written_by::<NamesOnly>(&[large_table()]), b"");
    assert!(one <= 3 && both > 4, "{one} and {both} entries");
}

const MIGRATED_USERS: Table<u32, User> = Table::new("users", &[&BY_NAME, &BY_AGE]);

struct Migrating;

#[module(
    name = "users",
    state_version = 2,
    collections(NOTES, MIGRATED_USERS),
    dropped("users.age")
)]
impl Migrating {
    /// Makes everybody a year older. The argument `map` undoes that, and bypasses the indexes. So does `row`, for the
    /// first user.
    #[migrate(from = 1)]
    fn age(cx: &mut Context<Self>, step: MigrationStep<'_>) -> Result<MigrationProgress> {
        MIGRATED_USERS.migrate(cx, |user: User| User { age: 31, ..user })?;
        assert_eq!(BY_AGE.find(cx, &31)?, Some(0));
        let map = Map::<u32, User>::new("users");
        match step.argument {
            b"map" => map.migrate(cx, |user: User| User { age: 30, ..user })?,
            b"row" => map.patch(cx, &0, |user| user.age = 30).map(drop)?,
            _ => {}
        }
        Ok(MigrationProgress::Done)
    }
}

#[test]
fn migration_builds_indexes_once_unless_it_bypasses_them() {
    let migrate = |argument: &[u8], age_of: fn(usize) -> u8| {
        let (first, mut rows) = large_table();
        rows.truncate(300);
        let old = written_by::<Indexed>(&[(first, rows.clone())]);
        let (entries, sim) = entries_to_deploy::<Migrating>(old, argument);
        rows.iter_mut().enumerate().for_each(|(id, (_, age))| *age = age_of(id));
        assert!(sim.state() == written_by::<Indexed>(&[(first, rows)]).state());
        entries
    };
    let once = migrate(b"", |_| 31);
    let twice = migrate(b"row", |id| if id == 0 { 30 } else { 31 });
    assert!(once < twice, "{once} and {twice} entries");
    migrate(b"map", |_| 30);
}

const USERS: Table<u32, User> = Table::new("users", &[&BY_NAME, &BY_AGE, &BY_BOTH]);

struct Lists;

#[module(name = "lists", collections(USERS))]
impl Lists {
    #[command]
    fn set(cx: &mut Context<Self>, id: u32, name: String, age: u8) -> Result<()> {
        USERS.insert(cx, &id, &User { name, age })
    }

    #[command]
    fn remove(cx: &mut Context<Self>, id: u32) -> Result<()> {
        USERS.remove(cx, &id)
    }

    // A page has the ids of two users.
    #[query]
    fn aged(
        cx: &ReadContext,
        bounds: (Bound<u8>, Bound<u8>),
        down: bool,
        after: Option<String>,
    ) -> Result<Page<u32>> {
        let rows = USERS.range_by(cx, &BY_AGE, bounds);
        let rows = if down { rows.descending() } else { rows };
        Ok(rows.page(after.as_deref(), 2)?.map(|(id, _)| id))
    }

    /// Returns the ages with this name in order of ids and in order of ages, and the first id.
    #[query]
    fn named(cx: &ReadContext, name: String) -> Result<(Vec<u8>, Vec<u8>, Option<u32>)> {
        let age = |row: Result<(u32, User)>| Ok(row?.1.age);
        let by_id = USERS.rows_by(cx, &BY_NAME, name.as_str()).map(age).collect::<Result<_>>()?;
        let by_age = USERS.prefix_by(cx, &BY_BOTH, &name).map(age).collect::<Result<_>>()?;
        Ok((by_id, by_age, USERS.find_by(cx, &BY_NAME, &name)?.map(|(id, _)| id)))
    }

    #[query]
    fn ages(
        cx: &ReadContext,
        from: u8,
        after: Option<String>,
        limit: u32,
    ) -> Result<Page<(u8, u32)>> {
        BY_AGE.range(cx, from..).page(after.as_deref(), limit)
    }

    #[query]
    fn all(cx: &ReadContext, after: Option<String>) -> Result<Page<u32>> {
        Ok(USERS.iter(cx).page(after.as_deref(), u32::MAX)?.map(|(id, _)| id))
    }
}

/// The age of each user, by id. The first three are called "ann", and the others "anna".
const AGES: [u8; 8] = [30, 255, 20, 30, 0, 30, 40, 255];

fn lists() -> Sim<Lists> {
    let mut sim = Sim::native::<Lists>();
    for (id, age) in (0..).zip(AGES) {
        sim.set(id, if id < 3 { "ann" } else { "anna" }, age).unwrap();
    }
    sim
}

#[test]
fn index_returns_rows() {
    let mut sim = lists();
    // The users 0, 1 and 2 are called "ann". A name must match as a whole, so neither "anna" nor "an" counts.
    assert_eq!(sim.named("ann"), Ok((vec![30, 255, 20], vec![20, 30, 255], Some(0))));
    assert_eq!(sim.named("an"), Ok((vec![], vec![], None)));
    // `ages` returns the ages from 40 on, with their ids. A page with the limit 0 is empty, and skips nothing.
    let mut after = None;
    for (limit, items) in [(0, vec![]), (1, vec![(40, 6)]), (0, vec![]), (1, vec![(255, 1)])] {
        let page = sim.ages(40, after, limit).unwrap();
        assert!(page.items == items && page.next.is_some(), "{page:?}");
        after = page.next;
    }
}

#[test]
fn pages_have_each_row_of_a_range_once() {
    let mut sim = lists();
    // Try each pair of these bounds as a range.
    let edges =
        [0, 30, 255].into_iter().flat_map(|age| [Bound::Included(age), Bound::Excluded(age)]);
    let edges: Vec<_> = edges.chain([Bound::Unbounded]).collect();
    for bounds in edges.iter().flat_map(|start| edges.iter().map(|end| (*start, *end))) {
        let is_inside = |id: &u32| std::ops::RangeBounds::contains(&bounds, &AGES[*id as usize]);
        let mut expected: Vec<u32> = (0..8).filter(is_inside).collect();
        expected.sort_by_key(|id| AGES[*id as usize]);
        for down in [false, true] {
            let mut pages = vec![sim.aged(bounds, down, None).unwrap()];
            while let Some(next) = pages.last().unwrap().next.clone() {
                pages.push(sim.aged(bounds, down, Some(next)).unwrap());
            }
            assert_eq!(pages.len(), expected.len().div_ceil(2).max(1), "{bounds:?}");
            let ids: Vec<u32> = pages.into_iter().flat_map(|page| page.items).collect();
            assert_eq!(ids, expected, "{bounds:?}");
            expected.reverse();
        }
    }
}

#[test]
fn cursor_outlives_its_row_and_stays_in_the_range() {
    let mut sim = lists();
    // The users 0, 3 and 5 have this age. So the first page ends with user 3.
    let thirty = (Bound::Included(30), Bound::Included(30));
    let first = sim.aged(thirty, false, None).unwrap();
    sim.remove(3).unwrap();
    assert_eq!(sim.aged(thirty, false, first.next).unwrap().items, [5]);
    // A cursor from before the range starts at the beginning of the range, in both directions.
    assert_eq!(sim.aged(thirty, false, Some("00".into())).unwrap().items, [0, 5]);
    assert_eq!(sim.aged(thirty, true, Some("ffff".into())).unwrap().items, [5, 0]);
    // A cursor is a key in hexadecimal. With the name of the index, the key has at most 1024 bytes.
    for bad in ["0", "zz", "ü", &"00".repeat(1024)] {
        let failure = sim.aged(thirty, false, Some(bad.into())).unwrap_err();
        assert_eq!(failure.code(), Some(Error::MALFORMED_PAYLOAD), "{bad}");
    }
}

#[test]
fn page_of_large_rows_ends_early() {
    let mut sim = Sim::native::<Lists>();
    // Together, these rows exceed the 256 KiB of a page.
    for id in 0..300 {
        sim.set(id, "n".repeat(990), 1).unwrap();
    }
    let first = sim.all(None).unwrap();
    let second = sim.all(first.next).unwrap();
    assert!(!second.items.is_empty() && second.next.is_none());
    assert!(first.items.into_iter().chain(second.items).eq(0..300));
}
