//! The systems that have packages.

use std::env::consts::{ARCH, OS};
use std::fs::File;
use std::io::Read as _;
use std::path::Path;

use anyhow::{Context as _, Result, bail};
use clap::ValueEnum;
use clap::builder::PossibleValue;

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Target {
    LinuxX86,
    LinuxArm,
    Macos,
}

impl Target {
    /// Returns the name that Rust has for the target.
    pub(super) fn triple(self) -> &'static str {
        match self {
            Self::LinuxX86 => "x86_64-unknown-linux-gnu",
            Self::LinuxArm => "aarch64-unknown-linux-gnu",
            Self::Macos => "aarch64-apple-darwin",
        }
    }

    /// Returns the target of this machine, or `None` if the scripts in `packaging/` do not run on it.
    pub(super) fn native() -> Option<Self> {
        match (OS, ARCH) {
            ("linux", "x86_64") => Some(Self::LinuxX86),
            ("linux", "aarch64") => Some(Self::LinuxArm),
            _ => None,
        }
    }

    /// Reads the format and the CPU from the header of a program, which is ELF or Mach-O.
    pub(super) fn of_program(program: &Path) -> Result<Self> {
        let mut header = [0_u8; 20];
        File::open(program)
            .and_then(|mut file| file.read_exact(&mut header))
            .with_context(|| format!("read {}", program.display()))?;
        // Both formats begin with a magic number. ELF names the CPU in bytes 18 and 19, and Mach-O in bytes 4 to 7.
        match header {
            [0x7f, b'E', b'L', b'F', .., 0x3e, 0] => Ok(Self::LinuxX86),
            [0x7f, b'E', b'L', b'F', .., 0xb7, 0] => Ok(Self::LinuxArm),
            [0xcf, 0xfa, 0xed, 0xfe, 0x0c, 0, 0, 1, ..] => Ok(Self::Macos),
            _ => bail!("{} is not a program for a system that has packages", program.display()),
        }
    }
}

impl ValueEnum for Target {
    fn value_variants<'a>() -> &'a [Self] {
        &[Self::LinuxX86, Self::LinuxArm, Self::Macos]
    }

    fn to_possible_value(&self) -> Option<PossibleValue> {
        Some(PossibleValue::new(self.triple()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::workspace;

    #[test]
    #[cfg(target_os = "linux")]
    fn running_program_has_the_native_target() {
        let program = std::env::current_exe().unwrap();
        assert_eq!(Target::of_program(&program).ok(), Target::native());
    }

    #[test]
    fn script_has_no_target() {
        let error = Target::of_program(&workspace::root().join("packaging/compile")).unwrap_err();
        assert!(error.to_string().contains("is not a program"), "{error}");
    }
}
