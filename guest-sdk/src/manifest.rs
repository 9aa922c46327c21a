//! The manifest: JSON with the name, the versions and the codec of a module. `export_module!` puts it into a custom
//! section of the WebAssembly file, so that the host can read it without running the module.

use std::ops::Range;

use crate::codec::CodecName;
use crate::module::Module;
use crate::state_versions::StateVersions;

/// Content of the manifest. The JSON is built in a `const`, so the module contains only its bytes.
#[derive(Debug, Clone, Copy)]
pub struct Manifest {
    name: &'static str,
    version: &'static str,
    /// The version of the module's data format, and the other versions from or to which it can convert the data.
    state: StateVersions,
    /// `json`, `postcard` or `raw`.
    codec: &'static str,
}

impl Manifest {
    /// Creates the manifest of module `M`.
    ///
    /// # Panics
    /// At compile time, if the name or the state version is invalid (docs/internals/module-abi.md).
    pub const fn of<M: Module>(name: &'static str, version: &'static str) -> Self {
        assert!(is_name(name.as_bytes()), "a module name has 1 to 64 characters of a-z, 0-9 and -");
        assert!(M::STATE_VERSION > 0, "state versions start at 1");
        let codec = <M::Codec as CodecName>::NAME;
        Self { name, version, state: StateVersions::of::<M>(), codec }
    }

    /// Length of the JSON in bytes.
    pub const fn json_bytes(&self) -> usize {
        self.write(Writer::<0>::new()).length
    }

    /// Returns the JSON. `N` must be [`Manifest::json_bytes`].
    pub const fn to_json<const N: usize>(&self) -> [u8; N] {
        let writer = self.write(Writer::<N>::new());
        assert!(writer.length == N, "the length is not that of this manifest");
        writer.bytes
    }

    /// Writes the JSON, such as:
    ///
    /// ```json
    /// {"name":"kv","version":"1.0.0","abi":1,"state-version":3,"migrates-from":[1,2],"migrates-down-to":[],
    ///  "codec":"json","reports-time":true,"sdk":"0.1.0"}
    /// ```
    ///
    /// Each list begins with the state versions for which the author has written a migration. Then come the versions
    /// that need none, because the tables convert their rows one by one, with *upgrades* (`state_versions.rs`).
    const fn write<const N: usize>(&self, writer: Writer<N>) -> Writer<N> {
        writer
            .text("{\"name\":\"")
            .text(self.name)
            .text("\",\"version\":\"")
            .text(self.version)
            .text("\",\"abi\":1,\"state-version\":")
            .number(self.state.current)
            .text(",\"migrates-from\":")
            .list(self.state.migrates_from, self.state.upgrades_from())
            .text(",\"migrates-down-to\":")
            .list(self.state.migrates_down_to, self.state.goes_back_to())
            .text(",\"codec\":\"")
            .text(self.codec)
            .text("\",\"reports-time\":true,\"sdk\":\"")
            .text(env!("CARGO_PKG_VERSION"))
            .text("\"}")
    }
}

const fn is_name(name: &[u8]) -> bool {
    let mut at = 0;
    while at < name.len() {
        if !matches!(name[at], b'a'..=b'z' | b'0'..=b'9' | b'-') {
            return false;
        }
        at += 1;
    }
    !name.is_empty() && name.len() <= 64
}

/// Keeps the first `N` bytes, and counts all bytes. With `N` = 0 it only measures the length.
#[derive(Clone, Copy)]
struct Writer<const N: usize> {
    bytes: [u8; N],
    length: usize,
}

impl<const N: usize> Writer<N> {
    const fn new() -> Self {
        Self { bytes: [0; N], length: 0 }
    }

    const fn byte(mut self, byte: u8) -> Self {
        if self.length < N {
            self.bytes[self.length] = byte;
        }
        self.length += 1;
        self
    }

    const fn text(mut self, text: &str) -> Self {
        let text = text.as_bytes();
        let mut at = 0;
        while at < text.len() {
            self = self.byte(text[at]);
            at += 1;
        }
        self
    }

    /// Writes decimal digits. The recursion writes all digits before the last one.
    const fn number(self, number: u32) -> Self {
        let writer = if number >= 10 { self.number(number / 10) } else { self };
        writer.byte(b'0' + (number % 10) as u8)
    }

    /// Writes a JSON array with `numbers`, followed by those in the range `further`.
    const fn list(mut self, numbers: &[u32], further: Range<u32>) -> Self {
        self = self.byte(b'[');
        let count = numbers.len() + (further.end - further.start) as usize;
        let mut at = 0;
        while at < count {
            if at > 0 {
                self = self.byte(b',');
            }
            let number = if at < numbers.len() {
                numbers[at]
            } else {
                further.start + (at - numbers.len()) as u32
            };
            self = self.number(number);
            at += 1;
        }
        self.byte(b']')
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn manifest_is_the_json_of_the_abi() {
        const MANIFEST: Manifest = Manifest {
            name: "kv",
            version: "0.1.0-rc.1",
            state: StateVersions {
                current: 4_294_967_295,
                migrates_from: &[1, 20],
                migrates_down_to: &[],
                tables: &[],
            },
            codec: "raw",
        };
        const JSON: [u8; MANIFEST.json_bytes()] = MANIFEST.to_json();
        let parsed: serde_json::Value = serde_json::from_slice(&JSON).expect("valid JSON");
        assert_eq!(
            parsed,
            serde_json::json!({
                "name": "kv", "version": "0.1.0-rc.1", "abi": 1, "state-version": 4_294_967_295_u32,
                "migrates-from": [1, 20], "migrates-down-to": [], "codec": "raw",
                "sdk": env!("CARGO_PKG_VERSION"), "reports-time": true,
            })
        );
    }

    #[test]
    fn invalid_names_are_refused() {
        assert!(is_name(b"work-queue2"));
        for bad in [&b""[..], b"Kv", b"a b", &[b'a'; 65]] {
            assert!(!is_name(bad));
        }
    }
}
