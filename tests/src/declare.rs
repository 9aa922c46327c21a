//! Macros for the tests of released crates. They turn declarations of public items into code that
//! uses these items.
//!
//! The code compiles only while each item exists, and has the declared shape.

use std::panic::{RefUnwindSafe, UnwindSafe};

/// All traits that the compiler implements by itself.
pub trait AutoTraits: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe {}

impl<T: Send + Sync + Unpin + UnwindSafe + RefUnwindSafe> AutoTraits for T {}

/// Builds each struct from all its fields.
#[macro_export]
macro_rules! structs {
    ($($name:ty { $($field:ident: $type:ty),* })*) => {$(
        const _: fn($($type),*) -> $name = |$($field),*| {
            type This = $name;
            This { $($field),* }
        };
    )*};
}

/// Builds and matches each variant. The match is exhaustive, unless the list ends with `..`.
#[macro_export]
macro_rules! enums {
    ($($name:ty { $($variants:tt)* })*) => {$(
        const _: () = {
            type This = $name;
            enums!(@variants [] $($variants)*);
        };
    )*};
    (@variants [$($pattern:pat,)*] $variant:ident { $($field:ident: $type:ty),* }, $($rest:tt)*) => {
        const _: fn($($type),*) -> This = |$($field),*| This::$variant { $($field),* };
        enums!(@variants [$($pattern,)* This::$variant { .. },] $($rest)*);
    };
    (@variants [$($pattern:pat,)*] $variant:ident($type:ty), $($rest:tt)*) => {
        const _: fn($type) -> This = This::$variant;
        enums!(@variants [$($pattern,)* This::$variant(_),] $($rest)*);
    };
    (@variants [$($pattern:pat,)*] $variant:ident $(= $number:literal)?, $($rest:tt)*) => {
        const _: This = This::$variant;
        $(const _: () = assert!(This::$variant as u8 == $number);)?
        enums!(@variants [$($pattern,)* This::$variant,] $($rest)*);
    };
    (@variants [$($pattern:pat,)*] ..) => {
        enums!(@variants [$($pattern,)* _,]);
    };
    (@variants [$($pattern:pat,)*]) => {
        const _: fn(This) = |value| match value {
            $($pattern => {})*
        };
    };
}

/// Uses constants, free functions, and the constructors of unit structs and tuple structs.
#[macro_export]
macro_rules! values {
    ($($name:path: $type:ty $(= $value:literal)?;)*) => {$(
        const _: $type = $name;
        $(const _: () = assert!($name == $value);)?
    )*};
}

/// Calls each method. `This` stands for `Self`, and a type parameter is in square brackets. The
/// future of an `async fn` without a type parameter must be `Send`.
#[macro_export]
macro_rules! methods {
    ($($name:ty { $($methods:tt)* })*) => {$(
        const _: () = {
            type This = $name;
            methods!(@next $($methods)*);
        };
    )*};
    (@next) => {};
    (@next fn $name:ident $([$parameter:ident: $($bound:tt)+])?
        ($($argument:ident: $type:ty),*) -> $result:ty; $($rest:tt)*) => {
        fn $name$(<$parameter: $($bound)+>)?($($argument: $type),*) -> $result {
            This::$name$(::<$parameter>)?($($argument),*)
        }
        methods!(@next $($rest)*);
    };
    (@next const fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty; $($rest:tt)*) => {
        const fn $name($($argument: $type),*) -> $result {
            This::$name($($argument),*)
        }
        methods!(@next $($rest)*);
    };
    (@next async fn $name:ident($($argument:ident: $type:ty),*) -> $result:ty; $($rest:tt)*) => {
        fn $name($($argument: $type),*) -> impl Future<Output = $result> + Send {
            This::$name($($argument),*)
        }
        methods!(@next $($rest)*);
    };
    (@next async fn $name:ident[$parameter:ident: $($bound:tt)+]
        ($($argument:ident: $type:ty),*) -> $result:ty; $($rest:tt)*) => {
        async fn $name<$parameter: $($bound)+>($($argument: $type),*) -> $result {
            This::$name::<$parameter>($($argument),*).await
        }
        methods!(@next $($rest)*);
    };
}

/// Requires the traits in square brackets from each type.
#[macro_export]
macro_rules! traits {
    ($([$($bounds:tt)+] for $($type:ty),+;)*) => {$(
        const _: () = {
            const fn implements<T: $($bounds)+>() {}
            $(implements::<$type>();)+
        };
    )*};
}
