//! Stands in for `coverage.rs` without the feature `wasm`, where no module has counters.

use std::convert::Infallible;
use std::sync::Arc;

use quorate_core::module::{Instance, ModuleHash, ModuleLimits};
use quorate_core::state::Fault;

use crate::library::Library;

#[derive(Debug)]
pub(super) struct Coverage {
    pub(super) module: ModuleHash,
    never: Infallible,
}

impl Coverage {
    pub(super) fn new(_: &Arc<Library>, _: &[u8], _: &ModuleLimits) -> Option<Self> {
        None
    }

    pub(super) fn lend(&mut self) -> Result<Box<dyn Instance>, Fault> {
        match self.never {}
    }

    pub(super) fn take_back(&mut self, _: Box<dyn Instance>) {}

    pub(super) fn take_features(&mut self) -> Vec<u32> {
        match self.never {}
    }

    pub(super) fn differences(&mut self) -> Vec<u8> {
        match self.never {}
    }

    pub(super) fn unreached(&self, _: &dyn Fn(u32) -> bool) -> Vec<String> {
        match self.never {}
    }
}
