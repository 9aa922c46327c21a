//! Predicts the size of an answer from the recent answers of its function.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use parking_lot::RwLock;
use quorate_protocol::v2::Outcome;

use super::SMALL_BYTES;
use crate::monitor::FunctionId;

/// Beyond this many functions, all are forgotten. A module without a schema may accept any name.
const FUNCTIONS_MAX: usize = 1024;

/// A moving average for each function that has had a large answer. All other functions are expected to need no room.
#[derive(Debug, Default)]
pub struct AnswerSizes {
    averages: RwLock<BTreeMap<FunctionId, usize>>,
    /// False while `averages` is empty, so that a node with only small answers needs no lock.
    has_averages: AtomicBool,
}

impl AnswerSizes {
    pub fn expected(&self, function: FunctionId) -> usize {
        if !self.has_averages.load(Relaxed) {
            return 0;
        }
        self.averages.read().get(&function).copied().unwrap_or(0)
    }

    pub fn learn(&self, function: FunctionId, bytes: usize) {
        if bytes <= SMALL_BYTES && self.expected(function) == 0 {
            return;
        }
        let mut averages = self.averages.write();
        if averages.len() >= FUNCTIONS_MAX {
            averages.clear();
        }
        let average = averages.get(&function).map_or(bytes, |old| (3 * old + bytes) / 4);
        if average > SMALL_BYTES {
            averages.insert(function, average);
        } else {
            averages.remove(&function);
        }
        self.has_averages.store(!averages.is_empty(), Relaxed);
    }
}

/// Returns the size of the module's answer, or `None` if the module has not answered.
pub fn answer_bytes(outcome: &Outcome) -> Option<usize> {
    match outcome {
        Outcome::Success { payload } | Outcome::ApplicationError { payload, .. } => {
            Some(payload.len())
        }
        _ => None,
    }
}
