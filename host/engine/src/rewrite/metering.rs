//! Code that counts fuel. The [counter](crate::fuel) is negative while fuel is left, and each cost is added to it.
//!
//! 1. A function keeps the counter in a local. It adds the costs of a run of instructions in one step, before each
//!    branch, call, `loop`, `if`, `else` and `end`.
//! 2. It saves the counter in the global [`FUEL`](super::FUEL) before a call, a return or `unreachable`, and loads it
//!    again after a call.
//! 3. It checks the counter at its entry, at the head of each loop, and before an instruction that has a size.
//!
//! These rules belong to the engine level. They decide whether a call that exceeds its fuel in its last instructions
//! still succeeds, and how much fuel a call has used when it traps between two saves. They are the rules of wasmtime
//! 48, with which the logs of releases up to 0.2.0 were written.

use wasm_encoder::{BlockType, Function};
use wasmparser::Operator;

use super::{Added, Locals, accessed_offsets};
use crate::cost;

/// An instruction needs no check if its size is a constant, and costs at most this.
const UNCHECKED_COST_MAX: u64 = 128;

/// Adds the counting code to one function.
pub(super) struct Meter {
    added: Added,
    locals: Locals,
    memory_bytes_max: u64,
    /// The costs of the instructions since the last addition.
    pending: u64,
    /// The offset of the `if` of each check.
    checks: Vec<u32>,
}

impl Meter {
    pub(super) fn new(added: Added, locals: Locals, memory_bytes_max: u64) -> Self {
        Self { added, locals, memory_bytes_max, pending: cost::FUNCTION_ENTRY, checks: Vec::new() }
    }

    pub(super) fn enter(&mut self, out: &mut Function) {
        self.load(out);
        self.check(out);
    }

    /// Returns the offsets of the checks.
    pub(super) fn leave(mut self, out: &mut Function) -> Vec<u32> {
        self.save(out);
        self.checks
    }

    /// `top` is the topmost operand, if it is a known constant.
    pub(super) fn before(&mut self, operator: &Operator<'_>, top: Option<u32>, out: &mut Function) {
        use Operator::*;
        self.pending += cost::of_instruction(operator);
        match operator {
            Unreachable | Return | Call { .. } | CallIndirect { .. } => self.save(out),
            Loop { .. } | If { .. } | Else | End | Br { .. } | BrIf { .. } | BrTable { .. } => {
                self.add_pending(out);
            }
            _ => {}
        }
        if let Some(unit_cost) = cost::per_unit_of_size(operator) {
            self.pay_for_size(top, unit_cost, out);
        }
        // An access that no address can make valid counts like `unreachable`.
        if accessed_offsets(operator).is_some_and(|offsets| offsets.end > self.memory_bytes_max) {
            self.save(out);
        }
    }

    pub(super) fn after(&mut self, operator: &Operator<'_>, out: &mut Function) {
        match operator {
            Operator::Call { .. } | Operator::CallIndirect { .. } => self.load(out),
            Operator::Loop { .. } => self.check(out),
            _ => {}
        }
    }

    /// The size is the topmost operand, and stays on the stack.
    fn pay_for_size(&mut self, size: Option<u32>, unit_cost: u64, out: &mut Function) {
        if let Some(size) = size {
            let cost = u64::from(size) * unit_cost;
            self.pending += cost;
            if cost <= UNCHECKED_COST_MAX {
                return;
            }
        } else {
            let Locals { fuel, size, .. } = self.locals;
            let mut code = out.instructions();
            code.local_tee(size).local_get(size).i64_extend_i32_u();
            code.i64_const(unit_cost.cast_signed()).i64_mul();
            code.local_get(fuel).i64_add().local_set(fuel);
        }
        self.check(out);
    }

    fn add_pending(&mut self, out: &mut Function) {
        let cost = std::mem::take(&mut self.pending).cast_signed();
        if cost > 0 {
            let fuel = self.locals.fuel;
            out.instructions().local_get(fuel).i64_const(cost).i64_add().local_set(fuel);
        }
    }

    fn save(&mut self, out: &mut Function) {
        self.add_pending(out);
        out.instructions().local_get(self.locals.fuel).global_set(self.added.fuel);
    }

    fn load(&self, out: &mut Function) {
        out.instructions().global_get(self.added.fuel).local_set(self.locals.fuel);
    }

    fn check(&mut self, out: &mut Function) {
        self.add_pending(out);
        let fuel = self.locals.fuel;
        out.instructions().local_get(fuel).i64_const(0).i64_ge_s();
        self.checks.push(out.byte_len() as u32);
        let mut code = out.instructions();
        code.if_(BlockType::Empty).local_get(fuel).call(self.added.refuel).local_set(fuel).end();
    }
}
