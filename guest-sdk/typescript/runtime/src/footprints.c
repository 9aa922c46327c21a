/* Shows the build where an object or a variable keeps its content: its *footprint* (variables.mjs).
 *
 * Whoever changes an object also changes a byte of its footprint, provided that all values in it stay allocated. A freed
 * value could give its address to a different one. So a footprint also lists their reference counts, which the build
 * raises. For the same reason, QuickJS then appends to none of its strings in place, and copies a hashed layout.
 */

/* Each item of a footprint is an array that begins with its kind. */
static void show_bytes(const void *start, size_t length) { SHOW("[\"bytes\",%u,%u],", ADDRESS(start), (unsigned)length); }
static void show_count(void *block) { SHOW("[\"count\",%u],", ADDRESS(&JS_REF_COUNT(block))); }

static void show_held(JSValueConst value) {
    if (JS_VALUE_HAS_REF_COUNT(value)) show_count(JS_VALUE_GET_PTR(value));
    if (JS_IsObject(value)) SHOW("[\"object\",%u],", ADDRESS(JS_VALUE_GET_PTR(value)));
}

static void show_held_object(JSObject *object) {
    if (object) show_held(JS_MKPTR(JS_TAG_OBJECT, object));
}

/* Shows the bytes that change if the object gains or loses a property, or gets another prototype. */
static void show_layout(JSObject *object) {
    JSShape *layout = layout_of(object);
    show_bytes(&object->shape, sizeof(object->shape) + sizeof(object->prop));
    if (layout->is_hashed) return show_count(layout);
    show_bytes(&layout->prop_count, sizeof(layout->prop_count) + sizeof(layout->deleted_prop_count));
    show_bytes(&layout->proto, sizeof(layout->proto));
    show_bytes(get_shape_prop(layout), layout->prop_count * sizeof(JSShapeProperty));
    for (int i = 0; i < layout->prop_count; i++) {
        JSAtom name = get_shape_prop(layout)[i].atom;
        if (!__JS_AtomIsConst(name)) show_count(context->rt->atom_array[name]);
    }
}

static void show_property_values(JSObject *object) {
    JSShape *layout = layout_of(object);
    show_bytes(object->prop, layout->prop_count * sizeof(JSProperty));
    for (int i = 0; i < layout->prop_count; i++) {
        JSProperty *property = &object->prop[i];
        int kind = get_shape_prop(layout)[i].flags & JS_PROP_TMASK;
        if (kind == JS_PROP_NORMAL) show_held(property->u.value);
        if (kind != JS_PROP_GETSET) continue;
        show_held_object(property->u.getset.getter);
        show_held_object(property->u.getset.setter);
    }
}

