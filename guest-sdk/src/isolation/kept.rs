//! Encodes the values that outlast a rewind of the memory. The same call decodes them, so the format can change freely.

use crate::wire::{Reader, push_bytes};

/// A value that can be rebuilt from bytes. These must not contain an address, because a rewind frees what it points to.
pub(crate) trait Kept: Sized {
    fn pack(&self, out: &mut Vec<u8>);

    fn unpack(reader: &mut Reader<'_>) -> Option<Self>;
}

/// Implements [`Kept`] for a struct. The list must name all fields, so a new field cannot be forgotten.
macro_rules! keep_fields {
    ($type:ident { $($field:ident),* $(,)? }) => {
        impl $crate::isolation::Kept for $type {
            fn pack(&self, out: &mut Vec<u8>) {
                let Self { $($field),* } = self;
                $($crate::isolation::Kept::pack($field, out);)*
            }

            fn unpack(reader: &mut $crate::wire::Reader<'_>) -> Option<Self> {
                Some(Self { $($field: $crate::isolation::Kept::unpack(reader)?),* })
            }
        }
    };
}
pub(crate) use keep_fields;

macro_rules! keep_integers {
    ($($type:ty),*) => {$(
        impl Kept for $type {
            #[inline]
            fn pack(&self, out: &mut Vec<u8>) {
                out.extend_from_slice(&self.to_le_bytes());
            }

            #[inline]
            fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
                reader.array().map(Self::from_le_bytes)
            }
        }
    )*};
}

keep_integers!(u32, u64, usize, i128);

impl Kept for () {
    fn pack(&self, _: &mut Vec<u8>) {}

    fn unpack(_: &mut Reader<'_>) -> Option<Self> {
        Some(())
    }
}

impl Kept for bool {
    fn pack(&self, out: &mut Vec<u8>) {
        out.push(u8::from(*self));
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        Some(reader.u8()? != 0)
    }
}

impl Kept for Vec<u8> {
    fn pack(&self, out: &mut Vec<u8>) {
        push_bytes(out, self);
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        reader.bytes().map(<[u8]>::to_vec)
    }
}

impl Kept for String {
    fn pack(&self, out: &mut Vec<u8>) {
        push_bytes(out, self.as_bytes());
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        reader.text()
    }
}

impl<T: Kept> Kept for Vec<T> {
    fn pack(&self, out: &mut Vec<u8>) {
        self.len().pack(out);
        self.iter().for_each(|item| item.pack(out));
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        let count = usize::unpack(reader)?;
        let mut items = Self::with_capacity(count);
        for _ in 0..count {
            items.push(T::unpack(reader)?);
        }
        Some(items)
    }
}

impl<T: Kept> Kept for Box<T> {
    fn pack(&self, out: &mut Vec<u8>) {
        T::pack(self, out);
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        T::unpack(reader).map(Self::new)
    }
}

impl<T: Kept> Kept for Option<T> {
    fn pack(&self, out: &mut Vec<u8>) {
        self.is_some().pack(out);
        if let Some(value) = self {
            value.pack(out);
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        let is_some = bool::unpack(reader)?;
        Some(if is_some { Some(T::unpack(reader)?) } else { None })
    }
}

impl<T: Kept, E: Kept> Kept for Result<T, E> {
    fn pack(&self, out: &mut Vec<u8>) {
        self.is_ok().pack(out);
        match self {
            Ok(value) => value.pack(out),
            Err(error) => error.pack(out),
        }
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        let is_ok = bool::unpack(reader)?;
        Some(if is_ok { Ok(T::unpack(reader)?) } else { Err(E::unpack(reader)?) })
    }
}

impl<A: Kept, B: Kept> Kept for (A, B) {
    fn pack(&self, out: &mut Vec<u8>) {
        self.0.pack(out);
        self.1.pack(out);
    }

    fn unpack(reader: &mut Reader<'_>) -> Option<Self> {
        Some((A::unpack(reader)?, B::unpack(reader)?))
    }
}
