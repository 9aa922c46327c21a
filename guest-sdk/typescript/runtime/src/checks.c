/* Finds mistakes with memory in the checked build, which has assertions. runtime.c includes this file.
 *
 * WebAssembly notices no use of a freed block. So the pool fills each with a pattern, and keeps it in a *quarantine*
 * for a while. A read then gets a pointer beyond the memory, and a write is found when the block leaves the quarantine.
 */

#define POISON 0xdb
#define POISONED_REF_COUNT ((int)0xdbdbdbdb)
#define QUARANTINED_MAX 256

_Noreturn void __assert_fail(const char *condition, const char *file, int line, const char *function) {
    abort_call(condition, strlen(condition), file, strlen(file), line);
}

static size_t usable_bytes(void *block) {
    return arena_block_sizes[js_rc(block)->block_size_idx] - sizeof(JSMallocBlockHeader);
}

static bool is_poisoned(uint8_t *block) {
    for (size_t i = 0, bytes = usable_bytes(block); i < bytes; i += 8) {
        if (get_u64(block + i) != EACH_BYTE * POISON) return false;
    }
    return JS_REF_COUNT(block) == POISONED_REF_COUNT;
}

/* Takes a freed block of the pool. Returns the oldest block in its place, or NULL while the quarantine has room. */
static no_inline void *quarantine(void *block) {
    static void *blocks[QUARANTINED_MAX];
    static uint32_t count;
    assert(!is_poisoned(block) && "a block is freed twice");
    memset(block, POISON, usable_bytes(block));
    JS_REF_COUNT(block) = POISONED_REF_COUNT;
    void **place = &blocks[count++ % QUARANTINED_MAX];
    void *oldest = *place;
    *place = block;
    if (!oldest) return NULL;
    assert(is_poisoned(oldest) && "a freed block was changed");
    /* The next owner may leave the count as it is, and must not look freed. */
    JS_REF_COUNT(oldest) = 0;
    return oldest;
}
