//! The *write barrier*: code that records each change of an instance, so that the host can [undo it](crate::image).
//!
//! | an instruction changes | the barrier |
//! |---|---|
//! | the memory | *marks* the written cards, by storing a 1 for each in the card table |
//! | a global, or the size of the memory | does nothing, because the host looks at these after each call |
//! | the table, or a segment | sets the global [`ALTERED`](super::ALTERED) |
//!
//! No other instruction of the features that [admission](crate::admission) enables changes an instance.
//!
//! A mark stands for its card and the next one. So a single mark covers a store that crosses into the next card, and
//! most offsets need no addition. The mark follows the write, whose address is then known to be inside the memory.

use wasm_encoder::{BlockType, Function, InstructionSink, MemArg, MemArgTarget};
use wasmparser::Operator;

use super::{Added, Locals, accessed_offsets};
use crate::image::CARD_BYTES;

/// The index of the memory with the card table.
pub(super) const CARD_MEMORY: u32 = 1;
const CARD_SHIFT: i32 = CARD_BYTES.ilog2() as i32;

enum Change {
    /// A store. The local has the type of its value.
    Store {
        value: u32,
    },
    /// A write of many bytes. The operands are the address, a source or a value, and the size.
    Bulk,
    Permanent,
}

fn change_of(operator: &Operator<'_>, locals: Locals) -> Option<Change> {
    use Operator::*;
    Some(match operator {
        I32Store { .. } | I32Store8 { .. } | I32Store16 { .. } => {
            Change::Store { value: locals.i32 }
        }
        I64Store { .. } | I64Store8 { .. } | I64Store16 { .. } | I64Store32 { .. } => {
            Change::Store { value: locals.i64 }
        }
        F32Store { .. } => Change::Store { value: locals.f32 },
        F64Store { .. } => Change::Store { value: locals.f64 },
        MemoryCopy { .. } | MemoryFill { .. } | MemoryInit { .. } => Change::Bulk,
        TableSet { .. }
        | TableGrow { .. }
        | TableFill { .. }
        | TableCopy { .. }
        | TableInit { .. }
        | ElemDrop { .. }
        | DataDrop { .. } => Change::Permanent,
        _ => return None,
    })
}

/// Copies the address and the size of a write into locals, and leaves the operands as they are.
pub(super) fn before(operator: &Operator<'_>, added: Added, locals: Locals, out: &mut Function) {
    let Some(change) = change_of(operator, locals) else { return };
    let mut code = out.instructions();
    match change {
        Change::Store { value } => code.local_set(value).local_tee(locals.address).local_get(value),
        Change::Bulk => {
            code.local_set(locals.size).local_set(locals.i32).local_tee(locals.address);
            code.local_get(locals.i32).local_get(locals.size)
        }
        Change::Permanent => code.i32_const(1).global_set(added.altered),
    };
}

/// Marks the cards of a write.
pub(super) fn after(operator: &Operator<'_>, locals: Locals, out: &mut Function) {
    let mut code = out.instructions();
    match change_of(operator, locals) {
        Some(Change::Store { .. }) => {
            let offsets = accessed_offsets(operator).expect("a store has an offset");
            let skipped_cards = offsets.start / CARD_BYTES as u64;
            let skipped_bytes = skipped_cards * CARD_BYTES as u64;
            code.local_get(locals.address);
            // If the address is the last one of its card, the store must still end within the next card.
            if offsets.end - skipped_bytes > CARD_BYTES as u64 + 1 {
                code.i32_const((offsets.start - skipped_bytes) as i32).i32_add();
            }
            mark(&mut code, skipped_cards);
        }
        Some(Change::Bulk) => {
            mark(code.local_get(locals.address), 0);
            // Most sizes are small, and `memory.fill` is a call into the host.
            code.local_get(locals.size).i32_const(CARD_BYTES as i32).i32_gt_u();
            code.if_(BlockType::Empty);
            code.local_get(locals.address).i32_const(CARD_SHIFT).i32_shr_u().i32_const(1);
            code.local_get(locals.size).i32_const(CARD_SHIFT).i32_shr_u().i32_const(1).i32_add();
            code.memory_fill(CARD_MEMORY).end();
        }
        Some(Change::Permanent) | None => {}
    }
}

/// Takes an address from the stack, and marks the card that lies `skipped_cards` behind it.
fn mark(code: &mut InstructionSink<'_>, skipped_cards: u64) {
    let target = MemArgTarget::Memory(CARD_MEMORY);
    let card = MemArg { offset: skipped_cards, align: 0, target, ordering: None };
    code.i32_const(CARD_SHIFT).i32_shr_u().i32_const(1).i32_store8(card);
}
