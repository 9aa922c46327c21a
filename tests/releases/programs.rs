//! Compiles frozen programs with today's crates. The program of the last release uses the whole API, and the modules of
//! each release must store the same bytes. `cargo xtask freeze` adds a release.

#![allow(clippy::unwrap_used, reason = "a failed test panics")]

use quorate_guest::Error;
use quorate_sim::replay::Replay;
use quorate_tests::release;

// `../build.rs` writes the copies in `OUT_DIR`, which lack the withdrawn items.
#[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
mod api {
    include!(concat!(env!("OUT_DIR"), "/0.2.0/api.rs"));
}

#[path = "0.1.1"]
#[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
mod v0_1_1 {
    macro_rules! include_str {
        // The first line has the manifest of a module, which has gained a field. The count of checked entries
        // leaves out the four of indexes.
        ("layout.txt") => {
            std::include_str!(concat!(env!("CARGO_MANIFEST_DIR"), "/releases/0.1.1/layout.txt"))
                .replacen(r#""sdk":"#, r#""reports-time":true,"sdk":"#, 1)
                .replacen(r"CheckData 10  -> \x00\x1b", r"CheckData 10  -> \x00\x17", 1)
                .leak()
        };
    }
    mod layout;
}

/// Deployed modules return these numbers, and stored responses contain them.
#[test]
fn error_codes_keep_their_numbers() {
    let codes = [
        Error::RESERVED,
        Error::MALFORMED_PAYLOAD,
        Error::MALFORMED_STATE,
        Error::NOT_ENCODABLE,
        Error::KEY_TOO_LONG,
        Error::VALUE_TOO_LARGE,
        Error::NO_MIGRATION,
        Error::SEQUENCE_EXHAUSTED,
        Error::NO_SESSION,
        Error::NOT_UNIQUE,
        Error::NOT_ASSIGNED,
        Error::INVALID_CAPABILITY,
    ];
    assert!(codes.into_iter().eq(0xffff_0000..=0xffff_000b_u32));
}

#[test]
fn features_keep_their_names() {
    let manifest = include_str!("../../guest-sdk/Cargo.toml");
    for feature in ["json-view", "postcard", "schema", "strict", "uuid"] {
        assert!(manifest.contains(&format!("\n{feature} = [")), "{feature}");
    }
}

/// Users keep saved calls as tests, which run with the library of a later release.
#[test]
#[ignore = "tools"]
fn calls_that_0_2_0_has_saved_have_their_outcome_with_the_new_library() {
    let files = tempfile::tempdir().unwrap();
    release::unpack(&release::directory("0.2.0").join("calls.tar.xz"), files.path()).unwrap();
    for name in ["user", "trap", "session", "yield", "timer", "hook", "invariant"] {
        let call = Replay::open(files.path().join(format!("{name}.json"))).unwrap();
        let outcome = call.run::<v0_2_0::stored::Board>().unwrap();
        if call.recorded().result.is_trap() {
            // The details of a panic name the source file, which has moved.
            assert!(outcome.result.is_trap(), "{name}: {outcome}");
        } else {
            assert_eq!(&outcome, call.recorded(), "{name}");
        }
    }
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
        #[allow(warnings, unused, unreachable_pub, clippy::all, reason = "it is frozen")]
        mod $name {
            pub(crate) mod stored {
                include!(concat!(env!("OUT_DIR"), "/", $version, "/stored.rs"));
            }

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
release!(v0_2_0, "0.2.0");
