//! The contexts that a module's functions get as their first argument. A query gets a [`ReadContext`], with the store
//! and the time. A command gets a [`Context`], which can also write, draw random numbers, set timers and reach clients.

pub(crate) mod carryover;
mod handlers;

use std::borrow::Cow;
use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::Deref;

use crate::codec::Codec;
use crate::error::{Error, Result};
use crate::host::{Host, LOG_BYTES_MAX, Level, TIMER_KEY_BYTES_MAX, TIMER_PAYLOAD_BYTES_MAX};
use crate::ids::{self, Bucket};
use crate::module::Module;
use crate::random::{OwnPartition, Random};
use crate::session::{SessionId, Timestamp};
use crate::store::atomic::Journal;
use crate::store::declaration::{Declaration, assert_listed, assert_name_listed, is_listed};
use crate::store::migration::Conversions;
use crate::store::migration::bypass;
use crate::store::migration::stored::Stored;
use crate::store::{Store, StoreMut};
use crate::wire::{self, Header};

/// A hook in which the collections treat the entries of one session differently.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum SessionHook {
    /// The session has ended, but the hook still sees its entries, to pass them on.
    Expired(SessionId),
    /// `session_created` checks an existing session again, and must not meet the entries from its first run.
    CreatedAgain(SessionId),
}

/// Context of a query: reads the store, but changes nothing.
pub struct ReadContext<'a> {
    host: &'a dyn Host,
    /// The fields with which the host begins each input, such as the time, the session and the random seed.
    header: Header,
    /// True in a live query, until it has read the time.
    must_report_time: Cell<bool>,
    /// True if this is the reading part of a [`Context`], and false in a query.
    may_write: bool,
    is_migrating: bool,
    is_delivering: bool,
    session_hook: Option<SessionHook>,
    /// The indexes that the running migration must not read yet.
    pub(crate) unbuilt_indexes: Vec<Declaration>,
    /// The indexes whose table the migration has written through a different handle. `None` if reads are not guarded.
    pub(crate) bypassed_indexes: Option<Vec<Declaration>>,
    /// Panics if the module uses a handle that it does not list. A *handle* is a constant such as `USERS: Map<..>`, and
    /// `#[module(collections(USERS))]` *lists* it, so that a deployment can check its data. Set only for a `#[module]`,
    /// outside a migration. It is a function pointer, because this type has no parameter for the module.
    assert_listed: Option<fn(&Declaration)>,
    /// Tells whether the module lists a handle, and never panics. Set for a `#[module]`, also in a migration.
    is_listed: Option<fn(&Declaration) -> bool>,
}

impl<'a> ReadContext<'a> {
    pub(crate) fn new<M: Module>(host: &'a dyn Host, header: Header) -> Self {
        // `__DEFINITION` is set only if `#[module]` has generated the module. A hand-written one is not checked.
        let assert_listed: Option<fn(&Declaration)> =
            if const { M::__DEFINITION.is_some() } { Some(assert_listed::<M>) } else { None };
        let is_listed: Option<fn(&Declaration) -> bool> =
            if const { M::__DEFINITION.is_some() } { Some(is_listed::<M>) } else { None };
        Self {
            host,
            must_report_time: Cell::new(header.is_live),
            header,
            may_write: false,
            is_migrating: false,
            is_delivering: false,
            session_hook: None,
            unbuilt_indexes: Vec::new(),
            bypassed_indexes: None,
            assert_listed,
            is_listed,
        }
    }

    /// Returns true if the module is a `#[module]`, and does not list this handle.
    pub(crate) fn is_unlisted(&self, handle: &Declaration) -> bool {
        self.is_listed.is_some_and(|is_listed| !is_listed(handle))
    }

