//! The dialog of the CLI with its user: input, output, confirmations, progress bars and signals.

pub(crate) mod confirm;
pub(crate) mod dialog;
pub(crate) mod input;
pub(crate) mod journal;
pub(crate) mod log_line;
pub(crate) mod log_queue;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod signals;
