//! Names of earlier releases, so that their modules still compile.

use crate::context::Context;
use crate::error::Result;
use crate::module::Module;
use crate::session::{Capabilities, SessionEnd, SessionId};
use crate::store::{Collection, Sequence, Sessions};

// Enums and traits are exported again, because `use Alias::Variant` does not work with a `type`.
#[doc(hidden)]
#[deprecated = "use `MigrationProgress`"]
pub use crate::migration::MigrationProgress as Progress;

/// Earlier items of [`crate::native`].
pub(crate) mod native {
    #[deprecated = "use `CallAborted`"]
    pub use crate::native::CallAborted as Ended;
    #[deprecated = "use `ExportedModule`"]
    pub use crate::native::ExportedModule as Exported;
    #[deprecated = "use `PanicReport`"]
    pub use crate::native::PanicReport as Panic;
    #[deprecated = "use `abort_call`"]
    pub use crate::native::abort_call as end_call;

    #[doc(hidden)]
    #[deprecated = "see docs/internals/module-abi.md"]
    pub const LOG_BYTES_MAX: usize = crate::host::LOG_BYTES_MAX;
    #[doc(hidden)]
    #[deprecated = "see docs/internals/module-abi.md"]
    pub const SCAN_KEYS_MAX: u32 = crate::host::SCAN_KEYS_MAX;
}

impl Sequence {
    #[doc(hidden)]
    #[deprecated = "use `continue_after`"]
    pub fn go_on_after<M: Module>(&self, cx: &mut Context<'_, M>, last: u64) -> Result<()> {
        self.continue_after(cx, last)
    }
}

// Older modules call `begin` and `end` themselves. Today the library does that for each listed collection.
impl Sessions {
    #[doc(hidden)]
    #[deprecated = "list the collection in `Module::COLLECTIONS` instead"]
    pub fn begin<M: Module>(
        &self,
        cx: &mut Context<'_, M>,
        session: SessionId,
        capabilities: &Capabilities,
    ) -> Result<()> {
        // First remove any entry that the session already has, so that the new capabilities replace it.
        Collection::end(self, cx, session, SessionEnd::Other)?;
        Collection::begin(self, cx, session, capabilities).map(drop)
    }

    #[doc(hidden)]
    #[deprecated = "list the collection in `Module::COLLECTIONS` instead"]
    pub fn end<M: Module>(&self, cx: &mut Context<'_, M>, session: SessionId) -> Result<()> {
        Collection::end(self, cx, session, SessionEnd::Other).map(drop)
    }
}
