//! The rule by which long work is divided into steps (docs/internals/module-abi.md, "Steps").
//!
//! A *step* is a module call that does a part of some long work, such as a migration. Before each *unit* of this work,
//! such as a row, the module asks whether the step is *spent*, which means that it has done its share.
//!
//! The last unit may cost as much as the commands that have written its data. So a step has higher limits than a
//! command, although its share is much smaller.
//!
//! Any other operation can ask whether it should *yield*, and continue in a timer. It has a share too, but keeps the
//! limits of a command.
//!
//! These numbers decide which log entry writes which key. A change needs a new level.

use crate::keys::TimerEvent;
use crate::module::ModuleLimits;
use crate::module_input::{self, tag};

/// The limits of a step, as a multiple of those of a command. It covers the share, and then the removal of one row and
/// the insertion of another.
const HEADROOM: u64 = 4;
/// The same for the fuel of a background step, which removes no row. Commands wait this long if the step loops.
const BACKGROUND_HEADROOM: u64 = 2;

/// The share of fuel while commands wait anyway. It takes about a tenth of a second.
const FOREGROUND_FUEL: u64 = 128_000_000;
/// The share of fuel between commands.
const BACKGROUND_FUEL: u64 = 32_000_000;
/// The share of writes, which is about a thousand small rows.
const WRITTEN_BYTES: u64 = 256 << 10;
/// The share of scans. Deleting a large value takes little fuel, but a migration must keep the value for an undo.
const SCANNED_BYTES: u64 = 8 << 20;
/// The share of effects, for an operation that can yield.
const EFFECTS: u64 = 1000;
const EFFECT_BYTES: u64 = 256 << 10;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// A call of a deployment or a split. Its operation is alone in its log entry.
    Foreground,
    /// A background timer. It may share its log entry with commands.
    Background,
}

/// The work that a step has done.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StepWork {
    pub(crate) fuel: u64,
    pub(crate) written_bytes: u64,
    pub(crate) scanned_bytes: u64,
    pub(crate) effects: u64,
    pub(crate) effect_bytes: u64,
}

impl StepWork {
    /// Returns the share of an operation that is not a step. Half of each limit is left for its last unit.
    pub(crate) fn share_of_operation(limits: &ModuleLimits) -> Self {
        Self {
            fuel: BACKGROUND_FUEL.min(limits.fuel_per_command / 2),
            written_bytes: WRITTEN_BYTES.min(limits.write_bytes_max / 2),
            scanned_bytes: SCANNED_BYTES,
            effects: EFFECTS.min(limits.effects_max / 2),
            effect_bytes: EFFECT_BYTES.min(limits.effect_bytes_max / 2),
        }
    }

    pub(crate) fn reaches(self, share: Self) -> bool {
        self.fuel >= share.fuel
            || self.written_bytes >= share.written_bytes
            || self.scanned_bytes >= share.scanned_bytes
            || self.effects >= share.effects
            || self.effect_bytes >= share.effect_bytes
    }
}

impl StepKind {
    /// Returns the kind of step that an input stands for, and sets the flag that tells the module so. Returns `None` for
    /// any other call.
    pub fn mark(input: &mut [u8]) -> Option<Self> {
        let (tag, body) = module_input::split(input)?;
        let kind = Self::of(tag, body)?;
        module_input::set_step_flag(input);
        Some(kind)
    }

    fn of(tag: u8, body: &[u8]) -> Option<Self> {
        let u32_at = |offset| Some(u32::from_le_bytes(*body.get(offset..)?.first_chunk()?));
        match tag {
            tag::MIGRATE
            | tag::MIGRATE_STEP
            | tag::DESCRIBE
            | tag::PREPARE
            | tag::DESCRIBE_SPLIT => Some(Self::Foreground),
            // A split halves a call that exceeds the limits of a command. Only a call for a single key needs more.
            tag::FIND_OWNERS if u32_at(8)? == 1 => Some(Self::Foreground),
            tag::ADOPT if u32_at(0)? == 1 => Some(Self::Foreground),
            tag::TIMER => {
                // The key follows the due time and its own length.
                let key = body.get(12..)?.get(..u32_at(8)? as usize)?;
                if TimerEvent::Module(key).is_background() { Some(Self::Background) } else { None }
            }
            _ => None,
        }
    }

    pub fn limits(self, of_command: &ModuleLimits) -> ModuleLimits {
        let mut limits = limits(of_command);
        if self == Self::Background {
            let fuel = of_command.fuel_per_command.max(BACKGROUND_FUEL);
            limits.fuel_per_command = fuel.saturating_mul(BACKGROUND_HEADROOM);
        }
        limits
    }

    pub(crate) fn share(self, of_command: &ModuleLimits) -> StepWork {
        let foreground = StepWork {
            fuel: FOREGROUND_FUEL,
            written_bytes: WRITTEN_BYTES,
            scanned_bytes: SCANNED_BYTES,
            effects: u64::MAX,
            effect_bytes: u64::MAX,
        };
        match self {
            Self::Foreground => foreground,
            // A larger share would use up the budget of the log entry, whose later commands would be refused.
            Self::Background => StepWork {
                fuel: BACKGROUND_FUEL.min(of_command.fuel_per_command),
                written_bytes: WRITTEN_BYTES.min(of_command.write_bytes_max),
                ..foreground
            },
        }
    }
}

/// Returns the limits of a foreground step. None is below its default for a command, because the library's own work
/// does not shrink with the cluster's limits, and the data may be older than they are.
pub fn limits(of_command: &ModuleLimits) -> ModuleLimits {
    let default = ModuleLimits::default();
    let raised = |limit: u64, min: u64| limit.saturating_mul(HEADROOM).max(min);
    ModuleLimits {
        fuel_per_command: raised(of_command.fuel_per_command, default.fuel_per_command),
        write_bytes_max: raised(of_command.write_bytes_max, default.write_bytes_max),
        response_bytes_max: of_command.response_bytes_max.max(default.response_bytes_max),
        effects_max: of_command.effects_max.max(default.effects_max),
        effect_bytes_max: of_command.effect_bytes_max.max(default.effect_bytes_max),
        ..*of_command
    }
}
