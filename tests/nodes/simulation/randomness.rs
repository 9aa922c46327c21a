//! Replaces the randomness of the operating system by random numbers from the seed.
//!
//! Hash maps of the standard library and `select!` of tokio get their seeds from `getrandom`, so
//! this binary defines `getrandom`. Each thread has its own generator, so threads do not affect
//! each other.

use std::cell::RefCell;
use std::ffi::{c_uint, c_void};
use std::fs::File;
use std::io::Read;
use std::sync::atomic::{AtomicU64, Ordering};

use rand_chacha::ChaCha12Rng;
use rand_core::{Rng, SeedableRng};

/// The seed plus 1, or 0 without a simulation. With 0, `getrandom` returns random numbers of the operating system.
static SEED_PLUS_ONE: AtomicU64 = AtomicU64::new(0);

thread_local! {
    static RANDOM: RefCell<Option<ChaCha12Rng>> = const { RefCell::new(None) };
}

/// Makes `getrandom` return numbers from `seed`. Call this before the simulation's thread starts, because a thread
/// draws the seed of its hash maps only once.
pub fn seed_process(seed: u64) {
    SEED_PLUS_ONE.store(seed.wrapping_add(1), Ordering::SeqCst);
}

/// Returns a generator for one purpose. Each `stream` has different numbers.
pub fn generator(seed: u64, stream: u64) -> ChaCha12Rng {
    let mut random = ChaCha12Rng::seed_from_u64(seed);
    random.set_stream(stream);
    random
}

/// Replaces the function of the C library.
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
#[expect(unsafe_code, reason = "only the linker can replace a function of the C library")]
#[unsafe(no_mangle)]
unsafe extern "C" fn getrandom(buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
    if length == 0 {
        return 0;
    }
    // SAFETY: the caller guarantees that `buffer` is valid for `length` bytes.
    let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
    match SEED_PLUS_ONE.load(Ordering::SeqCst).checked_sub(1) {
        Some(seed) => RANDOM.with_borrow_mut(|random| {
            // The last stream is reserved for `getrandom`.
            random.get_or_insert_with(|| generator(seed, u64::MAX)).fill_bytes(bytes);
        }),
        None => {
            let drawn = File::open("/dev/urandom").and_then(|mut file| file.read_exact(bytes));
            if drawn.is_err() {
                return -1;
            }
        }
    }
    isize::try_from(length).unwrap_or(-1)
}
