/* The runtime of modules in JavaScript: QuickJS, and the exports of docs/module-abi.md.
 *
 * build.mjs loads a module's code with the exports `build_*`, and saves the memory. So a new instance
 * starts with the code loaded.
 *
 * All parts are one translation unit with QuickJS. Its public API has no access to the bytes of a string,
 * or to the fields of an object without a copy.
 */

#include "quickjs.c"

#define IMPORT(name) __attribute__((import_module("quorate"), import_name(#name)))
#define EXPORT(name) __attribute__((export_name(#name)))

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
IMPORT(abort)
_Noreturn void abort_call(const void *message, size_t length, const void *file, size_t file_length,
                          uint32_t line);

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

static JSContext *context;

/* The call that is running. */
static struct {
    /* NULL during the build, in the two JSON functions, and within `callPure`. */
    const Header *header;
    /* Within `callPure`: the message for code that needs the header. */
    const JSValue *impurity;
    /* The input behind the header, followed by a zero byte. NULL during the build. */
    const uint8_t *rest;
    size_t rest_length;
    uint64_t random[2];
} call;

#include "bytes.c"
#include "json.c"
#include "exceptions.c"
#include "promises.c"
#include "bundle.c"
#include "system.c"
#include "host.c"

/* The linker reserves 256 KiB. The rest is for C functions that do not check the stack. */
#define STACK_BYTES (232 << 10)
/* Allocations before the first search for cycles. A search writes to every page of the heap. */
#define GC_DELAY_BYTES (2 << 20)
/* QuickJS asks once in 10,000 calls and jumps whether it should stop. */
#define BUILD_POLLS_MAX 5000
#define BUFFER_BYTES 2048

/* X(name, has a header) */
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
/* The host reads it after the call, so the next call frees it. */
static JSValue outcome = JS_UNDEFINED;
static JSValue registration = JS_UNDEFINED;

static uint64_t pair(const void *pointer, size_t length) {
    return (uint64_t)(uintptr_t)pointer << 32 | length;
}

EXPORT(quorate_abi_v1) void quorate_abi_v1(void) {}

EXPORT(quorate_alloc) void *quorate_alloc(size_t length) {
    return length == SIZE_MAX || reserve(&input, length + 1) ? NULL : input.buf;
}

static uint64_t dispatch(JSValueConst handler, bool has_header, uint8_t *bytes, size_t length) {
    size_t skipped = has_header ? sizeof(Header) : 1;
    if (length < skipped) fail("the input is too short");
    bytes[length] = 0;
    call.header = has_header ? (const Header *)bytes : NULL;
    call.rest = bytes + skipped;
    call.rest_length = length - skipped;
    if (has_header) seed_random();

    JS_FreeValue(context, outcome);
    JSValue tag = js_int32(has_header ? call.header->tag : bytes[0]);
    JSValue returned = JS_Call(context, handler, JS_UNDEFINED, 1, (JSValueConst *)&tag);
    if (JS_IsException(returned)) fail_with_exception();
    if (check_promises(context)) fail("a module cannot wait: remove `async`, `await` and promises");
    JSString *result = to_bytes(context, returned);
    if (!result) fail_with_exception();
    JS_FreeValue(context, returned);
    outcome = JS_MKPTR(JS_TAG_STRING, result);
    return pair(str8(result), result->len);
}

