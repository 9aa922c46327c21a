/* Runs a function in a *region*, after which the node puts the whole memory back to where the region began
 * (docs/internals/module-abi.md). So the function leaves nothing behind for the next one. host.c includes this file.
 *
 * The rewind also resets the runtime's own variables. Most of them are buffers, caches and the allocator's records,
 * which must go back together with the heap. The others describe what has happened outside the memory, and so must
 * survive. Any new variable of that kind belongs in `Carried`.
 */

/* Indexes into the values that `isolator` captures. */
enum { DESCRIBE_ERROR, REVIVE_ERROR, ERROR_FUNCTION_COUNT };

typedef enum {
    /* The value has no block in the heap, so it fits into `Carried.immediate`. */
    KEPT_IMMEDIATE,
    /* A string with one byte for each character. */
    KEPT_BYTES,
    /* An array of such strings, as the entries of an index are. Each follows its length as a u32. */
    KEPT_LIST,
    /* Any other value, in the format of `JS_WriteObject`. */
    KEPT_CLONE,
} KeptForm;

/* The bytes that survive a region are its value, its writes in the journal, its held effects, and this struct. */
typedef struct {
    JSValue immediate;
    uint64_t time_us;
    uint64_t random[2];
    /* The counts of `host.changes`. Cursors and migrations notice a write by them. */
    int32_t changes[2];
    uint32_t value_bytes, writes_bytes, effects_bytes;
    uint8_t form;
    /* True if the value describes an exception. */
    bool has_thrown;
    bool must_report_time;
} Carried;

static void keep_bytes(const void *bytes, size_t length) {
    if (put_bytes(&encoded, bytes, length)) fail("out of memory");
}

/* Replaces the content of `encoded` with a KEPT_LIST. Returns false for any other value. */
static no_inline bool keep_list(JSValueConst value) {
    JSObject *list = as_dense_array(value);
    if (!list) return false;
    reserve(&encoded, 0);
    for (uint32_t i = 0; i < list->u.array.count; i++) {
        JSString *item = as_narrow_string(list->u.array.u.values[i]);
        if (!item) return false;
        uint32_t length = item->len;
        keep_bytes(&length, sizeof(length));
        keep_bytes(str8(item), length);
    }
    return true;
}

/* Reads the first `bytes` of `encoded` as a KEPT_LIST. */
static no_inline JSValue read_kept_list(JSContext *ctx, size_t bytes) {
    JSValue list = JS_NewArray(ctx);
    if (JS_IsException(list)) return list;
    for (const uint8_t *at = encoded.buf; at < encoded.buf + bytes;) {
        uint32_t length = get_u32(at);
        at += sizeof(length);
        JSValue item = new_bytes(ctx, at, length);
        if (JS_IsException(item) || add_fast_array_element(ctx, JS_VALUE_GET_OBJ(list), item, JS_PROP_THROW) < 0) {
            JS_FreeValue(ctx, list);
            return JS_EXCEPTION;
        }
        at += length;
    }
    return list;
}

/* Replaces the content of `encoded` with a value. Returns -1 after an exception. */
static INLINE int keep_value(JSContext *ctx, JSValueConst value, Carried *carried) {
    if (JS_IsException(value)) return -1;
    JSString *string = as_narrow_string(value);
    if (string) {
        carried->form = KEPT_BYTES;
        reserve(&encoded, 0);
        keep_bytes(str8(string), string->len);
    } else if (!JS_VALUE_HAS_REF_COUNT(value)) {
        carried->form = KEPT_IMMEDIATE;
        carried->immediate = value;
        reserve(&encoded, 0);
    } else if (keep_list(value)) {
        carried->form = KEPT_LIST;
    } else {
        carried->form = KEPT_CLONE;
        size_t length;
        /* This may run the getter of an array, which may use `encoded`. */
        const uint8_t *clone = JS_WriteObject(ctx, &length, value, 0);
        if (!clone) return -1;
        reserve(&encoded, 0);
        keep_bytes(clone, length);
    }
    carried->value_bytes = encoded.size;
    return 0;
}

/* Keeps the description of the pending exception in place of a value. */
static no_inline void keep_exception(JSContext *ctx, JSValueConst describe, Carried *carried) {
    JSValue error = JS_GetException(ctx);
    carried->has_thrown = true;
    /* The region must not end with an exception, so a second one ends the call. */
    if (keep_value(ctx, JS_Call(ctx, describe, JS_UNDEFINED, 1, &error), carried)) fail_with_exception();
}

/* Calls `arguments[0]` with the next two arguments, and leaves all that must survive in `encoded`. It frees nothing,
 * because the rewind does.
 */
