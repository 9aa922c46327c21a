//! The origin of the running binary.

use std::sync::OnceLock;

use prometheus_client::encoding::EncodeLabelSet;

static CURRENT: OnceLock<BuildInfo> = OnceLock::new();

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct BuildInfo {
    pub version: &'static str,
    pub commit: &'static str,
    pub rustc: &'static str,
}

impl BuildInfo {
    /// Called by the binary at its start. With a build script here, each commit would compile all crates
    /// again.
    pub fn set_current(self) {
        // A process has one binary.
        let _ = CURRENT.set(self);
    }

    pub fn current() -> Self {
        let version = env!("CARGO_PKG_VERSION");
        CURRENT.get().copied().unwrap_or(Self { version, commit: "unknown", rustc: "unknown" })
    }
}
