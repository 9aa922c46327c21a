//! Input, output, questions and signals.

pub(crate) mod confirm;
#[path = "../operator/src/escape.rs"]
pub(crate) mod escape;
pub(crate) mod input;
pub(crate) mod log_line;
pub(crate) mod output;
pub(crate) mod progress;
pub(crate) mod signals;