static no_inline void run_region(JSContext *ctx, JSValueConst *arguments, JSValueConst describe) {
    JSRuntime *rt = ctx->rt;
    /* A region only appends to these lists. */
    size_t writes_before = journal.writes.size;
    size_t effects_before = journal.effects.size;
    size_t promises_before = promises.size;
    struct list_head *last_job = rt->job_list.prev;
    /* The rewind undoes a collection. If one were nearly due, each further region would repeat it. */
    rt->malloc_gc_threshold = max_uint32(rt->malloc_gc_threshold, rt->malloc_state.malloc_size + GC_DELAY_BYTES);

    Carried carried = {0};
    JSValue value = JS_Call(ctx, arguments[0], JS_UNDEFINED, 2, arguments + 1);
    if (keep_value(ctx, value, &carried)) keep_exception(ctx, describe, &carried);
    bool has_pending_promise = promises.size > promises_before && check_promises_from(ctx, promises_before);
    if (has_pending_promise || rt->job_list.prev != last_job) fail(CANNOT_WAIT);

    if (call.header) carried.time_us = call.header->time_us;
    carried.random[0] = call.random[0];
    carried.random[1] = call.random[1];
    carried.must_report_time = call.must_report_time;
    carried.changes[WRITES] = JS_VALUE_GET_INT(*count_of_changes(WRITES));
    carried.changes[EFFECTS] = JS_VALUE_GET_INT(*count_of_changes(EFFECTS));
    carried.writes_bytes = journal.writes.size - writes_before;
    carried.effects_bytes = journal.effects.size - effects_before;
    if (carried.writes_bytes) keep_bytes(journal.writes.buf + writes_before, carried.writes_bytes);
    if (carried.effects_bytes) keep_bytes(journal.effects.buf + effects_before, carried.effects_bytes);
    keep_bytes(&carried, sizeof(carried));
}

/* The compiler assumes that stack slots survive a call, but the rewind resets the stack too. So this function must
 * have no stack slot, and neither it nor `run_region` may be inlined.
 */
static no_inline void run_and_rewind(JSContext *ctx, JSValueConst *arguments, JSValueConst describe) {
    checkpoint_memory();
    run_region(ctx, arguments, describe);
    rewind_memory(encoded.buf, encoded.size);
}

/* Reads the kept bytes into `encoded`, and brings the runtime's variables up to date. */
static INLINE Carried take_carried(void) {
    size_t length = read_kept(encoded.buf, encoded.allocated_size);
    if (length > encoded.allocated_size) {
        /* The journal may lack a write, so no exception would be safe. */
        if (reserve(&encoded, length)) fail("out of memory");
        read_kept(encoded.buf, length);
    }
    Carried carried;
    memcpy(&carried, encoded.buf + length - sizeof(carried), sizeof(carried));

    if (call.header) ((Header *)call.header)->time_us = carried.time_us;
    call.random[0] = carried.random[0];
    call.random[1] = carried.random[1];
    call.must_report_time = carried.must_report_time;
    *count_of_changes(WRITES) = js_int32(carried.changes[WRITES]);
    *count_of_changes(EFFECTS) = js_int32(carried.changes[EFFECTS]);
    const uint8_t *writes = encoded.buf + carried.value_bytes;
    if (carried.writes_bytes) add_to_journal(&journal.writes, writes, carried.writes_bytes);
    if (carried.effects_bytes) add_to_journal(&journal.effects, writes + carried.writes_bytes, carried.effects_bytes);
    return carried;
}

/* (work, first argument, second argument) */
static JSValue isolated(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments, int magic,
                        JSValueConst *error_functions) {
    if (!call.rest) fail_here(ONLY_IN_HANDLERS("a function can be isolated"));
    run_and_rewind(ctx, arguments, error_functions[DESCRIBE_ERROR]);
    Carried carried = take_carried();
    JSValue value = carried.immediate;
    if (carried.form == KEPT_BYTES) value = new_bytes(ctx, encoded.buf, carried.value_bytes);
    if (carried.form == KEPT_LIST) value = read_kept_list(ctx, carried.value_bytes);
    if (carried.form == KEPT_CLONE) value = JS_ReadObject(ctx, encoded.buf, carried.value_bytes, 0);
    if (!carried.has_thrown || JS_IsException(value)) return value;

    JSValue error = JS_Call(ctx, error_functions[REVIVE_ERROR], JS_UNDEFINED, 1, &value);
    JS_FreeValue(ctx, value);
    return JS_IsException(error) ? error : JS_Throw(ctx, error);
}

/* (describe, revive) */
HOST_FUNCTION(isolator) {
    return JS_NewCFunctionData2(ctx, isolated, "isolated", 3, 0, ERROR_FUNCTION_COUNT, arguments);
}
