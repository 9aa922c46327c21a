//! Tests real nodes that crash (`crash`), freeze (`frozen_leader`) or lose their files (`lost_files`), modules that
//! misbehave on purpose (`modules`), proxies between the nodes (`proxy`), and faults in the surroundings of a node
//! (`surroundings`).

pub(crate) mod crash;
mod frozen_leader;
mod lost_files;
mod modules;
pub(crate) mod proxy;
mod surroundings;
