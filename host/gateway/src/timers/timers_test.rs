use std::collections::VecDeque;

use quorate_core::function::FunctionKind;
use quorate_core::memory::InMemoryState;
use quorate_core::pauses::Pause;
use quorate_runtime::drive::Driver;

use super::*;
use crate::source::short_hash;

const FUEL_MAX: u64 = 1_000_000;
const QUEUE_MAX: usize = 8;

/// Stands in for the leader and the state. The timers with the name `bad` use all their fuel.
struct Test {
    timers: Timers,
    state: InMemoryState,
    queue: VecDeque<(Source, DueTimer)>,
    now: Instant,
    now_us: u64,
}

impl Test {
    fn new(now_us: u64) -> Self {
        let timers = Timers::new(&Pauses::default());
        let now = Driver::simulation(0, 0).now();
        Self { timers, state: InMemoryState::default(), queue: VecDeque::new(), now, now_us }
    }

    fn set(&mut self, name: &str, number: u64, due_us: u64) {
        let event = TimerEvent::Module(format!("{name}\0{number}").as_bytes()).name();
        self.state.0.insert(keys::timer_by_due(due_us, &event), [].into());
        self.timers.set(due_us);
    }

    fn pause(&mut self, names: &[&str]) {
        let pause = |name: &&str| Pause {
            function: FunctionName::new(FunctionKind::Timer, name),
            operator: String::new(),
            since_us: 0,
        };
        self.timers.set_pauses(&Pauses(names.iter().map(pause).collect()));
        self.withdraw();
    }

    fn withdraw(&mut self) {
        self.queue.drain(..).for_each(|(_, timer)| self.timers.not_fired(&timer, self.now));
    }

    /// Looks for due timers, fires the first queued one, and returns its name.
    fn step(&mut self) -> Option<String> {
        let room_in =
            |source| QUEUE_MAX - self.queue.iter().filter(|(own, _)| *own == source).count();
        let firing = Firing {
            state: &self.state,
            now: self.now,
            now_us: self.now_us,
            has_space: true,
            room_in: &room_in,
        };
        let started = self.timers.start_firing(&firing).unwrap();
        self.queue.extend(started);
        let (_, timer) = self.queue.pop_front()?;
        assert!(timer.due_us <= self.now_us, "a timer has fired early");
        self.state
            .0
            .remove(&keys::timer_by_due(timer.due_us, &timer.name))
            .expect("a timer fires once");
        let name = FunctionName::of_timer(&timer.name).name;
        if self.timers.fired(&timer, if name == "bad" { FUEL_MAX } else { 1 }, FUEL_MAX, self.now) {
            self.withdraw();
        }
        Some(name)
    }

    fn steps(&mut self, count: usize) -> Vec<String> {
        (0..count).filter_map(|_| self.step()).collect()
    }
}

#[test]
fn overdue_timers_of_different_functions_keep_their_order() {
    let mut test = Test::new(5000);
    (0..3000).for_each(|number| test.set("open", number, number));
    test.set("close", 0, 3000);
    assert_eq!(test.steps(3001).iter().position(|name| name == "close"), Some(3000));
}

#[test]
fn next_look_is_when_the_next_timer_is_due() {
    let mut test = Test::new(10);
    test.set("late", 0, 70);
    test.set("early", 0, 30);
    assert_eq!(test.step(), None);
    assert_eq!(test.timers.next_look_us(), 30);

    test.now_us = 30;
    assert_eq!(test.step().as_deref(), Some("early"));
    assert_eq!(test.timers.next_look_us(), 70);

    test.set("at once", 0, 30);
    assert_eq!(test.timers.next_look_us(), 30);
}

#[test]
fn due_timer_that_cannot_fire_does_not_keep_the_leader_busy() {
    let mut test = Test::new(10);
    test.set("refused", 0, 5);
    test.set("refused", 1, 5);
    test.step();
    test.withdraw();
    assert_eq!(test.timers.next_look_us(), u64::MAX);

    test.pause(&["refused"]);
    assert_eq!(test.step(), None);
    assert_eq!(test.timers.next_look_us(), u64::MAX);
}

#[test]
fn costly_timers_step_aside_for_a_later_one() {
    let mut test = Test::new(9);
    (0..20_000).for_each(|number| test.set("bad", number, 1));
    test.set("good", 0, 2);
    assert!(test.steps(40).contains(&"good".to_owned()));
}

#[test]
fn timer_that_is_always_set_in_the_past_does_not_hide_those_behind_paused_ones() {
    let mut test = Test::new(9);
    test.pause(&["paused"]);
    (0..10_000).for_each(|number| test.set("paused", number, 1));
    test.set("good", 0, 2);
    let fired = (0..20).filter_map(|_| {
        test.set("again", 0, 0);
        test.step()
    });
    assert_eq!(BTreeSet::from_iter(fired), ["again", "good"].map(str::to_owned).into());
}

#[test]
fn in_random_histories_each_timer_fires_once_and_never_while_paused() {
    const NAMES: [&str; 3] = ["bad", "one", "other"];
    for seed in 0..200 {
        let mut test = Test::new(50);
        let mut paused: &[&str] = &[];
        for step in 0..300 {
            let random = |purpose: &str, end: u64| short_hash(&(seed, step, purpose)) % end;
            let chosen = random("name", 3) as usize;
            match random("action", 20) {
                0..7 => test.set(NAMES[chosen], step, random("due", test.now_us + 20)),
                7 => {
                    paused = &NAMES[chosen..chosen + random("count", 2) as usize];
                    test.pause(paused);
                }
                8 => test.withdraw(),
                9..12 => test.now_us += 3,
                _ => {
                    assert!(test.step().is_none_or(|name| !paused.contains(&&*name)), "seed {seed}")
                }
            }
        }
        test.now_us += 20;
        test.pause(&[]);
        test.steps(300);
        assert_eq!(test.state, InMemoryState::default(), "seed {seed}");
    }
}
