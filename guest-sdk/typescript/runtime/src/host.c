/* The functions that JavaScript can call. host.d.ts documents them, and `host_functions` at the end lists them.
 * QuickJS fills missing arguments with `undefined`.
 *
 * runtime.c includes this file, and defines `call`, the state of the running call. The *input* of a call begins with a
 * *header*, which has the time, the log position, a random seed and the session. `call.rest` is the input after it.
 * `store_*`, `session_client`, `emit_effect` and `log_line` are imports from the node.
 *
 * JavaScript holds bytes as a string with one character for each. bytes.c has the helpers for that: `to_bytes` returns
 * such a string, `str8` points to its bytes, and `release` frees it, or does nothing for NULL. `reserve` empties a
 * buffer and makes room in it. A result is written to the buffer `encoded`, and `take_encoded` turns it into a string.
 *
 * A helper that returns -1, NULL or JS_EXCEPTION has thrown an exception. A `require_*` that fails ends the whole call.
 */

#define HOST_FUNCTION(name)                                                                                \
    static JSValue host_##name(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments)

#define KEY_BYTES_MAX 1024
#define VALUE_BYTES_MAX (1 << 20)
/* One scan gets this much room for each entry that it asks for, and at most SCAN_BYTES_MAX. */
#define SCAN_BYTES_PER_ENTRY 256
#define SCAN_BYTES_MAX (64 << 10)
#define SCAN_KEYS_ONLY 2
#define SCAN_IS_STEP_SPENT 4
#define SESSION_BYTES 16
/* The two bytes that end a string in a key. */
#define STRING_KEY_END "\0\1"

/* The result of a read from the store. */
static DynBuf fetched;

/* Returns a part of the input. The arguments are an offset, and perhaps a length. */
static JSValue input_part(JSContext *ctx, JSValueConst *arguments, bool is_json) {
    if (!call.rest) fail_here(ONLY_IN_HANDLERS("the input exists"));
    uint32_t offset, length;
    if (to_size(ctx, arguments[0], &offset)) return JS_EXCEPTION;
    if (JS_IsUndefined(arguments[1])) length = call.rest_length - offset;
    else if (to_size(ctx, arguments[1], &length)) return JS_EXCEPTION;
    if (offset > call.rest_length || length > call.rest_length - offset)
        return JS_ThrowRangeError(ctx, "the input is too short");
    return is_json ? decode_json(ctx, call.rest + offset, length) : new_bytes(ctx, call.rest + offset, length);
}

HOST_FUNCTION(input) { return input_part(ctx, arguments, false); }
HOST_FUNCTION(input_json) { return input_part(ctx, arguments, true); }

static const Header *header(void) {
    require_header(ONLY_IN_HANDLERS("the context exists"));
    return call.header;
}

HOST_FUNCTION(time) { return js_number(now_us()); }

HOST_FUNCTION(index) {
    uint64_t index = header()->index;
    report_time();
    return js_number(index);
}

/* The header lies in the buffer of the input, which is writable. */
HOST_FUNCTION(advance_time) {
    ((Header *)header())->time_us++;
    return JS_UNDEFINED;
}

HOST_FUNCTION(swap_origin) {
    Header *own = (Header *)header();
    uint64_t old[] = {own->time_us, own->index, call.random[0], call.random[1]};
    if (JS_IsUndefined(arguments[0])) return new_bytes(ctx, old, sizeof(old));
    JSString *bytes = to_bytes(ctx, arguments[0]);
    if (!bytes) return JS_EXCEPTION;
    uint64_t next[4];
    bool is_valid = bytes->len == sizeof(next);
    if (is_valid) memcpy(next, str8(bytes), sizeof(next));
    release(ctx, bytes);
    if (!is_valid) return JS_ThrowRangeError(ctx, "an origin has 32 bytes");
    own->time_us = next[0];
    own->index = next[1];
    call.random[0] = next[2];
    call.random[1] = next[3];
    return new_bytes(ctx, old, sizeof(old));
}

