/* The clock, random numbers and memory. These replace the parts of the C library that need WASI.
 *
 * runtime.c includes this file. *Top-level code* runs once, during the build, and not on a node.
 */

#define PAGE_BYTES 65536
/* The memory reaches this far beyond the heap. So a loop may load whole words at the end of any string or buffer. */
#define SPARE_BYTES 64

/* Ends the call unless it has a header, which carries the time and the random seed. The header is missing in two cases:
 *
 * - In top-level code. The call then fails with `message`.
 * - In a function that `callPure` runs. The call then fails with the message that was passed to `callPure`.
 */
static INLINE void require_header(const char *message) {
    if (!call.header) fail_here(call.impurity ? JS_ToCString(context, *call.impurity) ?: message : message);
}

#define ONLY_IN_HANDLERS(subject) subject " only in a command, query or other handler, and not in top-level code"

/* Returns true while the top-level code of an imported package runs.
 *
 * A package may read the clock or draw random numbers while it loads, so it gets a fixed time and seed. That does not
 * apply if the author's top-level code calls the package, as in `const id = uuid()`. Such an id would look random, but
 * be the same forever.
 */
static bool is_package_loading(void) {
    /* Only a call of the finished module has an input. */
    if (call.rest) return false;
    /* Walks the stack outwards. A frame of the author's code means that the package is not just loading. */
    bool is_in_package = false;
    for (JSStackFrame *frame = context->rt->current_stack_frame; frame; frame = frame->prev_frame) {
        JSFunctionBytecode *function = JS_GetFunctionBytecode(frame->cur_func);
        if (!function || !frame->cur_pc) continue;
        char name[ATOM_GET_STR_BUF_SIZE];
        if (strcmp(JS_AtomGetStr(context, name, sizeof(name), function->filename), BUNDLE)) continue;
        int column;
        int line = find_line_num(context, function, frame->cur_pc - function->byte_code_buf - 1, &column);
        Position position = find_position(line, column);
        if (position.source_line && position.origin == BY_AUTHOR) return false;
        is_in_package |= position.source_line > 0;
        /* esbuild loads some files through its helpers `__require` and `__init`. Stop there: the next frame is only
         * the `import`, which may be in the author's file.
         */
        const char *function_name = JS_AtomGetStr(context, name, sizeof(name), function->func_name);
        bool is_loader = strstr(function_name, "__require") || strstr(function_name, "__init");
        if (!position.source_line && is_loader) break;
    }
    return is_in_package;
}

/* Reports something that Node.js has and a module lacks. Code that caught an exception would go on to a wrong
 * answer, so this ends the call. A package that is loading gets an exception instead, so that it can test for features.
 */
static JSValue lack(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    const char *message = JS_ToCString(ctx, arguments[0]);
    if (!message) return JS_EXCEPTION;
    if (!is_package_loading()) fail_here(message);
    JS_ThrowReferenceError(ctx, "%s", message);
    JS_FreeCString(ctx, message);
    return JS_EXCEPTION;
}

/* Tells the node that the answer of a live query can change although no data does. */
static void report_time(void) {
    static const char key[] = "quorate.time";
    if (!call.must_report_time) return;
    call.must_report_time = false;
    /* The zero byte at the end belongs to the key. */
    store_get(key, sizeof(key), NULL, 0);
}

static uint64_t now_us(void) {
    require_header(ONLY_IN_HANDLERS("the time exists"));
    report_time();
    return call.header->time_us;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    uint64_t time_us = is_package_loading() ? 0 : now_us();
    *now = (struct timeval){time_us / 1000000, time_us % 1000000};
    return 0;
}

/* The local time of a module is UTC. QuickJS reads only the offset from this result, so zeros are enough. */
struct tm *localtime_r(const time_t *restrict time, struct tm *restrict parts) {
    return memset(parts, 0, sizeof(*parts));
}

/* Supplies seeds during the build: for the hash tables of QuickJS, and for packages that are loading. The bytes are the
 * same in each build, so that builds are reproducible.
 */
int getentropy(void *bytes, size_t length) {
    static uint64_t state = 0x9e3779b97f4a7c15;
    for (size_t i = 0; i < length; i++) ((uint8_t *)bytes)[i] = xorshift64star(&state) >> 56;
    return 0;
}

/* The generator is that of guest-sdk/src/random.rs, xoroshiro128++. */
static void seed_random(void) {
    uint64_t low = call.header->seed[0], high = call.header->seed[1];
    /* The seed of a query is all zeros, from which the generator would return only zeros. */
    bool is_zero = low == 0 && high == 0;
    call.random[0] = is_zero ? 0x9e3779b97f4a7c15 : low;
    call.random[1] = high;
}

static uint64_t next_random(void) {
    if (is_package_loading()) {
        bool is_seeded = call.random[0] != 0 || call.random[1] != 0;
        if (!is_seeded) getentropy(call.random, sizeof(call.random));
    } else {
        require_header(ONLY_IN_HANDLERS("random numbers exist"));
    }
    uint64_t low = call.random[0], high = call.random[1];
    uint64_t result = __builtin_rotateleft64(low + high, 17) + low;
    high ^= low;
    call.random[0] = __builtin_rotateleft64(low, 49) ^ high ^ (high << 21);
    call.random[1] = __builtin_rotateleft64(high, 28);
    return result;
}

static JSValue math_random(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    /* The top 53 bits, scaled to [0, 1). */
    return js_float64((next_random() >> 11) * 0x1p-53);
}

size_t malloc_usable_size(void *allocation);

static size_t allocated_bytes(const void *allocation) { return malloc_usable_size((void *)allocation); }

/* Extends the heap for `malloc`. The C library's version always grows the memory, which costs the node a system call.
 * This version first uses up the free pages that the memory has. snapshot.mjs starts a module with some, the node adds
 * others, and a rewind (isolation.c) resets `end` but keeps the pages.
 */
void *sbrk(intptr_t increment) {
    extern uint8_t __heap_end;
    static uint8_t *end = &__heap_end;
    uint64_t wanted = (uintptr_t)end + (uint64_t)increment + SPARE_BYTES;
    uint64_t pages = (wanted + PAGE_BYTES - 1) / PAGE_BYTES, present = __builtin_wasm_memory_size(0);
    if (increment < 0 || (pages > present && __builtin_wasm_memory_grow(0, pages - present) == SIZE_MAX))
        return (void *)-1;
    uint8_t *begin = end;
    end += increment;
    return begin;
}

_Noreturn void abort(void) { fail("QuickJS has aborted"); }

/* Only the debugging functions of QuickJS print. */
int printf(const char *restrict format, ...) { return 0; }
int putchar(int character) { return character; }
int puts(const char *text) { return 0; }

/* The C library writes fatal errors to stderr, and would import these functions from WASI for that. A node has no WASI,
 * so they are defined here, and return the error 8 (EBADF).
 */
int32_t __imported_wasi_snapshot_preview1_fd_close(int32_t file) { return 8; }
int32_t __imported_wasi_snapshot_preview1_fd_seek(int32_t file, int64_t offset, int32_t from, int32_t out) { return 8; }
int32_t __imported_wasi_snapshot_preview1_fd_write(int32_t file, int32_t parts, int32_t count, int32_t out) { return 8; }
