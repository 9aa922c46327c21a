//! Tests real nodes that crash (`crash`), modules that misbehave on purpose (`modules`), proxies between the nodes
//! (`proxy`), and faults in the surroundings of a node (`surroundings`).

pub(crate) mod crash;
mod modules;
pub(crate) mod proxy;
mod surroundings;
