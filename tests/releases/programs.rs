//! Compiles the programs of each release with today's crates. `cargo xtask freeze` adds a line at the end.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

#[macro_use]
extern crate quorate_tests;

use quorate_tests::declare;

#[path = "0.1.0"]
#[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
mod v0_1_0 {
    mod client;
    mod guest;
    mod guest_common;
    mod protocol;
    mod sim;

    /// `sim_common.rs` names a module by a path outside this directory.
    macro_rules! concat {
        ($_directory:expr, "/../modules/releases/386b63d/counter.wasm") => {
            std::concat!(env!("CARGO_MANIFEST_DIR"), "/releases/0.1.1/modules/counter.wasm")
        };
    }
    mod sim_common;
}

#[path = "0.1.1"]
#[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
mod v0_1_1 {
    mod client;
    mod protocol;
    mod sim;

    macro_rules! include_str {
        // The first line has the manifest of a module, which has gained a field.
        ("layout.txt") => {
            std::include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/releases/0.1.1/layout.txt"))
                .replacen(r#""sdk":"#, r#""reports-time":true,"sdk":"#, 1)
                .leak()
        };
        // `guest.rs` reads the manifest of quorate-guest, by a path that is relative to that crate's tests.
        ("../../Cargo.toml") => {
            std::include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/../guest-sdk/Cargo.toml"))
        };
    }
    mod guest;
    mod layout;
}

/// Hides the time in the key of a free worker. It shifts between releases, because log entries and calls each take a
/// microsecond.
fn without_worker_time(line: &str) -> String {
    let session = format!(r"{}\x01 =", r"\x00".repeat(15));
    match line.split_once(r"\x00\x06*") {
        Some((start, rest)) if rest.ends_with(&session) => format!("{start}<time>{session}"),
        _ => line.to_owned(),
    }
}

macro_rules! release {
    ($name:ident, $version:literal) => {
        #[path = $version]
        #[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
        mod $name {
            mod api;
            mod stored;

            #[test]
            fn library_stores_the_released_bytes() {
                let released = include_str!(concat!($version, "/stored.txt"));
                let current = stored::transcript();
                for (number, (line, released)) in (1..).zip(current.lines().zip(released.lines())) {
                    let line = crate::without_worker_time(line);
                    let released = crate::without_worker_time(released);
                    assert_eq!(line, released, "line {number} of stored.txt");
                }
                assert_eq!(current.lines().count(), released.lines().count());
            }
        }
    };
}
release!(v0_1_2, "0.1.2");
release!(v0_1_3, "0.1.3");
release!(v0_1_4, "0.1.4");
release!(v0_1_5, "0.1.5");
release!(v0_1_6, "0.1.6");
