//! The interface through which a deployment talks to the person who runs it.

use std::fmt;

use crate::{Progress, Result};

/// Shows remarks and asks questions in the middle of a deployment. The CLI implements this for a terminal.
pub trait Dialog: fmt::Debug {
    fn progress(&self) -> &dyn Progress;

    /// Shows one line of information.
    fn inform(&self, text: &str);

    /// Shows one line as a warning.
    fn warn(&self, text: &str);

    /// Fails unless the user agrees. `action` is a clause, such as "this deletes the data of kv".
    fn confirm(&self, action: &str) -> Result<()>;
}
