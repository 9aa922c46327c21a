//! The program for each CPU, and the machine code that it leaves in a data directory.

use std::env::consts::ARCH;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use quorate_tests::{quorate_binary, succeed};
use tempfile::TempDir;

use crate::interop::environment::Environment;

/// A CPU, with its number in the header of an ELF file.
#[derive(Debug, Clone, Copy)]
pub(super) enum Cpu {
    X86_64 = 62,
    Aarch64 = 183,
}

impl Cpu {
    /// Checks that a data directory has compiled code, and only for this CPU. Returns the size of each file.
    #[track_caller]
    pub(super) fn assert_owns_code(self, data_dir: &Path) -> Vec<usize> {
        let mut sizes = Vec::new();
        for file in fs::read_dir(data_dir.join("code")).unwrap() {
            let path = file.unwrap().path();
            let code = fs::read(&path).unwrap();
            // The cache puts its own header before the code. The code is an ELF file, which names its CPU in byte 18.
            let start = code.windows(4).position(|bytes| bytes == b"\x7fELF").unwrap();
            assert_eq!(code[start + 18], self as u8, "{} is not for {self:?}", path.display());
            sizes.push(code.len());
        }
        assert!(!sizes.is_empty(), "{} has no compiled code", data_dir.display());
        sizes
    }
}

/// The program `quorate` for each CPU. For AArch64, this is a script that runs the real program under QEMU.
pub(super) struct Programs {
    /// The directory into which `set_up.sh` has written this script.
    directory: TempDir,
}

impl Programs {
    /// The first call builds the program for AArch64, which blocks this thread for many minutes.
    pub(super) fn set_up() -> Self {
        assert_eq!(ARCH, "x86_64", "these tests compare AArch64 with the CPU of this machine");
        let directory = TempDir::new_in(env!("CARGO_TARGET_TMPDIR")).unwrap();
        let script = concat!(env!("CARGO_MANIFEST_DIR"), "/../tests/cluster/aarch64/set_up.sh");
        // The script uses Zig as a C compiler for AArch64. Zig comes from the Python package `ziglang`.
        let python = Environment::zig().file("bin/python");
        succeed(Command::new(script).arg(directory.path()).arg(python).args(["-m", "ziglang"]));
        Self { directory }
    }

    pub(super) fn of(&self, cpu: Cpu) -> PathBuf {
        match cpu {
            Cpu::X86_64 => quorate_binary(),
            Cpu::Aarch64 => self.directory.path().join("quorate"),
        }
    }
}
