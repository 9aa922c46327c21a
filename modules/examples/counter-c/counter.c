/* The counter in C, with the same commands, answers and data as the counter in Rust.
 *
 * The commands {"add":5} and "reset" return the new value. The query null returns the value. Do not keep
 * data in global variables, because every call starts from the module's initial memory.
 *
 * docs/reference/other-languages.md shows how to build and deploy this file.
 */

#include "quorate.h"

QUORATE_MANIFEST({"name":"counter","version":"0.1.0","abi":1,"state-version":1,"codec":"json"})

/* Key of `Item::new("value")` in Rust, which ends with a zero byte. */
static const char KEY[] = "value";

/* Payload that is not read yet. */
typedef struct {
    const uint8_t *at, *end;
} json;

static int is_space(uint8_t c) { return c == ' ' || c == '\n' || c == '\r' || c == '\t'; }

static void skip_space(json *in) {
    while (in->at < in->end && is_space(*in->at)) in->at++;
}

/* Reads `word`. Returns 0 if the input continues with something else. */
static int take(json *in, const char *word) {
    skip_space(in);
    const uint8_t *at = in->at;
    for (; *word; word++, at++)
        if (at == in->end || *at != (uint8_t)*word) return 0;
    in->at = at;
    return 1;
}

/* Reads an unsigned integer. Returns 0 if it is not valid JSON, or not below 2^64. */
static int take_number(json *in, uint64_t *number) {
    skip_space(in);
    const uint8_t *begin = in->at;
    for (*number = 0; in->at < in->end && *in->at >= '0' && *in->at <= '9'; in->at++) {
        uint32_t digit = *in->at - '0';
        if (*number > (UINT64_MAX - digit) / 10) return 0;
        *number = *number * 10 + digit;
    }
    /* JSON allows a leading 0 only if it is the only digit. */
    return in->at == begin + 1 || (in->at > begin && *begin != '0');
}

static int is_at_end(json *in) {
    skip_space(in);
    return in->at == in->end;
}

static json payload(const quorate_input *input, uint32_t length) {
    return (json){input->rest, (const uint8_t *)input + length};
}

/* Reads the stored value, which has up to 20 decimal digits. Returns 0 if it is not set. */
static uint64_t value(void) {
    uint8_t digits[20];
    int64_t length = quorate_get(KEY, sizeof KEY, digits, sizeof digits);
    uint64_t value = 0;
    for (int64_t i = 0; i < length; i++) value = value * 10 + (digits[i] - '0');
    return value;
}

/* Returns the outcome with a number. Also stores the number, if `stores` is set. */
static quorate_outcome respond(uint64_t number, int stores) {
    uint8_t digits[20];
    /* Write the digits from right to left. */
    uint32_t begin = sizeof digits;
    do digits[--begin] = (uint8_t)('0' + number % 10);
    while (number /= 10);
    uint32_t length = sizeof digits - begin;
    if (stores) quorate_put(KEY, sizeof KEY, digits + begin, length);
    return quorate_success(digits + begin, length);
}

quorate_outcome quorate_apply(const quorate_input *input, uint32_t length) {
    if (input->tag != QUORATE_COMMAND) return quorate_success(0, 0);
    json in = payload(input, length);
    uint64_t sum = 0;
    if (!take(&in, "\"reset\"")) {
        if (!(take(&in, "{") && take(&in, "\"add\"") && take(&in, ":") && take_number(&in, &sum) && take(&in, "}")))
            return quorate_error(1, "malformed command");
        /* The value stops at the largest number. */
        if (__builtin_add_overflow(sum, value(), &sum)) sum = UINT64_MAX;
    }
    return is_at_end(&in) ? respond(sum, 1) : quorate_error(1, "malformed command");
}

quorate_outcome quorate_query(const quorate_input *input, uint32_t length) {
    json in = payload(input, length);
    return take(&in, "null") && is_at_end(&in) ? respond(value(), 0) : quorate_error(1, "malformed query");
}
