//! Types whose values are proved to read back from JSON, so that a write need not check each of them.
//!
//! The proof is by induction. This file lists the basic types, and `#[derive(Row)]` adds a struct or enum of such types.
//! The writer refuses the two remaining cases: NaN or infinity, and too many levels.

use std::any::TypeId;
use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use crate::session::{SessionId, Timestamp};

thread_local! {
    /// The last type with `#[derive(Row)]` that was serialized to its end.
    static LAST_ROW: Cell<Option<TypeId>> = const { Cell::new(None) };
}

/// Each value that the codec `Json` writes is read back unchanged.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is not known to read back as it was written",
    label = "a field of a `Row` must be a `Row` too",
    note = "add `#[derive(Row)]` to a type of your own",
    note = "or derive `Serialize` and `Deserialize` instead of `Row` here, so that each write checks its value"
)]
pub trait ReadsBack {}

/// No value is `null` in JSON, so `Some` of it differs from `None`.
#[diagnostic::on_unimplemented(
    message = "a `Some` of `{Self}` could be read back as `None`",
    label = "JSON has only one null",
    note = "use an enum, or derive `Serialize` and `Deserialize` instead of `Row`, so that each write checks its value"
)]
pub trait NeverNull {}

/// Each value can be the key of an object in JSON, and is read back unchanged from there.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the key of a map in a `Row`",
    note = "such a key is a string, an integer, a time, a UUID, or an enum without data"
)]
pub trait ObjectKey {}

macro_rules! implement {
    ($trait:ident: $($type:ty),*) => {$(
        #[diagnostic::do_not_recommend]
        impl $trait for $type {}
    )*};
}

macro_rules! values {
    ($($type:ty),*) => {
        implement!(ReadsBack: $($type),*);
        implement!(NeverNull: $($type),*);
    };
}

macro_rules! keys {
    ($($type:ty),*) => {
        values!($($type),*);
        implement!(ObjectKey: $($type),*);
    };
}

keys!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);
keys!(bool, char, String, Box<str>, SessionId, Timestamp);
#[cfg(feature = "bytes")]
keys!(crate::Bytes);
#[cfg(feature = "chrono")]
keys!(chrono::NaiveDate, chrono::DateTime<chrono::Utc>);
#[cfg(feature = "uuid")]
keys!(crate::Uuid);
values!(f32, f64, Duration);
implement!(ReadsBack: ());

macro_rules! lists {
    ($([$($part:ident),*] $type:ty),*) => {$(
        impl<$($part: ReadsBack),*> ReadsBack for $type {}
        #[diagnostic::do_not_recommend]
        impl<$($part),*> NeverNull for $type {}
    )*};
}

lists!([T] Vec<T>, [T] VecDeque<T>, [T] BTreeSet<T>, [T] Box<[T]>);
lists!([A, B](A, B), [A, B, C](A, B, C), [A, B, C, D](A, B, C, D));

impl<T: ReadsBack, const N: usize> ReadsBack for [T; N] {}
impl<T, const N: usize> NeverNull for [T; N] {}
impl<K: ObjectKey, V: ReadsBack> ReadsBack for BTreeMap<K, V> {}
impl<K, V> NeverNull for BTreeMap<K, V> {}
impl<T: ReadsBack> ReadsBack for Box<T> {}
impl<T: NeverNull> NeverNull for Box<T> {}
impl<T: ReadsBack + NeverNull> ReadsBack for Option<T> {}

/// The derived `Serialize` of a row calls this at its end.
#[inline]
pub fn note_row<T: ReadsBack + 'static>() {
    LAST_ROW.set(Some(TypeId::of::<T>()));
}

/// Returns true if `T`, which has just been serialized, is proved to read back.
///
/// Collections have no bound that could say so. A type that only wraps a row does not count, because its `Deserialize`
/// may refuse or change a value.
#[inline]
pub(super) fn has_written_row<T>() -> bool {
    let written = typeid::of::<T>();
    written == TypeId::of::<u64>()
        || written == TypeId::of::<i64>()
        || written == TypeId::of::<u32>()
        || written == TypeId::of::<String>()
        || LAST_ROW.get() == Some(written)
}
