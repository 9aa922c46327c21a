//! The macro that has statics built once, with the module.

/// Builds statics once, when the module is built, so that no call pays for them.
///
/// Each call begins with the statics of the build. So a `LazyLock` would be built again for each call, and in an index
/// function even for each row. That takes millions of instructions for a regular expression. `quorate module build` runs
/// this macro's list, and saves the memory in the module.
///
/// ```
/// # use std::collections::BTreeSet;
/// # use std::sync::{LazyLock, OnceLock};
/// static SQUARES: LazyLock<BTreeSet<u64>> = LazyLock::new(|| (1..10_000).map(|n| n * n).collect());
///
/// fn greeting() -> &'static str {
///     static GREETING: OnceLock<String> = OnceLock::new();
///     GREETING.get_or_init(|| "hello".to_uppercase())
/// }
///
/// quorate_guest::constants!(SQUARES, greeting());
/// ```
///
/// An item of the list is the name of a `LazyLock`, or of a static of `once_cell` or `lazy_static`. It can also be any
/// other expression, which is evaluated. That builds the statics inside a function or a dependency.
///
/// A module has one such list. Its code has no data, no time and no random numbers. In a native test, the list does
/// not run, and each static is built at its first use.
#[macro_export]
macro_rules! constants {
    ($($list:tt)*) => {
        const _: () = {
            #[allow(dead_code, reason = "only the build for WebAssembly calls it")]
            fn __prepare_constants() {
                $crate::__evaluate!($($list)*);
            }

            #[cfg(target_arch = "wasm32")]
            #[unsafe(no_mangle)]
            extern "C" fn _quorate_constants() {
                $crate::__private::wasm::set_up(::core::module_path!());
                $crate::__private::wasm::prepare_constants(__prepare_constants);
            }
        };
    };
}

/// Evaluates each item of a list. A name is dereferenced, which builds a lazy static.
#[doc(hidden)]
#[macro_export]
macro_rules! __evaluate {
    () => {};
    ($($name:ident)::+ $(, $($rest:tt)*)?) => {
        ::core::hint::black_box(&*$($name)::+);
        $crate::__evaluate!($($($rest)*)?);
    };
    ($expression:expr $(, $($rest:tt)*)?) => {
        ::core::hint::black_box(&$expression);
        $crate::__evaluate!($($($rest)*)?);
    };
}
