/* Interface between a module and a node of Quorate, for C and C++.
 *
 * Copy this file into your project. docs/internals/module-abi.md explains the functions in detail, and counter.c is
 * an example with the command that builds it. You need clang, which can compile for WebAssembly.
 */

#ifndef QUORATE_H
#define QUORATE_H

#include <stdint.h>

#ifdef __cplusplus
extern "C" {
#endif

#define QUORATE_IMPORT(name) __attribute__((import_module("quorate"), import_name(name)))
#define QUORATE_EXPORT(name) __attribute__((export_name(name)))
/* Several files of a module can include this header. They share what is weak. */
#define QUORATE_SHARED __attribute__((weak))

/* Adds the manifest. Write this once, outside of functions:
 * QUORATE_MANIFEST({"name":"counter","version":"0.1.0","abi":1,"state-version":1,"codec":"json"})
 */
#define QUORATE_MANIFEST(...) QUORATE_MANIFEST_TEXT(#__VA_ARGS__)
#define QUORATE_MANIFEST_TEXT(text)                                                                        \
    __asm__(".section .custom_section.quorate_manifest,\"\",@\n.ascii " #text "\n.section .text,\"\",@\n");

/* ---- Functions that the module defines. Only the first one is required. ---- */

/* Start of an input. */
typedef struct __attribute__((packed)) {
    uint64_t time;  /* Replicated time in microseconds since the Unix epoch. */
    uint64_t index; /* Index of the log entry. */
    uint32_t position;
    uint8_t seed[16];    /* For random numbers. Equal on all nodes. */
    uint8_t session[16]; /* Zeros without a session. */
    uint8_t has_session;
    uint8_t tag; /* A quorate_tag. */
    uint64_t flags;
    uint8_t rest[]; /* Fields of this tag. A command or query has its payload here. */
} quorate_input;

typedef enum {
    QUORATE_COMMAND = 1,
    QUORATE_SESSION_CREATED,
    QUORATE_SESSION_ENDED,
    QUORATE_REQUESTS_ACKNOWLEDGED,
    QUORATE_TIMER,
    QUORATE_INIT,
    QUORATE_QUERY,
    QUORATE_MIGRATE,
    QUORATE_MIGRATION_STEP,
    QUORATE_CHECK_DATA
} quorate_tag;

/* Pointer and length of an outcome. */
typedef uint64_t quorate_outcome;

/* `length` is the length of the whole input. Return success for an unknown tag. */
QUORATE_EXPORT("quorate_apply") quorate_outcome quorate_apply(const quorate_input *input, uint32_t length);
QUORATE_EXPORT("quorate_query") quorate_outcome quorate_query(const quorate_input *input, uint32_t length);
QUORATE_EXPORT("quorate_init") quorate_outcome quorate_init(const quorate_input *input, uint32_t length);
QUORATE_EXPORT("quorate_migrate") quorate_outcome quorate_migrate(const quorate_input *input, uint32_t length);
QUORATE_EXPORT("quorate_migrate_down")
quorate_outcome quorate_migrate_down(const quorate_input *input, uint32_t length);
/* Decodes a part of the data, for dry runs. */
QUORATE_EXPORT("quorate_check_data")
quorate_outcome quorate_check_data(const quorate_input *input, uint32_t length);
/* The first byte is the kind of the payload. With the codec `json`, a module does not need these two. */
QUORATE_EXPORT("quorate_payload_from_json")
quorate_outcome quorate_payload_from_json(const uint8_t *input, uint32_t length);
QUORATE_EXPORT("quorate_payload_to_json")
quorate_outcome quorate_payload_to_json(const uint8_t *input, uint32_t length);

/* ---- Functions of the node. ---- */

/* Reads a value. Returns its length, or -1 if there is no such key. Writes nothing if `out` is too small. */
QUORATE_IMPORT("store_get")
int64_t quorate_get(const void *key, uint32_t key_length, void *out, uint32_t out_length);
QUORATE_IMPORT("store_put")
void quorate_put(const void *key, uint32_t key_length, const void *value, uint32_t value_length);
QUORATE_IMPORT("store_delete") void quorate_delete(const void *key, uint32_t key_length);
/* Deletes up to `limit` keys from `start` to before `end`. Returns their number. */
QUORATE_IMPORT("store_delete_range")
uint32_t quorate_delete_range(const void *start, uint32_t start_length, const void *end, uint32_t end_length,
                              uint32_t limit);
/* Reads the keys and values from `start` to before `end`. Returns `bytes << 32 | entries`. */
QUORATE_IMPORT("store_scan")
int64_t quorate_scan(const void *start, uint32_t start_length, const void *end, uint32_t end_length,
                     uint32_t flags, uint32_t limit, void *out, uint32_t out_length);
#define QUORATE_SCAN_BACKWARDS 1u
#define QUORATE_SCAN_KEYS_ONLY 2u
/* Reads the name of the client to which a session of 16 bytes belongs. */
QUORATE_IMPORT("session_client")
int64_t quorate_session_client(const void *session, void *out, uint32_t out_length);
/* Sends a request to clients, sets or cancels a timer, or closes a session. */
QUORATE_IMPORT("emit") void quorate_emit(const void *effect, uint32_t length);
/* Levels: 1 error, 2 warn, 3 info, 4 debug, 5 trace. */
QUORATE_IMPORT("log") void quorate_log(uint32_t level, const char *text, uint32_t length);
/* Ends the call, and drops its changes. */
QUORATE_IMPORT("abort")
void quorate_abort(const char *message, uint32_t message_length, const char *file, uint32_t file_length,
                   uint32_t line) __attribute__((noreturn));

/* ---- Memory and outcomes. ---- */

extern uint8_t __heap_base;
/* Start of the free memory. */
QUORATE_SHARED uint8_t *quorate_free_memory;

/* Allocates memory until the end of the call. Uses the memory behind the data, like malloc, so use only one
 * of them.
 */
QUORATE_SHARED void *quorate_allocate(uint32_t length) {
    const uint32_t page = 65536;
    uint8_t *begin = quorate_free_memory;
    uint64_t end = (uintptr_t)begin + (((uint64_t)length + 7) & ~7ull);
    uint64_t size = (uint64_t)__builtin_wasm_memory_size(0) * page;
    if (end > size && __builtin_wasm_memory_grow(0, (end - size + page - 1) / page) == (uintptr_t)-1)
        __builtin_trap();
    quorate_free_memory = (uint8_t *)(uintptr_t)end;
    return begin;
}

/* Called before each call, for the memory of its input. */
QUORATE_EXPORT("quorate_alloc") QUORATE_SHARED void *quorate_alloc(uint32_t length) {
    quorate_free_memory = &__heap_base;
    return quorate_allocate(length);
}

/* Never called. Its name is the version of this interface. */
QUORATE_EXPORT("quorate_abi_v1") QUORATE_SHARED void quorate_abi_v1(void) {}

/* Returns a response or an answer. */
QUORATE_SHARED quorate_outcome quorate_success(const void *payload, uint32_t length) {
    uint8_t *out = (uint8_t *)quorate_allocate(1 + length);
    out[0] = 0;
    for (uint32_t i = 0; i < length; i++) out[1 + i] = ((const uint8_t *)payload)[i];
    return (uint64_t)(uintptr_t)out << 32 | (1 + length);
}

/* Returns an application error, which drops all changes of the call. `text` ends with a zero byte. */
QUORATE_SHARED quorate_outcome quorate_error(uint32_t code, const char *text) {
    uint32_t length = 0;
    while (text[length]) length++;
    uint8_t *out = (uint8_t *)quorate_allocate(5 + length);
    out[0] = 1;
    for (uint32_t i = 0; i < 4; i++) out[1 + i] = (uint8_t)(code >> 8 * i);
    for (uint32_t i = 0; i < length; i++) out[5 + i] = (uint8_t)text[i];
    return (uint64_t)(uintptr_t)out << 32 | (5 + length);
}

#ifdef __cplusplus
}
#endif

#endif
