//! Simulates several services, each with one or more partitions, and the messages between them.
//!
//! A *service* is one module with its data. It may divide the data among several clusters, its *partitions*. The *key*
//! of a call, such as an account, then selects the partition.
//!
//! Each partition is a [`Sim`] of its own, in `clusters.rs`. The relays that carry the messages are in `relays.rs`, and
//! splits in `splits.rs`. This file has the API for tests, including what operators can do with a stopped pair.
//!
//! A *place* says which partition a cluster is, such as `bank 2 of 4`. A *pair* is a sending and a receiving partition.
//! Its messages arrive in order, so the pair *stops* at a message whose handler is missing or traps. If the handler
//! returns an error instead, the pair goes on, and the message comes back to the sender as a *refusal*.

mod clusters;
mod network;
mod relays;
mod splits;

use std::any::Any;
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use quorate_guest::__private::relay::{PairId, Request};
use quorate_guest::{Caller, Error, Module, Peer, Place, TypedCall, User, partition_of};
use quorate_layout::messages::{Command, GiveUp};
use quorate_layout::place::PARTITIONS_MAX;

use self::clusters::Clusters;
pub use self::network::{Network, RelayError};
pub use self::relays::{Faults, Relays};
use self::splits::RunningSplit;
use crate::calls;
use crate::failure::Failure;
use crate::machine::{SimMachine, SimResult};
use crate::sim::{Sim, expect_sound};

thread_local! {
    /// The place of the partition that [`Services::add`] is starting. The test's own closure starts the
    /// `Sim`, so the place cannot be an argument. `SimMachine::install` reads it here.
    pub(crate) static STARTING: Cell<Option<Place>> = const { Cell::new(None) };
}

/// Services that send messages to each other. Each partition is a [`Sim`], native or WebAssembly.
///
/// Messages move only when the test says so: all of them with [`Services::deliver`], or some with [`Services::run`],
/// which also loses, repeats and delays them. The relays run the code of `quorate relay`.
///
/// ```
/// use quorate_guest::prelude::*;
/// use quorate_sim::{Services, Sim};
///
/// const LIKES: Map<String, u64> = Map::new("likes");
/// // The service sends this message to itself. With the key `""`, the message itself selects the partition.
/// const SENT: Outbox<String> = Outbox::new("self/liked").key("");
///
/// struct Likes;
///
/// #[module(name = "likes", collections(LIKES))]
/// impl Likes {
///     #[command(key = fan)]
///     fn like(cx: &mut Context<Self>, fan: String, star: String) -> Result<()> {
///         if fan == star { Ok(()) } else { SENT.send(cx, &star) }
///     }
///
///     #[message(from = "self", key = "")]
///     fn liked(cx: &mut Context<Self>, star: String) -> Result<()> {
///         LIKES.insert(cx, &star, &(Self::likes(cx, star.clone())? + 1))
///     }
///
///     #[refused(SENT)]
///     fn not_counted(_cx: &mut Context<Self>) -> Result<()> {
///         Ok(())
///     }
///
///     #[query(key = star)]
///     fn likes(cx: &ReadContext, star: String) -> Result<u64> {
///         Ok(LIKES.get(cx, &star)?.unwrap_or(0))
///     }
/// }
///
/// let mut services = Services::new(7);
/// let likes = services.add("likes", 4, Sim::native::<Likes>);
/// services.of(&likes).like("ann", "bob")?;
/// services.run(20);
/// services.deliver()?;
/// assert_eq!(services.of(&likes).likes("bob")?, 1);
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// ```
#[derive(Debug)]
pub struct Services {
    clusters: Clusters,
    relays: Relays,
    /// The running splits, by the name of their service.
    splits: BTreeMap<String, RunningSplit>,
}

/// Stands for a service of [`Services`] that runs the module `M`.
#[derive(Debug)]
pub struct Service<M> {
    name: String,
    /// The number of partitions.
    count: u32,
    module: PhantomData<fn() -> M>,
}

impl<M> Service<M> {
    /// Returns the number of partitions. [`Services::split`] doubles it.
    pub fn count(&self) -> u32 {
        self.count
    }

    fn place(&self, partition: u32) -> Place {
        Place { service: self.name.clone(), partition, count: self.count }
    }

