//! The memory allocator of modules in WebAssembly.
//!
//! It rounds each size up to a power of two, and keeps a list of free blocks for each of them. A block is
//! only used again for the same size. That can waste memory, but the host restores the memory after each
//! call anyway. In return, most allocations take a few instructions.
//!
//! Nothing here can panic. Otherwise nodes would guard each function that allocates against recursion, which costs fuel.
#![expect(unsafe_code, reason = "an allocator hands out raw memory")]

use std::alloc::{GlobalAlloc, Layout};
use std::cell::Cell;
use std::ptr;

#[cfg(test)]
mod tests;

const PAGE_BYTES: usize = 64 << 10;
/// Size and alignment of the smallest blocks.
const BLOCK_BYTES_MIN: usize = 16;
/// Maximum alignment. No common type needs more.
const ALIGN_MAX: usize = 64;

/// The memory from which blocks are cut. A test supplies its own.
trait Pages {
    /// Returns the address behind the stack and the static data.
    fn heap_base(&self) -> usize;
    /// Returns the number of pages from the address 0 on.
    fn count(&self) -> usize;
    /// Returns false if the memory cannot grow by this number of pages.
    fn grow(&self, pages: usize) -> bool;
}

#[cfg(target_arch = "wasm32")]
pub(crate) use wasm::erase_free_blocks;

#[cfg(target_arch = "wasm32")]
mod wasm {
    use std::arch::wasm32::{memory_grow, memory_size};

    use super::{Allocator, Pages};

    #[global_allocator]
    static ALLOCATOR: Allocator<ModuleMemory> = Allocator::new(ModuleMemory);

    // SAFETY: a module has only one thread.
    unsafe impl Sync for Allocator<ModuleMemory> {}

    struct ModuleMemory;

    impl Pages for ModuleMemory {
        fn heap_base(&self) -> usize {
            unsafe extern "C" {
                /// The linker defines this symbol.
                static __heap_base: u8;
            }
            (&raw const __heap_base).addr()
        }

        fn count(&self) -> usize {
            memory_size(0)
        }

        fn grow(&self, pages: usize) -> bool {
            memory_grow(0, pages) != usize::MAX
        }
    }

    pub(crate) fn erase_free_blocks() {
        ALLOCATOR.erase_free_blocks();
    }
}

struct Allocator<P> {
    /// First free block of each size; the index is the binary logarithm. A free block begins with the
    /// address of the next one.
    free: [Cell<*mut u8>; 32],
    /// End of the blocks. 0 before the first allocation.
    end: Cell<usize>,
    pages: P,
}

/// Returns the binary logarithm of the size of a block for `layout`.
fn size_class(layout: Layout) -> usize {
    let last =
        layout.size().wrapping_sub(1) | layout.align().wrapping_sub(1) | (BLOCK_BYTES_MIN - 1);
    (usize::BITS - last.leading_zeros()) as usize
}

impl<P: Pages> Allocator<P> {
    const fn new(pages: P) -> Self {
        Self { free: [const { Cell::new(ptr::null_mut()) }; 32], end: Cell::new(0), pages }
    }

    /// Fills the free blocks with zeros, and never uses them again. A saved memory takes no room for zeros.
    fn erase_free_blocks(&self) {
        for (class, list) in self.free.iter().enumerate() {
            let mut block = list.replace(ptr::null_mut());
            while !block.is_null() {
                // SAFETY: a free block has the size of its class, and begins with the address of the next one.
                unsafe {
                    let next = block.cast::<*mut u8>().read();
                    block.write_bytes(0, 1 << class);
                    block = next;
                }
            }
        }
    }

    /// Returns a block that was never used, or null if there is no more memory.
    #[inline(never)]
    fn add_block(&self, size: usize) -> *mut u8 {
        let begin = self.end.get().max(self.pages.heap_base());
        let mask = size.min(ALIGN_MAX).wrapping_sub(1);
        let begin = begin.wrapping_add(mask) & !mask;
        let Some(end) = begin.checked_add(size) else {
            return ptr::null_mut();
        };
        let missing = end.saturating_sub(self.pages.count().saturating_mul(PAGE_BYTES));
        if missing > 0 && !self.pages.grow(missing.div_ceil(PAGE_BYTES)) {
            return ptr::null_mut();
        }
        self.end.set(end);
        ptr::with_exposed_provenance_mut(begin)
    }
}

// SAFETY: a block is either in use or in one list, and blocks do not overlap.
unsafe impl<P: Pages> GlobalAlloc for Allocator<P> {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        let class = size_class(layout);
        if class >= self.free.len() || layout.align() > ALIGN_MAX {
            return ptr::null_mut();
        }
        let block = self.free[class].get();
        if block.is_null() {
            return self.add_block(1 << class);
        }
        // SAFETY: a free block begins with the address of the next one.
        self.free[class].set(unsafe { block.cast::<*mut u8>().read() });
        block
    }

    unsafe fn dealloc(&self, block: *mut u8, layout: Layout) {
        let list = &self.free[size_class(layout) % self.free.len()];
        // SAFETY: nothing uses the block any more, and it has room for an address.
        unsafe { block.cast::<*mut u8>().write(list.get()) };
        list.set(block);
    }

    unsafe fn realloc(&self, block: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        // SAFETY: the caller guarantees that `size` is valid for this alignment.
        let new = unsafe { Layout::from_size_align_unchecked(size, layout.align()) };
        if size_class(new) == size_class(layout) {
            return block;
        }
        // SAFETY: the caller guarantees that `block` has this layout.
        unsafe {
            let moved = self.alloc(new);
            if !moved.is_null() {
                ptr::copy_nonoverlapping(block, moved, layout.size().min(size));
                self.dealloc(block, layout);
            }
            moved
        }
    }
}
