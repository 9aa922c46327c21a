/* The fast path for converting typed values to and from JSON and keys. The same checks in JavaScript take ten times
 * as long. host.c includes this file.
 *
 * The library (guest-js/sdk/) describes each type by a *shape*: an array with a kind and its parts. A `description` is
 * this array as a JSValue. These kinds have parts (sdk/types/shape.ts):
 *
 *   INTEGER  is_signed, bytes, min, max        MAYBE    inner shape, the value for null and for an absent field
 *   BIGINT   is_signed                         DEFAULT  inner shape, the value for an absent field
 *   ENUM     its strings                       ARRAY    the shape of the items
 *   TUPLE    the shape of each item            OBJECT   an object with the JSON name of each field, and their shapes
 *   UNION    the shape of each variant
 *
 * QuickJS has an unrelated type JSShape. This file calls it a *layout* (see `layout_of`).
 *
 * These functions handle only the usual cases. They give up on all others, and on every mistake, and the library
 * then converts the value itself. So here, JS_EXCEPTION or false means "given up", and no exception need be pending.
 */

typedef enum {
    SHAPE_OTHER, SHAPE_STRING, SHAPE_BOOLEAN, SHAPE_NULL, SHAPE_INTEGER, SHAPE_BIGINT, SHAPE_FLOAT, SHAPE_TIMESTAMP,
    SHAPE_UUID, SHAPE_ENUM, SHAPE_MAYBE, SHAPE_DEFAULT, SHAPE_ARRAY, SHAPE_TUPLE, SHAPE_OBJECT, SHAPE_UNION,
    SHAPE_DATE,
} ShapeKind;

/* Objects with more fields are left to the library. */
#define FIELDS_MAX 32
/* The number of items for which an array has room before its first one is read. */
#define FIRST_CAPACITY 4
/* The digits of any integer fit into this many bytes, and those of a u32 into half of them. */
#define INTEGER_ROOM_BYTES 24
#define UUID_BYTES 16
#define UUID_CHARACTERS 36
#define DATE_CHARACTERS 10
/* A timestamp is a double of milliseconds. Below this many microseconds, it can tell them all apart. */
#define EXACT_MICROS_MAX ((1ll << 43) * 1000)

typedef struct {
    ShapeKind kind;
    /* The items of the array after the kind. */
    uint32_t count;
    const JSValue *parts;
} Shape;

/* Returns the record in which QuickJS keeps the prototype of an object, and the names of its properties. */
static JSShape *layout_of(JSObject *object) { return object->shape; }

/* Returns NULL unless `value` is an array without holes, whose elements QuickJS stores in a C array. */
static JSObject *as_dense_array(JSValueConst value) {
    JSObject *array = JS_IsObject(value) ? JS_VALUE_GET_OBJ(value) : NULL;
    if (!array || array->class_id != JS_CLASS_ARRAY || !array->fast_array) return NULL;
    /* The first property of an array is its `length`. */
    JSValue length = array->prop[0].u.value;
    return JS_VALUE_GET_TAG(length) == JS_TAG_INT && JS_VALUE_GET_INT(length) == array->u.array.count ? array : NULL;
}

static INLINE Shape shape_of(JSValueConst value) {
    JSObject *array = JS_IsObject(value) ? JS_VALUE_GET_OBJ(value) : NULL;
    if (!array || array->class_id != JS_CLASS_ARRAY || !array->u.array.count) return (Shape){SHAPE_OTHER};
    const JSValue *items = array->u.array.u.values;
    return (Shape){JS_VALUE_GET_INT(items[0]), array->u.array.count - 1, items + 1};
}

/* Returns NaN for any other value. */
static INLINE double as_number(JSValueConst value) {
    if (JS_VALUE_GET_TAG(value) == JS_TAG_INT) return JS_VALUE_GET_INT(value);
    return JS_IsNumber(value) ? JS_VALUE_GET_FLOAT64(value) : NAN;
}

static bool is_hyphen_of_uuid(uint32_t at) { return at == 8 || at == 13 || at == 18 || at == 23; }

/* Tests eight bytes at once. For a byte below 0x80, adding `0x80 - limit` sets the top bit if it reaches the limit. */
static INLINE bool are_lower_hex_digits(uint64_t bytes) {
    const uint64_t each = 0x0101010101010101;
    uint64_t digits = (bytes + each * (0x80 - '0')) & ~(bytes + each * (0x7f - '9'));
    uint64_t letters = (bytes + each * (0x80 - 'a')) & ~(bytes + each * (0x7f - 'f'));
    return ((digits | letters) & ~bytes & each * 0x80) == each * 0x80;
}

