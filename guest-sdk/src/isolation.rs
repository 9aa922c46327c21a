//! Runs a function of the author so that it leaves nothing in memory.
//!
//! A node starts each call from the module's image. But one call may run the author's code for several unrelated
//! things, such as the rows of an index, and a static would carry data from one to the next. So the host takes a
//! *checkpoint* of the memory before each, and *rewinds* the whole memory afterwards (docs/internals/module-abi.md).
//! Only the result is [`Kept`], as bytes. The store, the effects and the fuel are in the host, and stay as they are.
//!
//! [`isolated`] is for *row functions*, which have no context: those of indexes, sums, owners and upgrades. They never
//! call each other, so they need one checkpoint. `context/handlers.rs` builds on it to isolate handlers.
//!
//! A rewind also resets the library's own statics. Only the position in the stream of `entropy.rs` must outlast it.
//! Each of the others is a cache, or is set and read by the same function.
//!
//! Native code has no checkpoints. Its results still pass through bytes, so that native tests cover the encodings.

mod kept;

pub(crate) use self::kept::{Kept, keep_fields};
#[cfg(target_arch = "wasm32")]
use self::wasm::run;
#[cfg(quorate_provides = "getrandom")]
use crate::entropy;
use crate::wire::Reader;

/// The number of checkpoints that the host lets a module nest.
pub(crate) const CHECKPOINTS_MAX: u8 = 4;
/// Initial capacity for the bytes of a result.
const KEPT_BYTES: usize = 1024;
const AS_PACKED: &str = "the host returns the kept bytes unchanged";

/// Runs `work`, undoes all its changes to the memory, and returns a copy of its result.
///
/// `work` is a `Fn`, so it can neither consume nor change what it captures. It must not write through a `Cell` or
/// `RefCell` of the library either, because that change would last only in native code.
#[inline]
pub(crate) fn isolated<T: Kept>(work: impl Fn() -> T) -> T {
    let bytes = run(&|| {
        let result = work();
        let mut bytes = Vec::with_capacity(KEPT_BYTES);
        result.pack(&mut bytes);
        #[cfg(quorate_provides = "getrandom")]
        entropy::position().pack(&mut bytes);
        bytes
    });
    let mut reader = Reader::new(&bytes);
    let result = T::unpack(&mut reader).expect(AS_PACKED);
    #[cfg(quorate_provides = "getrandom")]
    entropy::set_position(u64::unpack(&mut reader).expect(AS_PACKED));
    result
}

#[cfg(not(target_arch = "wasm32"))]
fn run(work: &impl Fn() -> Vec<u8>) -> Vec<u8> {
    work()
}

/// The functions here are generic, and call `work` directly. With a `dyn Fn`, the call graph would lead from each
/// caller to all functions of the same WebAssembly type, and nodes would guard many more against recursion.
#[cfg(target_arch = "wasm32")]
#[expect(unsafe_code, reason = "the host rewrites the memory")]
mod wasm {
    use std::hint::black_box;
    use std::mem::ManuallyDrop;

    use super::KEPT_BYTES;

    #[link(wasm_import_module = "quorate")]
    unsafe extern "C" {
        fn checkpoint();
        fn rewind(kept: *const u8, kept_len: usize);
        fn read_kept(out: *mut u8, out_cap: usize) -> i64;
    }

    #[inline]
    pub(super) fn run(work: &impl Fn() -> Vec<u8>) -> Vec<u8> {
        call_and_rewind(work);
        kept_bytes()
    }

    /// Leaves the memory as it was, and the result of `work` in the host.
    ///
    /// The compiler does not know that `rewind` changes memory to which it has no pointer. Three rules make up for that:
    ///
    /// - This function is never inlined, so no store of the caller moves between the two imports. To the caller, it is
    ///   a function that may write, but happens not to.
    /// - `work` runs in a function of its own, so none of its stores moves out from between them. Its pointer is opaque,
    ///   so the compiler cannot conclude that `work` overwrites something, and drop an earlier store.
    /// - Nothing runs after `rewind`, so no value from before it is used.
    #[inline(never)]
    fn call_and_rewind(work: &impl Fn() -> Vec<u8>) {
        // SAFETY: the memory returns to a state that was valid in this same frame. The pointer and the length belong to
        // a vector. The rewind frees that vector, so it is not dropped.
        unsafe {
            checkpoint();
            let kept = ManuallyDrop::new(call(black_box(work)));
            rewind(kept.as_ptr(), kept.len());
        }
    }

    #[inline(never)]
    fn call(work: &impl Fn() -> Vec<u8>) -> Vec<u8> {
        work()
    }

    #[inline(never)]
    fn kept_bytes() -> Vec<u8> {
        let mut bytes = Vec::with_capacity(KEPT_BYTES);
        loop {
            // SAFETY: `out` has room for `capacity` bytes.
            let length = unsafe { read_kept(bytes.as_mut_ptr(), bytes.capacity()) } as usize;
            if length <= bytes.capacity() {
                // SAFETY: the host wrote `length` bytes.
                unsafe { bytes.set_len(length) };
                return bytes;
            }
            bytes = Vec::with_capacity(length);
        }
    }
}
