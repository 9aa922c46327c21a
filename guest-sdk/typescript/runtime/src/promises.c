/* Fails a call that leaves a promise behind.
 *
 * A module has no event loop, so nothing runs after a call has returned. A promise that is rejected or pending by
 * then stands for work that has failed, or will never be done. Hooks of QuickJS collect the promises of a call,
 * and `check_promises` looks at them when the call ends.
 */

#define CANNOT_WAIT "a module cannot wait: remove `async`, `await` and promises"

/* The promises that were made or rejected since the last check, as JSValues. */
static DynBuf promises;

static void watch_promise(JSValueConst promise) {
    JSValue kept = js_dup(promise);
    if (dbuf_put(&promises, &kept, sizeof(kept))) fail("out of memory");
}

static void on_promise(JSContext *ctx, JSPromiseHookType event, JSValueConst promise, JSValueConst parent, void *opaque) {
    if (event == JS_PROMISE_HOOK_INIT) watch_promise(promise);
}

/* A call can also reject a promise that top-level code has made. */
static void on_rejection(JSContext *ctx, JSValueConst promise, JSValueConst reason, bool is_handled, void *opaque) {
    if (!is_handled) watch_promise(promise);
}

static void watch_promises(JSRuntime *runtime) {
    dbuf_init(&promises);
    JS_SetPromiseHook(runtime, on_promise, NULL);
    JS_SetHostPromiseRejectionTracker(runtime, on_rejection, NULL);
}

/* Checks and drops the promises from the offset `first` in `promises` on. Ends the call, or the build, after a
 * rejection that nothing handles. Returns true if one of them is pending.
 */
static bool check_promises_from(JSContext *ctx, size_t first) {
    bool is_pending = false;
    for (size_t at = first; at < promises.size; at += sizeof(JSValue)) {
        JSValue promise = *(JSValue *)(promises.buf + at);
        JSPromiseData *state = JS_GetOpaque(promise, JS_CLASS_PROMISE);
        if (state->promise_state == JS_PROMISE_REJECTED && !state->is_handled)
            fail_with_error("an `async` function or a promise has failed (remove `async`): ", state->promise_result);
        is_pending |= state->promise_state == JS_PROMISE_PENDING;
        JS_FreeValue(ctx, promise);
    }
    promises.size = first;
    return is_pending;
}

/* As `check_promises_from`, for all promises. Also returns true if the callback of a promise waits to run. */
static bool check_promises(JSContext *ctx) { return check_promises_from(ctx, 0) || JS_IsJobPending(ctx->rt); }
