//! Library for writing Quorate modules.
//!
//! A module is a state machine that a cluster replicates. Every node calls it with the same
//! commands, in the same order. To write a module, implement [`Module`] and export it with
//! [`export_module!`].
//!
//! - [`Item`], [`Map`] and [`Set`] keep data in the replicated store. A [`Table`] can also find its
//!   entries by other fields, and [`Sequence`] numbers things.
//! - [`Timers`] call the module later, or again and again.
//! - [`Context::send`] sends a request to a client. [`Topics`] sends it to all that subscribed.
//! - [`Jobs`] gives work to clients, and repeats it after a failure.
//! - [`SessionMap`] has entries that end with their session, such as locks. [`Sessions`] knows all
//!   clients.
//!
//! Nodes must compute the same results, so a module must be deterministic:
//!
//! - Keep data only in the store. The memory of the module is discarded after each log entry, so do
//!   not store anything in a `static`.
//! - Use [`ReadContext::time`] instead of a clock, and [`Context::random`] for random numbers.
//! - Use `BTreeMap` and `BTreeSet` instead of `HashMap` and `HashSet`, whose order differs between
//!   nodes.
//!
//! The features `json-view` (tools can show payloads as JSON), `postcard` (the codec) and `uuid`
//! are on by default.
//!
//! This counter is a complete module. The test at its end runs it in the simulator `quorate-sim`,
//! which needs neither a cluster nor a WebAssembly compiler.
//!
//! ```
//! use quorate_guest::prelude::*;
//!
//! pub struct Counter;
//!
//! const VALUE: Item<u64> = Item::new("value");
//!
//! #[derive(Serialize, Deserialize, JsonSchema)]
//! #[serde(rename_all = "kebab-case")]
//! pub enum Command {
//!     Add(u64),
//!     Reset,
//! }
//!
//! impl Module for Counter {
//!     const STATE_VERSION: u32 = 1;
//!     const COLLECTIONS: Collections<Self> = &[&VALUE];
//!     type Codec = Json;
//!     type Command = Command;
//!     type Response = u64;
//!     type Query = ();
//!     type Answer = u64;
//!     type Request = ();
//!
//!     fn command(cx: &mut Context<Self>, command: Command) -> Result<u64> {
//!         let value = match command {
//!             Command::Add(n) => VALUE.get(cx)?.unwrap_or(0).saturating_add(n),
//!             Command::Reset => 0,
//!         };
//!         VALUE.set(cx, &value)?;
//!         Ok(value)
//!     }
//!
//!     fn query(cx: &ReadContext, _: ()) -> Result<u64> {
//!         Ok(VALUE.get(cx)?.unwrap_or(0))
//!     }
//! }
//!
//! export_module!(Counter, name: "counter");
//!
//! let mut sim = quorate_sim::Sim::native::<Counter>();
//! let session = sim.session(&[]);
//! assert_eq!(sim.call(session, Command::Add(5)), Ok(5));
//! assert_eq!(sim.query(()), Ok(5));
//! ```

#![deny(missing_docs)]

#[cfg(target_arch = "wasm32")]
mod allocator;
mod codec;
mod compat;
mod context;
mod entry;
mod error;
mod export;
mod host;
mod manifest;
mod migration;
mod module;
#[doc(hidden)]
pub mod native;
mod random;
#[cfg(feature = "schema")]
mod schema;
mod session;
mod store;
mod wire;

#[cfg(feature = "postcard")]
pub use codec::Postcard;
pub use codec::{Codec, CodecName, Json, Malformed, Raw};
#[doc(hidden)]
pub use compat::Progress;
pub use context::{Context, ReadContext};
pub use error::{Error, Result};
pub use host::{Level, Order};
pub use migration::{MigrationProgress, MigrationStep};
pub use module::{Module, Timer};
pub use random::Random;
pub use schemars::JsonSchema;
pub use session::{Capabilities, SessionEnd, SessionId, Timestamp};
pub use store::{
    Collection, Collections, EncodeKey, HasPrefix, Index, Item, Job, JobState, JobTotals, Jobs,
    Key, Map, Piece, Range, Sequence, SessionMap, Sessions, Set, SetRange, Store, StoreMut, Table,
    TableIndex, Timers, Topics,
};
#[cfg(feature = "uuid")]
pub use uuid::Uuid;

/// Everything that most modules need: `use quorate_guest::prelude::*`.
pub mod prelude {
    // `#[derive(JsonSchema)]` needs the name `schemars`.
    pub use schemars::{self, JsonSchema};
    pub use serde::{Deserialize, Serialize};

    #[cfg(feature = "postcard")]
    pub use crate::Postcard;
    #[doc(hidden)]
    pub use crate::Progress;
    #[cfg(feature = "uuid")]
    pub use crate::Uuid;
    pub use crate::{
        Capabilities, Codec, CodecName, Collections, Context, Error, Index, Item, Job, JobState,
        JobTotals, Jobs, Json, Level, Malformed, Map, MigrationProgress, MigrationStep, Module,
        Raw, ReadContext, Result, Sequence, SessionEnd, SessionId, SessionMap, Sessions, Set,
        Table, Timer, Timers, Timestamp, Topics, export_module, log,
    };
}

/// Items that the macros of this crate use.
#[doc(hidden)]
pub mod __private {
    pub use crate::entry::Export;
    #[cfg(target_arch = "wasm32")]
    pub use crate::export::wasm;
    pub use crate::manifest::Manifest;
}
