//! A model of `probe`, the module that the simulated cluster runs. The checks compare the model's answers with those of
//! the cluster.
//!
//! The module stores a total, a few numbered registers, and the number of broadcasts.

use std::collections::BTreeMap;

use serde_json::{Value, json};

/// A command of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Adds to the total, and returns the new total.
    Add(u64),
    /// Sets a register to a value, and returns the old value.
    Put(u32, u64),
    /// Compare-and-swap: the register, the expected value, and the new value. Returns the old value.
    Swap(u32, u64, u64),
    /// Subscribes the session to later broadcasts, and returns the number of earlier ones.
    Subscribe,
    /// Sends the number of this broadcast to all subscribers.
    Broadcast,
    /// Sets a timer that fires after this many milliseconds.
    Timer(u64),
    /// Writes, and then traps.
    Trap,
    /// Writes, and then returns an error.
    Fail,
    /// Stores this many bytes, which nobody reads. Returns the number that identifies the command.
    Fill(u32),
}

/// A query of the module.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Query {
    Total,
    Register(u32),
}

/// The query for all timers that have fired. Its answer grows by about 64 bytes with each of them.
pub const FIRED_TIMERS: &[u8] = br#""fired""#;

impl Action {
    /// Returns the payload of a command. `number` identifies the command within the run.
    pub fn encode(self, number: u64) -> Vec<u8> {
        let action = match self {
            Self::Add(amount) => json!({"add": amount}),
            Self::Put(register, value) => json!({"put": [register, value]}),
            Self::Swap(register, expected, value) => json!({"swap": [register, expected, value]}),
            Self::Subscribe => json!("subscribe"),
            Self::Broadcast => json!("broadcast"),
            Self::Timer(in_ms) => json!({"timer": in_ms}),
            Self::Trap => json!("trap"),
            Self::Fail => json!("fail"),
            Self::Fill(bytes) => json!({"fill": bytes}),
        };
        encode(&json!({"number": number, "action": action}))
    }

    /// Returns the name for [`crate::simulation::coverage`].
    pub fn name(self) -> &'static str {
        match self {
            Self::Add(_) => "add",
            Self::Put(..) => "put",
            Self::Swap(..) => "swap",
            Self::Subscribe => "subscribe",
            Self::Broadcast => "broadcast",
            Self::Timer(_) => "timer",
            Self::Trap => "trap",
            Self::Fail => "fail",
            Self::Fill(_) => "fill",
        }
    }

    /// Returns true if the command always fails. A failed command writes nothing.
    pub fn always_fails(self) -> bool {
        matches!(self, Self::Trap | Self::Fail)
    }
}

impl Query {
    pub fn encode(self) -> Vec<u8> {
        encode(&match self {
            Self::Total => json!("total"),
            Self::Register(register) => json!({"register": register}),
        })
    }
}

fn encode(value: &Value) -> Vec<u8> {
    serde_json::to_vec(value).expect("JSON is encodable")
}

/// The part of the module's state that clients can read.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Model {
    total: u64,
    registers: BTreeMap<u32, u64>,
    broadcasts: u64,
}

impl Model {
    /// Executes the command with this `number`. Returns its response, or `None` for a failing command, and for a timer,
    /// whose response is a time that the model does not know.
    pub fn execute(&mut self, number: u64, action: Action) -> Option<u64> {
        match action {
            Action::Add(amount) => {
                self.total += amount;
                Some(self.total)
            }
            Action::Put(register, value) => {
                Some(self.registers.insert(register, value).unwrap_or(0))
            }
            Action::Swap(register, expected, value) => {
                let held = self.registers.entry(register).or_insert(0);
                let before = *held;
                if before == expected {
                    *held = value;
                }
                Some(before)
            }
            Action::Subscribe => Some(self.broadcasts),
            Action::Broadcast => {
                self.broadcasts += 1;
                Some(self.broadcasts)
            }
            Action::Fill(_) => Some(number),
            Action::Timer(_) | Action::Trap | Action::Fail => None,
        }
    }

    pub fn read(&self, query: Query) -> u64 {
        match query {
            Query::Total => self.total,
            Query::Register(register) => self.registers.get(&register).copied().unwrap_or(0),
        }
    }
}