/* `digit` must be valid. Only letters have the bit 6, and `a` ends with 1. */
static INLINE uint8_t value_of_hex_digit(uint8_t digit) { return (digit & 15) + 9 * (digit >> 6); }

static bool is_uuid(JSValueConst value) {
    JSString *text = as_narrow_string(value);
    if (!text || text->len != UUID_CHARACTERS) return false;
    const uint8_t *at = str8(text);
    return at[8] == '-' && at[13] == '-' && at[18] == '-' && at[23] == '-' && are_lower_hex_digits(get_u64(at)) &&
           are_lower_hex_digits((uint64_t)get_u32(at + 9) << 32 | get_u32(at + 14)) &&
           are_lower_hex_digits((uint64_t)get_u32(at + 19) << 32 | get_u32(at + 24)) &&
           are_lower_hex_digits(get_u64(at + 28));
}

/* Returns true for a date such as 2020-01-31. Leaves the 29th of February to the library. */
static bool is_date(JSValueConst value) {
    static const uint8_t month_days[] = {0, 31, 28, 31, 30, 31, 30, 31, 31, 30, 31, 30, 31};
    JSString *text = as_narrow_string(value);
    if (!text || text->len != DATE_CHARACTERS) return false;
    const uint8_t *at = str8(text);
    for (uint32_t i = 0; i < DATE_CHARACTERS; i++) {
        if (i == 4 || i == 7 ? at[i] != '-' : !is_digit(at[i])) return false;
    }
    int month = 10 * (at[5] - '0') + at[6] - '0', day = 10 * (at[8] - '0') + at[9] - '0';
    return month <= 12 && 1 <= day && day <= month_days[month];
}

/* Returns true if `value` fits the shape of a string, UUID, date or enum. The parts of an enum are its strings. */
static INLINE bool is_text_of(JSContext *ctx, Shape shape, JSValueConst value) {
    if (shape.kind == SHAPE_STRING) return JS_IsString(value);
    if (shape.kind == SHAPE_DATE) return is_date(value);
    if (shape.kind == SHAPE_UUID) return is_uuid(value);
    /* A literal, or a string that was read with this shape, is the very string of the shape. */
    for (uint32_t i = 0; i < shape.count; i++) {
        if (shape.parts[i] == value) return true;
    }
    for (uint32_t i = 0; i < shape.count; i++) {
        if (JS_IsStrictEqual(ctx, shape.parts[i], value)) return true;
    }
    return false;
}

static INLINE bool is_stored_as_integer(Shape shape) {
    return shape.kind == SHAPE_INTEGER || shape.kind == SHAPE_BIGINT || shape.kind == SHAPE_TIMESTAMP;
}

/* The next five functions are for the shapes that are stored as an integer. */

static bool is_signed_shape(Shape shape) { return shape.count && JS_VALUE_GET_BOOL(shape.parts[0]); }

static uint32_t width_of(Shape shape) { return shape.kind == SHAPE_INTEGER ? JS_VALUE_GET_INT(shape.parts[1]) : 8; }

static INLINE bool is_within(Shape shape, double number) {
    return as_number(shape.parts[2]) <= number && number <= as_number(shape.parts[3]);
}

/* Sets `bits` to the stored integer, in two's complement. */
static INLINE bool to_bits(JSContext *ctx, Shape shape, JSValueConst value, uint64_t *bits) {
    if (shape.kind == SHAPE_BIGINT) {
        /* QuickJS keeps a small bigint in the JSValue itself. */
        if (JS_VALUE_GET_TAG(value) != JS_TAG_SHORT_BIG_INT)
            return JS_IsBigInt(value) && !to_integer(ctx, value, 8, is_signed_shape(shape), bits);
        *bits = (int64_t)JS_VALUE_GET_SHORT_BIG_INT(value);
        return is_signed_shape(shape) || (int64_t)*bits >= 0;
    }
    if (shape.kind == SHAPE_INTEGER && JS_VALUE_GET_TAG(value) == JS_TAG_INT) {
        *bits = (int64_t)JS_VALUE_GET_INT(value);
        return is_within(shape, JS_VALUE_GET_INT(value));
    }
    double number = as_number(value), whole = floor(number);
    if (shape.kind == SHAPE_INTEGER) {
        if (number != whole || !is_within(shape, number)) return false;
        *bits = (int64_t)number;
        return true;
    }
    if (!(0 <= number && number < (double)(EXACT_MICROS_MAX / 1000))) return false;
    /* A timestamp is milliseconds in JavaScript, and is stored as whole microseconds. */
    double micros = (number - whole) * 1000;
    bool rounds_up = micros - floor(micros) >= 0.5;
    *bits = (int64_t)whole * 1000 + (int64_t)micros + rounds_up;
    return true;
}

