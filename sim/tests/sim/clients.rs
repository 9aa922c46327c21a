//! Tests sessions, commands, requests and timers in the simulator.
//!
//! The module is `probe.rs`, whose commands say what to do. It sends the request "welcome" to each new session, and
//! lists ended sessions and fired timers in its collections `ended` and `fired`. A *request* is a message from the
//! module to a client. `Note` stores a text. `Fail` writes, sends a request, sets a timer for now and logs a line, and
//! then returns the error `REFUSED`.

use std::time::Duration;

use quorate_guest::SessionId;
use quorate_sim::{End, Failure, Refusal, Sim, Trap};

use crate::probe::{Command, Probe, REFUSED};

/// Starts the probe with one session, whose welcome is already acknowledged.
fn start() -> (Sim<Probe>, SessionId) {
    let mut sim = Sim::native::<Probe>();
    let session = sim.session(&[("role", "test")]);
    let welcome_id = 1;
    sim.acknowledge(session, welcome_id).unwrap();
    (sim, session)
}

/// Returns the values of the collection `name`. `ended` is in the order in which the sessions were opened, and `fired`
/// in that of the log.
fn stored(sim: &Sim<Probe>, name: &str) -> Vec<String> {
    let prefix = [name.as_bytes(), b"\0"].concat();
    sim.state()
        .iter()
        .filter(|(key, _)| key.starts_with(&prefix))
        .map(|(_, value)| serde_json::from_slice(value).unwrap())
        .collect()
}

#[test]
fn failed_command_changes_nothing_but_keeps_its_log_lines() {
    let (mut sim, session) = start();
    sim.call(session, Command::Note("kept".into())).unwrap();
    let before = sim.state();
    let failed = sim.call(session, Command::Fail).unwrap_err();
    assert_eq!(failed.code(), Some(REFUSED));
    assert_eq!(failed.to_string(), "error 7: refused");
    let Failure::Trap(trapped) = sim.call(session, Command::Panic).unwrap_err() else {
        panic!("not a trap");
    };
    assert_eq!(trapped.trap, Trap::Panicked);
    let detail = trapped.detail.unwrap();
    assert!(detail.starts_with("panicked at ") && detail.ends_with(": out of cheese"), "{detail}");
    assert!(detail.contains("probe.rs:"), "{detail}");
    // The timer of `Fail` would fire now and change the data, had it been kept.
    sim.advance(Duration::from_secs(1));
    assert_eq!(sim.state(), before);
    assert!(sim.requests(session).is_empty());
    // Every operation runs twice, but its log line is recorded once.
    assert_eq!(sim.logged().len(), 1);
    assert!(sim.logged()[0].1.starts_with("about to fail at "));
}

#[test]
fn repeated_command_gets_the_stored_response() {
    let (mut sim, session) = start();
    let first = sim.call(session, Command::Random);
    assert_eq!(sim.call_again(session), first);
    assert_eq!(sim.call_again(session), first);
    let failed = sim.call(session, Command::Fail);
    let logged = sim.logged().len();
    assert_eq!(sim.call_again(session), failed);
    assert_eq!(sim.logged().len(), logged);
    assert_ne!(sim.call(session, Command::Random), first);
}

#[test]
fn wrong_command_ids_are_refused() {
    let (mut sim, session) = start();
    sim.call(session, Command::Time).unwrap();
    let other = br#""Random""#;
    // Id 1 is taken, so the next command must have id 2.
    let refused = |refusal| Err(Failure::Refused(refusal));
    assert_eq!(sim.send_bytes(session, 1, other), refused(Refusal::Conflict));
    let expected = quorate_protocol::RequestId(2);
    let out_of_order = refused(Refusal::OutOfOrder { expected });
    assert_eq!(sim.send_bytes(session, 3, other), out_of_order);
    sim.send_bytes(session, 2, other).unwrap();
}

#[test]
fn refused_session_leaves_no_data() {
    let mut sim = Sim::native::<Probe>();
    // For this capability, the probe writes a note and then refuses the session.
    let refused = sim.try_session(&[("refuse", "")]).unwrap_err();
    assert_eq!(refused.code(), Some(REFUSED));
    assert!(sim.state().is_empty());
    assert!(sim.sessions().is_empty());
}

#[test]
fn requests_stay_in_order_until_they_are_acknowledged() {
    let (mut sim, alice) = start();
    let bob = sim.session(&[]);
    let nobody = SessionId::from_bytes([9; 16]);
    for text in ["one", "two"] {
        let to = vec![bob, nobody, alice];
        // Sends the text once to each of these sessions.
        sim.call(alice, Command::Send(to, text.into(), 1)).unwrap();
    }
    assert_eq!(sim.requests(bob), ["welcome", "one", "two"]);
    assert_eq!(sim.requests(alice), ["one", "two"]);
    // A session's requests are numbered from 1. This acknowledges all up to number 2, which is "one".
    sim.acknowledge(bob, 2).unwrap();
    assert_eq!(sim.requests(bob), ["two"]);
    assert_eq!(sim.acknowledge(nobody, 1), Err(Failure::NoSession));
    // The probe's hook fails for request 3, but the request is deleted.
    assert_eq!(sim.acknowledge(bob, 3).unwrap_err().code(), Some(REFUSED));
    assert!(sim.requests(bob).is_empty());
    assert_eq!(sim.failed_hooks().len(), 1);
}

