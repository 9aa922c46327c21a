/* The runtime of modules in JavaScript: QuickJS, and the exports of docs/internals/module-abi.md.
 *
 * snapshot.mjs loads a module's code with the exports `build_*`, and saves the memory. So a new instance
 * starts with the code loaded.
 *
 * All parts are one translation unit with QuickJS, because they use its internals. Its public API reaches the
 * bytes of a string and the fields of an object only through a copy.
 */

#include "quickjs.h"

/* The interpreter calls this function (spread.c). */
static int spread(JSContext *ctx, JSValue target, JSValue source, JSValue excluded, bool assigns);

#include "quickjs.c"

#define IMPORT(name) __attribute__((import_module("quorate"), import_name(#name)))
#define EXPORT(name) __attribute__((export_name(#name)))
/* For small functions on the path of each command. A call costs a node far more than the compiler assumes: it checks
 * the fuel and the depth of the stack.
 */
#define INLINE inline __attribute__((always_inline))

/* The initial size of the buffers for inputs, encodings, reads from the store and the journal. */
#define BUFFER_BYTES 8192
/* Bytes that may be allocated before the first garbage collection, which writes to every page of the heap. */
#define GC_DELAY_BYTES (2 << 20)

IMPORT(store_get) int64_t store_get(const void *key, size_t key_length, void *out, size_t capacity);
IMPORT(store_put) void store_put(const void *key, size_t key_length, const void *value, size_t length);
IMPORT(store_delete) void store_delete(const void *key, size_t key_length);
IMPORT(store_delete_range)
uint32_t store_delete_range(const void *start, size_t start_length, const void *end, size_t end_length,
                            uint32_t limit);
IMPORT(store_scan)
int64_t store_scan(const void *start, size_t start_length, const void *end, size_t end_length, uint32_t flags,
                   uint32_t limit, void *out, size_t capacity);
IMPORT(session_client) int64_t session_client(const void *session, void *out, size_t capacity);
IMPORT(emit) void emit_effect(const void *effect, size_t length);
IMPORT(log) void log_line(uint32_t level, const void *text, size_t length);
IMPORT(checkpoint) void checkpoint_memory(void);
IMPORT(rewind) void rewind_memory(const void *kept, size_t length);
IMPORT(read_kept) int64_t read_kept(void *out, size_t capacity);
IMPORT(abort)
_Noreturn void abort_call(const void *message, size_t length, const void *file, size_t file_length,
                          uint32_t line);

/* The start of the input of a call. `index` and `position` locate the operation in the log, and `tag` is its kind. */
typedef struct __attribute__((packed)) {
    uint64_t time_us;
    uint64_t index;
    uint32_t position;
    uint64_t seed[2];
    uint8_t session[16];
    uint8_t has_session;
    uint8_t tag;
    uint64_t flags;
} Header;

/* The bit in `flags` that marks a live query. */
#define FLAG_LIVE 16

static JSContext *context;

/* The call that is running. isolation.c must carry each field that a handler can change. */
static struct {
    /* NULL where code has no time, random numbers or store: during the build, in the exports `quorate_payload_*_json`,
     * and in a function that must be pure, such as that of an index. The library runs those with `callPure` (host.c).
     */
    const Header *header;
    /* Within `callPure`: the message with which the call fails if the function needs the header. */
    const JSValue *impurity;
    /* The input behind the header, followed by a zero byte. NULL during the build. */
    const uint8_t *rest;
    size_t rest_length;
    /* The state of the random generator (system.c). */
    uint64_t random[2];
    /* True in a live query, until it has read the time (system.c). */
    bool must_report_time;
} call;

#include "memory.c"
#ifndef NDEBUG
#include "checks.c"
#endif
#include "pool.c"
#include "objects.c"
#include "bytes.c"
#include "json.c"
#include "digits.c"
#include "text.c"
#include "exceptions.c"
#include "promises.c"
#include "bundle.c"
#include "system.c"
#include "keys.c"
#include "host.c"
#include "spread.c"

