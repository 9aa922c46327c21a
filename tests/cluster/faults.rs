//! Tests real nodes that crash (`crash`), modules that misbehave on purpose (`modules`), and proxies between the nodes
//! (`proxy`).

pub(crate) mod crash;
mod modules;
pub(crate) mod proxy;
