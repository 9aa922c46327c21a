/* Compiles and loads the *bundle*, which is all JavaScript of a module in one script. This happens during the
 * build (snapshot.mjs). One instance compiles it and another one loads the bytecode, so that the memory of a module
 * has nothing of the parser in it.
 *
 * QuickJS gives each function a copy of its source, which includes that of its inner functions. Here all
 * functions share one copy, and have only a reference: SOURCE_MARK, an offset, a space and a length.
 */

#define SOURCE_MARK '\1'

/* The text of the bundle stays in memory, for `Function.prototype.toString`. NULL in a module that has no room for it. */
static const char *bundle_source;

/* Replaces the source of each function inside `outer` with a reference. QuickJS does not record where a function
 * begins, so this searches for its text between `begin` and `end`, the part of the bundle that contains `outer`.
 */
static void share_sources(JSContext *ctx, JSFunctionBytecode *outer, const char *begin, const char *end) {
    const char *previous = begin;
    for (int i = 0; i < outer->cpool_count; i++) {
        if (JS_VALUE_GET_TAG(outer->cpool[i]) != JS_TAG_FUNCTION_BYTECODE) continue;
        JSFunctionBytecode *inner = JS_VALUE_GET_PTR(outer->cpool[i]);
        if (!inner->source) {
            share_sources(ctx, inner, begin, end);
            continue;
        }
        /* Most functions come in the order of the source. */
        const char *found = memmem(previous, end - previous, inner->source, inner->source_len);
        if (!found) found = memmem(begin, end - begin, inner->source, inner->source_len);
        if (!found) continue;
        share_sources(ctx, inner, found, found + inner->source_len);
        previous = found;
        char reference[24];
        snprintf(reference, sizeof(reference), "%c%td %d", SOURCE_MARK, found - bundle_source, inner->source_len);
        inner->source = js_strdup(ctx, reference);
        inner->source_len = strlen(reference);
        if (!inner->source) fail("out of memory");
    }
}

/* QuickJS gives no position to the function that initialises the fields of a class. The build needs one, to tell the
 * library's code from the author's (heap.c).
 */
static JSFunctionDef *js_parse_function_class_fields_init(JSParseState *parser) {
    JSFunctionDef *function = quickjs_js_parse_function_class_fields_init(parser);
    if (!function) return NULL;
    function->line_num = parser->token.line_num;
    function->col_num = parser->token.col_num;
    return function;
}

/* Returns the bytecode of `bundle_source`. `length` is that of the source, and afterwards that of the bytecode. */
static uint8_t *compile_bundle(JSContext *ctx, size_t *length) {
    int flags = JS_EVAL_FLAG_STRICT | JS_EVAL_FLAG_COMPILE_ONLY;
    JSValue function = JS_Eval(ctx, bundle_source, *length, BUNDLE, flags);
    if (JS_IsException(function)) fail_with_exception();
    share_sources(ctx, JS_VALUE_GET_PTR(function), bundle_source, bundle_source + *length);
    uint8_t *bytecode = JS_WriteObject(ctx, length, function, JS_WRITE_OBJ_BYTECODE);
    if (!bytecode) fail_with_exception();
    return bytecode;
}

/* Replaces `Function.prototype.toString`, and follows the reference into the bundle. */
static JSValue function_to_string(JSContext *ctx, JSValueConst self, int count, JSValueConst *arguments) {
    JSFunctionBytecode *function = JS_GetFunctionBytecode(self);
    if (!function || !function->source || function->source[0] != SOURCE_MARK)
        return js_function_toString(ctx, self, count, arguments);
    if (!bundle_source) return JS_NewString(ctx, "function () { [bytecode] }");
    const char *at = function->source + 1;
    uint32_t offset = take_decimal(&at);
    at++; /* The space. */
    return JS_NewStringLen(ctx, bundle_source + offset, take_decimal(&at));
}

/* Runs the top-level code, and frees the bytecode. */
static JSValue run_bundle(JSContext *ctx, uint8_t *bytecode, size_t length) {
    JS_SetPropertyStr(ctx, ctx->function_proto, "toString", JS_NewCFunction(ctx, function_to_string, "toString", 0));
    JSValue function = JS_ReadObject(ctx, bytecode, length, JS_READ_OBJ_BYTECODE);
    /* Freed memory is saved in the module too, so clear it. */
    memset(bytecode, 0, length);
    free(bytecode);
    return JS_IsException(function) ? function : JS_EvalFunction(ctx, function);
}