HOST_FUNCTION(position) { return js_uint32(header()->position); }
HOST_FUNCTION(flags) { return js_uint32((uint32_t)header()->flags); }

HOST_FUNCTION(session) {
    return header()->has_session ? new_bytes(ctx, header()->session, SESSION_BYTES) : JS_UNDEFINED;
}

/* Calls `arguments[0]` with `arguments[1]`. That function must be pure: it may use neither the time, random numbers nor
 * the store. All of these need the header, so it is hidden meanwhile. `require_header` then fails with `call.impurity`,
 * the message in `arguments[2]`.
 */
HOST_FUNCTION(call_pure) {
    const Header *outer = call.header;
    const JSValue *outer_impurity = call.impurity;
    call.header = NULL;
    call.impurity = &arguments[2];
    JSValue result = JS_Call(ctx, arguments[0], JS_UNDEFINED, 1, &arguments[1]);
    call.header = outer;
    call.impurity = outer_impurity;
    return result;
}

HOST_FUNCTION(random_bytes) {
    uint32_t length;
    if (to_size(ctx, arguments[0], &length)) return JS_EXCEPTION;
    reserve(&encoded, length);
    while (encoded.size < length && !encoded.error) {
        uint64_t bits = next_random();
        dbuf_put(&encoded, &bits, min_uint32(sizeof(bits), length - encoded.size));
    }
    return take_encoded(ctx);
}

/* Throws, and returns true, if `length` exceeds `max`. The node would trap too, but not name the source line. */
static bool throw_if_too_long(JSContext *ctx, const char *subject, size_t length, size_t max) {
    if (length > max) JS_ThrowRangeError(ctx, "a %s has %zu bytes, at most %zu are allowed", subject, length, max);
    return length > max;
}

static INLINE void require_store(void) { require_header(ONLY_IN_HANDLERS("the data exists")); }

/* Converts an argument to a key for the store. The caller releases it. */
static INLINE JSString *to_key(JSContext *ctx, JSValueConst value) {
    require_store();
    JSString *key = to_bytes(ctx, value);
    if (!key) return NULL;
    if (!throw_if_too_long(ctx, "key", key->len, KEY_BYTES_MAX)) return key;
    release(ctx, key);
    return NULL;
}

#define FETCH_FAILED -2

/* Reads a value into `fetched`, followed by a zero byte. Returns its length, -1 if there is no such key, or
 * FETCH_FAILED. Throws nothing.
 */
static INLINE int64_t fetch_bytes(const uint8_t *key, size_t key_length) {
    int64_t length = store_get(key, key_length, fetched.buf, fetched.allocated_size - 1);
    if (length < 0) return length;
    if (length >= fetched.allocated_size) {
        /* The value did not fit, so the node has written nothing. Grow the buffer, and read again. */
        if (reserve(&fetched, length + 1)) return FETCH_FAILED;
        store_get(key, key_length, fetched.buf, length);
    }
    fetched.buf[length] = 0;
    return length;
}

/* Puts bytes into `fetched` as if they had been read. Returns false if the memory is full, and throws nothing. */
static bool fetch_copy(const uint8_t *bytes, size_t length) {
    if (reserve(&fetched, length + 1)) return false;
    memcpy(fetched.buf, bytes, length);
    fetched.buf[length] = 0;
    return true;
}

/* As `fetch_bytes`, but FETCH_FAILED follows an exception. */
static int64_t fetch(JSContext *ctx, JSValueConst key_value) {
    JSString *key = to_key(ctx, key_value);
    if (!key) return FETCH_FAILED;
    int64_t length = fetch_bytes(str8(key), key->len);
    release(ctx, key);
    if (length == FETCH_FAILED) JS_ThrowOutOfMemory(ctx);
    return length;
}

/* `put_entry`, `delete_key`, `add_effect`, and the host function `with_journal`. */
#include "journal.c"

static INLINE JSValue read_value(JSContext *ctx, JSValueConst key, bool is_json) {
    int64_t length = fetch(ctx, key);
    if (length < 0) return length == FETCH_FAILED ? JS_EXCEPTION : JS_UNDEFINED;
    return is_json ? decode_json(ctx, fetched.buf, length) : new_bytes(ctx, fetched.buf, length);
}

