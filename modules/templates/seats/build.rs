//! Linker settings of the module. Only the crate of the module itself can set them.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let arch = std::env::var("CARGO_CFG_TARGET_ARCH").expect("cargo sets it for build scripts");
    if arch == "wasm32" {
        // The stack has 1 MiB, and nodes allow up to 8 MiB.
        println!("cargo::rustc-link-arg-cdylib=-zstack-size=1048576");
        // The stack, the constants and the heap share 64 MiB. For more, also raise the cluster's limit `memory-max`.
        println!("cargo::rustc-link-arg-cdylib=--max-memory=67108864");
    }
}
