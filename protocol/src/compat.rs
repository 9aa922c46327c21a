//! Names of earlier releases.

use crate::{SessionId, Version, v1, v2};

#[doc(hidden)]
#[deprecated(note = "use `peek_version` to recognise a frame")]
pub const SIGNATURE: [u8; 5] = crate::frame::SIGNATURE;

pub(crate) mod limits {
    #[doc(hidden)]
    #[deprecated(note = "use `FRAME_BYTES_MAX`, which limits each message")]
    pub const MESSAGE_BYTES_MAX: usize = 1 << 10;

    #[doc(hidden)]
    #[deprecated(note = "use `FRAME_BYTES_MAX`, which limits each message")]
    pub const RESPONSE_BYTES_MAX: usize = 1 << 20;
}

impl SessionId {
    #[doc(hidden)]
    #[deprecated(note = "use `to_string().len()`")]
    pub const TEXT_BYTES: usize = uuid::fmt::Hyphenated::LENGTH;
}

macro_rules! byte_method {
    ($($name:ty),+) => {$(
        impl $name {
            #[doc(hidden)]
            #[deprecated(note = "use `as u8`")]
            #[must_use]
            pub const fn byte(self) -> u8 {
                self as u8
            }
        }
    )+};
}

byte_method!(Version, v1::RejectReason, v1::RequestErrorReason, v1::SessionCloseReason);
byte_method!(v2::Consistency, v2::RejectReason, v2::SessionCloseReason);
