//! Tests real nodes that crash (`crash`), and modules that misbehave on purpose (`modules`).

pub(crate) mod crash;
mod modules;
