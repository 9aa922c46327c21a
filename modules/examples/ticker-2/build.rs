//! Linker settings of the module. Only the crate of the module itself can set them.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    let arch = std::env::var("CARGO_CFG_TARGET_ARCH").expect("cargo sets it for build scripts");
    if arch == "wasm32" {
        // The stack is small and lies below the data. So deep recursion traps at the same depth on
        // every node, before the stack of the host is full.
        println!("cargo::rustc-link-arg-cdylib=-zstack-size=65536");
        // Nodes refuse a memory without a maximum.
        println!("cargo::rustc-link-arg-cdylib=--max-memory=67108864");
    }
}
