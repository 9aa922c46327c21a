//! Library for writing Quorate modules.
//!
//! A module is a state machine that a cluster replicates. Every node calls it with the same
//! commands, in the same order. To write a module, put [`#[module]`](macro@module) on its
//! functions. The macro implements the trait [`Module`], which you can also do by hand.
//!
//! - [`Item`], [`Map`] and [`Set`] keep data in the replicated store. A [`Table`] can also find its
//!   entries by other fields, and [`Sequence`] numbers things.
//! - [`Timers`] call the module later, once or repeatedly.
//! - [`Context::send`] sends a request to a client. [`Topics`] sends one to all subscribers.
//! - A [`Feed`] has events that consumers follow in order.
//! - [`Jobs`] gives work to clients, and repeats it after a failure.
//! - [`SessionMap`] has entries that end with their session, such as locks. [`Sessions`] lists all
//!   sessions.
//! - An [`Outbox`] sends messages to another service or partition.
//! - An [`Owner`] says where data goes when a service doubles its partitions.
//! - A [`Sender`] tells a function which user, if any, has called it.
//!
//! Nodes must compute the same results, so a module must be deterministic:
//!
//! - Keep data only in the store. A node forgets the changes of a `static` after each call, and after
//!   each message handler, index function and row upgrade. So a static can only be a constant.
//!   [`constants!`] builds such statics once, with the module.
//! - Use [`ReadContext::time`] instead of a clock, and [`Context::random`] for random numbers.
//! - Use `BTreeMap` and `BTreeSet` instead of `HashMap` and `HashSet`, whose order differs between
//!   nodes.
//!
//! The features `json-view` (tools can show payloads as JSON), `postcard` (the codec) and `uuid`
//! are on by default. `bytes`, `chrono` and `decimal` add these types. New projects have two more features:
//!
//! - `strict-keys` prepares a module for *partitions*, several clusters that each have a part of the data. A new id
//!   then stays in the partition of the call that has created it, even after a split.
//! - `strict-times` makes the HTTP API refuse a timestamp that looks like seconds or milliseconds.
//!
//! This counter is a complete module. The test at its end runs it in the simulator `quorate-sim`,
//! which needs neither a cluster nor a WebAssembly compiler.
//!
//! ```
//! use quorate_guest::prelude::*;
//!
//! const VALUE: Item<u64> = Item::new("value");
//!
//! pub struct Counter;
//!
//! #[module(name = "counter", collections(VALUE))]
//! impl Counter {
//!     #[command]
//!     fn add(cx: &mut Context<Self>, amount: u64) -> Result<u64> {
//!         let value = Self::value(cx)?.saturating_add(amount);
//!         VALUE.set(cx, &value)?;
//!         Ok(value)
//!     }
//!
//!     #[query]
//!     fn value(cx: &ReadContext) -> Result<u64> {
//!         Ok(VALUE.get(cx)?.unwrap_or(0))
//!     }
//! }
//!
//! let mut sim = quorate_sim::Sim::native::<Counter>();
//! assert_eq!(sim.add(5), Ok(5));
//! assert_eq!(sim.value(), Ok(5));
//! ```

#![deny(missing_docs)]

#[cfg(any(target_arch = "wasm32", test))]
mod allocator;
mod calendar;
mod codec;
mod constants;
mod context;
#[cfg(quorate_provides = "getrandom")]
#[expect(unsafe_code, reason = "`getrandom` calls its backend with a raw pointer")]
mod entropy;
mod entry;
mod error;
mod export;
mod functions;
mod host;
mod ids;
mod invariants;
mod isolation;
#[cfg(quorate_provides = "log")]
mod logger;
mod manifest;
mod messages;
mod migration;
mod module;
#[doc(hidden)]
pub mod native;
mod per_partition;
mod place;
mod random;
mod rules;
#[cfg(feature = "schema")]
mod schema;
mod session;
mod split;
mod state_versions;
mod store;
mod types;
mod user;
mod wire;
mod work;

