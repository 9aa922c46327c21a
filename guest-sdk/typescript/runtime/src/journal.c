/* Implements `withJournal`, which calls a function and can then undo its writes and *effects*, such as setting a timer.
 * The host functions make all writes and effects through this file.
 *
 * While `withJournal` runs, each write first saves the old value of its key in the *journal*, and effects are held
 * back. Calls may nest. The records of a successful inner call stay in the journal, so the outer call can undo them.
 *
 * host.c includes this file.
 */

static struct {
    /* The number of calls of `withJournal` that are running. */
    uint32_t depth;
    /* For each write: the key, the old value, and a `SavedLengths`. */
    DynBuf writes;
    /* For each effect: its length as a u32, and its bytes. */
    DynBuf effects;
} journal;

typedef struct {
    uint32_t key;
    /* -1 if the store lacked the key. */
    int32_t value;
} SavedLengths;

/* `host.changes`, which counts the writes and effects. It is an object, because JavaScript reads a property much faster
 * than it calls a function. */
static JSValue changes;
/* The positions of its properties. */
enum { WRITES, EFFECTS };

static void create_journal(JSContext *ctx, JSValueConst host) {
    DynBuf *buffers[] = {&journal.writes, &journal.effects};
    for (size_t i = 0; i < countof(buffers); i++) {
        dbuf_init(buffers[i]);
        reserve(buffers[i], BUFFER_BYTES);
    }
    changes = JS_NewObject(ctx);
    JS_DefinePropertyValueStr(ctx, changes, "writes", js_int32(0), JS_PROP_ENUMERABLE);
    JS_DefinePropertyValueStr(ctx, changes, "effects", js_int32(0), JS_PROP_ENUMERABLE);
    JS_SetPropertyStr(ctx, host, "changes", js_dup(changes));
}

static INLINE JSValue *count_of_changes(int kind) { return &JS_VALUE_GET_OBJ(changes)->prop[kind].u.value; }

static INLINE void count_change(int kind) {
    JSValue *count = count_of_changes(kind);
    *count = js_int32((uint32_t)JS_VALUE_GET_INT(*count) + 1);
}

/* Aborts the call of the module if the memory is full, because a change may be half done. */
static void add_to_journal(DynBuf *buffer, const void *bytes, size_t length) {
    if (put_bytes(buffer, bytes, length)) fail("out of memory");
}

/* Saves a value that the caller has read already. */
static void save_value(const uint8_t *key, size_t key_length, const void *value, int64_t length) {
    SavedLengths lengths = {key_length, length};
    add_to_journal(&journal.writes, key, key_length);
    add_to_journal(&journal.writes, value, max_int(length, 0));
    add_to_journal(&journal.writes, &lengths, sizeof(lengths));
}

static no_inline void save_stored_value(const uint8_t *key, size_t key_length) {
    int64_t length = fetch_bytes(key, key_length);
    if (length == FETCH_FAILED) fail("out of memory");
    save_value(key, key_length, fetched.buf, length);
}

static INLINE void put_entry(const uint8_t *key, size_t key_length, const uint8_t *value, size_t length) {
    count_change(WRITES);
    if (journal.depth) save_stored_value(key, key_length);
    store_put(key, key_length, value, length);
}

static INLINE void delete_key(const uint8_t *key, size_t key_length) {
    count_change(WRITES);
    if (journal.depth) save_stored_value(key, key_length);
    store_delete(key, key_length);
}

static void add_effect(const uint8_t *effect, uint32_t length) {
    count_change(EFFECTS);
    if (journal.depth) {
        add_to_journal(&journal.effects, &length, sizeof(length));
        add_to_journal(&journal.effects, effect, length);
    } else {
        emit_effect(effect, length);
    }
}

/* Restores the saved values, newest first, until the journal has only `size` bytes. */
static void undo_writes(size_t size) {
    while (journal.writes.size > size) {
        SavedLengths lengths;
        const uint8_t *end = journal.writes.buf + journal.writes.size - sizeof(lengths);
        memcpy(&lengths, end, sizeof(lengths));
        const uint8_t *value = end - max_int(lengths.value, 0);
        const uint8_t *key = value - lengths.key;
        count_change(WRITES);
        if (lengths.value < 0) store_delete(key, lengths.key);
        else store_put(key, lengths.key, value, lengths.value);
        journal.writes.size = key - journal.writes.buf;
    }
}

static void emit_held_effects(void) {
    for (size_t at = 0; at < journal.effects.size;) {
        uint32_t length = get_u32(journal.effects.buf + at);
        at += sizeof(length);
        emit_effect(journal.effects.buf + at, length);
        at += length;
    }
    journal.effects.size = 0;
}

/* `withJournal(change, keepsSuccess)` calls the function `change`. It undoes the writes and effects if `change` throws,
 * or if `keepsSuccess` is false. */
HOST_FUNCTION(with_journal) {
    size_t writes_before = journal.writes.size;
    size_t effects_before = journal.effects.size;
    journal.depth++;
    JSValue result = JS_Call(ctx, arguments[0], JS_UNDEFINED, 0, NULL);
    journal.depth--;
    if (JS_IsException(result) || !JS_ToBool(ctx, arguments[1])) {
        undo_writes(writes_before);
        journal.effects.size = effects_before;
    }
    if (!journal.depth) {
        journal.writes.size = 0;
        emit_held_effects();
    }
    return result;
}
