//! The program for `cargo fuzz`. The environment variable `QUORATE_FUZZ` selects one of the targets in
//! `tests/src/fuzz.rs`.

#![cfg_attr(not(test), no_main)]

libfuzzer_sys::fuzz_target!(|input: &[u8]| quorate_tests::fuzz::run(input));