#[cfg(feature = "chrono")]
pub use chrono;
#[cfg(feature = "postcard")]
pub use codec::Postcard;
pub use codec::{Codec, CodecName, Json, Malformed, Raw};
pub use context::{Context, ReadContext};
pub use error::{Error, NamedError, Result};
pub use functions::{Caller, ModuleFunctions, Payload, TypedCall, present};
pub use host::{Level, Order};
pub use migration::{MigrationProgress, MigrationStep};
pub use module::{Module, Timer};
pub use place::partition_of;
pub use quorate_layout::messages::Peer;
pub use quorate_layout::place::Place;
pub use random::Random;
pub use rules::{JobReport, RuleModel, Step, StepCause};
#[cfg(feature = "decimal")]
pub use rust_decimal::{self, Decimal};
pub use schemars::JsonSchema;
pub use session::{Capabilities, SessionEnd, SessionId, Timestamp};
pub use split::Owner;
pub use store::{
    AnyUpgrade, Collection, Collections, EncodeKey, FailedJob, Feed, FeedEvent, FeedPage, Groups,
    HasPrefix, Index, Item, Job, JobState, JobTotals, Jobs, Key, Map, Matches, Outbox, Page, Piece,
    Range, Rows, Sequence, SessionMap, Sessions, Set, SetRange, Store, StoreMut, Table, TableIndex,
    TextField, Timers, Topics, Totals, TypedJobs, Upgrade, words,
};
#[cfg(feature = "bytes")]
pub use types::bytes::Bytes;
pub use user::{Sender, User, UserModule};
#[cfg(feature = "uuid")]
pub use uuid::Uuid;
pub use work::{JobAttempt, JobError};