/* The inverse of `to_bits`. */
static INLINE JSValue from_integer(JSContext *ctx, Shape shape, int64_t integer) {
    if (integer < 0 && !is_signed_shape(shape)) return JS_EXCEPTION;
    if (shape.kind == SHAPE_BIGINT)
        return integer == (int32_t)integer ? __JS_NewShortBigInt(ctx, integer) : JS_NewBigInt64(ctx, integer);
    if (shape.kind == SHAPE_INTEGER) return is_within(shape, (double)integer) ? js_int64(integer) : JS_EXCEPTION;
    return integer < EXACT_MICROS_MAX ? js_number((double)integer / 1000) : JS_EXCEPTION;
}

/* Returns `text` if it fits the shape, and frees it otherwise. */
static INLINE JSValue checked_text(JSContext *ctx, Shape shape, JSValue text) {
    if (JS_IsException(text) || is_text_of(ctx, shape, text)) return text;
    JS_FreeValue(ctx, text);
    return JS_EXCEPTION;
}

/* Appends `item` to a new array. Frees both if that fails. */
static INLINE bool append(JSContext *ctx, JSValue array, JSValue item) {
    JSObject *object = JS_VALUE_GET_OBJ(array);
    uint32_t count = object->u.array.count;
    bool has_item = !JS_IsException(item);
    if (has_item && (count < object->u.array.u1.size || !expand_fast_array(ctx, object, 2 * count + 1))) {
        object->u.array.u.values[count] = item;
        object->u.array.count = count + 1;
        /* The first property of an array is its `length`. */
        object->prop[0].u.value = js_int32(count + 1);
        return true;
    }
    JS_FreeValue(ctx, item);
    JS_FreeValue(ctx, array);
    return false;
}

/* Writing JSON. */

static bool put_other_as(JSContext *ctx, JSValueConst description, JSValueConst value);

static INLINE bool put_integer_as(JSContext *ctx, Shape shape, JSValueConst value) {
    uint64_t bits;
    uint8_t *end = room_in(&encoded, INTEGER_ROOM_BYTES);
    if (!end || !to_bits(ctx, shape, value, &bits)) return false;
    if (bits > UINT32_MAX) {
        encoded.size += is_signed_shape(shape) ? i64toa((char *)end, bits) : u64toa((char *)end, bits);
        return true;
    }
    /* Writes the digits from the last to the first, and then moves them to the front. */
    uint8_t *last = end + INTEGER_ROOM_BYTES / 2;
    uint8_t *first = last;
    uint32_t rest = bits;
    do *--first = '0' + rest % 10;
    while (rest /= 10);
    uint64_t head = get_u64(first);
    uint16_t tail = get_u16(first + 8);
    put_u64(end, head);
    put_u16(end + 8, tail);
    encoded.size += last - first;
    return true;
}

/* Integers are the most common values, and need no call. */
static INLINE bool put_as(JSContext *ctx, JSValueConst description, JSValueConst value) {
    Shape shape = shape_of(description);
    return is_stored_as_integer(shape) ? put_integer_as(ctx, shape, value) : put_other_as(ctx, description, value);
}

/* The next four functions name the parts of the shape of an OBJECT. */

static uint32_t field_count(Shape shape) { return shape.count - 1; }

/* Property i of this object has the name of field i in JavaScript, and its value is the name in JSON. */
static JSObject *field_names(Shape shape) { return JS_VALUE_GET_OBJ(shape.parts[0]); }

static JSValueConst field_description(Shape shape, uint32_t i) { return shape.parts[i + 1]; }

static JSAtom field_atom(Shape shape, uint32_t i) { return get_shape_prop(layout_of(field_names(shape)))[i].atom; }