    /// Returns the store, for an access to the collection that the constant `handle` declares.
    ///
    /// # Panics
    /// In a `#[module]`, if the handle is not listed. The exception is a collection that the module names in
    /// `dropped(..)` because it no longer needs the data: the module may still read or clear it.
    pub(crate) fn store_for(&self, handle: &Declaration) -> Store<'_> {
        if let Some(assert_listed) = self.assert_listed {
            assert_listed(handle);
        }
        self.store()
    }

    /// Returns true if the module must list each collection and timer that it uses.
    pub(crate) fn needs_listed(&self) -> bool {
        self.assert_listed.is_some()
    }

    pub(crate) fn is_migrating(&self) -> bool {
        self.is_migrating
    }

    /// Returns true in a migration and in the handler of a message, which may store a row under an id that it has already.
    pub(crate) fn may_copy_rows(&self) -> bool {
        self.is_migrating || self.is_delivering
    }

    /// Returns true while a split has *frozen* the cluster: all commands wait, except those that carry messages between
    /// clusters.
    pub(crate) fn is_frozen(&self) -> bool {
        self.header.is_frozen
    }

    /// Returns true if this call is a step of some long work, and has done its share. Ask once before each unit of work.
    /// The first answer is always false.
    pub(crate) fn is_step_spent(&self) -> bool {
        self.header.is_step && self.host.is_step_spent()
    }

    /// Returns true if a session may own something. An older host cannot be asked, so its sessions count as live outside
    /// their expiry hook.
    pub(crate) fn is_live(&self, session: SessionId) -> bool {
        self.session_hook != Some(SessionHook::Expired(session))
            && (!self.header.shows_sessions || self.host.is_session_live(session))
    }

    /// Returns true if reads return the stored entries of a session. The entries of an ended session stay stored until
    /// its hook has succeeded, and their removal may take several operations.
    pub(crate) fn sees_entries_of(&self, session: SessionId) -> bool {
        self.session_hook == Some(SessionHook::Expired(session)) || self.is_live(session)
    }

    pub(crate) fn is_created_again(&self, session: SessionId) -> bool {
        self.session_hook == Some(SessionHook::CreatedAgain(session))
    }

    /// Returns the host, unless this is a query.
    pub(crate) fn writable_host(&self) -> Option<&'a dyn Host> {
        if self.may_write { Some(self.host) } else { None }
    }

    /// Returns the session that this call belongs to.
    ///
    /// For a command or query this is the sender. Timers, `init` and migrations have none. Clients of
    /// the HTTP API can send commands and queries without a session.
    pub fn session(&self) -> Option<SessionId> {
        self.header.session
    }

    /// Returns the session that this call belongs to, for a command that sends requests to it later.
    ///
    /// # Errors
    /// [`Error::NO_SESSION`] if there is none.
    pub fn require_session(&self) -> Result<SessionId> {
        let message = "this command needs a session; over HTTP, `/v1/stream` opens one";
        self.session().ok_or_else(|| Error::reserved(Error::NO_SESSION, message))
    }

    /// Returns true if the session has begun and not ended. An invariant can thus demand that each lock has a holder.
    pub fn has_session(&self, session: SessionId) -> bool {
        self.is_live(session)
    }

    /// Returns the name of the client that sent the command or query. The client has proven this name with its
    /// private key. `quorate access add` generates such keys.
    ///
    /// `None` for a user, and for a client without a key. Also `None` for a new session in
    /// `session_created`: there, the name is in the argument `capabilities`, under `quorate.client`.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// const BALANCE: Item<u64> = Item::new("balance");
    ///
    /// struct Account;
    ///
    /// #[module(collections(BALANCE))]
    /// impl Account {
    ///     #[command]
    ///     fn deposit(cx: &mut Context<Self>, amount: u64) -> Result<u64> {
    ///         if cx.caller().as_deref() != Some("billing") {
    ///             return Err(Error::new(403, "only billing may do this"));
    ///         }
    ///         let balance = BALANCE.get(cx)?.unwrap_or(0) + amount;
    ///         BALANCE.set(cx, &balance)?;
    ///         Ok(balance)
    ///     }
    /// }
    ///
    /// let mut sim = Sim::native::<Account>();
    /// let billing = sim.session(&[("quorate.client", "billing")]);
    /// let stranger = sim.session(&[]);
    /// assert_eq!(sim.by(billing).deposit(5), Ok(5));
    /// assert!(sim.by(stranger).deposit(5).is_err());
    /// ```
    pub fn caller(&self) -> Option<String> {
        // For the host, the id of all zeros stands for a sender without a session.
        let session = self.session().unwrap_or(SessionId::from_bytes([0; 16]));
        self.host.session_client(session)
    }

    /// Returns the replicated time. Each command, timer and hook of a cluster has a later one than the last.
    ///
    /// For a query this is the current time of the leader. For a stale query on a follower, it is the time of the
    /// last applied entry.
    pub fn time(&self) -> Timestamp {
        self.report_time();
        self.header.time
    }

    /// Returns the index of the log entry. For a query this is the last applied entry.
    pub fn log_index(&self) -> u64 {
        self.report_time();
        self.header.index
    }

    /// Tells the node that the answer of a live query can change although no data does.
    fn report_time(&self) {
        if self.must_report_time.replace(false) {
            self.host.get(quorate_layout::names::TIME_KEY);
        }
    }

    /// Returns the position of the operation in its log entry, from 0.
    ///
    /// Log index and position together identify an operation.
    pub fn position(&self) -> u32 {
        self.header.position
    }

    /// Returns the raw store, to read bytes. [`Item`](crate::Item), [`Map`](crate::Map) and
    /// [`Set`](crate::Set) are more convenient.
    pub fn store(&self) -> Store<'_> {
        Store::new(self.host)
    }

    /// Writes a line to the log of this node; see [`log!`](crate::log!).
    pub fn log(&self, level: Level, text: fmt::Arguments<'_>) {
        let text = text.as_str().map_or_else(|| Cow::Owned(text.to_string()), Cow::Borrowed);
        self.host.log(level, &text[..text.floor_char_boundary(LOG_BYTES_MAX)]);
    }
}

