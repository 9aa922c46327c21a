//! Names of earlier releases, so that their tests still compile.

use crate::machine::{SimMachine, SimResult};

// Exported again, because `use Alias::Variant` does not work with a `type`.
#[doc(hidden)]
#[deprecated = "use `PayloadKind`"]
pub use crate::machine::PayloadKind as Kind;

#[doc(hidden)]
#[deprecated = "use `SimMachine`"]
pub type Machine = SimMachine;

#[doc(hidden)]
#[deprecated = "use `SimResult`"]
pub type Told<T> = SimResult<T>;

impl SimMachine {
    #[doc(hidden)]
    #[deprecated = "use `dry_run_migration`"]
    pub fn rehearse_migration(&mut self, from: u32, to: u32, argument: &[u8]) -> SimResult<()> {
        self.dry_run_migration(from, to, argument)
    }
}