/* The stack for JavaScript. The linker reserves 256 KiB. The rest is for C functions that do not check the stack. */
#define STACK_BYTES (232 << 10)
/* Limits top-level code. QuickJS polls the interrupt handler once in every 10,000 calls and jumps. */
#define BUILD_POLLS_MAX 5000

/* The exports that JavaScript can handle, as X(name, whether its input has a header). */
#define HANDLERS(X)                                                                                        \
    X(quorate_apply, true)                                                                                 \
    X(quorate_init, true)                                                                                  \
    X(quorate_query, true)                                                                                 \
    X(quorate_migrate, true)                                                                               \
    X(quorate_migrate_down, true)                                                                          \
    X(quorate_check_data, true)                                                                            \
    X(quorate_payload_from_json, false)                                                                    \
    X(quorate_payload_to_json, false)                                                                      \
    X(_quorate_prepare, true)                                                                              \
    X(_quorate_user_command, true)                                                                         \
    X(_quorate_user_query, true)

static DynBuf input;
/* The result of the last call. The host reads it after the call, so only the next call frees it. */
static JSValue outcome = JS_UNDEFINED;
/* The module, as its top-level code has passed it to `register` (host.d.ts). It is undefined before that call, and null
 * once the build has read it.
 */
static JSValue registration = JS_UNDEFINED;

/* Returns the result of an export: the pointer in the upper 32 bits, and the length in the lower ones. */
static uint64_t pack_slice(const void *pointer, size_t length) {
    return (uint64_t)(uintptr_t)pointer << 32 | length;
}

EXPORT(quorate_abi_v1) void quorate_abi_v1(void) {}

/* Returns the buffer into which the host writes the input. `dispatch` needs one more byte, for a closing zero. */
EXPORT(quorate_alloc) void *quorate_alloc(size_t length) {
    return length == SIZE_MAX || reserve(&input, length + 1) ? NULL : input.buf;
}

/* Runs the handler of an export. An input without a header begins with one byte, the kind of its payload. */
static uint64_t dispatch(JSValueConst handler, bool has_header, uint8_t *bytes, size_t length) {
    size_t header_length = has_header ? sizeof(Header) : 1;
    if (length < header_length) fail("the input is too short");
    bytes[length] = 0;
    call.header = has_header ? (const Header *)bytes : NULL;
    call.rest = bytes + header_length;
    call.rest_length = length - header_length;
    call.must_report_time = has_header && (call.header->flags & FLAG_LIVE);
    if (has_header) seed_random();

    JS_FreeValue(context, outcome);
    JSValue tag = js_int32(has_header ? call.header->tag : bytes[0]);
    JSValue returned = JS_Call(context, handler, JS_UNDEFINED, 1, (JSValueConst *)&tag);
    if (JS_IsException(returned)) fail_with_exception();
    if (check_promises(context)) fail(CANNOT_WAIT);
    JSString *result = to_bytes(context, returned);
    if (!result) fail_with_exception();
    JS_FreeValue(context, returned);
    outcome = JS_MKPTR(JS_TAG_STRING, result);
    return pack_slice(str8(result), result->len);
}

