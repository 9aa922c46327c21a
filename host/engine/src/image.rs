//! Undoes the writes to a module's memory.
//!
//! The memory is divided into *cards*. The [write barrier](crate::rewrite) and the host functions *mark* each card
//! that they write, in a table with a byte for each card. After a call, the marked cards are copied back from the
//! module's *image*, which is its memory before any call. So the cost depends on what a call writes, and hardly on the
//! size of the memory.
//!
//! Within a call, a module can set a *checkpoint*, and later *rewind* its memory to it. The libraries isolate handlers
//! and the functions of rows in this way.

use std::ops::Range;
use std::sync::Arc;

use wasmparser::{DataKind, Operator, Parser, Payload};

pub(crate) const CARD_BYTES: usize = 256;
/// Most checkpoints that can be open at once. Each may hold a copy of the whole memory. This is a part of the ABI.
const CHECKPOINTS_MAX: usize = 4;
/// A layer keeps room for this many cards between calls.
const SPARE_CARDS_MAX: usize = 1024;

type Card = [u8; CARD_BYTES];

/// Copies of some cards.
#[derive(Debug, Default)]
struct Layer {
    /// For each card of the memory, its position in `cards`, counted from 1. 0 if the layer lacks the card.
    positions: Vec<u32>,
    /// Index and content.
    cards: Vec<(usize, Card)>,
}

impl Layer {
    fn get(&self, index: usize) -> Option<&Card> {
        let position = self.positions.get(index)?.checked_sub(1)?;
        Some(&self.cards[position as usize].1)
    }

    /// Adds the card with zeros if the layer lacks it.
    fn get_or_add(&mut self, index: usize) -> &mut Card {
        if self.positions.len() <= index {
            self.positions.resize(index + 1, 0);
        }
        if self.positions[index] == 0 {
            self.cards.push((index, [0; CARD_BYTES]));
            self.positions[index] = self.cards.len() as u32;
        }
        &mut self.cards[self.positions[index] as usize - 1].1
    }

    /// Empties the layer, and appends the indices of its cards to `indices`.
    fn drain_into(&mut self, indices: &mut Vec<usize>) {
        for (index, _) in &self.cards {
            self.positions[*index] = 0;
            indices.push(*index);
        }
        self.cards.clear();
        self.cards.shrink_to(SPARE_CARDS_MAX);
    }
}

/// The initial memory of a module. The cards that no data segment touches are zeros, and take no room.
#[derive(Debug, Default)]
pub(crate) struct Image(Layer);

impl Image {
    /// # Errors
    /// Fails unless `code` is an admitted module, whose segments have constant offsets.
    pub(crate) fn of(code: &[u8]) -> wasmtime::Result<Self> {
        let mut image = Self::default();
        for payload in Parser::new(0).parse_all(code) {
            let Payload::DataSection(segments) = payload? else { continue };
            for segment in segments {
                let segment = segment?;
                let DataKind::Active { offset_expr, .. } = segment.kind else { continue };
                let Operator::I32Const { value } = offset_expr.get_operators_reader().read()?
                else {
                    wasmtime::bail!("the offset of a data segment is not a constant");
                };
                image.write(value.cast_unsigned() as usize, segment.data);
            }
        }
        Ok(image)
    }

    fn write(&mut self, mut address: usize, mut bytes: &[u8]) {
        while !bytes.is_empty() {
            let room = &mut self.0.get_or_add(address / CARD_BYTES)[address % CARD_BYTES..];
            let (part, rest) = bytes.split_at(room.len().min(bytes.len()));
            room[..part.len()].copy_from_slice(part);
            address += part.len();
            bytes = rest;
        }
    }
}

/// Marks the cards of bytes that the host has written.
pub(crate) fn mark(table: &mut [u8], written: Range<usize>) {
    table[written.start / CARD_BYTES..written.end.div_ceil(CARD_BYTES)].fill(1);
}

