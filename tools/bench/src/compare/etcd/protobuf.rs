//! Just enough of the encoding of Protocol Buffers. Field numbers are below 16.

use anyhow::{Context, Result, bail};
use bytes::Buf;

/// Wire types.
const VARINT: u8 = 0;
const BYTES: u8 = 2;

#[derive(Default)]
pub(super) struct Message(Vec<u8>);

impl Message {
    pub(super) fn number(mut self, field: u8, value: u64) -> Self {
        self.0.push(field << 3 | VARINT);
        self.put_varint(value);
        self
    }

    /// Appends a string, or another message.
    pub(super) fn bytes(mut self, field: u8, value: impl AsRef<[u8]>) -> Self {
        self.0.push(field << 3 | BYTES);
        self.put_varint(value.as_ref().len() as u64);
        self.0.extend_from_slice(value.as_ref());
        self
    }

    fn put_varint(&mut self, mut value: u64) {
        while value > 127 {
            self.0.push((value & 127) as u8 | 128);
            value >>= 7;
        }
        self.0.push(value as u8);
    }
}

impl AsRef<[u8]> for Message {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

/// The fields of a received message.
pub(super) struct Fields<'a> {
    numbers: Vec<(u8, u64)>,
    bytes: Vec<(u8, &'a [u8])>,
}

impl<'a> Fields<'a> {
    pub(super) fn parse(mut message: &'a [u8]) -> Result<Self> {
        let mut fields = Self { numbers: Vec::new(), bytes: Vec::new() };
        while let Ok(tag) = message.try_get_u8() {
            let value = take_varint(&mut message)?;
            match tag & 7 {
                VARINT => fields.numbers.push((tag >> 3, value)),
                BYTES => {
                    let bytes =
                        message.split_off(..value as usize).context("a field is cut off")?;
                    fields.bytes.push((tag >> 3, bytes));
                }
                other => bail!("a field has the wire type {other}"),
            }
        }
        Ok(fields)
    }

    /// A missing number is 0.
    pub(super) fn number(&self, field: u8) -> u64 {
        self.numbers.iter().find(|(it, _)| *it == field).map_or(0, |(_, value)| *value)
    }

    /// Returns value `n` of a field that may be repeated.
    pub(super) fn bytes(&self, field: u8, n: usize) -> Result<&'a [u8]> {
        let found = self.bytes.iter().filter(|(it, _)| *it == field).nth(n);
        Ok(found.with_context(|| format!("a response lacks field {field}"))?.1)
    }

    pub(super) fn message(&self, field: u8, n: usize) -> Result<Self> {
        Self::parse(self.bytes(field, n)?)
    }
}

fn take_varint(bytes: &mut &[u8]) -> Result<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let byte = bytes.try_get_u8()?;
        value |= u64::from(byte & 127) << shift;
        if byte < 128 {
            return Ok(value);
        }
    }
    bail!("a number is too long")
}