#[test]
fn module_learns_why_a_session_ended() {
    let (mut sim, session) = start();
    let ids: Vec<SessionId> = (0..3).map(|_| sim.session(&[])).collect();
    sim.call(session, Command::Close(session)).unwrap();
    sim.expire(ids[0]);
    sim.close(ids[1]);
    // The module does not learn of this end.
    sim.end(ids[2], End::Lost);
    assert_eq!(
        stored(&sim, "ended"),
        [r#"ClosedByModule {"role": "test"}"#, "Expired {}", "ClosedByClient {}"]
    );
    assert!(sim.sessions().is_empty());
    assert_eq!(sim.call(session, Command::Time), Err(Failure::NoSession));
}

#[test]
fn session_with_too_many_unacknowledged_requests_is_closed() {
    let (mut sim, alice) = start();
    sim.set_limits(|limits| limits.outbox_requests_max = 3);
    let bob = sim.session(&[]);
    // With the welcome, three more requests exceed the limit.
    let flood = Command::Send(vec![bob], String::new(), 3);
    sim.call(alice, flood).unwrap();
    assert_eq!(sim.sessions(), [alice]);
    assert_eq!(stored(&sim, "ended"), ["TooSlow {}"]);
}

#[test]
fn session_ends_after_its_timeout_unless_the_client_reconnects() {
    let (mut sim, alice) = start();
    let bob = sim.session(&[]);
    let eve = sim.session(&[]);
    // Bob repeats this command after he has reconnected.
    let first = sim.call(bob, Command::Random);
    for session in [bob, eve] {
        sim.disconnect(session);
    }
    // The default timeout is 90 s.
    sim.advance(Duration::from_secs(80));
    assert_eq!(sim.sessions(), [alice, bob, eve]);
    sim.reconnect(bob).unwrap();
    assert_eq!(sim.call_again(bob), first, "a command from the old connection");
    sim.advance(Duration::from_secs(20));
    assert_eq!(sim.sessions(), [alice, bob]);
    assert_eq!(stored(&sim, "ended"), ["Expired {}"]);
    assert_eq!(sim.reconnect(eve), Err(Failure::NoSession));
}

#[test]
fn timers_fire_once_and_in_order_of_time() {
    let (mut sim, session) = start();
    for (key, seconds) in [("late", 60), ("early", 30), ("moved", 1), ("gone", 2)] {
        sim.call(session, Command::Timer(key.into(), seconds)).unwrap();
    }
    sim.call(session, Command::Timer("moved".into(), 40)).unwrap();
    sim.call(session, Command::Cancel("gone".into())).unwrap();
    sim.advance(Duration::from_secs(29));
    assert!(stored(&sim, "fired").is_empty());
    let before = sim.time();
    sim.advance(Duration::from_secs(100));
    assert_eq!(sim.time(), before.after(Duration::from_secs(100)));
    sim.advance(Duration::from_secs(100));
    // The probe stores the key of each timer and its payload, which is the key in capitals.
    assert_eq!(stored(&sim, "fired"), ["early EARLY", "moved MOVED", "late LATE"]);
    assert_eq!(sim.failed_hooks(), []);
}

#[test]
fn timer_fires_again_if_it_is_set_again_or_fails() {
    let (mut sim, session) = start();
    // Both are due in 10 s. The probe sets `again` for another 10 s each time, and panics at `fails`.
    sim.call(session, Command::Timer("again".into(), 10)).unwrap();
    sim.call(session, Command::Timer("fails".into(), 10)).unwrap();
    sim.advance(Duration::from_secs(35));
    // `again` has fired at 10, 20 and 30 s.
    assert_eq!(stored(&sim, "fired").len(), 3);
    let failed = &sim.failed_hooks();
    // Each backoff is the time since the timer was first due, but at least a second. So `fails` has fired at 10, 11,
    // 12, 14, 18 and 26 s.
    assert_eq!(failed.len(), 6);
    assert_eq!(failed[0].hook, "the hook for a timer");
    assert_eq!(failed[0].failure.trap(), Some(Trap::Panicked));
}

#[test]
#[ignore = "soak"]
#[should_panic(expected = "timers fired within")]
fn endless_timers_are_detected() {
    let (mut sim, session) = start();
    // Each time that this timer fires, the probe sets it for the current time.
    sim.call(session, Command::Timer("endless".into(), 1)).unwrap();
    sim.advance(Duration::from_secs(2));
}

#[test]
fn time_increases_and_random_numbers_depend_only_on_the_seed() {
    let run = |seed| {
        let mut sim = Sim::builder().seed(seed).native::<Probe>().unwrap();
        let session = sim.session(&[]);
        let times: Vec<u64> = (0..3).map(|_| sim.call(session, Command::Time).unwrap()).collect();
        assert!(times.is_sorted_by(|a, b| a < b));
        [(); 3].map(|()| sim.call(session, Command::Random).unwrap())
    };
    assert_eq!(run(1), run(1));
    assert_ne!(run(1), run(2));
    let [a, b, c] = run(1);
    assert!(a != b && b != c && a != c);
}

#[test]
fn limits_of_the_cluster_apply() {
    let mut sim = Sim::builder()
        .limits(|limits| {
            limits.sessions_max = 1;
            limits.command_bytes_max = 20;
            limits.module.write_bytes_max = 140;
        })
        .native::<Probe>()
        .unwrap();
    let session = sim.session(&[]);
    assert_eq!(sim.try_session(&[]), Err(Failure::Refused(Refusal::TooManySessions)));
    let too_large = Failure::Refused(Refusal::TooLarge { bytes_max: 20 });
    // The JSON around these 20 characters makes the command too large.
    let long = Command::Note("x".repeat(20));
    assert_eq!(sim.call(session, long), Err(too_large));
    // With its key and the overhead of a write, a note of five characters uses all of `write_bytes_max`.
    let written = sim.call(session, Command::Note("123456".into())).unwrap_err();
    assert_eq!(written.trap(), Some(Trap::WriteLimit));
    sim.call(session, Command::Note("12345".into())).unwrap();
}
