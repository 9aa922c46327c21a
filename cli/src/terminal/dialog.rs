//! Shows the progress, remarks and questions of a deployment on standard error.

use quorate_operator::Progress;
use quorate_operator::deployment::Dialog;

use super::confirm::confirm;
use super::progress::ProgressBar;
use crate::error::Result;
use crate::options::GlobalArgs;

#[derive(Debug)]
pub(crate) struct TerminalDialog<'a> {
    options: &'a GlobalArgs,
    bar: ProgressBar,
}

impl<'a> TerminalDialog<'a> {
    pub(crate) fn new(options: &'a GlobalArgs) -> Self {
        Self { options, bar: ProgressBar::new(options) }
    }
}

impl Dialog for TerminalDialog<'_> {
    fn progress(&self) -> &dyn Progress {
        &self.bar
    }

    fn inform(&self, text: &str) {
        eprintln!("{text}");
    }

    fn warn(&self, text: &str) {
        eprintln!("warning: {text}");
    }

    fn confirm(&self, action: &str) -> Result<()> {
        confirm(action, self.options)
    }
}
