//! Runs the code of the fuzz targets on the inputs in `tools/fuzz/corpus`.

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
fn segments_that_decode_have_one_encoding() {
    replay("archive_segment", |body| {
        (0..=body.len()).for_each(|length| segment::segment(&body[..length]));
        for at in 0..body.len() {
            let mut changed = body.to_vec();
            changed[at] ^= 0x81;
            segment::segment(&changed);
        }
    });
}

/// Also tries inputs with random changes. `QUORATE_CASES` sets their number for each line.
#[test]
fn runtime_for_typescript_reads_as_serde_json_and_the_library_do() {
    const PARTS: &[u8] = b"0123456789-+.eE\"\\u{}[],: \0\x01\x80\xff";
    let mut probe = probe();
    let mut random = ChaCha8Rng::seed_from_u64(number("QUORATE_SEED", 0));
    let mut below = |end: usize| random.next_u32() as usize % end;
    let checks = [javascript::json, javascript::shapes];
    for (target, check) in ["js_json", "js_shapes"].into_iter().zip(checks) {
        replay(target, |input| {
            check(&mut probe, input);
            for _ in 0..number("QUORATE_CASES", 3) {
                let mut changed = input.to_vec();
                for _ in 0..=below(3) {
                    let at = below(changed.len() + 1);
                    let part = [PARTS[below(PARTS.len())], input[below(input.len())]];
                    changed
                        .splice(at..changed.len().min(at + below(2)), part.get(below(3)).copied());
                }
                println!("{target}: {}", hex::encode(&changed));
                check(&mut probe, &changed);
            }
        });
    }
}
