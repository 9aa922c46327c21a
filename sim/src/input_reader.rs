//! Reads the fields of a module's input (docs/internals/module-abi.md, "Input").

use quorate_guest::Capabilities;

/// Takes fields from the front of an input.
pub(crate) struct InputReader<'a>(pub(crate) &'a [u8]);

impl<'a> InputReader<'a> {
    pub(crate) fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        self.0.split_off(..length)
    }

    pub(crate) fn array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        self.array().map(u64::from_le_bytes)
    }

    fn length(&mut self) -> Option<usize> {
        usize::try_from(u32::from_le_bytes(self.array()?)).ok()
    }

    pub(crate) fn bytes(&mut self) -> Option<&'a [u8]> {
        let length = self.length()?;
        self.take(length)
    }

    pub(crate) fn text(&mut self) -> Option<String> {
        String::from_utf8(self.bytes()?.to_vec()).ok()
    }

    pub(crate) fn capabilities(&mut self) -> Option<Capabilities> {
        (0..self.length()?).map(|_| Some((self.text()?, self.text()?))).collect()
    }
}
