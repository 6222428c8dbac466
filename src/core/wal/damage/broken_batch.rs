//! Examines a batch that fails a checksum: was it *torn* by a power cut, or damaged afterwards?
//!
//! A power cut leaves each sector of 512 bytes complete, unchanged, or destroyed as a whole. So the
//! batch was damaged if:
//!
//! - One byte of its header is wrong.
//! - Its payload lies in the sectors that hold its intact header and trailer.
//! - Exactly one bit of its payload is wrong, and that bit is certain or in the first sector.
//!
//! Everything else may be a torn write. The last rule errs only if a power cut skips a sector whose
//! old content differs from the new by exactly one bit. Completing such a batch is harmless.
//!
//! The CRC locates a flipped bit, but any other damage to n bits of payload also points to some bit
//! with odds of n in 2^32. So a bit is *certain*, and is corrected, only with more evidence:
//!
//! | The batch has | Evidence | Odds that random damage passes |
//! |---|---|---|
//! | A trailer | Its 64-bit parity confirms the bit | Below 2^-64 |
//! | No trailer | The payload is short and decodes, no sector is blank, and the padding is intact | Below 2^-15, and none for two flipped bits or a lost sector |

use crate::batch::{BATCH_HEADER_BYTES, BatchHeader};
use crate::disk::SlotReader;
use crate::error::WalError;
use crate::format::{crc, rewind_crc};
use crate::header::SegmentHeader;
use crate::record::{Record, records};
use crate::scan::{Batch, NextBatch, SegmentCursor};
use crate::trailer::{TRAILER_CRC_BYTES, Trailer, parity};

const SECTOR_BYTES: usize = 512;

/// Up to 91 607 bits, CRC-32 has a Hamming distance of 4, so two flipped bits never look like one.
const UNCONFIRMED_BYTES_MAX: usize = 91_607 / 8;

/// What is left of a batch that is not complete.
pub(crate) enum Remains {
    /// At most one byte of the header is wrong.
    IntactPayload(Batch),
    /// One bit of the payload was wrong.
    Corrected(Batch),
    BrokenPayload(BrokenPayload),
}

impl SegmentCursor<'_> {
    /// Checks that a power cut can explain what is at the cursor.
    pub(crate) fn check_may_be_torn<D: SlotReader>(&self, disk: &mut D) -> Result<(), WalError> {
        let is_damage = match self.clone().next_remains(disk)? {
            Some(Remains::BrokenPayload(broken)) => broken.is_damage,
            // A running server may have completed the batch since `next` rejected it.
            Some(Remains::IntactPayload(_) | Remains::Corrected(_)) => {
                !matches!(self.clone().next(disk)?, NextBatch::Batch(_))
            }
            None => false,
        };
        if !is_damage {
            return Ok(());
        }

        let what = format!("batch {} has changed since it was written", self.number);
        Err(self.corruption(disk, what).into())
    }

    /// Reads a batch even if `next` rejects it. The cursor moves on unless its header is lost.
    pub(crate) fn next_remains<D: SlotReader>(
        &mut self,
        disk: &mut D,
    ) -> Result<Option<Remains>, WalError> {
        let SegmentHeader { sequence, crc_seed, .. } = self.segment.header;
        let Some(bytes) = self.read_header(disk)? else { return Ok(None) };
        let header = BatchHeader::decode_damaged(&bytes, crc_seed, sequence, self.number);
        let Some(header) = header.filter(|header| self.expects(header)) else { return Ok(None) };
        let Some(mut body) = self.read_body(disk, &header)? else { return Ok(None) };

        if header.matches_payload(&body[..header.payload_bytes as usize], crc_seed) {
            return Ok(Some(Remains::IntactPayload(self.accept(header, body))));
        }
        if correct_flipped_bit(&header, crc_seed, &mut body) {
            return Ok(Some(Remains::Corrected(self.accept(header, body))));
        }

        self.advance(&body);
        let mut broken = BrokenPayload::examine(&header, crc_seed, body);
        broken.is_damage |= BatchHeader::decode(&bytes, crc_seed).is_none();
        Ok(Some(Remains::BrokenPayload(broken)))
    }
}

