//! Quick hashes, which are the same in each process. A search uses them as names, where a collision does little harm.

/// FNV-1a. The loop has no iterator, because tests run this without optimisation.
pub(super) fn hash(bytes: impl AsRef<[u8]>) -> u64 {
    let mut rest = bytes.as_ref();
    let mut hash: u64 = 0xcbf2_9ce4_8422_2325;
    while let [byte, tail @ ..] = rest {
        hash = (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
        rest = tail;
    }
    hash
}

/// Combines two numbers. Their order matters.
pub(super) fn mix(first: u64, second: u64) -> u64 {
    let mixed = (first.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ second).wrapping_add(1);
    let mixed = (mixed ^ (mixed >> 32)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed ^ (mixed >> 29)
}

/// Hashes a name without its case, separators, plural and suffix `id`. So `seats`, `seat` and `seatId` are equal.
pub(super) fn stem(name: &str) -> u64 {
    let mut letters = Vec::with_capacity(name.len());
    for letter in name.as_bytes() {
        if !matches!(letter, b'_' | b'-') {
            letters.push(*letter | 0x20);
        }
    }
    match letters.as_slice() {
        [stem @ .., b'i', b'd', b's'] | [stem @ .., b'i', b'd'] | [stem @ .., b's'] | stem => {
            hash(stem)
        }
    }
}
