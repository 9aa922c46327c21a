/* The clock, random numbers and memory. These replace the parts of the C library that need WASI. */

#define PAGE_BYTES 65536

/* Ends the call with `message` unless it has a header, which carries the time and the random seed. Top-level code
 * has no header, and neither has a function in `callPure`, which brings its own message in `call.impurity`.
 */
static void require_header(const char *message) {
    if (!call.header) fail_here(call.impurity ? JS_ToCString(context, *call.impurity) ?: message : message);
}

#define ONLY_IN_HANDLERS(subject) subject " only in a command, query or other handler, and not in top-level code"

/* Returns true while the top-level code of a package runs, which gets a fixed time and seed. A function that the
 * author's top-level code calls gets neither: its result would look fresh, and be the same forever.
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
        /* esbuild loads some files with these two functions, from the line that imports them. */
        const char *called = JS_AtomGetStr(context, name, sizeof(name), function->func_name);
        if (!position.source_line && (strstr(called, "__require") || strstr(called, "__init"))) break;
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

static uint64_t now_us(void) {
    require_header(ONLY_IN_HANDLERS("the time exists"));
    return call.header->time_us;
}

int gettimeofday(struct timeval *restrict now, void *restrict zone) {
    uint64_t time_us = is_package_loading() ? 0 : now_us();
    *now = (struct timeval){time_us / 1000000, time_us % 1000000};
    return 0;
}

/* QuickJS reads only the offset from UTC. */
struct tm *localtime_r(const time_t *restrict time, struct tm *restrict parts) {
    return memset(parts, 0, sizeof(*parts));
}

/* Seeds the hash tables of QuickJS and the packages that load, during the build. Fixed numbers make builds repeatable. */
int getentropy(void *bytes, size_t length) {
    static uint64_t state = 0x9e3779b97f4a7c15;
    for (size_t i = 0; i < length; i++) ((uint8_t *)bytes)[i] = xorshift64star(&state) >> 56;
    return 0;
}

/* The generator is that of guest-sdk/src/random.rs, xoroshiro128++. */
static void seed_random(void) {
    uint64_t low = call.header->seed[0], high = call.header->seed[1];
    call.random[0] = low | high ? low : 0x9e3779b97f4a7c15;
    call.random[1] = high;
}

static uint64_t next_random(void) {
    if (!is_package_loading()) require_header(ONLY_IN_HANDLERS("random numbers exist"));
    else if (!(call.random[0] | call.random[1])) getentropy(call.random, sizeof(call.random));
    uint64_t low = call.random[0], high = call.random[1];
    uint64_t result = __builtin_rotateleft64(low + high, 17) + low;
    high ^= low;
    call.random[0] = __builtin_rotateleft64(low, 49) ^ high ^ (high << 21);
    call.random[1] = __builtin_rotateleft64(high, 28);
    return result;
}

static JSValue math_random(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    return js_float64((next_random() >> 11) * 0x1p-53);
}

size_t malloc_usable_size(void *allocation);

static size_t allocated_bytes(const void *allocation) { return malloc_usable_size((void *)allocation); }

/* Unlike the C library's, this uses the pages that snapshot.mjs adds. Growing costs a system call. */
void *sbrk(intptr_t increment) {
    extern uint8_t __heap_end;
    static uint8_t *end = &__heap_end;
    uint64_t wanted = (uintptr_t)end + (uint64_t)increment;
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

/* The C library links stderr for its fatal errors. The result is the error EBADF. */
int32_t __imported_wasi_snapshot_preview1_fd_close(int32_t file) { return 8; }
int32_t __imported_wasi_snapshot_preview1_fd_seek(int32_t file, int64_t offset, int32_t from, int32_t out) { return 8; }
int32_t __imported_wasi_snapshot_preview1_fd_write(int32_t file, int32_t parts, int32_t count, int32_t out) { return 8; }
