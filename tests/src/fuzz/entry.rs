//! Decodes and encodes log entries.

use quorate_core::entry::Entry;

/// Checks that an entry that can be decoded has an encoding that decodes to the same entry.
pub fn entry(bytes: &[u8]) {
    let Ok(entry) = Entry::decode(bytes) else {
        return;
    };
    let encoded = entry.encode();
    // The encoding may differ from `bytes`, because it has each capability once, in the order of
    // the keys.
    assert!(encoded.len() <= bytes.len(), "{entry:?} grew");
    assert_eq!(Entry::decode(&encoded).as_ref(), Ok(&entry));
    let longer = [&encoded[..], &[0]].concat();
    assert!(Entry::decode(&longer).is_err(), "{entry:?} decodes with a byte after it");
}
