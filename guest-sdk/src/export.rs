//! The macro that exports a module, and the WebAssembly exports and imports.

/// Exports a type that implements [`Module`](crate::Module) as a WebAssembly module.
///
/// `export_module!(Kv)` uses the name and the version of the crate.
/// `export_module!(Kv, name: "kv")` sets the name. It has 1 to 64 characters of `a-z`, `0-9` and
/// `-`. With `users` as the last argument, the macro also exports the module's
/// [`UserModule`](crate::UserModule).
///
/// Call this macro once for each module type. When the crate is compiled for `wasm32`, only one
/// module may be exported. For other targets, the macro makes the type available to the simulator
/// (`quorate-sim`).
#[macro_export]
macro_rules! export_module {
    ($module:ty) => {
        $crate::export_module!($module, name: env!("CARGO_PKG_NAME"));
    };
    ($module:ty, users) => {
        $crate::export_module!($module, name: env!("CARGO_PKG_NAME"), users);
    };
    ($module:ty, name: $name:expr) => {
        $crate::export_module!(@module $module, $name, run);
    };
    ($module:ty, name: $name:expr, users) => {
        $crate::export_module!(
            @module $module, $name, run_with_users,
            _quorate_user_command: UserCommand, _quorate_user_query: UserQuery
        );
    };
    // The rules with `@` are internal. `@module` writes all exports, and the *manifest*: JSON with the module's name,
    // versions and codec. `$run` is the entry point, `run` or `run_with_users` of `entry.rs`. Each pair after it has
    // the name of an export for users, and its variant of the enum `Export`.
    (@module $module:ty, $name:expr, $run:ident $(, $for_users:ident: $export:ident)*) => {
        const _: () = {
            const MANIFEST: $crate::__private::Manifest =
                $crate::__private::Manifest::of::<$module>($name, env!("CARGO_PKG_VERSION"));
            const JSON: [u8; MANIFEST.json_bytes()] = MANIFEST.to_json();

            #[cfg(not(target_arch = "wasm32"))]
            impl $crate::native::ExportedModule for $module {
                const MANIFEST: &'static [u8] = &JSON;
                const __RUN: fn(
                    &dyn $crate::native::Host,
                    $crate::native::Export,
                    &[u8],
                ) -> ::std::vec::Vec<u8> = $crate::__private::$run::<Self>;
            }

            #[cfg(target_arch = "wasm32")]
            #[used]
            #[unsafe(link_section = "quorate_manifest")]
            static MANIFEST_SECTION: [u8; JSON.len()] = JSON;

            // Only the name of this export matters: it tells the host the version of the ABI.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn quorate_abi_v1() {}

            // A node that would not start each call from the module's image refuses this export.
            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn quorate_isolated() {}

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn quorate_alloc(length: usize) -> *mut u8 {
                $crate::__private::wasm::alloc(length)
            }

            $crate::export_module!(@call $module, quorate_apply, Apply);
            $crate::export_module!(@call $module, quorate_init, Init);
            $crate::export_module!(@call $module, quorate_query, Query);
            $crate::export_module!(@call $module, quorate_migrate, Migrate);
            $crate::export_module!(@call $module, quorate_migrate_down, MigrateDown);
            $crate::export_module!(@call $module, quorate_check_data, CheckData);
            $crate::export_module!(@call $module, _quorate_prepare, Prepare);
            $($crate::export_module!(@call $module, $for_users, $export, $run);)*
            $crate::__json_view!($module);
        };
    };
    // `@call` writes the export `$name`, which passes `Export::$export` to the entry point.
    (@call $module:ty, $name:ident, $export:ident) => {
        $crate::export_module!(@call $module, $name, $export, run);
    };
    (@call $module:ty, $name:ident, $export:ident, $run:ident) => {
        #[cfg(target_arch = "wasm32")]
        #[unsafe(no_mangle)]
        unsafe extern "C" fn $name(pointer: *mut u8, length: usize) -> u64 {
            use $crate::__private::{Export, wasm};
            wasm::set_up(::core::module_path!());
            // SAFETY: the host passes what `quorate_alloc` returned for this length, once.
            unsafe { wasm::call($crate::__private::$run::<$module>, Export::$export, pointer, length) }
        }
    };
}