HOST_FUNCTION(get) { return read_value(ctx, arguments[0], false); }
HOST_FUNCTION(get_json) { return read_value(ctx, arguments[0], true); }

HOST_FUNCTION(has) {
    JSString *key = to_key(ctx, arguments[0]);
    if (!key) return JS_EXCEPTION;
    /* With a capacity of 0, the node copies nothing, and only returns the length of the value. */
    bool exists = store_get(str8(key), key->len, fetched.buf, 0) >= 0;
    release(ctx, key);
    return js_bool(exists);
}

static INLINE JSValue write_value(JSContext *ctx, JSValueConst key_value, const uint8_t *value, size_t length) {
    if (throw_if_too_long(ctx, "value", length, VALUE_BYTES_MAX)) return JS_EXCEPTION;
    JSString *key = to_key(ctx, key_value);
    if (!key) return JS_EXCEPTION;
    put_entry(str8(key), key->len, value, length);
    release(ctx, key);
    return JS_UNDEFINED;
}

HOST_FUNCTION(put) {
    JSString *value = to_bytes(ctx, arguments[1]);
    JSValue result = value ? write_value(ctx, arguments[0], str8(value), value->len) : JS_EXCEPTION;
    release(ctx, value);
    return result;
}

HOST_FUNCTION(put_json) {
    if (encode_json(ctx, arguments[1])) return JS_EXCEPTION;
    return write_value(ctx, arguments[0], encoded.buf, encoded.size);
}

HOST_FUNCTION(delete) {
    JSString *key = to_key(ctx, arguments[0]);
    if (!key) return JS_EXCEPTION;
    delete_key(str8(key), key->len);
    release(ctx, key);
    return JS_UNDEFINED;
}

/* Reads up to `limit` entries of the store into `fetched`. Returns their bytes in the upper 32 bits, and their number
 * in the lower ones.
 */
static int64_t fetch_entries(JSContext *ctx, JSString *start, JSString *end, uint32_t flags, uint32_t limit) {
    /* The node stops when the capacity is used up. The actual size of `fetched` depends on earlier calls, which differ
     * from node to node. So the capacity is computed from `limit` alone, to keep the result deterministic.
     */
    int64_t capacity = min_int64((int64_t)limit * SCAN_BYTES_PER_ENTRY + KEY_BYTES_MAX, SCAN_BYTES_MAX);
    int64_t found;
    do {
        if (reserve(&fetched, capacity)) {
            JS_ThrowOutOfMemory(ctx);
            return -1;
        }
        found = store_scan(str8(start), start->len, str8(end), end->len, flags, limit, fetched.buf, capacity);
        /* If not even the first entry fits, the result is the size that it needs, negated. Try again with that. */
        capacity = -found;
    } while (found < 0);
    return found;
}

/* As `fetch_entries`, but returns `[key, value, key, value, ...]`. */
static JSValue scan(JSContext *ctx, JSString *start, JSString *end, uint32_t flags, uint32_t limit) {
    int64_t found = fetch_entries(ctx, start, end, flags, limit);
    JSValue list = found < 0 ? JS_EXCEPTION : JS_NewArray(ctx);
    if (JS_IsException(list)) return list;
    const uint8_t *at = fetched.buf;
    /* Each entry is: key length (u32), value length (u32), key, value. */
    for (uint32_t entries = (uint32_t)found; entries; entries--) {
        uint32_t lengths[] = {get_u32(at), get_u32(at + 4)};
        at += sizeof(lengths);
        for (size_t i = 0; i < countof(lengths); i++) {
            JSValue part = new_bytes(ctx, at, lengths[i]);
            if (JS_IsException(part) || add_fast_array_element(ctx, JS_VALUE_GET_OBJ(list), part, JS_PROP_THROW) < 0) {
                JS_FreeValue(ctx, list);
                return JS_EXCEPTION;
            }
            at += lengths[i];
        }
    }
    return list;
}

