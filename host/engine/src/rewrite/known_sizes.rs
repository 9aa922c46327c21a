//! Finds the sizes of bulk instructions that are constants, because small ones need [no check](super::metering).
//!
//! Compilers write such a size as an `i32.const`, which may pass through a local. wasmtime 48 knew a few more ways for
//! it to be constant, such as a global. Both charge the same fuel for these. But here a call that has run out of fuel
//! traps at that instruction, whereas there it went on to its next check, and succeeded if none came.

use std::collections::HashMap;

use wasmparser::Operator;

/// Follows the instructions of one function.
pub(super) struct KnownSizes {
    top: Option<u32>,
    /// The locals whose latest assignment was a constant.
    locals: HashMap<u32, Assignment>,
    /// The open blocks, beginning with the body of the function.
    blocks: Vec<Block>,
    blocks_seen: u32,
}

#[derive(Clone, Copy)]
struct Assignment {
    value: u32,
    depth: usize,
    block: Block,
}

/// A block, a loop, or one arm of an `if`.
#[derive(Clone, Copy, PartialEq)]
struct Block {
    number: u32,
    /// The number of the innermost loop around the block's instructions. 0 outside of loops.
    innermost_loop: u32,
}

impl KnownSizes {
    pub(super) fn new() -> Self {
        let body = Block { number: 0, innermost_loop: 0 };
        Self { top: None, locals: HashMap::new(), blocks: vec![body], blocks_seen: 0 }
    }

    /// Returns the topmost operand, if it is a known constant.
    pub(super) fn top(&self) -> Option<u32> {
        self.top
    }

    pub(super) fn follow(&mut self, operator: &Operator<'_>) {
        let top = self.top.take();
        match *operator {
            Operator::I32Const { value } => self.top = Some(value.cast_unsigned()),
            Operator::Nop => self.top = top,
            Operator::LocalGet { local_index } => self.top = self.value_of(local_index),
            Operator::LocalSet { local_index } => self.assign(local_index, top),
            Operator::LocalTee { local_index } => {
                self.assign(local_index, top);
                self.top = top;
            }
            Operator::Block { .. } | Operator::If { .. } => self.open_block(false),
            Operator::Loop { .. } => self.open_block(true),
            Operator::Else => {
                self.blocks.pop();
                self.open_block(false);
            }
            Operator::End => _ = self.blocks.pop(),
            _ => {}
        }
    }

    fn current(&self) -> Block {
        *self.blocks.last().expect("the body is open until its last instruction")
    }

    fn open_block(&mut self, is_loop: bool) {
        self.blocks_seen += 1;
        let number = self.blocks_seen;
        let innermost_loop = if is_loop { number } else { self.current().innermost_loop };
        self.blocks.push(Block { number, innermost_loop });
    }

    fn assign(&mut self, local: u32, value: Option<u32>) {
        let depth = self.blocks.len() - 1;
        match value {
            Some(value) => {
                self.locals.insert(local, Assignment { value, depth, block: self.current() })
            }
            None => self.locals.remove(&local),
        };
    }

    /// An assignment holds until its block ends, because a branch may skip it. It does not hold in a loop that begins
    /// after it, because a later part of that loop may assign the local again.
    fn value_of(&self, local: u32) -> Option<u32> {
        let Assignment { value, depth, block } = *self.locals.get(&local)?;
        let holds = self.blocks.get(depth) == Some(&block)
            && self.current().innermost_loop == block.innermost_loop;
        if holds { Some(value) } else { None }
    }
}
