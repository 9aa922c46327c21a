//! The keys, values and requests that all loads use. The program in `peers/` shares this file.

/// Value of each key that is set: 128 bytes.
pub(crate) const VALUE: &str = match std::str::from_utf8(&[b'v'; 128]) {
    Ok(value) => value,
    Err(_) => panic!("the letter v is valid UTF-8"),
};

#[derive(Debug, Clone)]
pub(crate) enum Request {
    /// Sets a key to [`VALUE`].
    Set(String),
    /// Reads a key. The result has all writes that were acknowledged before.
    Get(String),
}

/// Returns the name of key `number`.
pub(crate) fn key(number: u64) -> String {
    format!("key-{number:07}")
}

/// Returns an endless pseudo-random sequence of the first `keys` keys. The same seed gives the same sequence.
pub(crate) fn random_keys(seed: usize, keys: u64) -> impl Iterator<Item = String> + Send {
    let mut random = fastrand::Rng::with_seed(seed as u64);
    std::iter::repeat_with(move || key(random.u64(..keys)))
}
