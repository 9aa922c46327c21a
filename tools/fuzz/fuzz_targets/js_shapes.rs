#![no_main]

use quorate_tests::fuzz::javascript::{shapes, with_probe};

libfuzzer_sys::fuzz_target!(|input: &[u8]| with_probe(shapes, input));