HOST_FUNCTION(scan) {
    require_store();
    uint32_t flags, limit;
    if (to_size(ctx, arguments[2], &flags) || to_size(ctx, arguments[3], &limit)) return JS_EXCEPTION;
    JSString *start = to_bytes(ctx, arguments[0]);
    JSString *end = start ? to_bytes(ctx, arguments[1]) : NULL;
    JSValue result = end ? scan(ctx, start, end, flags, limit) : JS_EXCEPTION;
    release(ctx, start);
    release(ctx, end);
    return result;
}

HOST_FUNCTION(is_step_spent) {
    require_store();
    return js_bool(store_scan(NULL, 0, NULL, 0, SCAN_IS_STEP_SPENT, 0, NULL, 0) != 0);
}

static JSValue delete_range(JSContext *ctx, JSString *start, JSString *end, uint32_t limit) {
    count_change(WRITES);
    if (!journal.depth) return js_uint32(store_delete_range(str8(start), start->len, str8(end), end->len, limit));
    /* The journal needs each old value, so delete the keys one by one. */
    uint32_t deleted = 0;
    while (deleted < limit) {
        JSValue list = scan(ctx, start, end, SCAN_KEYS_ONLY, limit - deleted);
        if (JS_IsException(list)) return list;
        uint32_t found = JS_VALUE_GET_OBJ(list)->u.array.count / 2;
        for (uint32_t i = 0; i < found; i++) {
            JSString *key = JS_VALUE_GET_STRING(JS_VALUE_GET_OBJ(list)->u.array.u.values[2 * i]);
            delete_key(str8(key), key->len);
        }
        JS_FreeValue(ctx, list);
        if (!found) break;
        deleted += found;
    }
    return js_uint32(deleted);
}

HOST_FUNCTION(delete_range) {
    require_store();
    uint32_t limit;
    if (to_size(ctx, arguments[2], &limit)) return JS_EXCEPTION;
    JSString *start = to_bytes(ctx, arguments[0]);
    JSString *end = start ? to_bytes(ctx, arguments[1]) : NULL;
    JSValue result = end ? delete_range(ctx, start, end, limit) : JS_EXCEPTION;
    release(ctx, start);
    release(ctx, end);
    return result;
}

HOST_FUNCTION(session_client) {
    require_store();
    JSString *session = to_bytes(ctx, arguments[0]);
    if (!session) return JS_EXCEPTION;
    bool is_valid = session->len == SESSION_BYTES;
    /* The name of a client has at most 32 bytes, so it always fits. */
    int64_t length = is_valid ? session_client(str8(session), fetched.buf, fetched.allocated_size) : -1;
    release(ctx, session);
    if (!is_valid) return JS_ThrowRangeError(ctx, "a session has 16 bytes");
    return length < 0 ? JS_UNDEFINED : new_text(ctx, fetched.buf, length);
}

HOST_FUNCTION(emit) {
    require_header(ONLY_IN_HANDLERS("timers and requests exist"));
    JSString *effect = to_bytes(ctx, arguments[0]);
    if (!effect) return JS_EXCEPTION;
    add_effect(str8(effect), effect->len);
    release(ctx, effect);
    return JS_UNDEFINED;
}

HOST_FUNCTION(log) {
    uint32_t level;
    size_t length;
    if (to_size(ctx, arguments[0], &level)) return JS_EXCEPTION;
    const char *text = JS_ToCStringLen(ctx, &length, arguments[1]);
    if (!text) return JS_EXCEPTION;
    /* Copy the text into the buffer `report`. Positions in a stack trace become those in the source files. */
    report.length = 0;
    add_translated_to_report(text, length);
    JS_FreeCString(ctx, text);
    log_line(level, report.bytes, report.length);
    return JS_UNDEFINED;
}

HOST_FUNCTION(to_utf8) {
    reserve(&encoded, 0);
    return put_string(ctx, arguments[0], ESCAPE_NOTHING) ? JS_EXCEPTION : take_encoded(ctx);
}

