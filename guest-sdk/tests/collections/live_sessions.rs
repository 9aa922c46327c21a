//! Only a live session owns anything, and an upgrade ends no session. The module gives shards to agents.

use std::time::Duration;

use quorate_guest::prelude::*;
use quorate_sim::Sim;

const NAMES: SessionMap<String, ()> = SessionMap::new("names");
const SHARDS: SessionMap<u32, ()> = SessionMap::new("shards");
const NEWS: Topics<u32> = Topics::new("news");
const AGENTS: Sessions = Sessions::new("agents");
const JOBS: Jobs<()> = Jobs::new("jobs");

fn register<M: Module>(
    cx: &mut Context<M>,
    session: SessionId,
    capabilities: &Capabilities,
) -> Result<()> {
    let Some(name) = capabilities.get("agent") else { return Ok(()) };
    if NAMES.get(cx, name)?.is_some() {
        return Err(Error::new(1, "the name is taken"));
    }
    assert!(NAMES.insert(cx, session, name, &())?);
    Ok(())
}

/// An earlier version of `Scheduler`.
struct Registry;

#[module(name = "scheduler", collections(NAMES))]
impl Registry {
    #[command]
    fn nothing(_: &mut Context<Self>) -> Result<()> {
        Ok(())
    }

    #[session_created]
    fn join(cx: &mut Context<Self>, session: SessionId, capabilities: &Capabilities) -> Result<()> {
        register(cx, session, capabilities)
    }
}

struct Scheduler;

#[module(name = "scheduler", collections(NAMES, SHARDS, NEWS, AGENTS, JOBS), request = Job<()>)]
impl Scheduler {
    /// Assigns the shards from `start` to `end`, each with a subscription. Returns true if anything has succeeded.
    #[command]
    fn assign(cx: &mut Context<Self>, to: SessionId, start: u32, end: u32) -> Result<bool> {
        let mut has_succeeded = false;
        for shard in start..end {
            has_succeeded |= SHARDS.insert(cx, to, &shard, &())?;
            has_succeeded |= NEWS.subscribe(cx, to, &shard)?;
        }
        Ok(has_succeeded)
    }

    #[command]
    fn submit(cx: &mut Context<Self>) -> Result<u64> {
        JOBS.submit(cx, Job::new("do=v1", ()))
    }

    /// Says for each kind of read whether it finds an agent that had this shard.
    #[query]
    fn finds(cx: &ReadContext, agent: SessionId, shard: u32) -> Result<[bool; 7]> {
        Ok([
            SHARDS.get(cx, &shard)? == Some((agent, ())),
            SHARDS.iter(cx).any(|entry| entry.unwrap().1 == agent),
            SHARDS.keys(cx, agent).next().is_some(),
            NEWS.sessions(cx, &shard).any(|session| session.unwrap() == agent),
            NEWS.topics(cx, agent).next().is_some(),
            AGENTS.capabilities(cx, agent)?.is_some(),
            AGENTS.with(cx, "agent").any(|entry| entry.unwrap().0 == agent),
        ])
    }

    #[query]
    fn agents(cx: &ReadContext) -> Result<Vec<SessionId>> {
        AGENTS.with(cx, "agent").map(|entry| Ok(entry?.0)).collect()
    }

    #[session_created]
    fn join(cx: &mut Context<Self>, session: SessionId, capabilities: &Capabilities) -> Result<()> {
        assert!(!capabilities.contains_key("outdated"), "the hook traps");
        register(cx, session, capabilities)
    }

    #[session_expired]
    fn leave(cx: &mut Context<Self>, session: SessionId) -> Result<()> {
        if AGENTS.capabilities(cx, session)?.unwrap().contains_key("stuck") {
            return Err(Error::new(2, "the hook fails"));
        }
        let Some((heir, ())) = NAMES.get(cx, &"heir".to_owned())? else { return Ok(()) };
        for shard in SHARDS.keys(cx, session).collect::<Result<Vec<_>>>()? {
            Self::assign(cx, heir, shard, shard + 1)?;
        }
        Ok(())
    }
}

