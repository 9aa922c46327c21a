/* Allocates the small blocks of a call, in place of the arenas of QuickJS. runtime.c includes this file.
 *
 * A call creates and frees hundreds of short strings and small objects. QuickJS counts each block, and finds its arena
 * to see whether that has become empty. The *pool* only keeps a list of free blocks for each size, and cuts new blocks
 * from a *chunk*. A block of the pool never serves another size, so the pool is limited, and the arenas take over when
 * it is used up.
 *
 * The pool is closed during the build. So the blocks of a call share a few pages, which no older block is in.
 */

#define CHUNK_BYTES (32 << 10)
#define POOL_BYTES_MAX (4 << 20)
/* The largest allocation that the pool serves. Its sizes are those of the arenas, which QuickJS reads from a header. */
#define POOLED_BYTES_MAX (JS_ARENA_MAX_SMALL_SIZE - sizeof(JSMallocBlockHeader))
/* The `block_idx` in the header of a pooled block. No arena has this many blocks. */
#define POOLED 0xfffe

typedef struct FreeBlock {
    struct FreeBlock *next;
} FreeBlock;

static struct {
    FreeBlock *free_blocks[JS_ARENA_BLOCK_SIZE_COUNT];
    /* The unused part of the newest chunk. */
    uint8_t *next;
    size_t bytes_left;
    /* The number of chunks that the pool may still take. */
    uint32_t chunks_left;
} pool;

static no_inline bool add_chunk(JSRuntime *rt) {
    uint8_t *chunk = pool.chunks_left ? malloc(CHUNK_BYTES) : NULL;
    if (!chunk) return false;
    pool.chunks_left--;
    pool.next = chunk;
    pool.bytes_left = CHUNK_BYTES;
    /* This sum decides when QuickJS collects cycles. */
    rt->malloc_state.malloc_size += CHUNK_BYTES;
    return true;
}

static void open_pool(JSRuntime *rt) {
    pool.chunks_left = POOL_BYTES_MAX / CHUNK_BYTES;
    add_chunk(rt);
}

/* Returns a new block, or NULL if the pool is used up. */
static no_inline void *cut_block(JSRuntime *rt, uint32_t size_index) {
    size_t bytes = arena_block_sizes[size_index];
    if (unlikely(pool.bytes_left < bytes) && !add_chunk(rt)) return NULL;
    JSMallocBlockHeader *header = (JSMallocBlockHeader *)pool.next;
    pool.next += bytes;
    pool.bytes_left -= bytes;
    header->u.block_idx = POOLED;
    header->block_size_idx = size_index;
    return header->user_data;
}

__attribute__((always_inline)) void *js_malloc_rt(JSRuntime *rt, size_t size) {
    /* The first 15 sizes are 8 bytes apart. A size of 0 wraps around, and is left to QuickJS. */
    uint32_t size_index = (size - 1) / 8;
    if (unlikely(size_index >= 15)) {
        if (size - 1 >= POOLED_BYTES_MAX) return quickjs_js_malloc_rt(rt, size);
        size_index = arena_get_size_index(size + sizeof(JSMallocBlockHeader));
    }
    assert(size + sizeof(JSMallocBlockHeader) <= arena_block_sizes[size_index]);
    FreeBlock *block = pool.free_blocks[size_index];
    if (unlikely(!block)) return cut_block(rt, size_index) ?: quickjs_js_malloc_rt(rt, size);
    pool.free_blocks[size_index] = block->next;
    return block;
}

__attribute__((always_inline)) void *js_malloc(JSContext *ctx, size_t size) {
    void *block = js_malloc_rt(ctx->rt, size);
    if (unlikely(!block)) JS_ThrowOutOfMemory(ctx);
    return block;
}

/* `block` must not be NULL. */
static INLINE void free_block(JSRuntime *rt, void *block) {
    JSMallocBlockHeader *header = js_rc(block);
    if (unlikely(header->u.block_idx != POOLED)) return quickjs_js_free_rt(rt, block);
#ifndef NDEBUG
    assert(header->block_size_idx < JS_ARENA_BLOCK_SIZE_COUNT);
    block = quarantine(block);
    if (!block) return;
    header = js_rc(block);
#endif
    FreeBlock **list = &pool.free_blocks[header->block_size_idx];
    ((FreeBlock *)block)->next = *list;
    *list = block;
}

void js_free_rt(JSRuntime *rt, void *block) {
    if (block) free_block(rt, block);
}

void *js_calloc_rt(JSRuntime *rt, size_t count, size_t size) {
    if ((uint64_t)count * size > POOLED_BYTES_MAX) return quickjs_js_calloc_rt(rt, count, size);
    void *block = js_malloc_rt(rt, count * size);
    return block ? memset(block, 0, count * size) : NULL;
}

void *js_realloc_rt(JSRuntime *rt, void *block, size_t size) {
    if (!block) return js_malloc_rt(rt, size);
    JSMallocBlockHeader *header = js_rc(block);
    if (header->u.block_idx != POOLED) return quickjs_js_realloc_rt(rt, block, size);
    size_t old_size = arena_block_sizes[header->block_size_idx] - sizeof(JSMallocBlockHeader);
    if (size && size <= old_size) return block;
    void *moved = js_malloc_rt(rt, size);
    if (size && !moved) return NULL;
    if (moved) {
        /* The header also has the fields of the garbage collector. */
        JS_GC_TYPE(moved) = header->gc_obj_type;
        JS_GC_MARK(moved) = header->mark;
        JS_REF_COUNT(moved) = header->ref_count;
        copy_words(moved, block, old_size);
    }
    free_block(rt, block);
    return moved;
}