/// Exports the conversions between payloads and JSON.
///
/// This is a separate macro, because a `cfg` inside `export_module!` would test the features of the module's crate, and
/// `json-view` is a feature of this one.
#[doc(hidden)]
#[cfg(feature = "json-view")]
#[macro_export]
macro_rules! __json_view {
    ($module:ty) => {
        $crate::export_module!(@call $module, quorate_payload_from_json, PayloadFromJson);
        $crate::export_module!(@call $module, quorate_payload_to_json, PayloadToJson);
    };
}

#[doc(hidden)]
#[cfg(not(feature = "json-view"))]
#[macro_export]
macro_rules! __json_view {
    ($module:ty) => {};
}

/// Implementation of the WebAssembly exports.
#[cfg(target_arch = "wasm32")]
#[expect(unsafe_code, reason = "the host and the module exchange raw pointers")]
pub mod wasm {
    use std::alloc::Layout;
    use std::panic::PanicHookInfo;
    use std::ptr::NonNull;
    use std::sync::{Mutex, Once};

    use crate::entry::{Export, Run};
    use crate::host::{Entry, Host, KeyRange, Level, Order, Parts, VALUE_BYTES_MAX};
    use crate::session::SessionId;

    /// Allocates memory for an input, which the host then writes. Returns null if there is not enough.
    /// [`call`] frees the memory.
    pub fn alloc(length: usize) -> *mut u8 {
        match Layout::array::<u8>(length) {
            Ok(layout) if length > 0 => {
                // SAFETY: the layout is not empty.
                unsafe { std::alloc::alloc(layout) }
            }
            // An empty input needs no memory, but null would mean a failure.
            Ok(_) => NonNull::dangling().as_ptr(),
            Err(_) => std::ptr::null_mut(),
        }
    }

    /// Installs the panic hook and the logger, unless that has happened. `_own_path` is a path in the module's crate.
    pub fn set_up(_own_path: &'static str) {
        static DONE: Once = Once::new();
        DONE.call_once(|| {
            std::panic::set_hook(Box::new(abort));
            #[cfg(quorate_provides = "log")]
            crate::logger::install(_own_path);
        });
    }

    /// Runs `prepare`, which builds the module's [`constants!`](crate::constants). The build then saves the memory.
    pub fn prepare_constants(prepare: fn()) {
        prepare();
        crate::allocator::erase_free_blocks();
    }

    /// Calls the module. Returns the pointer to the outcome in the upper 32 bits, and its length in the lower ones.
    /// The outcome stays valid until the next call.
    ///
    /// # Safety
    /// `pointer` must be a result of [`alloc`] for `length`, not null, and must not be used again.
    pub unsafe fn call(run: Run, export: Export, pointer: *mut u8, length: usize) -> u64 {
        static OUTCOME: Mutex<Vec<u8>> = Mutex::new(Vec::new());

        // SAFETY: the caller guarantees that `alloc` allocated `length` bytes at `pointer`.
        let input = unsafe { Box::from_raw(std::ptr::slice_from_raw_parts_mut(pointer, length)) };
        #[cfg(quorate_provides = "getrandom")]
        crate::entropy::begin_call(export, &input);
        let outcome = run(&Imports, export, &input);
        let mut kept = OUTCOME.lock().expect("a panic ends the instance");
        *kept = outcome;
        ((kept.as_ptr() as u64) << 32) | kept.len() as u64
    }

    /// Panic hook: passes the message and the source location of the panic to the host, which then traps.
    fn abort(panic: &PanicHookInfo<'_>) {
        let message = panic.payload_as_str().unwrap_or("");
        let located = crate::store::migration::current_row::locate_panic(message);
        let message = located.as_deref().unwrap_or(message);
        let (file, line) = match panic.location() {
            Some(location) => (location.file(), location.line()),
            None => ("", 0),
        };
        // SAFETY: pointers and lengths belong to slices.
        unsafe {
            imports::abort(message.as_ptr(), message.len(), file.as_ptr(), file.len(), line);
        }
    }