#define DEFINE_EXPORT(name, has_header)                                                                    \
    static JSValue handler_##name;                                                                         \
    EXPORT(name) uint64_t name(uint8_t *bytes, size_t length) {                                            \
        return dispatch(handler_##name, has_header, bytes, length);                                        \
    }
HANDLERS(DEFINE_EXPORT)

static JSValue host_register(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    if (call.rest || !JS_IsUndefined(registration))
        return JS_ThrowTypeError(ctx, "the module is registered already");
    registration = js_dup(arguments[0]);
    return JS_UNDEFINED;
}

static JSValue checked(JSValue value) {
    if (JS_IsException(value)) fail_with_exception();
    return value;
}

static int limit_top_level(JSContext *ctx, void *opaque) {
    static int polls;
    if (++polls == BUILD_POLLS_MAX) fail_here("top-level code runs too long; it may be an endless loop");
    return 0;
}

static void create_context(void) {
    /* By default, QuickJS does not know the size of a large allocation here, and would collect too late. */
    JSMallocFunctions allocator = def_malloc_funcs;
    allocator.js_malloc_usable_size = allocated_bytes;
    JSRuntime *runtime = JS_NewRuntime2(&allocator, NULL);
    JS_SetMaxStackSize(runtime, STACK_BYTES);
    watch_promises(runtime);
    JSContext *ctx = context = JS_NewContextRaw(runtime);
    /* Without WeakRef and `performance`, which show the garbage collector and a clock. */
    if (JS_AddIntrinsicBaseObjects(ctx) || JS_AddIntrinsicDate(ctx) || JS_AddIntrinsicEval(ctx) ||
        JS_AddIntrinsicRegExp(ctx) || JS_AddIntrinsicJSON(ctx) || JS_AddIntrinsicProxy(ctx) ||
        JS_AddIntrinsicMapSet(ctx) || JS_AddIntrinsicTypedArrays(ctx) || JS_AddIntrinsicPromise(ctx) ||
        JS_AddIntrinsicAToB(ctx))
        fail_with_exception();
    /* The default of 10 can end within the library. */
    ctx->error_stack_trace_limit = js_int32(32);

    JSValue math = checked(JS_GetPropertyStr(ctx, ctx->global_obj, "Math"));
    JS_SetPropertyStr(ctx, math, "random", JS_NewCFunction(ctx, math_random, "random", 0));
    JS_FreeValue(ctx, math);
    JSValue host = checked(JS_NewObject(ctx));
    for (size_t i = 0; i < countof(host_functions); i++) {
        const HostFunction *entry = &host_functions[i];
        JS_SetPropertyStr(ctx, host, entry->name, JS_NewCFunction(ctx, entry->function, entry->name, entry->arguments));
    }
    JS_SetPropertyStr(ctx, host, "register", JS_NewCFunction(ctx, host_register, "register", 1));
    JS_SetPropertyStr(ctx, host, "lack", JS_NewCFunction(ctx, lack, "lack", 1));
    JS_SetPropertyStr(ctx, ctx->global_obj, "quorateHost", host);
}

/* Gives each size of allocation an arena that is almost empty, and is never freed. Then the objects of a
 * call share a few pages, and no call has to set up an arena.
 */
static void prepare_arenas(JSRuntime *runtime) {
    for (int i = 0; i < JS_ARENA_BLOCK_SIZE_COUNT; i++) {
        struct list_head *arenas = &runtime->arena_state.free_arena_list[i];
        size_t size = arena_block_sizes[i] - sizeof(JSMallocBlockHeader);
        while (!list_empty(arenas) && js_arena_malloc(runtime, size)) continue;
        js_arena_malloc(runtime, size);
    }
}

EXPORT(build_allocate) void *build_allocate(size_t length) { return calloc(length, 1); }

/* `source` ends with a zero byte. */
EXPORT(build_set_source)
void build_set_source(const char *source, const Position *table, size_t count, const char *names) {
    bundle_source = source;
    source_map = (SourceMap){table, count, names};
}

/* Returns the bytecode of the source, which has `length` bytes. The instance is of no use afterwards. */
EXPORT(build_compile) uint64_t build_compile(size_t length) {
    create_context();
    const uint8_t *bytecode = compile_bundle(context, &length);
    return pair(bytecode, length);
}

/* Runs the top-level code. Returns the description of the module as JSON. */
EXPORT(build_load) uint64_t build_load(uint8_t *bytecode, size_t length) {
    DynBuf *buffers[] = {&input, &encoded, &fetched};
    for (size_t i = 0; i < countof(buffers); i++) {
        dbuf_init(buffers[i]);
        reserve(buffers[i], BUFFER_BYTES);
    }
    create_context();
    JSContext *ctx = context;
    JS_SetInterruptHandler(ctx->rt, limit_top_level, NULL);
    JS_FreeValue(ctx, checked(run_bundle(ctx, bytecode, length)));
    for (int done; (done = JS_ExecutePendingJob(ctx->rt, &(JSContext *){NULL}));)
        if (done < 0) fail_with_exception();
    check_promises(ctx);
    JS_SetInterruptHandler(ctx->rt, NULL, NULL);
    JS_DeleteProperty(ctx, ctx->global_obj, JS_NewAtom(ctx, "quorateHost"), 0);
    if (!JS_IsObject(registration)) fail("the code has registered no module");

    JSValue description = checked(JS_NewObject(ctx)), names_of_exports = checked(JS_NewArray(ctx));
    JSValue exports = checked(JS_GetPropertyStr(ctx, registration, "exports"));
    uint32_t kept = 0;
#define FIND_HANDLER(name, has_header)                                                                     \
    handler_##name = checked(JS_GetPropertyStr(ctx, exports, #name));                                      \
    if (!JS_IsUndefined(handler_##name))                                                                   \
        JS_SetPropertyUint32(ctx, names_of_exports, kept++, JS_NewString(ctx, #name));
    HANDLERS(FIND_HANDLER)
    JS_SetPropertyStr(ctx, description, "exports", names_of_exports);
    JS_SetPropertyStr(ctx, description, "quickjs", JS_NewString(ctx, JS_GetVersion()));
    const char *sections[] = {"manifest", "schema"};
    for (size_t i = 0; i < countof(sections); i++) {
        /* As text, so that wide integers stay exact. */
        JSValue section = checked(JS_GetPropertyStr(ctx, registration, sections[i]));
        if (encode_json(ctx, section)) fail_with_exception();
        JS_FreeValue(ctx, section);
        JS_SetPropertyStr(ctx, description, sections[i], checked(new_text(ctx, encoded.buf, encoded.size)));
    }
    if (encode_json(ctx, description)) fail_with_exception();
    JS_FreeValue(ctx, description);
    JS_FreeValue(ctx, exports);
    JS_FreeValue(ctx, registration);
    registration = JS_NULL;

    JS_RunGC(ctx->rt);
    prepare_arenas(ctx->rt);
    JS_SetGCThreshold(ctx->rt, ctx->rt->malloc_state.malloc_size + GC_DELAY_BYTES);
    return pair(encoded.buf, encoded.size);
}

/* Returns the end of the memory that is in use. */
EXPORT(build_heap_end) void *build_heap_end(void) { return sbrk(0); }
