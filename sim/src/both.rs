//! The macro that runs a test natively and as WebAssembly.

/// Creates two tests for each function: `native::NAME` runs the module as native code, and
/// `wasm::NAME` runs the WebAssembly module. The second one exists only with the feature `wasm`.
///
/// The arguments are the module type, the path of the WebAssembly module, and the functions. Each
/// function receives another function that starts a simulation. Attributes such as `#[ignore]`
/// stand before the name.
///
/// ```no_run
/// use quorate_sim::Sim;
/// # use quorate_guest::prelude::*;
/// # struct Counter;
/// # #[module]
/// # impl Counter {
/// #     #[query]
/// #     fn value(_: &ReadContext) -> Result<u64> { Ok(0) }
/// # }
///
/// quorate_sim::native_and_wasm!(Counter, "target/wasm32-unknown-unknown/release/counter.wasm", [
///     counter_starts_at_zero,
/// ]);
///
/// fn counter_starts_at_zero(start: fn() -> Sim<Counter>) {
///     assert_eq!(start().value(), Ok(0));
/// }
/// # fn main() {}
/// ```
#[macro_export]
macro_rules! native_and_wasm {
    ($module:ty, $file:expr, [$($(#[$attribute:meta])* $name:ident),+ $(,)?]) => {
        mod native {
            use super::*;

            $(
                #[test]
                $(#[$attribute])*
                fn $name() {
                    super::$name($crate::Sim::native::<$module>);
                }
            )+
        }

        $crate::__wasm_tests!($module, $file, [$($(#[$attribute])* $name),+]);
    };
}

#[cfg(feature = "wasm")]
#[doc(hidden)]
#[macro_export]
macro_rules! __wasm_tests {
    ($module:ty, $file:expr, [$($(#[$attribute:meta])* $name:ident),+]) => {
        mod wasm {
            use super::*;

            fn start() -> $crate::Sim<$module> {
                match $crate::Sim::wasm($file) {
                    Ok(sim) => sim,
                    Err(error) => panic!("{error}"),
                }
            }

            $(
                #[test]
                $(#[$attribute])*
                fn $name() {
                    super::$name(start);
                }
            )+
        }
    };
}

#[cfg(not(feature = "wasm"))]
#[doc(hidden)]
#[macro_export]
macro_rules! __wasm_tests {
    ($module:ty, $file:expr, [$($(#[$attribute:meta])* $name:ident),+]) => {
        // Use the expression here too. Otherwise the compiler warns about unused constants in it.
        const _: &str = $file;
    };
}