/* Takes only a plain object: one without a class, getters, or fields that the type does not know. */
static bool put_object_as(JSContext *ctx, Shape shape, JSValueConst value) {
    JSObject *object = JS_IsObject(value) ? JS_VALUE_GET_OBJ(value) : NULL;
    if (!object || object->class_id != JS_CLASS_OBJECT) return false;
    bool has_plain_prototype = layout_of(object)->proto == JS_VALUE_GET_OBJ(ctx->class_proto[JS_CLASS_OBJECT]);
    if (!has_plain_prototype) return false;
    JSObject *names = field_names(shape);
    int found_fields = 0;
    dbuf_putc(&encoded, '{');
    for (uint32_t i = 0; i < field_count(shape); i++) {
        JSString *json_name = as_narrow_string(names->prop[i].u.value);
        /* QuickJS stores a property in two places: its name and flags in the layout, and its value in the object. */
        JSProperty *in_object;
        JSShapeProperty *in_layout = find_own_property(&in_object, object, field_atom(shape, i));
        if (!json_name || (in_layout && !is_plain_value(in_layout))) return false;
        if (in_layout) found_fields++;
        uint8_t *end = room_in(&encoded, json_name->len + strlen(",\"\":"));
        if (!end) return false;
        if (i) *end++ = ',';
        *end++ = '"';
        copy_bytes(end, str8(json_name), json_name->len);
        end += json_name->len;
        *end++ = '"';
        *end++ = ':';
        encoded.size = end - encoded.buf;
        if (!put_as(ctx, field_description(shape, i), in_layout ? in_object->u.value : JS_UNDEFINED)) return false;
    }
    dbuf_putc(&encoded, '}');
    /* Give up if the value has a field that the type does not know. */
    return found_fields == layout_of(object)->prop_count;
}

static bool put_other_as(JSContext *ctx, JSValueConst description, JSValueConst value) {
    Shape shape = shape_of(description);
    switch (shape.kind) {
    case SHAPE_STRING:
    case SHAPE_UUID:
    case SHAPE_DATE:
    case SHAPE_ENUM:
        return is_text_of(ctx, shape, value) && !put_quoted(ctx, value);
    case SHAPE_BOOLEAN:
        return JS_IsBool(value) && !put_json(ctx, value, 0);
    case SHAPE_NULL:
        return JS_IsNull(value) && !put_bytes(&encoded, "null", 4);
    case SHAPE_FLOAT: {
        /* serde_json writes a whole float as `1.0`. Exponents and -0 are left to the library. */
        double number = as_number(value), size = fabs(number);
        bool needs_no_exponent = number == 0 ? !signbit(number) : 1e-5 <= size && size < 1e15;
        if (!needs_no_exponent || put_number(ctx, number)) return false;
        if (number == trunc(number)) dbuf_put(&encoded, ".0", 2);
        return true;
    }
    case SHAPE_MAYBE:
        if (JS_IsUndefined(value) || JS_IsNull(value)) return !put_bytes(&encoded, "null", 4);
        return put_as(ctx, shape.parts[0], value);
    case SHAPE_DEFAULT:
        return !JS_IsUndefined(value) && put_as(ctx, shape.parts[0], value);
    case SHAPE_ARRAY:
    case SHAPE_TUPLE: {
        JSObject *array = as_dense_array(value);
        bool is_tuple = shape.kind == SHAPE_TUPLE;
        if (!array || (is_tuple && array->u.array.count != shape.count)) return false;
        dbuf_putc(&encoded, '[');
        for (uint32_t i = 0; i < array->u.array.count; i++) {
            if (i) dbuf_putc(&encoded, ',');
            if (!put_as(ctx, shape.parts[is_tuple ? i : 0], array->u.array.u.values[i])) return false;
        }
        dbuf_putc(&encoded, ']');
        return true;
    }
    case SHAPE_OBJECT:
        return put_object_as(ctx, shape, value);
    case SHAPE_UNION: {
        size_t start = encoded.size;
        for (uint32_t i = 0; i < shape.count; i++) {
            if (put_as(ctx, shape.parts[i], value)) return true;
            /* Cut off what the failed variant has written. */
            encoded.size = start;
        }
        return false;
    }
    default:
        return false;
    }
}

/* Reading JSON. */

static JSValue read_other_as(JsonReader *reader, JSValueConst description);

static INLINE JSValue read_integer_as(JsonReader *reader, Shape shape) {
    bool is_negative = take_token(reader, '-');
    const uint8_t *digits = reader->at;
    const uint8_t *at = digits;
    uint64_t magnitude = 0;
    while (at < reader->end && (uint8_t)(*at - '0') <= 9) magnitude = 10 * magnitude + (*at++ - '0');
    reader->at = at;
    if (at == digits || at - digits > INT64_DIGITS || (*digits == '0' && at - digits > 1)) return JS_EXCEPTION;
    uint8_t next = peek(reader);
    if (next == '.' || next == 'e' || next == 'E') return JS_EXCEPTION;
    return from_integer(reader->ctx, shape, is_negative ? -magnitude : magnitude);
}

/* Integers are the most common values, and need no call. */
static INLINE JSValue read_as(JsonReader *reader, JSValueConst description) {
    Shape shape = shape_of(description);
    return is_stored_as_integer(shape) ? read_integer_as(reader, shape) : read_other_as(reader, description);
}