/// Makes a module of the functions in an `impl` block, and exports it.
///
/// | option | meaning |
/// |---|---|
/// | `collections(A, B)` | all collections, except indexes, timers and outboxes |
/// | `dropped("drafts", "cards.remark")` | see [`Module::DROPPED`] |
/// | `error = BankError` | the enum with [`#[derive(ModuleError)]`](ModuleError) |
/// | `request = Job<Mail>` | the type of requests to clients |
/// | `edits = false` | see [`Module::ALLOWS_EDITS`] |
/// | `per_partition("item total")` | confirms that these parts, by kind and name, work separately in each partition |
/// | `relay = "courier"` | the name of the client that may carry messages; `relay` by default |
/// | `state_version = 2` | see [`Module::STATE_VERSION`]; 1 by default |
/// | `name = "bank"` | the name of the module; by default that of the crate |
///
/// Each function returns a [`Result`]. A query or invariant first takes `cx: &ReadContext`, a rule
/// `step: &Step<Self>`, and all others `cx: &mut Context<Self>`. A *hook*, which is a function that the cluster calls at an event such as a timer, may
/// leave out its last parameters.
///
/// | attribute | further parameters |
/// |---|---|
/// | `#[command]`, `#[query]` | any [`Payload`]. Clients may leave out an `Option`, and a parameter with `#[default]` or `#[default(100)]`. `#[serde(alias = "old")]` keeps an old name of a parameter |
/// | `#[invariant]` | none. The function states what must be true of the data, and fails with `assert!` or an error if it is not. The simulator runs it after each step, and a deployment on the data that it converts |
/// | `#[rule]` | none. The function fails in the same way if a [`Step`] is wrong. Only the simulator runs it |
/// | `#[timer(TIMERS)]` | the key of the timer |
/// | `#[schedule("0 8 * * MON")]` | the planned [`Timestamp`]. The expression is that of cron, in UTC unless it begins with `CRON_TZ=Europe/Berlin` or another zone |
/// | `#[job_done(JOBS)]` | a [`Job`] of [`TypedJobs`], and the result of its worker |
/// | `#[job_failed(JOBS)]` | the [`Job`] whose last attempt has failed |
/// | `#[message(from = "orders", key = account)]` | optionally `&`[`Peer`], and a message of an [`Outbox`]. Repeat `from` for each sender. `key` is a field of the message |
/// | `#[refused(OUTBOX)]` | a message of this [`Outbox`], and the [`Error`] with which its receiver has refused it |
/// | `#[init]`, `#[session_created]`, `#[session_expired]`, `#[request_acknowledged]` | as in [`Module`] |
/// | `#[migrate(from = 1)]`, `#[migrate_down(to = 1)]` | a [`MigrationStep`]. The result is `()` or a [`MigrationProgress`]. A migration that includes later ones names both `from` and `to` |
///
/// The expression of a schedule has five fields, for the minute, hour, day of month, month and day of week.
/// A field is `*`, a value, a range, a step such as `8-18/2`, or a list of these. Months and days of the week also have
/// names, such as `JAN` and `SUN`, and both 0 and 7 are Sunday. `@hourly`, `@daily`, `@weekly`, `@monthly`
/// and `@yearly` stand for whole expressions. The build refuses an expression that matches no time.
///
/// If both fields for the day are restricted, either may match: `0 0 1 * MON` runs on the first of each month and on
/// Mondays. Unlike in Vixie cron, a step over `*` is a restriction too, unless the step is 1.
///
/// If a change of the zone's clocks, as for daylight saving time, skips the planned time, the function runs at that
/// change. If the clocks repeat the planned time, the function runs once.
///
/// A deployment that keeps the name and the expression of a schedule loses no run. A function that fails is repeated
/// like a timer, and the times that pass meanwhile count as missed.
///
/// Payloads are JSON. Clients call `fn open_account(cx, owner: String)` with `{"open-account":{"owner":"ann"}}`, and
/// receive the JSON of its result. Options of `#[command(..)]` and `#[query(..)]` change this:
///
/// | option | JSON |
/// |---|---|
/// | `name = "open"` | `{"open":{"owner":"ann"}}` |
/// | `alias = "create"` | also `{"create":{"owner":"ann"}}` |
/// | `transparent` | `{"open-account":"ann"}`, for a single parameter |
/// | `unnamed` | `"ann"`, or `null` without a parameter, for the only command or query |
///
/// The option `key = account`, or `key = order.id`, names the string or integer that selects the partition of a call.
/// Another partition refuses the call with [`Error::WRONG_PARTITION`]. If `key` names the [`Sender`], the user's id is
/// the key, so only signed-in users can make the call.
///
/// A split moves a row with its [`Owner`], such as an order with its customer. If the key of a call or message is the
/// id of such a row, name its collection with `id_of = ORDERS`, so that the id still leads to the row after a split.
/// `id_of = none` says that the key is not such an id.
///
/// Users, the people who sign in on a web page, can call only functions with the option `users`. Such a function
/// takes a [`Sender`] after the context. A query with the option `public` takes none: it gives the same answer to
/// clients, to all users, and to visitors, who have not signed in.
///
/// For `impl Bank`, the macro also writes the trait `BankCalls`, with which a [`Caller`] calls these functions.
/// [`ModuleError`] has an example. The macro warns if a method of a client or the simulator, such as `close`, would
/// run instead of a function. Through [`ModuleFunctions`], a call always reaches the module.
pub use quorate_guest_macros::module;

/// Gives the errors of a module names, codes and fields.
///
/// The message is a format string, which can show the fields. Clients receive the code, the message, the name in
/// kebab-case, and the fields, which are [`Payload`] types.
///
/// ```
/// # use quorate_guest::prelude::*;
/// #[derive(Debug, PartialEq, ModuleError)]
/// pub enum PurseError {
///     #[error(code = 1, "only {available} are available")]
///     InsufficientFunds { available: u64 },
/// }
///
/// const BALANCE: Item<u64> = Item::new("balance");
///
/// pub struct Purse;
///
/// #[module(name = "purse", collections(BALANCE), error = PurseError)]
/// impl Purse {
///     #[command]
///     fn withdraw(cx: &mut Context<Self>, amount: u64) -> Result<()> {
///         let available = BALANCE.get(cx)?.unwrap_or(10);
///         let rest = available.checked_sub(amount).ok_or(PurseError::InsufficientFunds { available })?;
///         BALANCE.set(cx, &rest)
///     }
/// }
///
/// let mut sim = quorate_sim::Sim::native::<Purse>();
/// assert_eq!(sim.withdraw(4), Ok(()));
/// assert_eq!(sim.withdraw(7), Err(PurseError::InsufficientFunds { available: 6 }.into()));
/// ```
pub use quorate_guest_macros::ModuleError;

