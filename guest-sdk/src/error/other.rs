//! Lets `?` convert the errors of `std` and of other crates to an [`Error`].

use std::fmt;

use super::Error;

impl Error {
    /// Converts any error. The code is [`Error::OTHER`], and the client receives its text.
    ///
    /// `?` does the same for the errors of parsing and converting in `std`, `serde_json`, `uuid`, `chrono` and
    /// `rust_decimal`, and for a `Box<dyn std::error::Error>`. Define a [`ModuleError`](crate::ModuleError) for
    /// each failure that a client must tell from the others.
    ///
    /// ```
    /// # use quorate_guest::prelude::*;
    /// fn port(text: &str) -> Result<u16> {
    ///     let (_, port) = text.split_once(':').ok_or("no port").map_err(Error::other)?;
    ///     Ok(port.parse()?)
    /// }
    ///
    /// assert_eq!(port("localhost").unwrap_err().message(), "no port");
    /// assert_eq!(port("localhost:web").unwrap_err().code(), Error::OTHER);
    /// ```
    pub fn other(error: impl fmt::Display) -> Self {
        Self::reserved(Self::OTHER, error.to_string())
    }
}

// A blanket implementation for all error types would conflict with `From<Error> for Error`, because
// `Error` is one of them. So each type is listed.
macro_rules! other_errors {
    ($($(#[$condition:meta])* $type:ty,)*) => {$(
        $(#[$condition])*
        impl From<$type> for Error {
            fn from(error: $type) -> Self {
                Self::other(error)
            }
        }
    )*};
}

other_errors! {
    std::array::TryFromSliceError,
    std::char::CharTryFromError,
    std::char::ParseCharError,
    std::fmt::Error,
    std::io::Error,
    std::net::AddrParseError,
    std::num::ParseFloatError,
    std::num::ParseIntError,
    std::num::TryFromIntError,
    std::str::ParseBoolError,
    std::str::Utf8Error,
    std::string::FromUtf8Error,
    std::time::TryFromFloatSecsError,
    crate::Malformed,
    serde_json::Error,
    #[cfg(feature = "uuid")]
    uuid::Error,
    #[cfg(feature = "chrono")]
    chrono::ParseError,
    #[cfg(feature = "decimal")]
    rust_decimal::Error,
}

/// An [`Error`] in the box keeps its code.
impl From<Box<dyn std::error::Error>> for Error {
    fn from(error: Box<dyn std::error::Error>) -> Self {
        match error.downcast::<Self>() {
            Ok(own) => *own,
            Err(other) => Self::other(other),
        }
    }
}

/// An [`Error`] in the box keeps its code.
impl From<Box<dyn std::error::Error + Send + Sync>> for Error {
    fn from(error: Box<dyn std::error::Error + Send + Sync>) -> Self {
        Self::from(error as Box<dyn std::error::Error>)
    }
}
