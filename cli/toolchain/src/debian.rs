//! Debian's compiler for modules, unpacked into the user's cache directory. This is the fallback if rustup cannot add
//! the WebAssembly target.
//!
//! `root` is the directory with the unpacked packages. `directory` is the project, in which the user's own rustc is
//! asked for its linker.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::{Error, GuestToolchain, cache_dir, process, rustup};

/// The compiler, the source of its standard library, and the libraries that it loads.
const PACKAGES: [&str; 5] =
    ["rustc-web", "libstd-rust-web-1.96", "libstd-rust-web-dev", "rust-web-src", "libllvm22"];

/// Linkers for WebAssembly, for the case that the user's rustc has no `rust-lld`.
const SYSTEM_LINKERS: [&str; 2] = ["/usr/bin/wasm-ld", "/usr/bin/wasm-ld-19"];

pub(crate) fn install(directory: &Path, is_offline: bool) -> Result<GuestToolchain, Error> {
    if is_offline {
        return Err(Error::Offline { missing: "Debian's rustc-web" });
    }
    unpack_packages(&root()?)?;
    toolchain(directory)
}

pub(crate) fn is_installed() -> Result<bool, Error> {
    Ok(rustc(&root()?).is_file())
}

/// Returns the installed compiler, with a linker.
pub(crate) fn toolchain(directory: &Path) -> Result<GuestToolchain, Error> {
    let rust_lld = rustup::linker(directory)?;
    let system_linkers = SYSTEM_LINKERS.map(PathBuf::from);
    let mut linkers = [rust_lld.clone()].into_iter().chain(system_linkers);
    match linkers.find(|path| path.is_file()) {
        Some(linker) => Ok(GuestToolchain::Debian { root: root()?, linker }),
        None => Err(Error::NoLinker(rust_lld)),
    }
}

fn root() -> Result<PathBuf, Error> {
    Ok(cache_dir()?.join("guest-toolchain"))
}

pub(crate) fn rustc(root: &Path) -> PathBuf {
    root.join("usr/bin/rustc")
}

pub(crate) fn libraries(root: &Path) -> PathBuf {
    root.join(format!("usr/lib/{}-linux-gnu", std::env::consts::ARCH))
}

/// Downloads the packages and unpacks them into `root`. The directory appears there only when it is
/// complete.
fn unpack_packages(root: &Path) -> Result<(), Error> {
    let parent = root.parent().ok_or(Error::NoCacheFolder)?;
    fs::create_dir_all(parent).map_err(Error::file("create", parent))?;
    // Only one process downloads. The others wait for the lock, and then find the compiler.
    let lock_path = parent.join("guest-toolchain.lock");
    let _lock = lock_file(&lock_path).map_err(Error::file("lock", lock_path))?;
    if rustc(root).is_file() {
        return Ok(());
    }
    eprintln!(
        "setting up Debian's rustc-web in {}: downloading 140 MB, only this time",
        root.display()
    );
    // Work in a temporary directory, which an interrupted run may have left behind.
    let incoming = parent.join("guest-toolchain.incoming");
    if incoming.exists() {
        fs::remove_dir_all(&incoming).map_err(Error::file("clear", &incoming))?;
    }
    let packages = incoming.join("packages");
    let unpacked = incoming.join("root");
    for folder in [&packages, &unpacked] {
        fs::create_dir_all(folder).map_err(Error::file("create", folder))?;
    }
    download(&packages)?;
    for entry in fs::read_dir(&packages).map_err(Error::file("read", &packages))? {
        let package = entry.map_err(Error::file("read", &packages))?.path();
        process::run(Command::new("dpkg-deb").arg("-x").arg(package).arg(&unpacked))?;
    }
    if !rustc(&unpacked).is_file() {
        return Err(Error::NotInPackages("usr/bin/rustc"));
    }
    fs::rename(&unpacked, root).map_err(Error::file("move the compiler to", root))?;
    fs::remove_dir_all(&incoming).map_err(Error::file("remove", incoming))
}

/// Waits for an exclusive lock, which lasts until the returned file is dropped.
fn lock_file(path: &Path) -> io::Result<File> {
    let file = File::create(path)?;
    file.lock()?;
    Ok(file)
}

fn download(packages: &Path) -> Result<(), Error> {
    let mut download = Command::new("apt-get");
    download.arg("download").args(PACKAGES).current_dir(packages);
    match process::run(&mut download) {
        // The package lists may be missing, or name versions that Debian has removed.
        Err(Error::Failed { .. }) => {
            process::run(Command::new("apt-get").arg("update"))?;
            process::run(&mut download)
        }
        result => result,
    }
}