    fn places(&self) -> impl Iterator<Item = Place> {
        (1..=self.count).map(move |partition| self.place(partition))
    }
}

/// Calls the functions of a service, each in the partition of its key; see [`Services::of`].
#[derive(Debug)]
pub struct ServiceCaller<'a, M> {
    services: &'a mut Services,
    service: &'a Service<M>,
    /// `None` if the caller is a program, and not a user who has signed in.
    user: Option<User>,
}

/// A sending and a receiving partition whose messages are stuck.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoppedPair {
    /// The sender.
    pub from: Place,
    /// The receiver. Its partition is 0 while the sender does not know how many partitions the receiving service has.
    pub to: Peer,
    /// The sequence number of the first waiting message, from 1.
    pub next: u64,
    /// The number of waiting messages.
    pub waiting: u64,
    /// The reason, as `quorate service list` shows it.
    pub reason: String,
}

impl fmt::Display for StoppedPair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to: Peer { service, partition }, reason, .. } = self;
        write!(f, "the messages from {from} to {service} {partition} have stopped: {reason}")
    }
}

impl std::error::Error for StoppedPair {}

/// The data of a partition; see [`Services::back_up`].
#[derive(Debug, Clone)]
pub struct Backup {
    place: Place,
    snapshot: Vec<u8>,
}

impl Services {
    /// Creates a simulation without services. `seed` decides the faults, and the random numbers of the modules.
    pub fn new(seed: u64) -> Self {
        Self { clusters: Clusters::default(), relays: Relays::new(seed), splits: BTreeMap::new() }
    }

