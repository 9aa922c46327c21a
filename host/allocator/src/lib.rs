//! The memory allocator of a node. A program selects it with `use quorate_allocator as _`.
//!
//! Every allocation passes through code that is compiled in the crate that declares the allocator. `cargo install` does
//! not optimise the CLI's own crate, so the declaration has this one.
//!
//! This crate is internal: its API may change in any release.

/// Nodes often free memory on a different thread from the one that allocated it. mimalloc is made for that.
/// Its feature `no_thp` turns off huge pages, with which a node would need half as much memory again.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;
