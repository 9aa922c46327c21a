//! Simulator for testing Quorate modules.
//!
//! A simulation runs a module in the process of the test, with clients and virtual time. It uses
//! the same state machine as a node (`quorate-core`), so sessions, commands, requests, timers,
//! limits and upgrades work as in a cluster. There are no disks, networks or elections.
//!
//! The simulator is a crate of its own, so that no module has to compile the state machine or the engine.
//!
//! A module can run in two ways:
//!
//! - [`Sim::native`] runs it as native code. This needs no WebAssembly compiler, and you can use a
//!   debugger.
//! - `Sim::wasm` runs the WebAssembly module in the engine of a node. This needs the feature
//!   `wasm`.
//!
//! [`native_and_wasm!`] creates a test for both ways. [`Services`] connects several modules and partitions.
//! [`Search`] looks for steps that break the module. [`replay()`] runs a saved call of a real cluster again.
//!
//! Every simulation also checks that the module is deterministic and that its payloads are encoded
//! correctly; see [`Checks`]. After each step, it runs the module's functions with `#[invariant]` and `#[rule]`.
//!
//! ```
//! use std::time::Duration;
//! use quorate_guest::prelude::*;
//! use quorate_sim::Sim;
//!
//! const COUNT: Item<u64> = Item::new("count");
//! const RESET: Timers<()> = Timers::new("reset");
//!
//! /// Counts visits. The count returns to 0 one hour after the first visit.
//! struct Visits;
//!
//! #[module(name = "visits", collections(COUNT))]
//! impl Visits {
//!     #[command]
//!     fn visit(cx: &mut Context<Self>) -> Result<u64> {
//!         let count = COUNT.get(cx)?.unwrap_or(0) + 1;
//!         if count == 1 {
//!             RESET.set(cx, &(), cx.time().after(Duration::from_secs(3600)));
//!         }
//!         COUNT.set(cx, &count)?;
//!         Ok(count)
//!     }
//!
//!     #[timer(RESET)]
//!     fn reset(cx: &mut Context<Self>) -> Result<()> {
//!         COUNT.remove(cx)
//!     }
//! }
//!
//! let mut sim = Sim::native::<Visits>();
//! assert_eq!(sim.visit(), Ok(1));
//! assert_eq!(sim.visit(), Ok(2));
//! sim.advance(Duration::from_secs(3600));
//! assert_eq!(sim.visit(), Ok(1));
//! ```

#![deny(missing_docs)]

mod both;
mod builder;
mod calls;
mod divergence;
mod failure;
mod input_reader;
mod library;
mod machine;
mod native;
mod notes;
mod random;
mod recorder;
pub mod replay;
pub mod script;
mod search;
mod services;
mod sim;
mod split_driver;
#[cfg(feature = "wasm")]
mod wasm;
mod work;

pub use builder::Builder;
pub use calls::{SessionCaller, UserCaller};
pub use divergence::Divergence;
pub use failure::{Failure, ModuleError, Problem, StartError, Trapped};
pub use machine::{
    BrokenInvariant, Checks, ColdCall, End, FailedHook, Fuel, OperatorCaller, PayloadKind, Request,
    SimMachine, SimResult,
};
pub use replay::replay;
#[cfg(feature = "wasm")]
pub use replay::replay_wasm;
pub use search::{Bug, Search, SearchError, SearchProgress, SearchReport, UnreachedFunction};
pub use services::{Backup, Faults, Service, ServiceCaller, Services, StoppedPair};
#[doc(hidden)]
pub use services::{Network, RelayError, Relays};
pub use sim::{Sim, Untyped, UpgradeFailed};
pub use split_driver::SplitError;
#[doc(hidden)]
pub use split_driver::{SplitDriver, SplitPace, SplitProgress};

pub use quorate_core::limits::Limits;
pub use quorate_core::module::{Manifest, Trap};
pub use quorate_core::records::NotActivated;
pub use quorate_core::result::Refusal;
pub use quorate_guest::User;
