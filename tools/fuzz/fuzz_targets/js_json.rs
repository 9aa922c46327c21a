#![no_main]

use quorate_tests::fuzz::javascript::{json, with_probe};

libfuzzer_sys::fuzz_target!(|input: &[u8]| with_probe(json, input));