/// Corrects a flipped bit in `body`, the payload and the padding. Returns false, and changes
/// nothing, unless the bit is certain.
fn correct_flipped_bit(header: &BatchHeader, seed: u32, body: &mut [u8]) -> bool {
    let payload_bytes = header.payload_bytes as usize;
    let Some((offset, mask)) = find_flipped_bit(header, seed, &body[..payload_bytes]) else {
        return false;
    };
    let has_blank_sector = (0..=sector_of(payload_bytes - 1)).any(|sector| is_blank(body, sector));

    body[offset] ^= mask;
    let (payload, padding) = body.split_at(payload_bytes);
    let is_certain = match Trailer::decode(header, seed, padding) {
        Some(trailer) => trailer.parity == parity(payload),
        None => {
            payload_bytes <= UNCONFIRMED_BYTES_MAX
                && !has_blank_sector
                && padding.iter().all(|&byte| byte == 0)
                && records(payload).all(|record| record.is_ok())
        }
    };

    if !is_certain {
        body[offset] ^= mask;
    }
    is_certain
}

/// A batch whose header is known, but whose payload fails its CRC and cannot be corrected.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct BrokenPayload {
    /// No power cut can have caused this.
    pub is_damage: bool,
    pub trailer: Option<Trailer>,
    /// The records, if undoing one flipped bit satisfies the checksums. They only show what kind of
    /// data is lost. Their commands are never applied, because little of the CRC's strength is left
    /// after such a search.
    pub probable_records: Option<Vec<Record>>,
}

impl BrokenPayload {
    /// `body` is the payload and the padding.
    fn examine(header: &BatchHeader, seed: u32, mut body: Vec<u8>) -> BrokenPayload {
        let payload_bytes = header.payload_bytes as usize;
        let trailer = Trailer::decode(header, seed, &body[payload_bytes..]);
        let is_damage = match sector_of(payload_bytes.saturating_sub(1)) {
            0 => true,
            1 => trailer.is_some() && sector_of(payload_bytes + TRAILER_CRC_BYTES - 1) == 1,
            _ => false,
        };
        let mut broken = BrokenPayload { is_damage, trailer, probable_records: None };

        let Some((offset, mask)) = find_flipped_bit(header, seed, &body[..payload_bytes]) else {
            return broken;
        };
        body[offset] ^= mask;
        let payload = &body[..payload_bytes];

        broken.is_damage |= broken.trailer.is_none() && sector_of(offset) == 0;
        broken.probable_records = records(payload).map(Result::ok).collect();
        broken
    }
}

/// The sector of the batch that holds this byte of its body.
fn sector_of(offset: usize) -> usize {
    (BATCH_HEADER_BYTES + offset) / SECTOR_BYTES
}

/// Returns whether a sector of the batch looks like a new file, or like erased flash memory.
fn is_blank(body: &[u8], sector: usize) -> bool {
    let Some(start) = (sector * SECTOR_BYTES).checked_sub(BATCH_HEADER_BYTES) else { return false };
    let bytes = &body[start..body.len().min(start + SECTOR_BYTES)];
    bytes.iter().all(|&byte| byte == 0) || bytes.iter().all(|&byte| byte == 0xff)
}

/// Returns the offset and the mask of the one bit that would explain the wrong CRC.
fn find_flipped_bit(header: &BatchHeader, seed: u32, payload: &[u8]) -> Option<(usize, u8)> {
    let mut difference = crc(seed, &[payload]) ^ header.payload_crc;
    for offset in (0..payload.len()).rev() {
        difference = rewind_crc(difference);
        if let Ok(mask) = u8::try_from(difference)
            && mask.is_power_of_two()
        {
            return Some((offset, mask));
        }
    }
    None
}
