//! Hides the [spare pages](crate::restorer) from a module. They are the end of the real memory, and the global
//! [`SPARE_PAGES`](super::SPARE_PAGES) counts them. `memory.grow` hands them out before it grows the real memory.

use wasm_encoder::{BlockType, Function, ValType};

use super::{Added, Locals};

const GIVES_PAGES: BlockType = BlockType::Result(ValType::I32);

/// Writes the replacement of `memory.size`.
pub(super) fn size(added: Added, out: &mut Function) {
    out.instructions().memory_size(0).global_get(added.spare_pages).i32_sub();
}

/// Writes the replacement of `memory.grow`.
pub(super) fn grow(added: Added, locals: Locals, out: &mut Function) {
    let spare = added.spare_pages;
    let Locals { size: wanted, i32: old_real_size, .. } = locals;
    let mut code = out.instructions();
    code.local_tee(wanted).global_get(spare).i32_le_u().if_(GIVES_PAGES);
    code.memory_size(0).global_get(spare).i32_sub();
    code.global_get(spare).local_get(wanted).i32_sub().global_set(spare);
    code.else_();
    code.local_get(wanted).global_get(spare).i32_sub().memory_grow(0).local_tee(old_real_size);
    code.i32_const(-1).i32_eq().if_(GIVES_PAGES).i32_const(-1).else_();
    code.local_get(old_real_size).global_get(spare).i32_sub().i32_const(0).global_set(spare);
    code.end().end();
}
