//! A deployment is refused if the new module would lose stored data, and the refusal names a remedy.
//!
//! Most tests fill the version `First` of a module, and upgrade it to one of the other versions.
//! Handles with the same stored name, such as `CARDS` and `TITLES`, read the same data as different types.

use std::time::Duration;

use quorate_guest::native::{Export, ExportedModule, Host};
use quorate_guest::prelude::*;
use quorate_sim::Sim;

#[derive(Serialize, Deserialize)]
struct Card {
    title: String,
    remark: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Title {
    title: String,
}

#[derive(Serialize, Deserialize)]
struct Ranked {
    title: String,
    remark: Option<String>,
    #[serde(default)]
    rank: u32,
}

#[derive(Serialize, Deserialize)]
struct Dated {
    title: String,
    #[serde(default)]
    day: u32,
    remark: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Labelled {
    title: String,
    #[serde(default = "default_label")]
    label: String,
}

fn default_label() -> String {
    "keep me".to_owned()
}

const CARDS: Map<u32, Card> = Map::new("cards");
const TITLES: Map<u32, Title> = Map::new("cards");
const RANKED: Map<u32, Ranked> = Map::new("cards");
const LABELLED: Map<u32, Labelled> = Map::new("cards");
const DATED: Map<u32, Dated> = Map::new("cards");
const SIGNED_CARDS: Map<i32, Card> = Map::new("cards");
const SIGNED_NOTES: Map<i32, Card> = Map::new("notes");
const TIMES: Map<u32, Timestamp> = Map::new("times");
const ANY_TIMES: Map<u32, serde_json::Value> = Map::new("times");
const IDS: Sequence = Sequence::new("ids");
const NUMBERS: Sequence = Sequence::new("numbers");
const ID_ITEM: Item<u64> = Item::new("ids");
const MAILS: Jobs<String> = Jobs::new("mails");
const LETTERS: Jobs<Title> = Jobs::new("letters");
const REMINDERS: Timers<u32> = Timers::new("reminders");
const DEADLINES: Timers<u32> = Timers::new("deadlines").alias("reminders");
const SIGNED_REMINDERS: Timers<i32> = Timers::new("reminders");
const HOUR: Duration = Duration::from_secs(3600);

// A module with jobs must be able to send them as requests. These tests have no workers, so a request is empty.
#[derive(Serialize, Deserialize, JsonSchema)]
struct Request;

impl<J> From<Job<J>> for Request {
    fn from(_: Job<J>) -> Self {
        Self
    }
}

/// Defines a version of the module: `version!(Name(options of #[module]) TIMERS { functions })`. `TIMERS` is optional,
/// and gets a function that logs "reminded".
macro_rules! version {
    ($name:ident($($option:tt)*) $($timers:ident)? { $($function:tt)* }) => {
        struct $name;

        #[module(name = "board", request = Request, $($option)*)]
        impl $name {
            $(
                #[timer($timers)]
                fn remind(cx: &mut Context<Self>) -> Result<()> {
                    log!(cx, Level::Info, "reminded");
                    Ok(())
                }
            )?
            $($function)*
        }
    };
}

version!(First(collections(CARDS, IDS, MAILS)) REMINDERS {
    #[command]
    fn fill(cx: &mut Context<Self>) -> Result<()> {
        for (id, remark) in [(11, None), (12, Some("keep me".to_owned()))] {
            CARDS.insert(cx, &id, &Card { title: "a".to_owned(), remark })?;
            REMINDERS.set(cx, &id, cx.time().after(HOUR));
        }
        MAILS.submit(cx, Job::new("mailer=v1", "hello".to_owned()))?;
        IDS.next(cx).map(drop)
    }

    #[command]
    fn clear_remark(cx: &mut Context<Self>, id: u32) -> Result<()> {
        CARDS.insert(cx, &id, &Card { title: "a".to_owned(), remark: None })
    }
});
// Lacks the remarks, the ids, the mails and the reminders.
version!(Bare(collections(TITLES)) {});
// Lacks the same data, and names it in `dropped`.
version!(Dropping(collections(TITLES), dropped("cards.remark", "ids", "mails", "reminders")) {});
// Reads the keys as signed numbers, and the sequence as an item.
version!(Retyped(collections(SIGNED_CARDS, ID_ITEM, MAILS)) SIGNED_REMINDERS {});
// Adds the field `rank`, and the sequence `numbers`.
version!(WithRank(collections(RANKED, IDS, MAILS, NUMBERS)) REMINDERS {
    #[command]
    fn rank(cx: &mut Context<Self>, rank: u32) -> Result<()> {
        NUMBERS.next(cx)?;
        RANKED.insert(cx, &11, &Ranked { title: "a".to_owned(), remark: None, rank })
    }
});
// Deletes the cards, and renames the ids, the mails and the reminders.
version!(Renamed(state_version = 2, collections(NUMBERS, LETTERS)) DEADLINES {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.delete_collection("cards")?;
        cx.rename_collection("ids", "numbers")?;
        cx.rename_collection("mails", "letters")?;
        LETTERS.migrate(cx, |title: String| Title { title })
    }

    #[command]
    fn take_next(cx: &mut Context<Self>) -> Result<(u64, String)> {
        DEADLINES.cancel(cx, &11);
        Ok((NUMBERS.next(cx)?, LETTERS.get(cx, 1)?.unwrap().payload.title))
    }
});
// The next three versions each make a change that their migration does not cover.
version!(HalfMigrated(state_version = 2, collections(TITLES, NUMBERS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("ids", "numbers")
    }
});
version!(OnlyValues(state_version = 2, collections(SIGNED_CARDS, IDS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn convert(cx: &mut Context<Self>) -> Result<()> {
        SIGNED_CARDS.migrate(cx, |card: Card| card)
    }
});
version!(OnlyName(state_version = 2, collections(SIGNED_NOTES, IDS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("cards", "notes")
    }
});

// Renames `ids` to `numbers`, in which `WithRank` has data already.
version!(Merging(state_version = 2, collections(CARDS, NUMBERS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn rename(cx: &mut Context<Self>) -> Result<()> {
        cx.rename_collection("ids", "numbers")
    }
});

// The next two migrations read the cards as `Title`, and so lose the remarks.
version!(Forgetful(state_version = 2, collections(DATED, IDS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn convert(cx: &mut Context<Self>) -> Result<()> {
        DATED.migrate(cx, |old: Title| Dated { title: old.title, day: 1, remark: None })
    }
});
version!(Shortening(state_version = 2, collections(TITLES, IDS, MAILS)) REMINDERS {
    #[migrate(from = 1)]
    fn convert(cx: &mut Context<Self>) -> Result<()> {
        TITLES.migrate(cx, |old: Title| Title { title: old.title.to_uppercase() })
    }
});
// Replaces `remark` with a field whose default happens to equal the only remark.
version!(WithLabel(collections(LABELLED, IDS, MAILS)) REMINDERS {});
// Follows `Dropping`, and uses the names `cards.remark` and `ids` again.
version!(Reusing(collections(CARDS, IDS)) {});
// `Timed` stores a timestamp, and `Untimed` reads it as any JSON.
version!(Timed(collections(TIMES)) {
    #[command]
    fn stamp(cx: &mut Context<Self>) -> Result<()> {
        TIMES.insert(cx, &1, &cx.time())
    }
});
version!(Untimed(collections(ANY_TIMES)) {});

/// Starts `First` with the cards 11 and 12, a reminder for each, one mail and one id. Only card 12 has a remark.
fn filled() -> Sim<First> {
    let mut sim = Sim::native::<First>();
    sim.fill().unwrap();
    sim
}

/// Tries an upgrade to `N`, which must be refused without changing the data. Returns the message.
fn refusal<M: Module, N: ExportedModule>(sim: Sim<M>) -> String {
    let before = sim.state();
    let Err(failed) = sim.upgrade_to::<N>(b"") else { panic!("the upgrade was accepted") };
    assert_eq!(failed.sim.state(), before);
    failed.why.to_string()
}

/// Returns the changes that a refusal lists. After its heading, each has one line, and its remedy another.
fn changes(refusal: &str) -> Vec<&str> {
    refusal.lines().skip(1).step_by(2).map(str::trim).collect()
}

#[test]
fn refusal_names_each_removed_place_and_its_remedy() {
    // A *place* is a collection, a kind of timer, or a field such as `cards.remark`.
    let refusal = refusal::<_, Bare>(filled());
    let expected = [
        "ids: the collection has data, and the new module lacks it",
        "mails: the collection has data, and the new module lacks it",
        "reminders: such timers are set, and the new module would ignore them",
        "cards.remark: the new module lacks this field, and would erase its values, at the key 12",
    ];
    assert_eq!(changes(&refusal), expected);
    assert!(refusal.contains(r#"#[serde(rename = "remark")]"#), "{refusal}");
    assert!(refusal.contains(r#"dropped("cards.remark")"#), "{refusal}");
}

#[test]
fn dropped_data_needs_its_word_only_once() {
    let mut sim = filled().upgrade_to::<Dropping>(b"").unwrap();
    let warnings = sim.machine().upgrade_warnings();
    let shown: Vec<_> = warnings.iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(
        shown,
        ["dropped ids", "dropped mails", "dropped reminders", "dropped cards.remark"]
    );
    // The data is still stored, but the next version need not name it in `dropped` again.
    sim.upgrade_to::<Bare>(b"").unwrap();
}

#[test]
fn empty_collections_may_change_in_any_way() {
    let sim = Sim::native::<First>().upgrade_to::<Retyped>(b"").unwrap();
    sim.upgrade_to::<Bare>(b"").unwrap();
}

#[test]
fn changed_keys_and_kinds_are_refused() {
    let expected = [
        "cards: the key changes from u32 to i32, at the key 11",
        "ids: the kind changes from sequence to item",
        "reminders: the key changes from u32 to i32, at the key 11",
    ];
    assert_eq!(changes(&refusal::<_, Retyped>(filled())), expected);
}

#[test]
fn rollback_is_refused_once_a_new_field_has_a_value() {
    let with_rank = |rank| {
        let mut sim = filled().upgrade_to::<WithRank>(b"").unwrap();
        sim.rank(rank).unwrap();
        sim
    };
    // Deploying `First` again is a rollback. 0 is the default of the field, so nothing is lost. `First` also lacks
    // `NUMBERS`, to which the command `rank` has written, but a rollback may leave a whole collection behind.
    with_rank(0).upgrade_to::<First>(b"").unwrap();
    let expected =
        "cards.rank: the new module lacks this field, and would erase its values, at the key 11";
    assert_eq!(changes(&refusal::<_, First>(with_rank(5))), [expected]);

    // The operator can accept the loss.
    let mut sim = with_rank(5);
    sim.accept_change("cards.rank");
    sim.upgrade_to::<First>(b"").unwrap();
}

#[test]
fn sequences_jobs_and_timers_can_be_renamed() {
    let mut sim = filled();
    sim.accept_change("cards");
    sim.accept_change("mails");
    let mut sim = sim.upgrade_to::<Renamed>(b"").unwrap();
    // `fill` has taken the id 1, so the renamed sequence continues with 2. The mail has become a letter.
    assert_eq!(sim.take_next(), Ok((2, "hello".to_owned())));
    assert!(sim.state().keys().all(|key| key.starts_with(b"letters\0") || key == b"numbers\0"));
    // `take_next` has cancelled one of the two reminders, by their new name.
    sim.advance(HOUR);
    assert_eq!(sim.logged().iter().filter(|(_, line)| line == "reminded").count(), 1);
}

#[test]
fn rename_overwrites_nothing() {
    let mut sim = filled().upgrade_to::<WithRank>(b"").unwrap();
    // This command also takes a number from `numbers`.
    sim.rank(0).unwrap();
    let refusal = refusal::<_, Merging>(sim);
    assert!(refusal.contains("ids would overwrite data of numbers"), "{refusal}");
}

#[test]
fn migration_that_forgets_a_field_is_refused() {
    let expected = [r#"cards.remark: the conversion turns "keep me" into null, at the key 12"#];
    assert_eq!(changes(&refusal::<_, Forgetful>(filled())), expected);
    let expected = [
        r#"cards.remark: the conversion removes or moves "keep me", at the key 12"#,
        r#"cards.title: the conversion turns "a" into "A", at the key 11"#,
    ];
    assert_eq!(changes(&refusal::<_, Shortening>(filled())), expected);
}

#[test]
fn migration_that_removes_only_nulls_is_refused() {
    let mut sim = filled();
    sim.clear_remark(12).unwrap();
    let refusal = refusal::<_, Shortening>(sim);
    assert!(refusal.contains("cards.remark: the conversion removes or moves null"), "{refusal}");
}

#[test]
fn dropped_data_does_not_come_back_under_its_name() {
    let expected = [
        "ids: data that an earlier module has left here would come back",
        "cards.remark: data that an earlier module has left here would come back, at the key 12",
    ];
    let dropped = || filled().upgrade_to::<Dropping>(b"").unwrap();
    assert_eq!(changes(&refusal::<_, Reusing>(dropped())), expected);
    // `First` has been active before, so this is a rollback, which may bring its data back.
    dropped().upgrade_to::<First>(b"").unwrap();
}

#[test]
fn rollback_ignores_what_the_earlier_module_has_dropped() {
    let mut sim = Sim::native::<Dropping>().upgrade_to::<First>(b"").unwrap();
    sim.fill().unwrap();
    let refusal = refusal::<_, Dropping>(sim);
    assert!(refusal.contains("cards.remark: the new module lacks this field"), "{refusal}");
}

#[test]
fn module_that_is_deployed_again_after_its_rollback_may_still_drop_data() {
    let sim = filled().upgrade_to::<Dropping>(b"").unwrap().upgrade_to::<First>(b"").unwrap();
    sim.upgrade_to::<Dropping>(b"").unwrap();
}

#[test]
fn new_field_with_an_equal_default_is_no_alias() {
    let refusal = refusal::<_, WithLabel>(filled());
    assert!(refusal.contains("cards.remark: the new module lacks this field"), "{refusal}");
}

#[test]
fn timestamp_does_not_become_any_json() {
    let mut sim = Sim::native::<Timed>();
    sim.stamp().unwrap();
    let expected = ["times: the type changes from timestamp to any JSON"];
    assert_eq!(changes(&refusal::<_, Untimed>(sim)), expected);
}

#[test]
fn migration_covers_only_what_it_converts() {
    for (refusal, expected) in [
        (refusal::<_, HalfMigrated>(filled()), "cards.remark: the new module lacks this field"),
        (refusal::<_, OnlyValues>(filled()), "cards: the key changes from u32 to i32"),
        (refusal::<_, OnlyName>(filled()), "notes: the key changes from u32 to i32"),
    ] {
        assert!(matches!(changes(&refusal)[..], [only] if only.starts_with(expected)), "{refusal}");
    }
}

/// `M` as the library of release 0.1.2 builds it. Such a module has no *description* of its stored types, because it
/// ignores the calls with which the host asks for them.
struct Released<M>(M);

impl<M: Module> Module for Released<M> {
    const STATE_VERSION: u32 = M::STATE_VERSION;
    type Codec = Json;
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
        unreachable!("`__RUN` calls M")
    }

    fn query(_: &ReadContext, (): ()) -> Result<()> {
        unreachable!("`__RUN` calls M")
    }
}

impl<M: ExportedModule> ExportedModule for Released<M> {
    const MANIFEST: &'static [u8] = M::MANIFEST;
    const __RUN: fn(&dyn Host, Export, &[u8]) -> Vec<u8> = |host, export, input| {
        // The tag is the byte of an input that says which call it is.
        const TAG_OFFSET: usize = 53;
        // The tag 16 asks for the description, and release 0.1.2 knows neither this tag nor a later one.
        const FIRST_UNKNOWN_TAG: u8 = 16;
        let is_unknown = export == Export::Apply && input[TAG_OFFSET] >= FIRST_UNKNOWN_TAG;
        // The byte 0 is a success without a response.
        if is_unknown { vec![0] } else { M::__RUN(host, export, input) }
    };
}

/// Returns the filled module, with the consent that its types are not compared.
fn unchecked() -> Sim<First> {
    let mut sim = filled();
    sim.accept_change("unchecked-types");
    sim
}

fn released() -> Sim<Released<First>> {
    unchecked().upgrade_to::<Released<First>>(b"").unwrap()
}

#[test]
fn loss_is_found_over_a_module_without_a_description() {
    assert_eq!(refusal::<_, Bare>(released()), refusal::<_, Bare>(filled()));
    released().upgrade_to::<WithRank>(b"").unwrap();
    released().upgrade_to::<Renamed>(b"").unwrap();
}

#[test]
fn loss_is_found_in_a_module_without_a_description() {
    // Here the new module lacks the description, and so does not list its timers. The lost reminders go unnoticed.
    let expected = [
        "ids: the collection has data, and the new module lacks it",
        "mails: the collection has data, and the new module lacks it",
        "cards.remark: the new module lacks this field, and would erase its values, at the key 12",
    ];
    assert_eq!(changes(&refusal::<_, Released<Bare>>(unchecked())), expected);
}

#[test]
fn loss_is_found_between_two_modules_without_a_description() {
    let refusal = refusal::<_, Released<Bare>>(released());
    let names: Vec<_> =
        changes(&refusal).into_iter().filter_map(|line| line.split(':').next()).collect();
    assert_eq!(names, ["ids", "mails", "cards.remark"]);
    released().upgrade_to::<Released<WithRank>>(b"").unwrap();
}

#[test]
fn missing_description_is_an_objection_unless_the_deployment_adds_it() {
    assert_eq!(
        changes(&refusal::<_, Released<First>>(filled())),
        [
            "unchecked-types: the new module does not describe its types, so keys, units and timers were not compared"
        ]
    );
    assert_eq!(
        released().upgrade_to::<WithRank>(b"").unwrap().machine().upgrade_warnings(),
        ["the active module does not describe its types, so keys and units were not compared"]
    );
}
