//! Derives ids by hashing, so that the same input gives the same id on every board.

use ring::digest::{Context, SHA256};

pub(crate) fn derive_id<'a>(parts: impl IntoIterator<Item = &'a [u8]>) -> u64 {
    let mut hash = Context::new(&SHA256);
    for part in parts {
        hash.update(&(part.len() as u64).to_be_bytes());
        hash.update(part);
    }
    let first: [u8; 8] = hash.finish().as_ref()[..8].try_into().expect("8 bytes are 8 bytes");
    // 0 is not a valid id.
    u64::from_be_bytes(first).max(1)
}