    /// Adds a service. `start` starts each of its partitions, for example `Sim::native::<Bank>`.
    ///
    /// # Panics
    /// If the name is taken, if `partitions` is not 1 to 64, or if the module cannot be partitioned.
    #[track_caller]
    pub fn add<M: 'static>(
        &mut self,
        name: &str,
        partitions: u32,
        mut start: impl FnMut() -> Sim<M>,
    ) -> Service<M> {
        assert!((1..=PARTITIONS_MAX).contains(&partitions), "a service has 1 to 64 partitions");
        assert!(self.clusters.count_of(name) == 0, "there is a service {name} already");
        let service = Service { name: name.to_owned(), count: partitions, module: PhantomData };
        // A service with one partition is a plain cluster, without a place.
        let is_partitioned = partitions > 1;
        for place in service.places() {
            STARTING.set(if is_partitioned { Some(place.clone()) } else { None });
            let mut sim = start();
            STARTING.set(None);
            // Give each partition different random numbers.
            sim.machine().reseed(self.relays.random.number());
            self.clusters.insert(place.clone(), sim);
            if is_partitioned {
                self.send_place(&place);
            }
        }
        service
    }

    /// Tells a partition its place with a command, which changes nothing if the module knows the place already.
    ///
    /// A module usually learns its place from `STARTING`, when it is installed. But a test may start a partition from a
    /// snapshot, which installs nothing.
    #[track_caller]
    fn send_place(&mut self, place: &Place) {
        let request = Request::command(place, &Command::Place(place.clone()));
        if let Err(failure) = expect_sound(self.clusters.network().send(&request)) {
            panic!("the module cannot become {place}. Does it have a key? {failure}");
        }
    }

    /// Returns a caller that routes by key: `services.of(&bank).deposit("ann", 5)`. It panics for a function without
    /// a key, unless the service has one partition.
    pub fn of<'a, M>(&'a mut self, service: &'a Service<M>) -> ServiceCaller<'a, M> {
        ServiceCaller { services: self, service, user: None }
    }

    /// Returns a partition, counted from 1. [`partition_of`] finds that of a key.
    ///
    /// # Panics
    /// If there is no such partition.
    #[track_caller]
    pub fn partition<M: 'static>(&mut self, service: &Service<M>, partition: u32) -> &mut Sim<M> {
        let cluster: &mut dyn Any = self.clusters.get(&service.place(partition));
        cluster.downcast_mut().expect("the service belongs to this simulation")
    }

    /// Replaces the module of all partitions: `services.upgrade(bank, |sim| sim.upgrade_to::<Next>(b"").unwrap())`.
    ///
    /// # Panics
    /// If the service belongs to another simulation.
    pub fn upgrade<M: 'static, N: 'static>(
        &mut self,
        service: Service<M>,
        mut upgrade: impl FnMut(Sim<M>) -> Sim<N>,
    ) -> Service<N> {
        for place in service.places() {
            let sim = self.clusters.remove(&place).expect("the service belongs to this simulation");
            self.clusters.insert(place, upgrade(sim));
        }
        Service { name: service.name, count: service.count, module: PhantomData }
    }

    /// Advances the time of all partitions, as [`Sim::advance`] does.
    #[track_caller]
    pub fn advance(&mut self, duration: Duration) {
        for machine in self.clusters.machines() {
            expect_sound(machine.advance(duration));
        }
        // The new partitions of a running split are not yet among the clusters.
        for target in self.splits.values_mut().flat_map(|split| &mut split.targets) {
            expect_sound(target.machine().advance(duration));
        }
    }

    /// Changes how often [`Services::run`] causes faults.
    pub fn set_faults(&mut self, faults: Faults) {
        self.relays.faults = faults;
    }

    /// Carries some of the messages, in a random order and with [`Faults`]. Two relays compete for them, and send
    /// `requests` commands and queries to the partitions in total. One batch of messages takes three requests: to fetch
    /// it, to deliver it, and to acknowledge it.
    pub fn run(&mut self, requests: u32) {
        expect_sound(self.relays.run(&mut self.clusters.network(), requests));
    }

    /// Carries all messages and refusals without faults, including those that they cause.
    ///
    /// # Errors
    /// The first pair that is still stopped afterwards. Pairs that are not stopped have no waiting messages then,
    /// unless a split keeps the relays waiting.
    ///
    /// # Panics
    /// If messages keep causing new ones.
    #[track_caller]
    pub fn deliver(&mut self) -> Result<(), Box<StoppedPair>> {
        expect_sound(self.relays.finish(&mut self.clusters.network()));
        match self.stopped().into_iter().next() {
            Some(pair) => Err(Box::new(pair)),
            None => Ok(()),
        }
    }

    /// Returns the number of messages that their senders still keep.
    pub fn waiting(&mut self) -> u64 {
        let outboxes = expect_sound(self.clusters.network().outboxes());
        outboxes.values().flat_map(|status| &status.pairs).map(|pair| pair.waiting).sum()
    }

    /// Returns all stopped pairs.
    pub fn stopped(&mut self) -> Vec<StoppedPair> {
        let mut stopped = Vec::new();
        for (from, status) in expect_sound(self.clusters.network().outboxes()) {
            for pair in status.pairs {
                let PairId { from, to } = PairId::new(&from, &pair);
                let Some(reason) = pair.stopped else { continue };
                // `done` is the last message that no longer waits.
                let next = pair.done.number + 1;
                stopped.push(StoppedPair { from, to, next, waiting: pair.waiting, reason });
            }
        }
        stopped
    }

    /// Drops the first waiting message of a pair, as an operator does with `quorate.skip`.
    ///
    /// # Errors
    /// If the pair is no longer stopped, or is empty.
    pub fn skip_first(&mut self, pair: &StoppedPair) -> Result<(), Failure> {
        self.send_as_operator(pair, &Command::Skip(give_up_first(pair)))
    }

    /// Lets the first waiting message of a pair come back as refused, as an operator does with `quorate.return`.
    ///
    /// # Errors
    /// As [`Services::skip_first`].
    pub fn return_first(&mut self, pair: &StoppedPair) -> Result<(), Failure> {
        self.send_as_operator(pair, &Command::Return(give_up_first(pair)))
    }

    /// Lets a pair continue after a restore, as an operator does with `quorate.resume`. A restore stops a pair if its
    /// two sides then disagree about what was delivered.
    ///
    /// # Errors
    /// If no restore has stopped the pair.
    pub fn resume(&mut self, pair: &StoppedPair) -> Result<(), Failure> {
        self.send_as_operator(pair, &Command::Resume(pair.to.clone()))
    }

    /// Sends an operator's command to the sender of a pair.
    fn send_as_operator(&mut self, pair: &StoppedPair, command: &Command) -> Result<(), Failure> {
        expect_sound(self.clusters.network().send(&Request::command(&pair.from, command))).map(drop)
    }

    /// Copies the data of a partition.
    ///
    /// # Panics
    /// If there is no such partition.
    #[track_caller]
    pub fn back_up<M>(&mut self, service: &Service<M>, partition: u32) -> Backup {
        let place = service.place(partition);
        let snapshot = expect_sound(self.clusters.get(&place).machine().snapshot());
        Backup { place, snapshot }
    }

    /// Restores a partition from its backup. Time does not go back, and the other partitions stay as they are.
    ///
    /// # Panics
    /// If the backup belongs to another simulation.
    #[track_caller]
    pub fn restore(&mut self, Backup { place, snapshot }: &Backup) {
        let machine = self.clusters.get(place).machine();
        if let Err(error) = machine.go_back(snapshot) {
            panic!("{error}");
        }
        // The log indexes now repeat. Without a new seed, the random numbers of the module would repeat too.
        machine.reseed(self.relays.random.number());
    }
}

