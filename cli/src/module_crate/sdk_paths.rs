//! Keeps a module's bytes independent of the directory in which it is built.
//!
//! Panic messages have the paths of the SDK's sources. Cargo unpacks these to a directory whose name is a hash of the
//! project's path. Cargo does not tell that name before the build, so `--remap-path-prefix` cannot remove it.

/// The toolchain gives this name to the directory in which cargo unpacks all crates.
const BEFORE: &[u8] = b"crates/";
/// Replaces a hyphen and 16 hexadecimal digits. The length is the same, so no address in the module changes.
const FIXED_NAME: &[u8; 17] = b"quorate-libraries";
const AFTER: &[u8] = b"/quorate-";

/// Replaces the hash in each path such as `crates/-0123456789abcdef/quorate-guest-0.2.0/src/lib.rs`.
pub(super) fn without_hash(mut code: Vec<u8>) -> Vec<u8> {
    for at in 0..code.len() {
        if code[at] == b'-' && code[..at].ends_with(BEFORE) && begins_with_hash(&code[at + 1..]) {
            code[at..at + FIXED_NAME.len()].copy_from_slice(FIXED_NAME);
        }
    }
    code
}

fn begins_with_hash(bytes: &[u8]) -> bool {
    let Some((hash, rest)) = bytes.split_at_checked(FIXED_NAME.len() - 1) else { return false };
    hash.iter().all(u8::is_ascii_hexdigit) && rest.starts_with(AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_directory_of_the_sdk_is_renamed() {
        let renamed = |text: &str| String::from_utf8(without_hash(text.into())).unwrap();
        let path = "\0crates/-0123456789abcdef/quorate-guest/a.rs";
        assert_eq!(
            renamed(&path.repeat(2)),
            "\0crates/quorate-libraries/quorate-guest/a.rs".repeat(2)
        );
        for other in
            ["crates/-0123456789abcdef/serde/a.rs", "crates/-0123", "-0123456789abcdef/quorate-"]
        {
            assert_eq!(renamed(other), other);
        }
    }
}