    /// The imports of docs/internals/module-abi.md.
    mod imports {
        #[link(wasm_import_module = "quorate")]
        unsafe extern "C" {
            pub(super) fn store_get(
                key: *const u8,
                key_len: usize,
                out: *mut u8,
                out_cap: usize,
            ) -> i64;
            pub(super) fn store_put(
                key: *const u8,
                key_len: usize,
                value: *const u8,
                value_len: usize,
            );
            pub(super) fn store_delete(key: *const u8, key_len: usize);
            pub(super) fn store_delete_range(
                start: *const u8,
                start_len: usize,
                end: *const u8,
                end_len: usize,
                limit: u32,
            ) -> u32;
            pub(super) fn store_scan(
                start: *const u8,
                start_len: usize,
                end: *const u8,
                end_len: usize,
                flags: u32,
                limit: u32,
                out: *mut u8,
                out_cap: usize,
            ) -> i64;
            pub(super) fn session_client(session: *const u8, out: *mut u8, out_cap: usize) -> i64;
            pub(super) safe fn should_yield() -> i64;
            pub(super) fn emit(effect: *const u8, effect_len: usize);
            pub(super) fn log(level: u32, text: *const u8, text_len: usize);
            pub(super) fn abort(
                message: *const u8,
                message_len: usize,
                file: *const u8,
                file_len: usize,
                line: u32,
            );
        }
    }

    /// Longest name of a client, in bytes.
    const CLIENT_NAME_BYTES_MAX: usize = 32;
    /// Capacity of the first attempt to read a value, in bytes.
    const GET_BYTES: usize = 1024;
    /// The flags of `store_scan`.
    const SCAN_DESCENDING: u32 = 1;
    const SCAN_KEYS_ONLY: u32 = 2;
    const SCAN_IS_STEP_SPENT: u32 = 4;
    const SCAN_SESSION: u32 = 8;

    pub(crate) fn should_yield() -> bool {
        imports::should_yield() != 0
    }

    /// The host functions of a WebAssembly module.
    pub(crate) struct Imports;

    impl Host for Imports {
        fn get(&self, key: &[u8]) -> Option<Vec<u8>> {
            let mut value = Vec::with_capacity(GET_BYTES);
            loop {
                // SAFETY: `out` has room for `capacity` bytes; the other arguments belong to a
                // slice.
                let result = unsafe {
                    imports::store_get(
                        key.as_ptr(),
                        key.len(),
                        value.as_mut_ptr(),
                        value.capacity(),
                    )
                };
                // A negative result means that the key does not exist. Any other is the length of the value. If that
                // exceeds the capacity, the loop tries again with more.
                let length = usize::try_from(result).ok()?;
                if length <= value.capacity() {
                    // SAFETY: the host wrote `length` bytes.
                    unsafe { value.set_len(length) };
                    return Some(value);
                }
                assert!(length <= VALUE_BYTES_MAX, "the host keeps to the ABI");
                value.reserve_exact(length + crate::codec::quick::PADDING);
            }
        }

        fn session_client(&self, session: SessionId) -> Option<String> {
            let session = session.to_bytes();
            let mut name = [0; CLIENT_NAME_BYTES_MAX];
            // SAFETY: the pointers belong to arrays of the needed length.
            let length =
                unsafe { imports::session_client(session.as_ptr(), name.as_mut_ptr(), name.len()) };
            // A negative length means that the client has no name.
            let name = name.get(..usize::try_from(length).ok()?)?;
            String::from_utf8(name.to_vec()).ok()
        }

        fn put(&self, key: &[u8], value: &[u8]) {
            // SAFETY: pointers and lengths belong to slices.
            unsafe { imports::store_put(key.as_ptr(), key.len(), value.as_ptr(), value.len()) }
        }

        fn delete(&self, key: &[u8]) {
            // SAFETY: pointer and length belong to a slice.
            unsafe { imports::store_delete(key.as_ptr(), key.len()) }
        }