/* Shows what an object holds beside its properties. Returns false for a class whose content is not known here. */
static bool show_content(JSObject *object) {
    struct list_head *link;
    switch (object->class_id) {
    case JS_CLASS_OBJECT:
    case JS_CLASS_ERROR:
    case JS_CLASS_DOM_EXCEPTION:
    case JS_CLASS_RAWJSON:
    case JS_CLASS_NUMBER:
    case JS_CLASS_STRING:
    case JS_CLASS_BOOLEAN:
    case JS_CLASS_SYMBOL:
    case JS_CLASS_BIG_INT:
    case JS_CLASS_REGEXP:
    case JS_CLASS_C_FUNCTION:
    case JS_CLASS_C_FUNCTION_DATA:
    /* The build visits the variables of all functions. */
    case JS_CLASS_BYTECODE_FUNCTION:
    case JS_CLASS_ASYNC_FUNCTION:
    case JS_CLASS_GENERATOR_FUNCTION:
    case JS_CLASS_ASYNC_GENERATOR_FUNCTION:
        return true;
    case JS_CLASS_DATE:
        show_bytes(&object->u.object_data, sizeof(JSValue));
        return true;
    case JS_CLASS_ARRAY:
        if (!object->fast_array) return true;
        show_bytes(&object->u.array, sizeof(object->u.array));
        show_bytes(object->u.array.u.values, object->u.array.count * sizeof(JSValue));
        for (uint32_t i = 0; i < object->u.array.count; i++) show_held(object->u.array.u.values[i]);
        return true;
    case JS_CLASS_MAP:
    case JS_CLASS_SET:
    case JS_CLASS_WEAKMAP:
    case JS_CLASS_WEAKSET:
        show_bytes(object->u.map_state, sizeof(JSMapState));
        list_for_each(link, &object->u.map_state->records) {
            JSMapRecord *record = list_entry(link, JSMapRecord, link);
            show_bytes(record, sizeof(JSMapRecord));
            if (record->empty) continue;
            show_held(record->key);
            show_held(record->value);
        }
        return true;
    case JS_CLASS_BOUND_FUNCTION: {
        JSBoundFunction *bound = object->u.bound_function;
        show_held(bound->func_obj);
        show_held(bound->this_val);
        for (int i = 0; i < bound->argc; i++) show_held(bound->argv[i]);
        return true;
    }
    case JS_CLASS_PROXY:
        show_bytes(object->u.proxy_data, sizeof(JSProxyData));
        show_held(object->u.proxy_data->target);
        show_held(object->u.proxy_data->handler);
        return true;
    case JS_CLASS_ARRAY_BUFFER:
        show_bytes(object->u.array_buffer, offsetof(JSArrayBuffer, array_list));
        show_bytes(object->u.array_buffer->data, object->u.array_buffer->byte_length);
        return true;
    case JS_CLASS_DATAVIEW:
        show_held_object(object->u.typed_array->buffer);
        return true;
    default:
        if (is_typed_array(object->class_id)) show_held_object(object->u.typed_array->buffer);
        return is_typed_array(object->class_id);
    }
}

/* Returns true for the prototype of a class in sdk/. The classes that the build adds, such as `URL`, do not count. */
static bool is_sdk_prototype(JSObject *object) {
    JSProperty *property;
    JSShapeProperty *descriptor = object ? find_own_property(&property, object, JS_ATOM_constructor) : NULL;
    if (!descriptor || descriptor->flags & JS_PROP_TMASK) return false;
    JSFunctionBytecode *code = JS_GetFunctionBytecode(property->u.value);
    if (!code || code->filename == JS_ATOM_NULL || !is_of_library(code)) return false;
    return !strncmp(source_map.names + find_position(code->line_num, code->col_num).name, "sdk/", 4);
}

EXPORT(build_show_footprint) uint64_t build_show_footprint(JSObject *object) {
    JSFunctionBytecode *code = JS_GetFunctionBytecode(JS_MKPTR(JS_TAG_OBJECT, object));
    JSObject *prototype = layout_of(object)->proto;
    SHOW("[");
    if (code && is_of_library(code)) return take_shown("]");
    if (object->class_id == JS_CLASS_C_FUNCTION || object->class_id == JS_CLASS_C_FUNCTION_DATA) SHOW("[\"native\"],");
    show_layout(object);
    /* The library looks after the content of its own objects, but the author may add a property. */
    if (is_sdk_prototype(object) || is_sdk_prototype(prototype)) return take_shown("]");
    show_property_values(object);
    if (prototype) SHOW("[\"prototype\",%u],", ADDRESS(prototype));
    if (!show_content(object)) SHOW("[\"unknown\"],");
    return take_shown("]");
}

EXPORT(build_show_variable) uint64_t build_show_variable(JSVarRef *variable) {
    SHOW("[");
    show_bytes(variable->pvalue, sizeof(JSValue));
    show_held(*variable->pvalue);
    /* The variable belongs to a suspended generator. */
    if (!variable->is_detached) SHOW("[\"unknown\"],");
    return take_shown("]");
}