/// The earlier contents of one instance's memory.
///
/// Each open checkpoint has a layer, with the cards in which it differs from the layers below and the image. The layer
/// above these is that of the last checkpoint that was rewound. It stays, so that the next checkpoint copies only the
/// cards that were written since. A card that is not marked equals its topmost copy.
#[derive(Debug, Default)]
pub(crate) struct MemoryHistory {
    image: Arc<Image>,
    layers: [Layer; CHECKPOINTS_MAX + 1],
    open_checkpoints: usize,
    /// The cards that [`Self::take_marks`] has found, until they are saved or restored.
    written: Vec<usize>,
    /// The most that was copied back at once. So much of the memory, at least, is resident.
    pub(crate) restored_bytes_max: usize,
    /// The address from which writes are never undone. `None` on a node.
    pub(crate) kept_from: Option<usize>,
}

impl MemoryHistory {
    pub(crate) fn new(image: Arc<Image>) -> Self {
        Self { image, ..Self::default() }
    }

    pub(crate) fn has_checkpoint(&self) -> bool {
        self.open_checkpoints > 0
    }

    pub(crate) fn has_room_for_checkpoint(&self) -> bool {
        self.open_checkpoints < CHECKPOINTS_MAX
    }

    /// Notes and clears the marks of a memory with `memory_bytes`. Each of the three methods below needs this first.
    pub(crate) fn take_marks(&mut self, table: &mut [u8], memory_bytes: usize) {
        const GROUP: usize = 64;
        let count = self.kept_from.unwrap_or(memory_bytes).min(memory_bytes) / CARD_BYTES;
        let (groups, _) = table[..count.next_multiple_of(GROUP)].as_chunks_mut::<GROUP>();
        let mut next_unnoted = 0;
        for (first, group) in (0..).step_by(GROUP).zip(groups) {
            let (words, _) = group.as_chunks::<8>();
            if words.iter().fold(0, |marks, word| marks | u64::from_le_bytes(*word)) == 0 {
                continue;
            }
            for (first, word) in (first..).step_by(8).zip(words) {
                // A mark is a 1, so each has a single bit.
                let mut marks = u64::from_le_bytes(*word);
                while marks != 0 {
                    let index = first + marks.trailing_zeros() as usize / 8;
                    marks &= marks - 1;
                    // A mark also stands for the next card.
                    self.written.extend(index.max(next_unnoted)..(index + 2).min(count));
                    next_unnoted = index + 2;
                }
            }
            *group = [0; GROUP];
        }
    }

    /// Opens a checkpoint with the current content of `memory`.
    pub(crate) fn checkpoint(&mut self, memory: &[u8]) {
        assert!(self.has_room_for_checkpoint());
        let (cards, _) = memory.as_chunks();
        for index in self.written.drain(..) {
            *self.layers[self.open_checkpoints].get_or_add(index) = cards[index];
        }
        self.open_checkpoints += 1;
    }

    /// Returns `memory` to the innermost checkpoint, and closes it.
    pub(crate) fn rewind(&mut self, memory: &mut [u8]) {
        assert!(self.has_checkpoint());
        self.copy_back(memory, self.open_checkpoints);
        self.open_checkpoints -= 1;
    }

    /// Returns `memory` to the image, and closes all checkpoints.
    pub(crate) fn restore(&mut self, memory: &mut [u8]) {
        self.copy_back(memory, 0);
        self.open_checkpoints = 0;
    }

    /// Gives `memory` the content of the image with the lowest `depth` layers, and empties the other layers.
    fn copy_back(&mut self, memory: &mut [u8], depth: usize) {
        let (kept, dropped) = self.layers.split_at_mut(depth);
        dropped.iter_mut().for_each(|layer| layer.drain_into(&mut self.written));
        self.restored_bytes_max = self.restored_bytes_max.max(self.written.len() * CARD_BYTES);
        let (cards, _) = memory.as_chunks_mut();
        for index in self.written.drain(..) {
            let mut layers = kept.iter().rev().chain([&self.image.0]);
            cards[index] = *layers.find_map(|layer| layer.get(index)).unwrap_or(&[0; CARD_BYTES]);
        }
    }
}