HOST_FUNCTION(to_string_key) {
    reserve(&encoded, 0);
    if (put_string(ctx, arguments[0], ESCAPE_KEY)) return JS_EXCEPTION;
    dbuf_put(&encoded, STRING_KEY_END, 2);
    return take_encoded(ctx);
}

HOST_FUNCTION(to_json) { return encode_json(ctx, arguments[0]) ? JS_EXCEPTION : take_encoded(ctx); }

/* Returns `undefined` for a value that is nested too deeply, even if its encoding has also failed. The encoder records
 * the deepest level in `levels_met`.
 */
HOST_FUNCTION(to_json_within) {
    uint32_t levels_max;
    if (to_size(ctx, arguments[1], &levels_max)) return JS_EXCEPTION;
    levels_met = 0;
    bool has_failed = encode_json(ctx, arguments[0]);
    if (levels_met <= levels_max) return has_failed ? JS_EXCEPTION : take_encoded(ctx);
    /* Discard the pending exception. */
    if (has_failed) JS_FreeValue(ctx, JS_GetException(ctx));
    return JS_UNDEFINED;
}

static JSValue decode(JSContext *ctx, JSValueConst value, bool is_json) {
    JSString *bytes = to_bytes(ctx, value);
    if (!bytes) return JS_EXCEPTION;
    JSValue result = is_json ? decode_json(ctx, str8(bytes), bytes->len) : new_text(ctx, str8(bytes), bytes->len);
    release(ctx, bytes);
    return result;
}

HOST_FUNCTION(from_utf8) { return decode(ctx, arguments[0], false); }
HOST_FUNCTION(from_json) { return decode(ctx, arguments[0], true); }

/* Converts an argument to the width of an integer, in bytes. */
static int to_width(JSContext *ctx, JSValueConst value, uint32_t *width) {
    if (to_size(ctx, value, width)) return -1;
    if (1 <= *width && *width <= 8) return 0;
    JS_ThrowRangeError(ctx, "an integer has 1 to 8 bytes");
    return -1;
}

/* Reverses the lowest `width` bytes. WebAssembly is little-endian, so this converts to big-endian and back. */
static uint64_t reverse_bytes(uint64_t bits, uint32_t width) { return bswap64(bits) >> (64 - 8 * width); }

static uint64_t sign_bit(uint32_t width) { return 1ull << (8 * width - 1); }

HOST_FUNCTION(to_little_endian) {
    uint32_t width;
    uint64_t bits;
    if (to_width(ctx, arguments[1], &width) || to_integer(ctx, arguments[0], width, false, &bits))
        return JS_EXCEPTION;
    return new_bytes(ctx, &bits, width);
}

HOST_FUNCTION(to_integer_key) {
    uint32_t width;
    uint64_t bits;
    bool is_signed = JS_ToBool(ctx, arguments[2]);
    if (to_width(ctx, arguments[1], &width) || to_integer(ctx, arguments[0], width, is_signed, &bits))
        return JS_EXCEPTION;
    /* Big-endian, with the sign bit flipped, so that keys sort like their numbers. */
    bits = reverse_bytes(is_signed ? bits ^ sign_bit(width) : bits, width);
    return new_bytes(ctx, &bits, width);
}

/* Reads a little-endian integer. `arguments` has the bytes, the offset and the width, in this order. */
static int read_integer(JSContext *ctx, JSValueConst *arguments, uint32_t *width, uint64_t *bits) {
    uint32_t offset;
    if (to_size(ctx, arguments[1], &offset) || to_width(ctx, arguments[2], width)) return -1;
    JSString *bytes = to_bytes(ctx, arguments[0]);
    if (!bytes) return -1;
    bool is_inside = (uint64_t)offset + *width <= bytes->len;
    *bits = 0;
    if (is_inside) memcpy(bits, str8(bytes) + offset, *width);
    else JS_ThrowRangeError(ctx, "the bytes end within an integer");
    release(ctx, bytes);
    return is_inside ? 0 : -1;
}

