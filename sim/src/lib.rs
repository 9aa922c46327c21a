//! Simulator for testing Quorate modules.
//!
//! A simulation runs a module in the process of the test, with clients and virtual time. It uses
//! the same state machine as a node (`quorate-core`), so sessions, commands, requests, timers,
//! limits and upgrades work as in a cluster. There are no disks, networks or elections.
//!
//! A module can run in two ways:
//!
//! - [`Sim::native`] runs it as native code. This needs no WebAssembly compiler, and you can use a
//!   debugger.
//! - `Sim::wasm` runs the WebAssembly module in the engine of a node. This needs the feature
//!   `wasm`.
//!
//! [`native_and_wasm!`] creates a test for both ways.
//!
//! Every simulation also checks that the module is deterministic and that its payloads are encoded
//! correctly; see [`Checks`].
//!
//! ```
//! use std::time::Duration;
//! use quorate_guest::prelude::*;
//! use quorate_sim::Sim;
//!
//! /// Counts visits. The count returns to 0 one hour after the first visit.
//! struct Visits;
//!
//! const COUNT: Item<u64> = Item::new("count");
//!
//! impl Module for Visits {
//!     const STATE_VERSION: u32 = 1;
//!     type Codec = Json;
//!     type Command = ();
//!     type Response = u64;
//!     type Query = ();
//!     type Answer = u64;
//!     type Request = ();
//!
//!     fn command(cx: &mut Context<Self>, _: ()) -> Result<u64> {
//!         let count = COUNT.get(cx)?.unwrap_or(0) + 1;
//!         if count == 1 {
//!             let due = cx.time().after(Duration::from_secs(3600));
//!             cx.set_timer("reset", due, b"");
//!         }
//!         COUNT.set(cx, &count)?;
//!         Ok(count)
//!     }
//!
//!     fn query(cx: &ReadContext, _: ()) -> Result<u64> {
//!         Ok(COUNT.get(cx)?.unwrap_or(0))
//!     }
//!
//!     fn timer(cx: &mut Context<Self>, _: Timer<'_>) -> Result<()> {
//!         COUNT.remove(cx)
//!     }
//! }
//!
//! export_module!(Visits, name: "visits");
//!
//! let mut sim = Sim::native::<Visits>();
//! let session = sim.session(&[]);
//! assert_eq!(sim.call(session, ()), Ok(1));
//! assert_eq!(sim.call(session, ()), Ok(2));
//! // The client repeats the command. It gets the same response, and the count stays the same.
//! assert_eq!(sim.call_again(session), Ok(2));
//! assert_eq!(sim.query(()), Ok(2));
//! sim.advance(Duration::from_secs(3600));
//! assert_eq!(sim.query(()), Ok(0));
//! ```

#![deny(missing_docs)]

mod both;
mod builder;
mod compat;
mod divergence;
mod failure;
mod library;
mod machine;
mod native;
mod notes;
mod recorder;
pub mod script;
mod sim;
#[cfg(feature = "wasm")]
mod wasm;

pub use builder::Builder;
#[doc(hidden)]
pub use compat::*;
pub use divergence::Divergence;
pub use failure::{Failure, ModuleError, Problem, StartError, Trapped};
pub use machine::{Checks, End, FailedHook, Fuel, PayloadKind, Request, SimMachine, SimResult};
pub use sim::{Sim, Untyped, UpgradeFailed};

pub use quorate_core::limits::Limits;
pub use quorate_core::module::{Manifest, Trap};
pub use quorate_core::records::NotActivated;
pub use quorate_core::result::Refusal;
