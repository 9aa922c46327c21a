//! Runs the code of the fuzz targets on the inputs in `fuzz/corpus`.

use std::fs;
use std::path::Path;

use quorate_tests::fuzz::{curve, entry, protocol, segment, zmtp};

/// Runs `body` on each input of a corpus: one line of hexadecimal digits per input.
fn replay(target: &str, body: impl Fn(&[u8])) {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../fuzz/corpus");
    let corpus = fs::read_to_string(folder.join(target).with_extension("hex")).unwrap();
    assert!(corpus.lines().count() >= 10, "{target}");
    for line in corpus.lines() {
        // The last line before a panic is the input that failed.
        println!("{target}: {line}");
        body(&hex::decode(line).unwrap());
    }
}

#[test]
fn zmtp_connection_has_the_same_result_for_each_split() {
    replay("zmtp_connection", zmtp::connection);
}

#[test]
fn changed_curve_connection_delivers_no_other_message() {
    replay("zmtp_curve", curve::connection);
}

#[test]
fn version_1_messages_that_decode_have_an_encoding() {
    replay("protocol_v1", protocol::version_1);
}

#[test]
fn version_2_messages_that_decode_have_an_encoding() {
    replay("protocol_v2", protocol::version_2);
}

#[test]
fn log_entries_that_decode_have_an_encoding() {
    replay("core_entry", entry::entry);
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