        fn delete_range(&self, range: KeyRange<'_>, limit: u32) -> u32 {
            let KeyRange { start, end } = range;
            // SAFETY: pointers and lengths belong to slices.
            unsafe {
                imports::store_delete_range(
                    start.as_ptr(),
                    start.len(),
                    end.as_ptr(),
                    end.len(),
                    limit,
                )
            }
        }

        fn scan(
            &self,
            range: KeyRange<'_>,
            order: Order,
            parts: Parts,
            limit: u32,
            max_bytes: usize,
        ) -> Vec<Entry> {
            let KeyRange { start, end } = range;
            let order_flag = if order == Order::Descending { SCAN_DESCENDING } else { 0 };
            let parts_flag = if parts == Parts::Keys { SCAN_KEYS_ONLY } else { 0 };
            let flags = order_flag | parts_flag;
            let mut out: Vec<u8> = Vec::with_capacity(max_bytes);
            loop {
                // SAFETY: `out` has room for `capacity` bytes; the other arguments belong to
                // slices.
                let result = unsafe {
                    imports::store_scan(
                        start.as_ptr(),
                        start.len(),
                        end.as_ptr(),
                        end.len(),
                        flags,
                        limit,
                        out.as_mut_ptr(),
                        out.capacity(),
                    )
                };
                if result >= 0 {
                    // The upper half has the bytes written, and the lower half the number of entries.
                    let written = (result >> 32) as usize;
                    let count = result as u32;
                    assert!(written <= out.capacity(), "the host keeps to the ABI");
                    // SAFETY: the host wrote `written` bytes.
                    unsafe { out.set_len(written) };
                    return entries(&out, count);
                }
                // Not even the first entry fits. The negated result is the capacity that it needs.
                let needed = result.unsigned_abs() as usize;
                assert!(needed > out.capacity(), "the host keeps to the ABI");
                out.reserve_exact(needed);
            }
        }

        fn is_session_live(&self, session: SessionId) -> bool {
            let id = session.to_bytes();
            let mut entry = [0; 8];
            let out = entry.as_mut_ptr();
            let end = std::ptr::null();
            // SAFETY: the pointers belong to arrays of the given length, and `end` is empty.
            unsafe { imports::store_scan(id.as_ptr(), 16, end, 0, SCAN_SESSION, 1, out, 8) != 0 }
        }

        fn is_step_spent(&self) -> bool {
            let null = std::ptr::null_mut();
            // SAFETY: with this flag, the host ignores all other arguments.
            unsafe { imports::store_scan(null, 0, null, 0, SCAN_IS_STEP_SPENT, 0, null, 0) != 0 }
        }

        fn emit(&self, effect: &[u8]) {
            // SAFETY: pointer and length belong to a slice.
            unsafe { imports::emit(effect.as_ptr(), effect.len()) }
        }

        fn log(&self, level: Level, text: &str) {
            // SAFETY: pointer and length belong to a slice.
            unsafe { imports::log(level as u32, text.as_ptr(), text.len()) }
        }
    }

    /// Decodes the result of a scan. Each entry has the lengths of its key and value, and then their bytes.
    fn entries(mut bytes: &[u8], count: u32) -> Vec<Entry> {
        fn take<'a>(bytes: &mut &'a [u8], length: usize) -> &'a [u8] {
            let (taken, rest) = bytes.split_at(length);
            *bytes = rest;
            taken
        }
        fn length(bytes: &mut &[u8]) -> usize {
            let (taken, rest) = bytes.split_first_chunk().expect("a scan writes whole entries");
            *bytes = rest;
            u32::from_le_bytes(*taken) as usize
        }
        (0..count)
            .map(|_| {
                let key_length = length(&mut bytes);
                let value_length = length(&mut bytes);
                let key = take(&mut bytes, key_length).to_vec();
                let value = take(&mut bytes, value_length);
                (
                    key,
                    if value.is_empty() {
                        Vec::new()
                    } else {
                        crate::codec::quick::with_room(value)
                    },
                )
            })
            .collect()
    }
}
