//! Checks UTF-8 with a finite automaton. In WebAssembly, `str::from_utf8` takes three times the fuel for a text that is
//! not ASCII.

// A state is an offset into an entry of `TRANSITIONS`. The six bits at that offset are the next state.
const INVALID: u64 = 0;
const COMPLETE: u64 = 6;
const NEEDS_1: u64 = 12;
const NEEDS_2: u64 = 18;
const NEEDS_3: u64 = 24;
const AFTER_E0: u64 = 30;
const AFTER_ED: u64 = 36;
const AFTER_F0: u64 = 42;
const AFTER_F4: u64 = 48;

/// Table 3-7 of the Unicode Standard, "Well-Formed UTF-8 Byte Sequences".
const fn next_state(state: u64, byte: u8) -> u64 {
    match (state, byte) {
        (COMPLETE, ..=0x7f) | (NEEDS_1, 0x80..=0xbf) => COMPLETE,
        (COMPLETE, 0xe0) => AFTER_E0,
        (COMPLETE, 0xed) => AFTER_ED,
        (COMPLETE, 0xf0) => AFTER_F0,
        (COMPLETE, 0xf4) => AFTER_F4,
        (COMPLETE, 0xc2..=0xdf) | (NEEDS_2, 0x80..=0xbf) => NEEDS_1,
        (AFTER_E0, 0xa0..=0xbf) | (AFTER_ED, 0x80..=0x9f) => NEEDS_1,
        (COMPLETE, 0xe1..=0xef) | (NEEDS_3, 0x80..=0xbf) => NEEDS_2,
        (AFTER_F0, 0x90..=0xbf) | (AFTER_F4, 0x80..=0x8f) => NEEDS_2,
        (COMPLETE, 0xf1..=0xf3) => NEEDS_3,
        _ => INVALID,
    }
}

static TRANSITIONS: [u64; 256] = {
    let mut table = [0; 256];
    let mut byte = 0;
    while byte < table.len() {
        let mut state = COMPLETE;
        while state <= AFTER_F4 {
            table[byte] |= next_state(state, byte as u8) << state;
            state += 6;
        }
        byte += 1;
    }
    table
};

#[inline(never)]
pub(super) fn is_utf8(bytes: &[u8]) -> bool {
    // The shift ignores all but the lowest six bits of the state.
    let step = |state: u64, byte: &u8| TRANSITIONS[usize::from(*byte)].wrapping_shr(state as u32);
    let (words, rest) = bytes.as_chunks::<8>();
    let state = words.iter().fold(COMPLETE, |state, word| word.iter().fold(state, step));
    rest.iter().fold(state, step) % 64 == COMPLETE
}

#[cfg(test)]
mod tests {
    use super::is_utf8;

    #[test]
    fn automaton_agrees_with_the_standard_library() {
        // Only the first two bytes of a character have narrower ranges than "continuation or not".
        let later = [0x00, 0x7f, 0x80, 0xbf, 0xc2];
        for [first, second] in (0..=u16::MAX).map(u16::to_be_bytes) {
            for (third, fourth) in
                later.into_iter().flat_map(|third| later.map(|fourth| (third, fourth)))
            {
                let bytes = [b"words ".as_slice(), &[first, second, third, fourth]].concat();
                for bytes in [&bytes[..], &bytes[..9], &bytes[6..8]] {
                    assert_eq!(is_utf8(bytes), str::from_utf8(bytes).is_ok(), "{bytes:02x?}");
                }
            }
        }
    }
}