/// Returns the arguments with which an operator skips or returns the first waiting message of a pair.
fn give_up_first(pair: &StoppedPair) -> GiveUp {
    GiveUp {
        service: pair.to.service.clone(),
        partition: pair.to.partition,
        up_to: pair.next,
        without_receiver: false,
    }
}

impl<M: Module> ServiceCaller<'_, M> {
    /// Makes the caller a user: `services.of(&shop).as_user("ann").claim()`. A [`User`] can also have claims.
    #[must_use]
    #[allow(clippy::wrong_self_convention, reason = "it has the name of `Sim::as_user`")]
    pub fn as_user(self, user: impl Into<User>) -> Self {
        Self { user: Some(user.into()), ..self }
    }

    /// Returns the number of the partition that the key of a call belongs to.
    #[track_caller]
    fn partition_for<T: 'static>(&self, call: &TypedCall<T>) -> u32 {
        let count = self.service.count;
        if count == 1 {
            return 1;
        }
        if call.is_keyed_by_user() {
            // Each partition refuses a caller who is not a user, so take the first.
            let Some(user) = &self.user else { return 1 };
            return partition_of(user.id(), count);
        }
        let Some(key) = call.key() else {
            panic!("this function has no key: call it with `Services::partition`");
        };
        partition_of(key, count)
    }

    /// Lets `run` make a call in the partition of its key.
    ///
    /// The key may be the id of a row that a split has moved to the partition of its *owner*, as an order follows its
    /// customer. The module then refuses the call, and names the hash of the owner. The call is made once more, in the
    /// owner's partition.
    #[track_caller]
    fn route<T: 'static>(
        self,
        call: &TypedCall<T>,
        run: impl Fn(&mut SimMachine, Option<&User>, &[u8]) -> SimResult<Vec<u8>>,
    ) -> Result<T, Failure> {
        let partition = self.partition_for(call);
        let Self { services, service, user } = self;
        calls::send(call, |payload| {
            let mut run_in = |partition: u32| {
                let machine = services.partition(service, partition).machine();
                expect_sound(run(machine, user.as_ref(), payload))
            };
            let result = run_in(partition);
            if let Err(failure) = &result
                && let Some(owner_hash) = moved_hash(failure)
            {
                let partition_of_owner = owner_hash % service.count + 1;
                return run_in(partition_of_owner);
            }
            result
        })
    }
}

/// Returns the hash of a row's owner, if the failure says that the row has moved to that owner's partition.
fn moved_hash(failure: &Failure) -> Option<u32> {
    let Failure::Error(error) = failure else { return None };
    Error::from_payload(error.code(), error.payload()).moved_hash()
}

impl<M: Module> Caller<M> for ServiceCaller<'_, M> {
    type Response<T: Send + 'static> = Result<T, Failure>;
    type Answer<T: Send + 'static> = Result<T, Failure>;

    fn send_command<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        self.route(&call, |machine, user, payload| match user {
            Some(user) => machine.command_as(user, payload),
            None => machine.command_without_session(payload),
        })
    }

    fn send_query<T: Send + 'static>(self, call: TypedCall<T>) -> Result<T, Failure> {
        self.route(&call, |machine, user, payload| match user {
            Some(user) => machine.query_as(user, payload),
            None => machine.query(None, payload),
        })
    }
}