/* Defines an export, and the variable for its handler, which `keep_handlers` sets. */
#define DEFINE_EXPORT(name, has_header)                                                                    \
    static JSValue handler_##name;                                                                         \
    EXPORT(name) uint64_t name(uint8_t *bytes, size_t length) {                                            \
        return dispatch(handler_##name, has_header, bytes, length);                                        \
    }
HANDLERS(DEFINE_EXPORT)

/* Implements `register`. Only top-level code may call it, and only once. */
static JSValue host_register(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    if (call.rest || !JS_IsUndefined(registration))
        return JS_ThrowTypeError(ctx, "the module is registered already");
    registration = js_dup(arguments[0]);
    return JS_UNDEFINED;
}

/* Ends the build if `value` is an exception. */
static JSValue or_fail(JSValue value) {
    if (JS_IsException(value)) fail_with_exception();
    return value;
}

#include "heap.c"

/* The interrupt handler while top-level code runs. */
static int limit_top_level(JSContext *ctx, void *opaque) {
    static int polls;
    if (++polls == BUILD_POLLS_MAX) fail_here("top-level code runs too long; it may be an endless loop");
    return 0;
}

/* Creates the runtime of QuickJS and `context`, with the built-in objects and the global `quorateHost`. */
static void create_context(void) {
    /* By default, QuickJS does not know the size of a large allocation here, and would collect too late. */
    JSMallocFunctions allocator = def_malloc_funcs;
    allocator.js_malloc_usable_size = allocated_bytes;
    JSRuntime *runtime = JS_NewRuntime2(&allocator, NULL);
    JS_SetMaxStackSize(runtime, STACK_BYTES);
    watch_promises(runtime);
    JSContext *ctx = context = JS_NewContextRaw(runtime);
    /* Without WeakRef and `performance`, which would expose the garbage collector and a clock. */
    if (JS_AddIntrinsicBaseObjects(ctx) || JS_AddIntrinsicDate(ctx) || JS_AddIntrinsicEval(ctx) ||
        JS_AddIntrinsicRegExp(ctx) || JS_AddIntrinsicJSON(ctx) || JS_AddIntrinsicProxy(ctx) ||
        JS_AddIntrinsicMapSet(ctx) || JS_AddIntrinsicTypedArrays(ctx) || JS_AddIntrinsicPromise(ctx) ||
        JS_AddIntrinsicAToB(ctx))
        fail_with_exception();
    /* With the default of 10 frames, a stack trace can end before it reaches the author's code. */
    ctx->error_stack_trace_limit = js_int32(32);

    JSValue math = or_fail(JS_GetPropertyStr(ctx, ctx->global_obj, "Math"));
    JS_SetPropertyStr(ctx, math, "random", JS_NewCFunction(ctx, math_random, "random", 0));
    JS_FreeValue(ctx, math);
    JSValue host = or_fail(JS_NewObject(ctx));
    for (size_t i = 0; i < countof(host_functions); i++) {
        const HostFunction *entry = &host_functions[i];
        JS_SetPropertyStr(ctx, host, entry->name, JS_NewCFunction(ctx, entry->function, entry->name, entry->arguments));
    }
    JS_SetPropertyStr(ctx, host, "register", JS_NewCFunction(ctx, host_register, "register", 1));
    JS_SetPropertyStr(ctx, host, "lack", JS_NewCFunction(ctx, lack, "lack", 1));
    create_journal(ctx, host);
    create_range_names(ctx);
    JS_SetPropertyStr(ctx, ctx->global_obj, "quorateHost", host);
}

/* Creates the built-ins that QuickJS puts off until their first use, such as `Math` and each method. Otherwise each
 * call would create those that it uses again.
 */
static void create_built_ins(JSContext *ctx) {
    /* New objects join the end of the list, so the loop visits them too. No collection may reorder it meanwhile. */
    JS_SetGCThreshold(ctx->rt, SIZE_MAX);
    struct list_head *link;
    list_for_each(link, &ctx->rt->gc_obj_list) {
        JSObject *object = list_entry(link, JSObject, header.link);
        if (JS_GC_TYPE(object) != JS_GC_OBJ_TYPE_JS_OBJECT) continue;
        for (int i = 0; i < layout_of(object)->prop_count; i++) {
            JSShapeProperty *descriptor = &get_shape_prop(layout_of(object))[i];
            JSProperty *property = &object->prop[i];
            bool is_put_off = (descriptor->flags & JS_PROP_TMASK) == JS_PROP_AUTOINIT;
            if (!is_put_off || js_autoinit_get_id(property) != JS_AUTOINIT_ID_PROP) continue;
            if (JS_AutoInitProperty(ctx, object, descriptor->atom, property, descriptor)) fail_with_exception();
        }
    }
}

EXPORT(build_allocate) void *build_allocate(size_t length) { return calloc(length, 1); }

/* Sets the bundled JavaScript, which ends with a zero byte, and its source map. */
EXPORT(build_set_source)
void build_set_source(const char *source, const Position *table, size_t count, const char *names) {
    bundle_source = source;
    source_map = (SourceMap){table, count, names};
}

/* Returns the bytecode of the source, which has `length` bytes. The instance is of no use afterwards. */
EXPORT(build_compile) uint64_t build_compile(size_t length) {
    create_context();
    const uint8_t *bytecode = compile_bundle(context, &length);
    return pack_slice(bytecode, length);
}

/* Runs the top-level code and its pending jobs. Fails unless it has registered a module. */
static void run_top_level(JSContext *ctx, uint8_t *bytecode, size_t length) {
    JS_SetInterruptHandler(ctx->rt, limit_top_level, NULL);
    JS_FreeValue(ctx, or_fail(run_bundle(ctx, bytecode, length)));
    for (int done; (done = JS_ExecutePendingJob(ctx->rt, &(JSContext *){NULL}));)
        if (done < 0) fail_with_exception();
    /* Only an unhandled rejection ends the build. Unlike a call, top-level code may leave a promise pending. */
    check_promises(ctx);
    JS_SetInterruptHandler(ctx->rt, NULL, NULL);
    JS_DeleteProperty(ctx, ctx->global_obj, JS_NewAtom(ctx, "quorateHost"), 0);
    if (!JS_IsObject(registration)) fail("the code has registered no module");
}

/* Sets the handler of each export from the object `exports`, and lists the exports that have one in `names`. */
static void keep_handlers(JSContext *ctx, JSValueConst exports, JSValueConst names) {
    uint32_t count = 0;
#define KEEP_HANDLER(name, has_header)                                                                     \
    handler_##name = or_fail(JS_GetPropertyStr(ctx, exports, #name));                                      \
    if (!JS_IsUndefined(handler_##name))                                                                   \
        JS_SetPropertyUint32(ctx, names, count++, JS_NewString(ctx, #name));
    HANDLERS(KEEP_HANDLER)
}

/* Consumes `registration`: keeps its handlers, and leaves the description of the module in `encoded`, as JSON. */
static void take_registration(JSContext *ctx) {
    JSValue description = or_fail(JS_NewObject(ctx)), names_of_exports = or_fail(JS_NewArray(ctx));
    JSValue exports = or_fail(JS_GetPropertyStr(ctx, registration, "exports"));
    keep_handlers(ctx, exports, names_of_exports);
    JS_SetPropertyStr(ctx, description, "exports", names_of_exports);
    JS_SetPropertyStr(ctx, description, "quickjs", JS_NewString(ctx, JS_GetVersion()));
    const char *sections[] = {"manifest", "schema"};
    for (size_t i = 0; i < countof(sections); i++) {
        /* As text, so that wide integers stay exact. */
        JSValue section = or_fail(JS_GetPropertyStr(ctx, registration, sections[i]));
        if (encode_json(ctx, section)) fail_with_exception();
        JS_FreeValue(ctx, section);
        JS_SetPropertyStr(ctx, description, sections[i], or_fail(new_text(ctx, encoded.buf, encoded.size)));
    }
    if (encode_json(ctx, description)) fail_with_exception();
    JS_FreeValue(ctx, description);
    JS_FreeValue(ctx, exports);
    fingerprint_requests = or_fail(JS_GetPropertyStr(ctx, registration, "fingerprints"));
    JS_FreeValue(ctx, registration);
    registration = JS_NULL;
}

/* Loads the module, and prepares the heap for the snapshot. Returns the description of the module as JSON. */
EXPORT(build_load) uint64_t build_load(uint8_t *bytecode, size_t length) {
    DynBuf *buffers[] = {&input, &encoded, &fetched};
    for (size_t i = 0; i < countof(buffers); i++) {
        dbuf_init(buffers[i]);
        reserve(buffers[i], BUFFER_BYTES);
    }
    create_context();
    JSContext *ctx = context;
    run_top_level(ctx, bytecode, length);
    take_registration(ctx);

    JS_RunGC(ctx->rt);
    create_built_ins(ctx);
    open_pool(ctx->rt);
    open_transitions();
    JS_SetGCThreshold(ctx->rt, ctx->rt->malloc_state.malloc_size + GC_DELAY_BYTES);
    return pack_slice(encoded.buf, encoded.size);
}

/* Returns the end of the memory that is in use. */
EXPORT(build_heap_end) void *build_heap_end(void) { return sbrk(0); }
