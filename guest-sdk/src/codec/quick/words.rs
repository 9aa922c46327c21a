//! Arithmetic on *words*: eight bytes of JSON in a `u64`, with the first byte at the low end.
//!
//! Several functions return *marks*, the top bits of the bytes that they look for. Only the first mark is exact,
//! because a subtraction can borrow from the byte after it.

/// Multiplied by a byte, this gives a word of eight such bytes.
const EACH: u64 = 0x0101_0101_0101_0101;
const TOP_BITS: u64 = EACH * 0x80;
pub(super) const ZERO_DIGITS: u64 = EACH * b'0' as u64;

/// Marks a quote, a backslash, a control character, and a byte that is not ASCII.
#[inline(always)]
pub(super) fn mark_not_plain(word: u64) -> u64 {
    // Flipping this bit turns the quote into 0x20, and keeps the control characters below that.
    let quote_or_control = (word ^ (EACH * 0x02)).wrapping_sub(EACH * 0x21);
    let backslash = (word ^ (EACH * u64::from(b'\\'))).wrapping_sub(EACH);
    (quote_or_control | backslash) & TOP_BITS
}

/// Marks the bytes that a string must escape: a quote, a backslash, and a control character.
#[inline(always)]
pub(super) fn mark_escaped(word: u64) -> u64 {
    mark_not_plain(word) & !word
}

/// Marks each byte that is not a digit.
#[inline(always)]
pub(super) fn mark_not_digit(word: u64) -> u64 {
    let digits = word ^ ZERO_DIGITS;
    (digits.wrapping_add(EACH * (0x80 - 10)) | digits) & TOP_BITS
}

/// Returns the number of bytes before the first mark, or 8 if there is none.
#[inline(always)]
pub(super) fn bytes_before(marks: u64) -> usize {
    marks.trailing_zeros() as usize / 8
}

/// Returns a word of fewer than eight bytes, filled up with zeros.
#[inline(always)]
pub(in crate::codec) fn short_word(bytes: &[u8]) -> u64 {
    // The parts may overlap, which saves a loop.
    let at =
        |part: u32, offset: usize| u64::from(part).wrapping_shl((offset as u32).wrapping_mul(8));
    match (bytes.first_chunk(), bytes.last_chunk(), bytes) {
        (Some(head), Some(tail), _) => {
            at(u32::from_le_bytes(*head), 0) | at(u32::from_le_bytes(*tail), bytes.len() - 4)
        }
        (.., &[a, b, c]) => at(u32::from_le_bytes([a, b, c, 0]), 0),
        (.., &[a, b]) => at(u16::from_le_bytes([a, b]).into(), 0),
        (.., &[a]) => a.into(),
        _ => 0,
    }
}

/// Returns the number that the first `count` bytes spell. They must be 1 to 8 digits.
#[inline(always)]
pub(super) fn number_of(word: u64, count: usize) -> u64 {
    // Move the digits to the high end, so that zeros come before them.
    let digits = (word ^ ZERO_DIGITS).wrapping_shl((count as u32).wrapping_mul(8).wrapping_neg());
    // Each step joins neighbours: into four numbers of two digits, two of four, and one of eight.
    let pairs = digits.wrapping_mul(10 << 8 | 1) >> 8 & 0x00ff_00ff_00ff_00ff;
    let fours = pairs.wrapping_mul(100 << 16 | 1) >> 16 & 0x0000_ffff_0000_ffff;
    fours.wrapping_mul(10_000 << 32 | 1) >> 32
}

/// Returns the eight digits of a number below 10^8, each as a byte from 0 to 9.
#[inline(always)]
pub(super) fn digits_of(number: u64) -> u64 {
    // Each step splits all parts in two. A multiplication and a shift divide them by 10 000, 100 and 10.
    let upper = number.wrapping_mul(109_951_163) >> 40;
    let fours = upper | number.wrapping_sub(upper.wrapping_mul(10_000)) << 32;
    let upper = fours.wrapping_mul(10_486) >> 20 & 0x0000_007f_0000_007f;
    let pairs = upper | fours.wrapping_sub(upper.wrapping_mul(100)) << 16;
    let upper = pairs.wrapping_mul(103) >> 10 & 0x000f_000f_000f_000f;
    upper | pairs.wrapping_sub(upper.wrapping_mul(10)) << 8
}