/* Takes the bytes of `text` and a closing quote, if they come next. `text` must need no escapes. */
static INLINE bool take_quoted(JsonReader *reader, JSString *text) {
    const uint8_t *at = reader->at;
    const uint8_t *wanted = str8(text);
    uint32_t length = text->len;
    if ((size_t)(reader->end - at) <= length || at[length] != '"') return false;
    uint32_t i = 0;
    for (; i + 4 <= length; i += 4) {
        if (get_u32(at + i) != get_u32(wanted + i)) return false;
    }
    for (; i < length; i++) {
        if (at[i] != wanted[i]) return false;
    }
    reader->at = at + length + 1;
    return true;
}

/* Reads `"name":`, and returns the index of that field, or -1. The search begins at `likely`, and wraps around. */
static INLINE int take_field(JsonReader *reader, JSObject *names, uint32_t count, uint32_t likely) {
    if (!take_token(reader, '"')) return -1;
    for (uint32_t tried = 0, i = likely; tried < count; tried++, i++) {
        if (i == count) i = 0;
        JSString *name = as_narrow_string(names->prop[i].u.value);
        if (name && take_quoted(reader, name)) return take_token(reader, ':') ? (int)i : -1;
    }
    return -1;
}

/* Fills `values`, which the caller has set to JS_UNINITIALIZED, in the order of the shape. An absent field gets its
 * default. Gives up on a repeated field, and on a default that is an object, because each value needs its own copy.
 */
static INLINE bool read_fields_as(JsonReader *reader, Shape shape, JSValue *values) {
    uint32_t count = field_count(shape);
    if (!take_token(reader, '{')) return false;
    if (!take_token(reader, '}')) {
        int i = -1;
        do {
            i = take_field(reader, field_names(shape), count, i + 1);
            if (i < 0 || !JS_IsUninitialized(values[i])) return false;
            values[i] = read_as(reader, field_description(shape, i));
            if (JS_IsException(values[i])) return false;
        } while (take_token(reader, ','));
        if (!take(reader, '}')) return false;
    }
    for (uint32_t i = 0; i < count; i++) {
        if (!JS_IsUninitialized(values[i])) continue;
        Shape field = shape_of(field_description(shape, i));
        bool has_default = field.kind == SHAPE_MAYBE || field.kind == SHAPE_DEFAULT;
        if (!has_default || JS_IsObject(field.parts[1])) return false;
        values[i] = js_dup(field.parts[1]);
    }
    return true;
}

/* Builds an object with the names of `layout`, one property at a time. An undefined value gets no property. */
static JSValue new_object_with(JSContext *ctx, JSShape *layout, const JSValue *values, uint32_t count) {
    JSValue object = JS_NewObject(ctx);
    if (JS_IsException(object)) return object;
    for (uint32_t i = 0; i < count; i++) {
        if (JS_IsUndefined(values[i])) continue;
        JSAtom name = get_shape_prop(layout)[i].atom;
        if (JS_DefinePropertyValue(ctx, object, name, js_dup(values[i]), JS_PROP_C_W_E) < 0) {
            JS_FreeValue(ctx, object);
            return JS_EXCEPTION;
        }
    }
    return object;
}

static no_inline JSValue read_object_as(JsonReader *reader, Shape shape) {
    JSContext *ctx = reader->ctx;
    JSValue values[FIELDS_MAX];
    uint32_t count = field_count(shape);
    if (count > FIELDS_MAX) return JS_EXCEPTION;
    for (uint32_t i = 0; i < count; i++) values[i] = JS_UNINITIALIZED;
    JSValue object = JS_EXCEPTION;
    if (read_fields_as(reader, shape, values)) {
        /* The fastest way is to share the layout of the object with the names. QuickJS shares only hashed layouts,
         * and the new object must have all fields.
         */
        JSShape *layout = layout_of(field_names(shape));
        bool can_share = layout->is_hashed;
        for (uint32_t i = 0; i < count; i++) can_share &= !JS_IsUndefined(values[i]);
        object = can_share ? JS_NewObjectFromShape(ctx, js_dup_shape(layout), JS_CLASS_OBJECT, NULL)
                           : new_object_with(ctx, layout, values, count);
        if (can_share && !JS_IsException(object)) {
            /* The object takes over the values, so they are not freed. */
            for (uint32_t i = 0; i < count; i++) JS_VALUE_GET_OBJ(object)->prop[i].u.value = values[i];
            return object;
        }
    }
    for (uint32_t i = 0; i < count; i++) JS_FreeValue(ctx, values[i]);
    return object;
}

