//! The collections whose entries end with their session: `Sessions`, `Topics` and `SessionMap`. The module runs in the
//! simulator, where `sim.session` takes the capabilities of a new session, as names and values.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::{End, Sim};

const SESSIONS: Sessions = Sessions::new("sessions");
const TOPICS: Topics<u32> = Topics::new("topics");
const LOCKS: SessionMap<u32, String> = SessionMap::new("locks");
/// These topics are missing from `COLLECTIONS` on purpose, so subscribing to them must fail.
const FORGOTTEN: Topics<u32> = Topics::new("forgotten");

struct Tested;

#[derive(Serialize, Deserialize, JsonSchema)]
enum Command {
    /// Subscribes to this number of topics.
    Subscribe(u32),
    Publish(u32),
    Lock(u32),
    Unlock(u32),
    // Subscribes through `FORGOTTEN`.
    Forget,
}

#[derive(Serialize, Deserialize, JsonSchema)]
enum Query {
    /// Sessions with this capability, and its values.
    With(String),
    /// All locks, with their owners.
    Locks,
}

impl Module for Tested {
    const STATE_VERSION: u32 = 1;
    const COLLECTIONS: Collections<Self> = &[&SESSIONS, &TOPICS, &LOCKS];
    type Codec = Json;
    type Command = Command;
    type Response = bool;
    type Query = Query;
    type Answer = Vec<(SessionId, String)>;
    type Request = u32;

    fn command(cx: &mut Context<Self>, command: Command) -> Result<bool> {
        let session = cx.require_session()?;
        match command {
            Command::Subscribe(count) => {
                for topic in 0..count {
                    TOPICS.subscribe(cx, session, &topic)?;
                }
            }
            Command::Publish(topic) => TOPICS.publish(cx, &topic, &topic)?,
            Command::Lock(key) => return LOCKS.insert(cx, session, &key, &key.to_string()),
            Command::Unlock(key) => return LOCKS.remove(cx, session, &key),
            Command::Forget => return FORGOTTEN.subscribe(cx, session, &0),
        }
        Ok(true)
    }

    fn query(cx: &ReadContext, query: Query) -> Result<Vec<(SessionId, String)>> {
        match query {
            Query::With(capability) => SESSIONS.with(cx, &capability).collect(),
            Query::Locks => LOCKS
                .iter(cx)
                .map(|entry| entry.map(|(_, session, value)| (session, value)))
                .collect(),
        }
    }
}

export_module!(Tested, name: "tested");

#[test]
fn sessions_are_found_by_capability_until_they_end() {
    let mut sim = Sim::native::<Tested>();
    let ann = sim.session(&[("role", "a")]);
    let bob = sim.session(&[("role", "b"), ("room", "x")]);
    let cid = sim.session(&[("roles", "c")]);
    let with = |sim: &mut Sim<Tested>, name: &str| sim.query(Query::With(name.into())).unwrap();
    assert_eq!(with(&mut sim, "role"), [(ann, "a".to_owned()), (bob, "b".to_owned())]);
    assert_eq!(with(&mut sim, "room"), [(bob, "x".to_owned())]);
    assert!(with(&mut sim, "rol").is_empty());
    sim.close(bob);
    assert_eq!(with(&mut sim, "role"), [(ann, "a".to_owned())]);
    sim.expire(ann);
    sim.expire(cid);
    // Ended sessions leave no data.
    assert!(sim.state().is_empty());
}

#[test]
fn key_belongs_to_one_session_until_it_ends() {
    let mut sim = Sim::native::<Tested>();
    let ann = sim.session(&[]);
    let bob = sim.session(&[]);
    assert_eq!(sim.call(ann, Command::Lock(7)), Ok(true));
    assert_eq!(sim.call(ann, Command::Lock(7)), Ok(true));
    assert_eq!(sim.call(bob, Command::Lock(7)), Ok(false));
    assert_eq!(sim.call(bob, Command::Unlock(7)), Ok(false));
    assert_eq!(sim.call(bob, Command::Lock(8)), Ok(true));
    let locks = [(ann, "7".to_owned()), (bob, "8".to_owned())];
    assert_eq!(sim.query(Query::Locks).unwrap(), locks);
    assert_eq!(sim.call(ann, Command::Unlock(7)), Ok(true));
    assert_eq!(sim.call(bob, Command::Lock(7)), Ok(true));
    sim.end(bob, End::ClosedByClient);
    assert!(sim.query(Query::Locks).unwrap().is_empty());
}

#[test]
fn many_subscriptions_end_in_several_operations() {
    let mut sim = Sim::native::<Tested>();
    let ann = sim.session(&[]);
    let bob = sim.session(&[]);
    sim.call(ann, Command::Subscribe(1)).unwrap();
    // Cid comes and goes after this, and must leave nothing behind.
    let before = sim.state();
    let cid = sim.session(&[]);
    // One operation removes at most 1,000 subscriptions. Timers remove the rest.
    sim.call(cid, Command::Subscribe(2500)).unwrap();
    sim.call(bob, Command::Publish(0)).unwrap();
    // `Publish` sends the number of the topic to each subscriber, as a request from the module.
    assert_eq!(sim.requests(ann), [0]);
    assert_eq!(sim.requests(cid), [0]);
    sim.expire(cid);
    sim.advance(Duration::from_secs(1));
    assert_eq!(sim.failed_hooks(), []);
    assert_eq!(sim.state(), before);
}

#[test]
fn collection_must_be_listed() {
    let mut sim = Sim::native::<Tested>();
    let ann = sim.session(&[]);
    let failure = sim.call(ann, Command::Forget).unwrap_err().to_string();
    assert!(failure.contains("add the collection \"forgotten\""), "{failure}");
}
