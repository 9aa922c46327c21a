//! Who may call a function. A *client* is a trusted program, and may call all. A *user* has signed in, and may call
//! those with the option `users`. A *visitor* has not, and may call only `public` queries.
//!
//! In the simulator, a call comes from a client unless it has `as_user` or `as_visitor`.

use quorate_guest::prelude::*;
use quorate_guest::{Sender, User, UserModule};
use quorate_sim::{Failure, Sim};

const NOTES: Map<String, String> = Map::new("notes");
/// No module lists this collection, so writing it must fail.
const UNLISTED: Item<u8> = Item::new("unlisted");

struct Notes;

#[module(name = "notes", collections(NOTES))]
impl Notes {
    #[command(alias = "erase")]
    fn delete(cx: &mut Context<Self>, owner: String) -> Result<()> {
        NOTES.remove(cx, &owner)
    }

    #[command(users, transparent)]
    fn write(cx: &mut Context<Self>, sender: Sender, text: String) -> Result<()> {
        NOTES.insert(cx, sender.require_user()?.id(), &text)
    }

    #[command(users)]
    fn forget(cx: &mut Context<Self>, _: Sender) -> Result<()> {
        UNLISTED.set(cx, &1)
    }

    #[query(users)]
    fn read(cx: &ReadContext, sender: Sender, owner: String) -> Result<Option<String>> {
        sender.allow(|user| user.id() == owner || user.has_claim("role", "staff"))?;
        NOTES.get(cx, &owner)
    }

    #[query]
    fn count(cx: &ReadContext) -> Result<usize> {
        Ok(NOTES.iter(cx).count())
    }
}

/// A later version of `Notes`, in which no function is open to users.
struct ClosedNotes;

#[module(name = "notes", collections(NOTES))]
impl ClosedNotes {
    #[query]
    fn text(cx: &ReadContext, owner: String) -> Result<Option<String>> {
        NOTES.get(cx, &owner)
    }
}

/// Implements `UserModule`, but its `export_module!` lacks the option `users`, which exports the functions for users.
struct Unexported;

impl Module for Unexported {
    const STATE_VERSION: u32 = 1;
    type Codec = Json;
    type Command = ();
    type Response = ();
    type Query = ();
    type Answer = ();
    type Request = ();

    fn command(_: &mut Context<Self>, (): ()) -> Result<()> {
        Ok(())
    }

    fn query(_: &ReadContext, (): ()) -> Result<()> {
        Ok(())
    }
}

impl UserModule for Unexported {
    fn user_query(_: &ReadContext, _: &User, (): ()) -> Result<()> {
        Ok(())
    }
}

export_module!(Unexported, name: "unexported");

#[test]
fn open_function_sees_the_user_and_serves_clients() -> Result<(), Failure> {
    let mut sim = Sim::native::<Notes>();
    sim.as_user("ann").write("tea")?;
    let tea = Ok(Some("tea".to_owned()));
    assert_eq!(sim.as_user("ann").read("ann"), tea);
    assert_eq!(sim.read("ann"), tea);
    assert_eq!(sim.as_user("bob").read("ann"), Err(Failure::forbidden()));
    assert_eq!(sim.as_user(User::new("bob").with_claim("role", "staff")).read("ann"), tea);
    // `write` needs a user as the owner of the note, so it refuses a client.
    assert!(sim.write("nobody's").is_err_and(|failure| failure.is_forbidden()));
    Ok(())
}

#[test]
fn other_functions_are_closed_under_all_their_names() -> Result<(), Failure> {
    let mut sim = Sim::native::<Notes>();
    let ann = User::new("ann");
    sim.as_user(&ann).write("tea")?;
    assert_eq!(sim.as_user(&ann).delete("ann"), Err(Failure::forbidden()));
    assert_eq!(sim.as_user(&ann).count(), Err(Failure::forbidden()));
    let by_alias = sim.machine().command_as(&ann, br#"{"erase":{"owner":"ann"}}"#);
    assert_eq!(by_alias, Ok(Err(Failure::forbidden())));
    assert_eq!(sim.count(), Ok(1));

    let mut sim = sim.upgrade_to::<ClosedNotes>(b"").unwrap();
    assert_eq!(sim.as_user(&ann).text("ann"), Err(Failure::forbidden()));
    assert_eq!(Sim::native::<Unexported>().query_as(ann, ()), Err(Failure::forbidden()));
    Ok(())
}

#[test]
fn payload_cannot_name_the_sender() {
    let mut sim = Sim::native::<Notes>();
    let query = br#"{"read":{"sender":"Client","owner":"ann"}}"#;
    let failure = sim.machine().query_as(&User::new("bob"), query).unwrap().unwrap_err();
    assert!(failure.to_string().contains("unknown field `sender`"), "{failure}");
}

#[test]
fn claims_have_any_type() {
    let json = r#"{"id":"ann","claims":{"groups":["a","b"],"level":3,"role":"staff"}}"#;
    let ann = User::from_json(json).unwrap();
    assert_eq!(ann.to_json(), json);
    assert_eq!([ann.claim("role"), ann.claim("level")], [Some("staff"), None]);
    assert_eq!([ann.claim_as::<u8>("level"), ann.claim_as("role")], [Some(3), None]);
    assert!(ann.has_claim("groups", "b") && ann.has_claim("role", "staff"));
    for (name, value) in [("groups", "c"), ("role", "staf"), ("level", "3"), ("absent", "")] {
        assert!(!ann.has_claim(name, value), "{name}");
    }
}

#[test]
fn simulator_checks_users_as_it_checks_clients() {
    let mut sim = Sim::native::<Notes>();
    let failure = sim.as_user("ann").forget().unwrap_err().to_string();
    assert!(failure.contains(r#"add the collection "unlisted""#), "{failure}");
    // A node limits the JSON of a user to 16384 bytes.
    let problem = sim.machine().query_as(&User::new("a".repeat(16384)), b"\"count\"").unwrap_err();
    assert!(problem.to_string().contains("nodes allow 16384"), "{problem}");
}

struct Board;

#[module(name = "board", collections(NOTES))]
impl Board {
    #[command(users)]
    fn pin(cx: &mut Context<Self>, _: Sender, text: String) -> Result<()> {
        NOTES.insert(cx, "board", &text)
    }

    #[query(public)]
    fn pinned(cx: &ReadContext) -> Result<Option<String>> {
        NOTES.get(cx, "board")
    }

    #[query(users)]
    fn for_members(_cx: &ReadContext, _: Sender) -> Result<u8> {
        Ok(1)
    }

    #[query]
    fn for_clients(_cx: &ReadContext) -> Result<u8> {
        Ok(2)
    }
}

#[test]
fn visitor_reaches_only_public_queries() -> Result<(), Failure> {
    let mut sim = Sim::native::<Board>();
    sim.pin("tea")?;
    assert_eq!(sim.as_visitor().pin("spam"), Err(Failure::forbidden()));
    let tea = Ok(Some("tea".to_owned()));
    assert_eq!(sim.as_visitor().pinned(), tea);
    assert_eq!(sim.as_user("ann").pinned(), tea);
    assert_eq!(sim.pinned(), tea);
    assert_eq!(sim.as_visitor().for_members(), Err(Failure::forbidden()));
    assert_eq!(sim.as_visitor().for_clients(), Err(Failure::forbidden()));
    assert_eq!(Sim::native::<Notes>().as_visitor().read("ann"), Err(Failure::forbidden()));
    assert_eq!(Sim::native::<ClosedNotes>().as_visitor().text("ann"), Err(Failure::forbidden()));
    Ok(())
}