/* Returns an empty array with room for some items. QuickJS would grow it at almost each of the first ones. */
static JSValue new_array_for(JSContext *ctx, uint32_t capacity) {
    JSValue array = JS_NewArray(ctx);
    if (JS_IsException(array) || !capacity || !expand_fast_array(ctx, JS_VALUE_GET_OBJ(array), capacity)) return array;
    JS_FreeValue(ctx, array);
    return JS_EXCEPTION;
}

static no_inline JSValue read_array_as(JsonReader *reader, Shape shape) {
    if (!take_token(reader, '[')) return JS_EXCEPTION;
    bool is_tuple = shape.kind == SHAPE_TUPLE;
    if (!is_tuple && take_token(reader, ']')) return JS_NewArray(reader->ctx);
    JSValue array = new_array_for(reader->ctx, is_tuple ? shape.count : FIRST_CAPACITY);
    if (JS_IsException(array)) return array;
    uint32_t count = 0;
    do {
        if (!append(reader->ctx, array, read_as(reader, shape.parts[is_tuple ? count : 0]))) return JS_EXCEPTION;
        count++;
    } while (!(is_tuple && count == shape.count) && take_token(reader, ','));
    if (take_token(reader, ']') && (!is_tuple || count == shape.count)) return array;
    JS_FreeValue(reader->ctx, array);
    return JS_EXCEPTION;
}

/* Reads a string after its opening quote. A string without escapes becomes that of the shape, and needs no memory. */
static JSValue read_enum_as(JsonReader *reader, Shape shape) {
    const uint8_t *begin = reader->at;
    skip_plain(reader);
    size_t length = reader->at - begin;
    reader->at = begin;
    for (uint32_t i = 0; i < shape.count; i++) {
        JSString *text = as_narrow_string(shape.parts[i]);
        if (text && text->len == length && take_quoted(reader, text)) return js_dup(shape.parts[i]);
    }
    return checked_text(reader->ctx, shape, read_string(reader));
}

static JSValue read_other_as(JsonReader *reader, JSValueConst description) {
    Shape shape = shape_of(description);
    skip_blanks(reader);
    const uint8_t *begin = reader->at;
    switch (shape.kind) {
    case SHAPE_STRING:
    case SHAPE_UUID:
    case SHAPE_DATE:
        return take(reader, '"') ? checked_text(reader->ctx, shape, read_string(reader)) : JS_EXCEPTION;
    case SHAPE_ENUM:
        return take(reader, '"') ? read_enum_as(reader, shape) : JS_EXCEPTION;
    case SHAPE_BOOLEAN:
        return take_word(reader, "true", 4) ? JS_TRUE : take_word(reader, "false", 5) ? JS_FALSE : JS_EXCEPTION;
    case SHAPE_NULL:
        return take_word(reader, "null", 4) ? JS_NULL : JS_EXCEPTION;
    case SHAPE_FLOAT: {
        JSValue number = is_digit(peek(reader)) || peek(reader) == '-' ? read_number(reader) : JS_EXCEPTION;
        if (JS_IsNumber(number)) return number;
        JS_FreeValue(reader->ctx, number);
        return JS_EXCEPTION;
    }
    case SHAPE_MAYBE:
        return take_word(reader, "null", 4) ? js_dup(shape.parts[1]) : read_as(reader, shape.parts[0]);
    case SHAPE_DEFAULT:
        return read_as(reader, shape.parts[0]);
    case SHAPE_ARRAY:
    case SHAPE_TUPLE:
        return read_array_as(reader, shape);
    case SHAPE_OBJECT:
        return read_object_as(reader, shape);
    case SHAPE_UNION:
        for (uint32_t i = 0; i < shape.count; i++) {
            JSValue value = read_as(reader, shape.parts[i]);
            if (!JS_IsException(value)) return value;
            reader->at = begin;
        }
        return JS_EXCEPTION;
    default:
        return JS_EXCEPTION;
    }
}

/* Reads a command or query, `{"name":content}`, and returns `[callee, arguments]`. `entries` maps each name to
 * `[callee, shape of the arguments, has fields]`. For a callee with fields, `"name"` stands for `{"name":{}}`.
 */