impl fmt::Debug for ReadContext<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ReadContext").field("header", &self.header).finish_non_exhaustive()
    }
}

/// Context of an operation from the log: reads like a [`ReadContext`], and also writes.
///
/// A read sees the earlier writes of the same operation. Writes, requests, timers and closed
/// sessions take effect only if the operation succeeds. If it returns an error or traps, they are
/// all dropped.
pub struct Context<'a, M> {
    read: ReadContext<'a>,
    random: Random,
    /// The host, if it is a journal.
    journal: Option<&'a Journal<'a>>,
    /// The number of isolated handlers that are running, one inside the other (`handlers.rs`).
    nested_handlers: u8,
    /// During a step of a migration: the progress of its *conversions*, which are calls such as `Map::migrate`.
    pub(crate) conversions: Option<Conversions>,
    /// While the host asks for the *inputs* of a migration: the collections that it has converted so far.
    pub(crate) inputs: Option<Vec<Stored>>,
    /// Set by every use of [`Context::store_mut`], to detect a migration that writes before its conversions.
    pub(crate) has_written: bool,
    /// Set while the module learns that another cluster has refused one of its messages. It may then send new messages
    /// even if their queue is full.
    pub(crate) is_handling_refusal: bool,
    /// The hash of the running call's partition key, such as the customer `ann`. See [`Context::random`] for its use.
    pub(crate) key_hash: Option<u32>,
    /// True once a write has seen that the cluster is the only partition. Later writes then need no check.
    pub(crate) is_alone: bool,
    /// Set by the default [`Module::session_adopted`], so that `session_created` decides on a new worker.
    pub(crate) checks_new_worker: bool,
    /// The error of the first timer that was too large. [`Context::set_timer`] has no result, so [`Context::run`]
    /// returns it.
    pub(crate) refused_timer: Option<Error>,
    module: PhantomData<fn() -> M>,
}

impl<'a, M: Module> Context<'a, M> {
    pub(crate) fn new(host: &'a dyn Host, header: Header) -> Self {
        let random = Random::new(header.seed);
        let read = ReadContext { may_write: true, ..ReadContext::new::<M>(host, header) };
        Self {
            read,
            random,
            journal: None,
            nested_handlers: 0,
            conversions: None,
            inputs: None,
            has_written: false,
            is_handling_refusal: false,
            key_hash: None,
            is_alone: false,
            checks_new_worker: false,
            refused_timer: None,
            module: PhantomData,
        }
    }

    /// Runs an operation, or a part that can be undone. Fails if that has set a timer that is too large.
    pub(crate) fn run<T>(&mut self, part: impl FnOnce(&mut Self) -> Result<T>) -> Result<T> {
        let result = part(self);
        self.refused_timer.take().map_or(result, Err)
    }

