/* Copies, fills and compares memory. runtime.c includes this file.
 *
 * The functions of the C library work on one or four bytes at a time, and spend most of their time on alignment, which
 * WebAssembly does not need. Most lengths here are short. These functions replace them.
 */

/* Keeps clang from turning a loop into a call of the very function that it is in. */
#define PLAIN_LOOPS __attribute__((no_builtin("memcpy", "memset", "memmove")))

/* Has the value 1 in each byte. */
#define EACH_BYTE 0x0101010101010101ull

/* Copies at least eight bytes. */
PLAIN_LOOPS static no_inline void copy_words(uint8_t *to, const uint8_t *from, size_t length) {
    assert(length >= 8);
    const uint8_t *last = from + length - 8;
    put_u64(to + length - 8, get_u64(last));
    for (; last - from > 24; from += 32, to += 32) {
        for (int i = 0; i < 32; i += 8) put_u64(to + i, get_u64(from + i));
    }
    if (from < last) put_u64(to, get_u64(from));
    if (from + 8 < last) put_u64(to + 8, get_u64(from + 8));
    if (from + 16 < last) put_u64(to + 16, get_u64(from + 16));
}

/* As `memcpy`, but without a call for the few bytes of a name, a key or a number. */
static INLINE void copy_bytes(uint8_t *to, const uint8_t *from, size_t length) {
    if (length > 16) {
        copy_words(to, from, length);
    } else if (length >= 8) {
        /* The two halves may overlap. */
        put_u64(to, get_u64(from));
        put_u64(to + length - 8, get_u64(from + length - 8));
    } else if (length >= 4) {
        put_u32(to, get_u32(from));
        put_u32(to + length - 4, get_u32(from + length - 4));
    } else if (length) {
        to[0] = from[0];
        to[length / 2] = from[length / 2];
        to[length - 1] = from[length - 1];
    }
}

/* Compares as `copy_bytes` copies, in parts that may overlap. */
static INLINE bool are_same_bytes(const uint8_t *one, const uint8_t *other, size_t length) {
    if (length < 2) return !length || *one == *other;
    if (length < 4) return get_u16(one) == get_u16(other) && one[length - 1] == other[length - 1];
    if (length < 8) return get_u32(one) == get_u32(other) && get_u32(one + length - 4) == get_u32(other + length - 4);
    size_t last = length - 8;
    for (size_t i = 0; i < last; i += 8) {
        if (get_u64(one + i) != get_u64(other + i)) return false;
    }
    return get_u64(one + last) == get_u64(other + last);
}

no_inline void *memcpy(void *restrict to, const void *restrict from, size_t length) {
    copy_bytes(to, from, length);
    return to;
}

PLAIN_LOOPS no_inline void *memset(void *to, int byte, size_t length) {
    uint8_t *at = to;
    uint8_t *end = at + length;
    if (length < 8) {
        while (at != end) *at++ = byte;
        return to;
    }
    uint64_t word = EACH_BYTE * (uint8_t)byte;
    for (end -= 8; end - at > 24; at += 32) {
        for (int i = 0; i < 32; i += 8) put_u64(at + i, word);
    }
    for (; at < end; at += 8) put_u64(at, word);
    put_u64(end, word);
    return to;
}

no_inline int memcmp(const void *one, const void *other, size_t length) {
    const uint8_t *left = one;
    const uint8_t *right = other;
    for (; length >= 8; left += 8, right += 8, length -= 8) {
        uint64_t difference = get_u64(left) ^ get_u64(right);
        if (difference) return left[ctz64(difference) / 8] - right[ctz64(difference) / 8];
    }
    for (; length; left++, right++, length--) {
        if (*left != *right) return *left - *right;
    }
    return 0;
}