static JSValue read_call(JsonReader *reader, JSValueConst entries) {
    JSContext *ctx = reader->ctx;
    bool has_content = take_token(reader, '{');
    JSAtom name = take_token(reader, '"') ? read_name(reader) : JS_ATOM_NULL;
    if (name == JS_ATOM_NULL) return JS_EXCEPTION;
    JSProperty *property;
    JSShapeProperty *own = find_own_property(&property, JS_VALUE_GET_OBJ(entries), name);
    JS_FreeAtom(ctx, name);
    JSObject *entry = own ? as_dense_array(property->u.value) : NULL;
    if (!entry || (has_content && !take_token(reader, ':'))) return JS_EXCEPTION;
    const JSValue *parts = entry->u.array.u.values;
    if (!has_content && !JS_VALUE_GET_BOOL(parts[2])) return JS_EXCEPTION;
    const uint8_t *empty = (const uint8_t *)"{}";
    JsonReader empty_reader = {ctx, empty, empty, empty + 2};
    JSValue arguments = read_as(has_content ? reader : &empty_reader, parts[1]);
    if (JS_IsException(arguments)) return arguments;
    JSValue pair[] = {parts[0], arguments};
    JSValue call = !has_content || take_token(reader, '}') ? js_create_array(ctx, 2, pair) : JS_EXCEPTION;
    JS_FreeValue(ctx, arguments);
    return call;
}

/* Runs `read`, and gives up if more than blanks are left. */
static INLINE JSValue decode_as(JSContext *ctx, const uint8_t *bytes, size_t length, JSValueConst description,
                                JSValue (*read)(JsonReader *, JSValueConst)) {
    JsonReader reader = {ctx, bytes, bytes, bytes + length};
    JSValue value = read(&reader, description);
    skip_blanks(&reader);
    if (reader.at == reader.end) return value;
    JS_FreeValue(ctx, value);
    return JS_EXCEPTION;
}

/* Keys of the store, in the encoding of guest-sdk/src/store/key.rs. These borrow `JsonReader` to read plain bytes. */

static bool put_key_as(JSContext *ctx, JSValueConst description, JSValueConst value) {
    Shape shape = shape_of(description);
    switch (shape.kind) {
    case SHAPE_STRING:
    case SHAPE_ENUM:
        /* A string ends with the bytes 00 01. */
        return is_text_of(ctx, shape, value) && !put_string(ctx, value, ESCAPE_KEY) && !dbuf_put(&encoded, "\0\1", 2);
    case SHAPE_UUID:
        if (!is_uuid(value)) return false;
        uint8_t bytes[UUID_BYTES];
        const uint8_t *at = str8(JS_VALUE_GET_STRING(value));
        for (uint32_t i = 0; i < UUID_BYTES; i++, at += 2) {
            if (*at == '-') at++;
            bytes[i] = value_of_hex_digit(at[0]) << 4 | value_of_hex_digit(at[1]);
        }
        return !put_bytes(&encoded, bytes, UUID_BYTES);
    case SHAPE_BOOLEAN:
        return JS_IsBool(value) && !dbuf_putc(&encoded, JS_VALUE_GET_BOOL(value));
    case SHAPE_INTEGER:
    case SHAPE_BIGINT:
    case SHAPE_TIMESTAMP: {
        uint64_t bits;
        uint32_t width = width_of(shape);
        if (!to_bits(ctx, shape, value, &bits)) return false;
        /* Big-endian, with the sign bit flipped, so that keys sort like their numbers. */
        bits = reverse_bytes(is_signed_shape(shape) ? bits ^ sign_bit(width) : bits, width);
        return !put_bytes(&encoded, &bits, width);
    }
    case SHAPE_TUPLE: {
        JSObject *array = as_dense_array(value);
        if (!array || array->u.array.count != shape.count) return false;
        for (uint32_t i = 0; i < shape.count; i++) {
            if (!put_key_as(ctx, shape.parts[i], array->u.array.u.values[i])) return false;
        }
        return true;
    }
    default:
        return false;
    }
}