    pub(crate) fn host(&self) -> &'a dyn Host {
        self.read.host
    }

    pub(crate) fn journal(&self) -> Option<&'a Journal<'a>> {
        self.journal
    }

    /// Allows reading and writing unlisted handles. A migration needs this, because it also uses the collections of
    /// the module version from or to which it converts the data.
    pub(crate) fn begin_migration(&mut self) {
        self.read.is_migrating = true;
        self.read.assert_listed = None;
    }

    pub(crate) fn note_input(&mut self, input: impl FnOnce() -> Stored) {
        if let Some(inputs) = &mut self.inputs {
            inputs.push(input());
        }
    }

    /// Notes that the rest of this operation runs the handlers of messages.
    pub(crate) fn begin_delivery(&mut self) {
        self.read.is_delivering = true;
    }

    /// Gives the next handler of a batch a time of its own. The host leaves a microsecond free for each.
    pub(crate) fn advance_time(&mut self) {
        self.read.header.time = self.read.header.time.after(std::time::Duration::from_micros(1));
    }

    pub(crate) fn begin_session_hook(&mut self, hook: SessionHook) {
        self.read.session_hook = Some(hook);
    }

    pub(crate) fn set_unbuilt_indexes(&mut self, indexes: Vec<Declaration>) {
        self.read.unbuilt_indexes = indexes;
    }

    pub(crate) fn bypassed_indexes_mut(&mut self) -> &mut Option<Vec<Declaration>> {
        &mut self.read.bypassed_indexes
    }

    /// Panics if a `#[module]` stores a value under a name that no listed collection has, such as a dropped one. A migration may
    /// do that.
    pub(crate) fn assert_may_fill(&self, handle: &Declaration) {
        if const { M::__DEFINITION.is_some() } && !self.read.is_migrating {
            assert_name_listed::<M>(handle);
        }
    }

    /// As [`ReadContext::store_for`], to write.
    pub(crate) fn store_mut_for(&mut self, handle: &Declaration) -> StoreMut<'_> {
        // Call `store_for` only because it checks the handle.
        self.store_for(handle);
        bypass::note_write(self, handle);
        self.store_mut()
    }

    /// Runs a part of this operation with a journal as its host, which records the writes to undo them.
    pub(crate) fn with_journal<T>(
        &mut self,
        journal: &Journal<'_>,
        part: impl FnOnce(&mut Context<'_, M>) -> Result<T>,
    ) -> Result<T> {
        let mut inner = Context::new(journal, self.read.header.clone());
        inner.journal = Some(journal);
        inner.nested_handlers = self.nested_handlers;
        if self.read.is_migrating {
            inner.begin_migration();
            inner.set_unbuilt_indexes(self.read.unbuilt_indexes.clone());
        }
        inner.is_handling_refusal = self.is_handling_refusal;
        inner.key_hash = self.key_hash;
        inner.is_alone = self.is_alone;
        inner.read.session_hook = self.read.session_hook;
        // Lend the generator to the part, so that it does not repeat the numbers of this operation.
        std::mem::swap(&mut inner.random, &mut self.random);
        inner.read.bypassed_indexes = self.read.bypassed_indexes.take();
        let result = inner.run(part);
        self.read.bypassed_indexes = inner.read.bypassed_indexes;
        self.random = inner.random;
        result
    }

    /// Returns the random number generator. All nodes get the same numbers, and each operation gets
    /// different ones.
    pub fn random(&mut self) -> &mut Random {
        // A new UUID may later serve as a partition key, and must then lead back to this partition. So tell the
        // generator which partition this is. Only a module with partition keys or messages has `__MESSAGING`.
        if const { M::__MESSAGING.is_some() } && self.random.partition.is_none() {
            self.random.partition = Some(match self.place() {
                Ok(Some(place)) => OwnPartition { number: place.partition, count: place.count },
                Ok(None) | Err(_) => OwnPartition { number: 1, count: 1 },
            });
        }
        // `follow_keys` is true with the feature `strict-keys`. An id that a call for `ann` creates must then lead to
        // her partition even after a split. So pick ids from her *bucket*: the keys that no split separates from `ann`.
        if const { ids::follow_keys::<M>() } {
            self.random.bucket = match (self.key_hash, self.random.partition) {
                (Some(hash), Some(partition)) => Bucket::of(hash, partition),
                _ => None,
            };
        }
        &mut self.random
    }

    /// Returns a UUID that sorts by time (version 7).
    ///
    /// The first part is [`ReadContext::time`] in milliseconds, and the rest is random. UUIDs of
    /// the same millisecond are in no particular order. As a partition key, the UUID selects this partition.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// # use std::time::Duration;
    /// const EVENTS: Map<Uuid, String> = Map::new("events");
    ///
    /// struct Events;
    ///
    /// #[module(collections(EVENTS))]
    /// impl Events {
    ///     #[command]
    ///     fn record(cx: &mut Context<Self>, text: String) -> Result<Uuid> {
    ///         let id = cx.uuid_v7();
    ///         EVENTS.insert(cx, &id, &text)?;
    ///         Ok(id)
    ///     }
    /// }
    ///
    /// let mut sim = Sim::native::<Events>();
    /// let first = sim.record("first")?;
    /// sim.advance(Duration::from_millis(1));
    /// assert!(first < sim.record("second")?);
    /// # Ok::<(), quorate_sim::Failure>(())
    /// ```
    #[cfg(feature = "uuid")]
    pub fn uuid_v7(&mut self) -> crate::Uuid {
        let millis = self.read.time().as_micros() / 1000;
        self.random().own_uuid(|bytes| uuid::Builder::from_unix_timestamp_millis(millis, &bytes))
    }

    /// Returns true once this operation has done its share of work, and should leave the rest to a timer. Ask before
    /// each unit of work, such as a row. The first answer is always false, and all nodes get the same answers.
    ///
    /// The share is 32 million fuel, 256 KiB of writes, 8 MiB of scans, or 1000 effects of 256 KiB in total, but at
    /// most half of each limit. A native test has no fuel, so each answer there counts as a million.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// const PRICES: Map<u64, u64> = Map::new("prices");
    /// const ROUND_FROM: Timers<u64> = Timers::new("round-from");
    ///
    /// fn round_prices<M: Module>(cx: &mut Context<M>, mut from: u64) -> Result<()> {
    ///     while let Some((id, cents)) = PRICES.range(cx, from..).next().transpose()? {
    ///         if cx.should_yield() {
    ///             ROUND_FROM.set(cx, &id, cx.time());
    ///             break;
    ///         }
    ///         PRICES.insert(cx, &id, &cents.next_multiple_of(100))?;
    ///         from = id + 1;
    ///     }
    ///     Ok(())
    /// }
    /// ```
    pub fn should_yield(&self) -> bool {
        #[cfg(target_arch = "wasm32")]
        return crate::export::wasm::should_yield();
        #[cfg(not(target_arch = "wasm32"))]
        return self.read.host.should_yield();
    }

    /// Returns the raw store, to write bytes.
    pub fn store_mut(&mut self) -> StoreMut<'_> {
        self.has_written = true;
        StoreMut::new(self.read.host)
    }

    /// Sends a request to a client.
    ///
    /// The cluster keeps the request until the client acknowledges it or the session ends. The
    /// client receives all requests in order, and after a reconnect some of them again. If the
    /// session does not exist, nothing happens.
    ///
    /// A request has at most 1 MiB. By default, one operation may have 10 000 effects (requests,
    /// timers, closed sessions) of 16 MiB in total. An operation that exceeds a limit traps.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// struct Post;
    ///
    /// #[module(request = String)]
    /// impl Post {
    ///     #[command]
    ///     fn post(cx: &mut Context<Self>, to: SessionId, text: String) -> Result<()> {
    ///         cx.send(to, &text)
    ///     }
    /// }
    ///
    /// let mut sim = Sim::native::<Post>();
    /// let bob = sim.session(&[]);
    /// sim.post(bob, "hello")?;
    /// assert_eq!(sim.requests(bob), ["hello"]);
    /// sim.acknowledge(bob, 1)?;
    /// assert!(sim.requests(bob).is_empty());
    /// # Ok::<(), quorate_sim::Failure>(())
    /// ```
    ///
    /// # Errors
    /// An error of the codec, if it cannot encode the request.
    pub fn send(&mut self, session: SessionId, request: &M::Request) -> Result<()> {
        self.send_to(&[session], request)
    }

    /// Sends the same request to several clients, as [`Context::send`] does.
    ///
    /// The request counts as one effect, and is stored once.
    ///
    /// # Errors
    /// As [`Context::send`].
    pub fn send_to(&mut self, sessions: &[SessionId], request: &M::Request) -> Result<()> {
        if !sessions.is_empty() {
            let payload = <M::Codec as Codec<M::Request>>::encode(request)?;
            self.read.host.emit(&wire::request_effect(sessions, &payload));
        }
        Ok(())
    }

    /// Sets a timer: the cluster calls [`Module::timer`] when replicated time reaches `due`.
    ///
    /// A timer with the same key is replaced. A key has at most 256 bytes, and a payload at most
    /// 64 KiB. Otherwise the operation fails with [`Error::KEY_TOO_LONG`] or [`Error::VALUE_TOO_LARGE`] once your
    /// function returns.
    ///
    /// This method is for a module that implements [`Module`] by hand. With `#[module]`, use [`Timers`](crate::Timers).
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// # use quorate_sim::Sim;
    /// use std::time::Duration;
    ///
    /// const RINGING: Set<String> = Set::new("ringing");
    ///
    /// struct Clock;
    ///
    /// impl Module for Clock {
    ///     // ...
    /// #     const STATE_VERSION: u32 = 1;
    /// #     type Codec = Json;
    /// #     type Command = String;
    /// #     type Response = ();
    /// #     type Query = ();
    /// #     type Answer = Vec<String>;
    /// #     type Request = ();
    ///     fn command(cx: &mut Context<Self>, name: String) -> Result<()> {
    ///         let due = cx.time().after(Duration::from_secs(60));
    ///         cx.set_timer(&name, due, b"");
    ///         Ok(())
    ///     }
    ///
    ///     fn timer(cx: &mut Context<Self>, timer: Timer<'_>) -> Result<()> {
    ///         let name = String::from_utf8_lossy(timer.key).into_owned();
    ///         RINGING.insert(cx, &name).map(drop)
    ///     }
    /// #     fn query(cx: &ReadContext, _: ()) -> Result<Vec<String>> {
    /// #         RINGING.range::<String>(cx, ..).collect()
    /// #     }
    /// }
    ///
    /// # export_module!(Clock, name: "clock");
    /// let mut sim = Sim::native::<Clock>();
    /// let session = sim.session(&[]);
    /// sim.call(session, "egg".to_owned())?;
    /// sim.advance(Duration::from_secs(59));
    /// assert!(sim.query(())?.is_empty());
    /// sim.advance(Duration::from_secs(1));
    /// assert_eq!(sim.query(())?, ["egg"]);
    /// # Ok::<(), quorate_sim::Failure>(())
    /// ```
    pub fn set_timer(&mut self, key: impl AsRef<[u8]>, due: Timestamp, payload: &[u8]) {
        let key = key.as_ref();
        for (what, bytes, limit, code) in [
            ("key", key.len(), TIMER_KEY_BYTES_MAX, Error::KEY_TOO_LONG),
            ("payload", payload.len(), TIMER_PAYLOAD_BYTES_MAX, Error::VALUE_TOO_LARGE),
        ] {
            if bytes > limit {
                let text = format!("a timer's {what} of {bytes} bytes, at most {limit} are stored");
                self.refused_timer.get_or_insert_with(|| Error::reserved(code, text));
                return;
            }
        }
        self.read.host.emit(&wire::set_timer_effect(due, key, payload));
    }

    /// Cancels the timer with this key, if it is set.
    pub fn cancel_timer(&mut self, key: impl AsRef<[u8]>) {
        self.read.host.emit(&wire::cancel_timer_effect(key.as_ref()));
    }

    /// Closes a session. The cluster then calls [`Module::session_expired`].
    pub fn close_session(&mut self, session: SessionId) {
        self.read.host.emit(&wire::close_session_effect(session));
    }
}

impl<'a, M> Deref for Context<'a, M> {
    type Target = ReadContext<'a>;

    fn deref(&self) -> &ReadContext<'a> {
        &self.read
    }
}

impl<M> fmt::Debug for Context<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Context").field("header", &self.read.header).finish_non_exhaustive()
    }
}

/// Writes a line to the log of this node, for operators: `log!(cx, Level::Info, "{n} jobs")`.
///
/// A line is cut at 4 KiB, and the number of lines is limited. Each node writes its own lines. If a
/// node restarts and applies an entry again, its lines appear again.
#[macro_export]
macro_rules! log {
    ($cx:expr, $level:expr, $($text:tt)+) => {
        $crate::ReadContext::log(&$cx, $level, ::core::format_args!($($text)+))
    };
}
