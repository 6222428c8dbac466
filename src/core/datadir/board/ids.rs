//! Derives ids by hashing, so that the same input gives the same id on every board.

use ring::digest::{Context, SHA256};

/// Hashes `parts` to a nonzero id.
pub fn derive_id<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        // The length keeps "ab", "c" apart from "a", "bc".
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }

    let digest = hash.finish();
    let prefix = digest.as_ref().first_chunk().expect("a SHA-256 digest has 32 bytes");
    // 0 is not a valid id.
    u64::from_be_bytes(*prefix).max(1)
}