HOST_FUNCTION(from_little_endian) {
    uint32_t width;
    uint64_t bits;
    return read_integer(ctx, arguments, &width, &bits) ? JS_EXCEPTION : new_unsigned(ctx, bits);
}

HOST_FUNCTION(from_integer_key) {
    uint32_t width;
    uint64_t bits;
    if (read_integer(ctx, arguments, &width, &bits)) return JS_EXCEPTION;
    bits = reverse_bytes(bits, width);
    /* Flipping the sign bit has added its value to the number. Subtracting it also extends the sign to 64 bits. */
    return JS_ToBool(ctx, arguments[3]) ? new_signed(ctx, bits - sign_bit(width)) : new_unsigned(ctx, bits);
}

/* The conversions of values with a known type. They use the helpers above. */
#include "shapes.c"
/* The host function `plan`, and the quicker conversions that a plan allows. */
#include "plans.c"
#include "plan_reader.c"
#include "plan_writer.c"
#include "plan_keys.c"
/* The host functions that end in `_as`, and `input_call`. */
#include "typed.c"
/* The host function `shortcut`. */
#include "shortcuts.c"
/* The host functions `span_of`, `read_range` and `read_entry`. */
#include "ranges.c"
/* The host function `replace_entry`. */
#include "totals.c"
/* The host function `fold_text`. */
#include "words.c"
/* The host function `isolator`. */
#include "isolation.c"

typedef struct {
    const char *name;
    JSCFunction *function;
    int arguments;
} HostFunction;

static const HostFunction host_functions[] = {
    {"input", host_input, 2},
    {"inputJson", host_input_json, 2},
    {"time", host_time, 0},
    {"advanceTime", host_advance_time, 0},
    {"index", host_index, 0},
    {"swapOrigin", host_swap_origin, 1},
    {"position", host_position, 0},
    {"flags", host_flags, 0},
    {"session", host_session, 0},
    {"randomBytes", host_random_bytes, 1},
    {"callPure", host_call_pure, 3},
    {"isolator", host_isolator, 2},
    {"get", host_get, 1},
    {"getJson", host_get_json, 1},
    {"has", host_has, 1},
    {"put", host_put, 2},
    {"putJson", host_put_json, 2},
    {"delete", host_delete, 1},
    {"deleteRange", host_delete_range, 3},
    {"scan", host_scan, 4},
    {"isStepSpent", host_is_step_spent, 0},
    {"sessionClient", host_session_client, 1},
    {"emit", host_emit, 1},
    {"log", host_log, 2},
    {"toUtf8", host_to_utf8, 1},
    {"fromUtf8", host_from_utf8, 1},
    {"toJson", host_to_json, 1},
    {"toJsonWithin", host_to_json_within, 2},
    {"fromJson", host_from_json, 1},
    {"toLittleEndian", host_to_little_endian, 2},
    {"fromLittleEndian", host_from_little_endian, 3},
    {"toStringKey", host_to_string_key, 1},
    {"toIntegerKey", host_to_integer_key, 3},
    {"fromIntegerKey", host_from_integer_key, 4},
    {"toJsonAs", host_to_json_as, 3},
    {"fromJsonAs", host_from_json_as, 3},
    {"getAs", host_get_as, 3},
    {"inputCall", host_input_call, 2},
    {"toKeyAs", host_to_key_as, 3},
    {"toEntryAs", host_to_entry_as, 5},
    {"fromKeyAs", host_from_key_as, 3},
    {"endOfKeyAs", host_end_of_key_as, 3},
    {"hashKey", host_hash_key, 1},
    {"firstIdFrom", host_first_id_from, 4},
    {"replaceEntry", host_replace_entry, 7},
    {"foldText", host_fold_text, 4},
    {"withJournal", host_with_journal, 2},
    {"shortcut", host_shortcut, 7},
    {"plan", host_plan, 1},
    {"spanOf", host_span_of, 3},
    {"readRange", host_read_range, 6},
    {"readEntry", host_read_entry, 1},
};