/// Makes a struct a [`Key`](trait@Key). It has the encoding and the order of a tuple of its fields, so a newtype can take
/// over the data of its inner type.
///
/// ```
/// # use quorate_guest::prelude::*;
/// #[derive(Key)]
/// struct OrderId(u64);
///
/// const ORDERS: Map<OrderId, String> = Map::new("orders");
/// ```
pub use quorate_guest_macros::Key;

/// Derives `Serialize` and `Deserialize` for a stored type, and proves that each of its values reads back from JSON.
///
/// Without this proof, a collection decodes each value that it writes, and compares the two. The stored bytes are the
/// same either way, so a module can add or remove the derive at any time.
///
/// ```
/// # use quorate_guest::prelude::*;
/// #[derive(Row)]
/// struct Order {
///     #[serde(rename = "by")]
///     customer: String,
///     shipped: Option<Timestamp>,
///     payment: Payment,
/// }
///
/// #[derive(Row)]
/// #[serde(rename_all = "kebab-case")]
/// enum Payment {
///     Cash,
///     Card { fee: f64 },
/// }
///
/// const ORDERS: Map<u64, Order> = Map::new("orders");
/// ```
///
/// A field is a number, a string, a time, an id, another `Row`, or a list, map, tuple or `Option` of these. The
/// attributes of serde may rename fields and give them defaults. For a type whose proof fails, the compiler names the
/// cause. Derive `Serialize` and `Deserialize` for it instead.
pub use quorate_guest_macros::Row;

/// Everything that most modules need: `use quorate_guest::prelude::*`.
pub mod prelude {
    // `Feed`, `Owner`, `User`, `Sender`, `Step` and `Upgrade` are not here: many modules glob-import their own types with
    // these names.

    // `#[derive(JsonSchema)]` needs the name `schemars`.
    pub use schemars::{self, JsonSchema};
    pub use serde::{Deserialize, Serialize};

    #[cfg(feature = "bytes")]
    pub use crate::Bytes;
    #[cfg(feature = "decimal")]
    pub use crate::Decimal;
    #[cfg(feature = "chrono")]
    pub use chrono::{DateTime, NaiveDate, Utc};
    pub use quorate_guest_macros::{Key, ModuleError, Row, module};

    #[cfg(feature = "postcard")]
    pub use crate::Postcard;
    #[cfg(feature = "uuid")]
    pub use crate::Uuid;
    pub use crate::{
        Capabilities, Codec, CodecName, Collections, Context, Error, FailedJob, Index, Item, Job,
        JobState, JobTotals, Jobs, Json, Level, Malformed, Map, MigrationProgress, MigrationStep,
        Module, Outbox, Page, Raw, ReadContext, Result, Sequence, SessionEnd, SessionId,
        SessionMap, Sessions, Set, Table, Timer, Timers, Timestamp, Topics, TypedJobs,
        export_module, log,
    };
}

/// Items that the macros of this crate use.
#[doc(hidden)]
pub mod __private {
    pub use serde;

    pub mod row {
        pub use crate::codec::row::{NeverNull, ObjectKey, ReadsBack, note_row};
    }
    pub use crate::entry::{Export, run, run_with_users};
    #[cfg(target_arch = "wasm32")]
    pub use crate::export::wasm;
    pub use crate::functions::{
        AnyValue, Call, Definition, ErrorVariant, Field, Form, Function, Reply, ValueType, Values,
        erase, ignore_timer,
    };
    pub use crate::invariants::Invariant;
    pub use crate::manifest::Manifest;
    #[cfg(not(target_arch = "wasm32"))]
    pub use crate::messages::relay;
    pub use crate::messages::{MessageHandler, MessageType, Messaging, RefusalHandler};
    pub use crate::rules::{CommandEnum, Rule, decode_response};
    pub use crate::split::forwards::IdOf;
    pub use crate::state_versions::{refuse_jump, refuse_skipped_upgrade};
    pub use crate::store::jobs::cron::{Cron, TimeZone};
    pub use crate::store::jobs::schedules::Schedule;
    pub use crate::store::jobs::typed_jobs::DoneJob;
    pub use crate::store::migration::stored::key_types;
    pub use crate::store::table::row_versions::RowVersions;
    pub use crate::work::{JobReports, SLOTS_MAX};
}
