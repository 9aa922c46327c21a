use std::alloc::{GlobalAlloc as _, Layout};
use std::cell::Cell;

use super::{ALIGN_MAX, Allocator, PAGE_BYTES, Pages};

#[repr(align(65536))]
struct Page(#[expect(dead_code, reason = "only pointers reach it")] [u8; PAGE_BYTES]);

/// A memory with a limit, whose heap begins at an odd address in its first page.
struct TestPages {
    /// Only its capacity is used.
    _room: Vec<Page>,
    first: usize,
    present: Cell<usize>,
    limit: usize,
}

impl Pages for TestPages {
    fn heap_base(&self) -> usize {
        self.first * PAGE_BYTES + 1001
    }

    fn count(&self) -> usize {
        self.first + self.present.get()
    }

    fn grow(&self, pages: usize) -> bool {
        let fits = self.present.get() + pages <= self.limit;
        if fits {
            self.present.update(|present| present + pages);
        }
        fits
    }
}

fn allocator(limit: usize) -> Allocator<TestPages> {
    let mut room = Vec::<Page>::with_capacity(limit);
    let first = room.as_mut_ptr().expose_provenance() / PAGE_BYTES;
    Allocator::new(TestPages { _room: room, first, present: Cell::new(1), limit })
}

/// A block in use. Each of its bytes has the value `mark`.
struct Block {
    at: *mut u8,
    layout: Layout,
    mark: u8,
}

impl Block {
    /// Checks that the block at `at` is aligned and inside the heap, and fills it.
    fn fill(allocator: &Allocator<TestPages>, at: *mut u8, layout: Layout, mark: u8) -> Self {
        assert_eq!(at.addr() % layout.align(), 0);
        assert!(at.addr() >= allocator.pages.heap_base());
        assert!(at.addr() + layout.size() <= allocator.pages.count() * PAGE_BYTES);
        // SAFETY: the block is inside the pages.
        unsafe { at.write_bytes(mark, layout.size()) };
        Self { at, layout, mark }
    }

    fn new(allocator: &Allocator<TestPages>, size: usize, align: usize, mark: u8) -> Option<Self> {
        let layout = Layout::from_size_align(size, align).unwrap();
        // SAFETY: no test asks for zero bytes.
        let at = unsafe { allocator.alloc(layout) };
        if at.is_null() { None } else { Some(Self::fill(allocator, at, layout, mark)) }
    }

    fn is_intact(&self) -> bool {
        // SAFETY: the pages outlive the block, and `fill` has written it.
        let bytes = unsafe { std::slice::from_raw_parts(self.at, self.layout.size()) };
        bytes.iter().all(|byte| *byte == self.mark)
    }

    fn free(&self, allocator: &Allocator<TestPages>) {
        assert!(self.is_intact(), "another block overlaps this one");
        // SAFETY: each test frees a block at most once.
        unsafe { allocator.dealloc(self.at, self.layout) };
    }

    /// Returns `None`, and leaves the block as it is, if the memory is used up.
    fn resized(&self, allocator: &Allocator<TestPages>, size: usize) -> Option<Self> {
        // SAFETY: the block is in use, and `size` is not zero.
        let at = unsafe { allocator.realloc(self.at, self.layout, size) };
        if at.is_null() {
            return None;
        }
        let with_size = |size| Layout::from_size_align(size, self.layout.align()).unwrap();
        let kept = Self { at, layout: with_size(size.min(self.layout.size())), mark: self.mark };
        assert!(kept.is_intact(), "the content has not moved along");
        Some(Self::fill(allocator, at, with_size(size), self.mark))
    }
}

#[test]
fn random_blocks_are_aligned_and_keep_their_content() {
    for seed in 0..20 {
        let random = &mut fastrand::Rng::with_seed(seed);
        let allocator = allocator(256);
        let mut blocks: Vec<Block> = Vec::new();
        for _ in 0..500 {
            // Sizes gather around the powers of two, where the class changes.
            let size = ((1 << random.u32(..14)) + random.usize(..3) - 1).max(1);
            let taken = random.choice(0..blocks.len()).filter(|_| random.bool());
            match taken.map(|position| blocks.swap_remove(position)) {
                Some(block) if random.bool() => block.free(&allocator),
                Some(block) => blocks.push(block.resized(&allocator, size).unwrap()),
                None => {
                    let align = 1 << random.u32(..=ALIGN_MAX.ilog2());
                    blocks.push(Block::new(&allocator, size, align, random.u8(..)).unwrap());
                }
            }
        }
        assert!(blocks.iter().all(Block::is_intact), "seed {seed}");
    }
}

#[test]
fn freed_block_serves_its_size_again() {
    let allocator = allocator(1);
    for _ in 0..1_000 {
        Block::new(&allocator, 30_000, 8, 1).unwrap().free(&allocator);
    }
}

#[test]
fn refusal_leaves_the_allocator_and_the_block_usable() {
    let allocator = allocator(2);
    let block = Block::new(&allocator, 100, 1, 7).unwrap();
    assert!(Block::new(&allocator, 1, 2 * ALIGN_MAX, 1).is_none());
    for size in [2 * PAGE_BYTES, 1 << 31, isize::MAX as usize] {
        assert!(Block::new(&allocator, size, 1, 1).is_none(), "{size}");
        assert!(block.resized(&allocator, size).is_none(), "{size}");
    }
    assert!(Block::new(&allocator, PAGE_BYTES, 1, 1).is_some());
    assert!(block.is_intact());
}

#[test]
fn erased_blocks_are_zeros_and_stay_unused() {
    let allocator = allocator(1);
    let [first, kept, second] = [1, 2, 3].map(|mark| Block::new(&allocator, 64, 8, mark).unwrap());
    first.free(&allocator);
    second.free(&allocator);
    allocator.erase_free_blocks();
    Block::new(&allocator, 64, 8, 4).unwrap();
    assert!([first, second].into_iter().all(|freed| Block { mark: 0, ..freed }.is_intact()));
    assert!(kept.is_intact());
}