#[test]
fn ended_session_owns_nothing_while_its_entries_are_still_stored() {
    // The first agent has more shards than an operation removes. The hook of the second agent keeps failing.
    for (capability, last) in [("busy", 1000), ("stuck", 0)] {
        let mut sim = Sim::native::<Scheduler>();
        let ann = sim.session(&[("agent", "ann"), (capability, "")]);
        let bob = sim.session(&[("agent", "bob")]);
        sim.assign(ann, 0, last + 1).unwrap();
        assert_eq!(sim.finds(ann, last), Ok([true; 7]));
        sim.expire(ann);
        assert_eq!(sim.finds(ann, last), Ok([false; 7]));
        assert_eq!(sim.assign(ann, last, last + 2), Ok(false));
        sim.assign(bob, last, last + 1).unwrap();
        sim.advance(Duration::from_secs(2));
        assert_eq!(sim.finds(bob, last), Ok([true; 7]));
    }
}

#[test]
fn expiry_hook_passes_entries_to_an_heir() {
    let mut sim = Sim::native::<Scheduler>();
    let ann = sim.session(&[("agent", "ann")]);
    let heir = sim.session(&[("agent", "heir")]);
    sim.assign(ann, 7, 8).unwrap();
    sim.expire(ann);
    assert_eq!(sim.finds(heir, 7), Ok([true; 7]));
}

#[test]
fn ended_worker_gets_no_job_while_its_hook_fails() {
    let mut sim = Sim::native::<Scheduler>();
    let ended = sim.session(&[("do", "v1"), ("stuck", "")]);
    sim.expire(ended);
    sim.submit().unwrap();
    let worker = sim.session(&[("do", "v1")]);
    assert_eq!(sim.requests(worker).len(), 1);
}

#[test]
fn registered_agent_survives_an_upgrade_and_gets_the_new_jobs() {
    let mut sim = Sim::native::<Registry>();
    let ann = sim.session(&[("agent", "ann"), ("do", "v1")]);
    let mut sim = sim.upgrade_to::<Scheduler>(b"").unwrap();
    sim.submit().unwrap();
    assert_eq!(sim.requests(ann).len(), 1);
    assert!(sim.try_session(&[("agent", "ann")]).is_err());
}

#[test]
fn new_sessions_list_a_worker_whose_check_traps() {
    let mut sim = Sim::native::<Registry>();
    let ann = sim.session(&[("agent", "ann"), ("do", "v1"), ("outdated", "")]);
    let mut sim = sim.upgrade_to::<Scheduler>(b"").unwrap();
    assert_eq!(sim.agents(), Ok(vec![ann]));
    sim.submit().unwrap();
    assert!(sim.requests(ann).is_empty());
}

#[test]
fn new_sessions_list_a_session_whose_capability_is_too_long_for_a_key() {
    let mut sim = Sim::native::<Registry>();
    let ann = sim.session(&[("agent", "ann"), (&"x".repeat(1024), "")]);
    let mut sim = sim.upgrade_to::<Scheduler>(b"").unwrap();
    assert_eq!(sim.agents(), Ok(vec![ann]));
    sim.expire(ann);
    assert!(sim.state().is_empty());
}

#[test]
fn trap_at_a_listed_session_hides_no_ended_one() {
    let mut sim = Sim::native::<Registry>();
    sim.session(&[("do", "v1"), ("outdated", "")]);
    let mut sim = sim.upgrade_to::<Scheduler>(b"").unwrap();
    let before = sim.state();
    let ended = sim.session(&[]);
    sim.accept_change("agents");
    let mut sim = sim.upgrade_to::<Registry>(b"").unwrap();
    sim.expire(ended);
    assert_eq!(sim.upgrade_to::<Scheduler>(b"").unwrap().state(), before);
}
