//! The on-disk format of a batch's *trailer*, which repeats the WAL's state around that batch.
//! Recovery uses it to prove that damage to this or an earlier batch has lost nothing.
//!
//! ```text
//! | header | payload | 4 bytes | postcard(Trailer) | zeros to the end of the block |
//!                    | CRC     |
//! ```
//!
//! The trailer lies in the batch's padding. It costs no extra block. It is optional, and is left
//! out if the padding is too short.
//!
//! The CRC starts from the segment's seed. It also covers the batch's number and the CRC of its
//! payload, so a stale trailer cannot pass as current.

use serde::{Deserialize, Serialize};
use solder_base::types::{EntryId, HardState, NodeId};

use super::batch::BatchHeader;
use super::format::crc;

pub(super) const TRAILER_CRC_BYTES: usize = 4;

/// The order of the fields is part of the on-disk format.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Trailer {
    /// The last entry before the batch.
    pub preceding: EntryId,
    /// The last entry after the batch.
    pub last: EntryId,
    /// The term and vote after the batch.
    pub hard_state: HardState,
    /// The voters when the batch was written. Empty if they were unknown.
    pub voters: Vec<NodeId>,
    /// The [`parity`] of the payload.
    pub parity: u64,
}

impl Trailer {
    /// Writes the trailer to the start of `padding`, if it fits.
    pub(super) fn encode(&self, header: &BatchHeader, seed: u32, padding: &mut [u8]) {
        let Some((crc_field, rest)) = padding.split_first_chunk_mut() else { return };
        match postcard::to_slice(self, rest) {
            Ok(body) => *crc_field = checksum(header, seed, body),
            Err(_) => rest.fill(0),
        }
    }

    /// Returns `None` if `padding` does not start with an intact trailer of this batch.
    pub(super) fn decode(header: &BatchHeader, seed: u32, padding: &[u8]) -> Option<Trailer> {
        let (crc_field, rest) = padding.split_first_chunk()?;
        let (trailer, unread) = postcard::take_from_bytes(rest).ok()?;

        let body = &rest[..rest.len() - unread.len()];
        (*crc_field == checksum(header, seed, body)).then_some(trailer)
    }
}

fn checksum(header: &BatchHeader, seed: u32, body: &[u8]) -> [u8; TRAILER_CRC_BYTES] {
    crc(seed, &[&header.number.to_le_bytes(), &header.payload_crc.to_le_bytes(), body])
        .to_le_bytes()
}

/// The XOR of the payload's 64-bit words. It confirms the position of a flipped bit, for which a
/// CRC is too short: that of one in 500 torn batches of 1 MiB points to some bit by chance.
pub(super) fn parity(payload: &[u8]) -> u64 {
    let (words, rest) = payload.as_chunks::<8>();
    let mut last_word = [0; 8];
    last_word[..rest.len()].copy_from_slice(rest);

    let mut parity = u64::from_le_bytes(last_word);
    for word in words {
        parity ^= u64::from_le_bytes(*word);
    }
    parity
}