static JSValue read_key_as(JsonReader *reader, JSValueConst description) {
    JSContext *ctx = reader->ctx;
    Shape shape = shape_of(description);
    const uint8_t *begin = reader->at;
    size_t left = reader->end - begin;
    switch (shape.kind) {
    case SHAPE_STRING:
    case SHAPE_ENUM: {
        /* The first zero must begin the end mark 00 01. A string with an escaped zero is left to the library. */
        const uint8_t *zero = memchr(begin, 0, left);
        if (!zero) return JS_EXCEPTION;
        reader->at = zero + 1;
        return take(reader, 1) ? checked_text(ctx, shape, new_text(ctx, begin, zero - begin)) : JS_EXCEPTION;
    }
    case SHAPE_UUID: {
        char text[UUID_CHARACTERS];
        if (left < UUID_BYTES) return JS_EXCEPTION;
        for (uint32_t i = 0; i < UUID_CHARACTERS; reader->at++) {
            if (is_hyphen_of_uuid(i)) text[i++] = '-';
            text[i++] = "0123456789abcdef"[*reader->at >> 4];
            text[i++] = "0123456789abcdef"[*reader->at & 15];
        }
        return new_bytes(ctx, text, UUID_CHARACTERS);
    }
    case SHAPE_BOOLEAN:
        return left && *begin <= 1 ? js_bool(*reader->at++) : JS_EXCEPTION;
    case SHAPE_INTEGER:
    case SHAPE_BIGINT:
    case SHAPE_TIMESTAMP: {
        uint64_t bits = 0;
        uint32_t width = width_of(shape);
        if (left < width) return JS_EXCEPTION;
        copy_bytes((uint8_t *)&bits, begin, width);
        reader->at += width;
        bits = reverse_bytes(bits, width);
        /* The subtraction flips the sign bit back, and also extends it to 64 bits. */
        return from_integer(ctx, shape, is_signed_shape(shape) ? bits - sign_bit(width) : bits);
    }
    case SHAPE_TUPLE: {
        JSValue array = new_array_for(ctx, shape.count);
        for (uint32_t i = 0; i < shape.count && !JS_IsException(array); i++) {
            if (!append(ctx, array, read_key_as(reader, shape.parts[i]))) return JS_EXCEPTION;
        }
        return array;
    }
    default:
        return JS_EXCEPTION;
    }
}

/* The functions that JavaScript calls. Each comment has the `arguments`, and host.d.ts has the details. */

/* Returns the result, or `otherwise`. Drops any exception, which the library will meet again. */
static INLINE JSValue or_else(JSContext *ctx, JSValue result, JSValueConst otherwise) {
    if (JS_HasException(ctx)) JS_FreeValue(ctx, JS_GetException(ctx));
    return JS_IsException(result) ? js_dup(otherwise) : result;
}

/* (shape, value, prefix). Returns the prefix and the encoded value, or gives up if they exceed `max` bytes. */
static INLINE JSValue encode_as(JSContext *ctx, JSValueConst *arguments, size_t max,
                                bool (*put)(JSContext *, JSValueConst, JSValueConst)) {
    JSString *prefix = as_narrow_string(arguments[2]);
    reserve(&encoded, 0);
    if (prefix) put_bytes(&encoded, str8(prefix), prefix->len);
    bool is_done = prefix && put(ctx, arguments[0], arguments[1]) && encoded.size <= max;
    return or_else(ctx, is_done ? take_encoded(ctx) : JS_EXCEPTION, JS_UNDEFINED);
}

HOST_FUNCTION(to_json_as) { return encode_as(ctx, arguments, VALUE_BYTES_MAX, put_as); }
HOST_FUNCTION(to_key_as) { return encode_as(ctx, arguments, KEY_BYTES_MAX, put_key_as); }

/* (shape, json, otherwise) */
HOST_FUNCTION(from_json_as) {
    JSString *json = as_narrow_string(arguments[1]);
    JSValue value = json ? decode_as(ctx, str8(json), json->len, arguments[0], read_as) : JS_EXCEPTION;
    return or_else(ctx, value, arguments[2]);
}

/* (shape, key, otherwise) */
HOST_FUNCTION(get_as) {
    int64_t length = fetch(ctx, arguments[1]);
    if (length < 0) return length == FETCH_FAILED ? JS_EXCEPTION : JS_UNDEFINED;
    return or_else(ctx, decode_as(ctx, fetched.buf, length, arguments[0], read_as), arguments[2]);
}

/* (entries, offset in the input) */
HOST_FUNCTION(input_call) {
    if (!call.rest) fail_here(ONLY_IN_HANDLERS("the input exists"));
    uint32_t offset;
    if (to_size(ctx, arguments[1], &offset)) return JS_EXCEPTION;
    if (!JS_IsObject(arguments[0]) || offset > call.rest_length) return JS_UNDEFINED;
    JSValue value = decode_as(ctx, call.rest + offset, call.rest_length - offset, arguments[0], read_call);
    return or_else(ctx, value, JS_UNDEFINED);
}

/* (shape, bytes, offset of the key) */
HOST_FUNCTION(from_key_as) {
    JSString *key = as_narrow_string(arguments[1]);
    uint32_t offset;
    if (to_size(ctx, arguments[2], &offset)) return JS_EXCEPTION;
    if (!key || offset > key->len) return JS_UNDEFINED;
    JsonReader reader = {ctx, str8(key), str8(key) + offset, str8(key) + key->len};
    JSValue value = read_key_as(&reader, arguments[0]);
    if (reader.at == reader.end) return or_else(ctx, value, JS_UNDEFINED);
    JS_FreeValue(ctx, value);
    return or_else(ctx, JS_EXCEPTION, JS_UNDEFINED);
}
