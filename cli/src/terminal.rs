//! Input, output, questions and signals.

pub(crate) mod confirm;
pub(crate) mod dialog;
pub(crate) mod input;
pub(crate) mod log_line;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod signals;
