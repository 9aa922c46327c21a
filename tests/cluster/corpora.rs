//! Runs the checks of the fuzz targets on the saved inputs in `tools/fuzz/corpus`, without a fuzzer.

// Nothing here calls the fuzzer's program. It is included so that the tests compile it.
#[path = "../../tools/fuzz/decoder.rs"]
mod decoder;

use std::fs;
use std::path::Path;

use quorate_tests::fuzz::{javascript, segment, target};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng as _, SeedableRng as _};

use crate::typescript::{number, probe};

/// Runs `body` on each input of a corpus: one line of hexadecimal digits per input.
fn replay(target: &str, mut body: impl FnMut(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../tools/fuzz/corpus");
    let corpus = fs::read_to_string(folder.join(target).with_extension("hex")).unwrap();
    assert!(corpus.lines().count() >= 10, "{target}");
    for line in corpus.lines() {
        // The last line before a panic is the input that failed.
        println!("{target}: {line}");
        body(&hex::decode(line).unwrap());
    }
}

#[test]
fn decoders_of_frames_messages_and_entries_pass_their_checks() {
    for name in ["zmtp_connection", "zmtp_curve", "protocol_v1", "protocol_v2", "core_entry"] {
        replay(name, target(name));
    }
}

#[test]
fn codec_of_modules_in_rust_agrees_with_serde_json() {
    let check = target("rust_json");
    let mut random = ChaCha8Rng::seed_from_u64(number("QUORATE_SEED", 0));
    replay("rust_json", |input| {
        check(input);
        for _ in 0..number("QUORATE_CASES", 300) {
            check(&with_random_edits(input, &mut random));
        }
    });
}

/// A *segment* is a piece of the log in the archive of a backup.
#[test]
fn segments_that_decode_have_one_encoding() {
    replay("archive_segment", |body| {
        // Try each prefix of the input, and the input with each single byte damaged.
        (0..=body.len()).for_each(|length| segment::segment(&body[..length]));
        for offset in 0..body.len() {
            let mut changed = body.to_vec();
            changed[offset] ^= 0x81;
            segment::segment(&changed);
        }
    });
}

/// The runtime of TypeScript modules has two readers in C. The one for JSON must agree with serde_json. The one for
/// values of declared types (`shapes`) must agree with the TypeScript library. `probe` is a module that runs both.
///
/// Also tries inputs with random changes. The variable `QUORATE_CASES` sets their number for each line.
#[test]
#[ignore = "tools"]
fn runtime_for_typescript_reads_as_serde_json_and_the_library_do() {
    let mut probe = probe();
    let mut random = ChaCha8Rng::seed_from_u64(number("QUORATE_SEED", 0));
    let checks = [javascript::json, javascript::shapes];
    for (target, check) in ["js_json", "js_shapes"].into_iter().zip(checks) {
        replay(target, |input| {
            check(&mut probe, input);
            for _ in 0..number("QUORATE_CASES", 3) {
                let changed = with_random_edits(input, &mut random);
                println!("{target}: {}", hex::encode(&changed));
                check(&mut probe, &changed);
            }
        });
    }
}

/// Makes one to three edits. Each removes at most one byte, and inserts at most one.
fn with_random_edits(input: &[u8], random: &mut ChaCha8Rng) -> Vec<u8> {
    /// Bytes that have a meaning in JSON, and some that are invalid there.
    const SPECIAL_BYTES: &[u8] = b"0123456789-+.eE\"\\u{}[],: \0\x01\x80\xff";
    let mut random_below = |end: usize| random.next_u32() as usize % end;
    let mut changed = input.to_vec();
    let edits = 1 + random_below(3);
    for _ in 0..edits {
        let start = random_below(changed.len() + 1);
        let special_byte = SPECIAL_BYTES[random_below(SPECIAL_BYTES.len())];
        let byte_of_input = input[random_below(input.len())];
        let end = changed.len().min(start + random_below(2));
        let inserted = [Some(special_byte), Some(byte_of_input), None][random_below(3)];
        changed.splice(start..end, inserted);
    }
    changed
}
