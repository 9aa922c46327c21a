//! Cargo ignores `[build-dependencies]` of a crate without a build script.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
}
