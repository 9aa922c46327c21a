//! The backend of `getrandom`, from which crates such as `rand` and `uuid` draw.
//!
//! The numbers are a ChaCha20 stream, whose key is the replicated seed of the call. So all nodes draw the same numbers,
//! and the numbers that a client sees do not reveal the others.
//!
//! The handlers of one call share the stream. A rewind of the memory (`isolation.rs`) forgets the generators that a
//! handler has seeded, but keeps the position. So the next handler seeds its own with different numbers.

use std::cell::{Cell, RefCell};

use chacha20::ChaCha20Rng;
use chacha20::rand_core::{Rng as _, SeedableRng as _};

use crate::entry::Export;
use crate::wire;

const NO_RANDOMNESS: &str = "a crate has asked for random numbers where there are none, as in a query, in \
                             `constants!`, or while a payload is decoded outside a command";

#[link(wasm_import_module = "quorate")]
unsafe extern "C" {
    safe fn discard_instance();
}

thread_local! {
    /// The seed of the running call. `None` if the call is not part of a log entry.
    static SEED: Cell<Option<[u8; 16]>> = const { Cell::new(None) };
    /// The number of 32-bit words that the call has drawn.
    static POSITION: Cell<u64> = const { Cell::new(0) };
    /// `None` until the first draw. After a rewind, the stream may be `None` again, or lag behind `POSITION`.
    static STREAM: RefCell<Option<ChaCha20Rng>> = const { RefCell::new(None) };
}

pub(crate) fn begin_call(export: Export, input: &[u8]) {
    let seed = match export {
        Export::Apply
        | Export::Init
        | Export::Migrate
        | Export::MigrateDown
        | Export::Prepare
        | Export::UserCommand => wire::seed_of(input),
        Export::Query
        | Export::UserQuery
        | Export::CheckData
        | Export::PayloadFromJson
        | Export::PayloadToJson => None,
    };
    // The host also asks questions through `Apply`, outside the log. Their seed is zero.
    SEED.set(seed.filter(|seed| *seed != [0; 16]));
}

/// Replaces the seed of the call, before its first draw.
pub(crate) fn set_seed(seed: [u8; 16]) {
    SEED.set(Some(seed));
    // As in `begin_stream`, which cannot tell the first draw once the position is set.
    discard_instance();
}

pub(crate) fn position() -> u64 {
    POSITION.get()
}

pub(crate) fn set_position(words: u64) {
    POSITION.set(words);
}

/// Returns true if code has drawn numbers, and no rewind has undone its changes to the memory.
pub(crate) fn may_have_seeded_generator() -> bool {
    STREAM.with_borrow(Option::is_some)
}

fn fill(bytes: &mut [u8]) {
    STREAM.with_borrow_mut(|stream| {
        let stream = stream.get_or_insert_with(begin_stream);
        let position = POSITION.get().into();
        if stream.get_word_pos() != position {
            stream.set_word_pos(position);
        }
        stream.fill_bytes(bytes);
        POSITION.set(stream.get_word_pos() as u64);
    });
}

fn begin_stream() -> ChaCha20Rng {
    let Some(seed) = SEED.get() else { panic!("{NO_RANDOMNESS}") };
    if POSITION.get() == 0 {
        // Nodes restore the memory after each call, and ignore this. But the simulator repeats a call in the same
        // instance without a restore. This stream and the generator of `rand` would then continue, and the two runs
        // would differ.
        discard_instance();
    }
    let mut key = [0; 32];
    key[..seed.len()].copy_from_slice(&seed);
    ChaCha20Rng::from_seed(key)
}

/// The backend for `getrandom` 0.3 and 0.4.
///
/// # Safety
/// `bytes` must be valid for writing `length` bytes.
#[unsafe(no_mangle)]
unsafe extern "Rust" fn __getrandom_v03_custom(
    bytes: *mut u8,
    length: usize,
) -> Result<(), getrandom::Error> {
    // SAFETY: the caller guarantees that the bytes can be written. They may be uninitialised, so they are written first.
    unsafe {
        bytes.write_bytes(0, length);
        fill(std::slice::from_raw_parts_mut(bytes, length));
    }
    Ok(())
}

fn fill_for_0_2(bytes: &mut [u8]) -> Result<(), getrandom_0_2::Error> {
    fill(bytes);
    Ok(())
}

getrandom_0_2::register_custom_getrandom!(fill_for_0_2);
