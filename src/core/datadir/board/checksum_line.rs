//! A first line that protects a small file. It detects any damage, and corrects one flipped bit.
//!
//! ```text
//!   # checksum: 5be0cd19137e2179-000004d2
//!               |                `- the XOR of the positions, from 1, of the body's set bits
//!               `- the first bytes of the body's SHA-256
//! ```
//!
//! As in a Hamming code, a flipped bit changes the XOR by its own position. The line is a comment,
//! so versions without checksums can still read the file's format. It comes first, so that a
//! truncated file still has it.

use solder_base::tls::sha256;
use solder_base::types::hex;

const PREFIX: &str = "# checksum: ";
const HASH_BYTES: usize = 8;
const LINE_BYTES: usize = "# checksum: 5be0cd19137e2179-000004d2\n".len();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Integrity {
    Intact,
    /// The file has one flipped bit, but its original contents are known.
    Corrected,
    /// The file has no checksum.
    Unknown,
    Damaged,
}

/// Returns the content of a file with this body.
pub fn prepend(body: &str) -> String {
    line_for(body.as_bytes()) + body
}

/// Returns the body of `file`, corrected if possible.
pub(super) fn verify(file: &[u8]) -> (Vec<u8>, Integrity) {
    if let Some((line, body)) = file.split_at_checked(LINE_BYTES) {
        let expected = line_for(body);
        if line == expected.as_bytes() {
            return (body.to_vec(), Integrity::Intact);
        }
        if differs_by_one_bit(line, expected.as_bytes()) {
            return (body.to_vec(), Integrity::Corrected);
        }
        if let Some(body) = correct(line, body) {
            return (body, Integrity::Corrected);
        }
    }

    let has_checksum = file.starts_with(PREFIX.as_bytes());
    (file.to_vec(), if has_checksum { Integrity::Damaged } else { Integrity::Unknown })
}

/// Flips the bit of `body` that `line` points to. Returns `None` unless the hash then matches.
fn correct(line: &[u8], body: &[u8]) -> Option<Vec<u8>> {
    let (_, digits) = str::from_utf8(line).ok()?.trim_end().split_once('-')?;
    let position = usize::from_str_radix(digits, 16).ok()? ^ xor_of_positions(body);
    let bit = position.checked_sub(1)?;

    let mut body = body.to_vec();
    *body.get_mut(bit / 8)? ^= 1 << (bit % 8);
    (line_for(&body).as_bytes() == line).then_some(body)
}

fn line_for(body: &[u8]) -> String {
    format!("{PREFIX}{}-{:08x}\n", hex(&sha256(body)[..HASH_BYTES]), xor_of_positions(body))
}

/// Works on 64 positions at a time, because some files are written with each change of an output.
fn xor_of_positions(body: &[u8]) -> usize {
    let mut high_bits = 0;
    let mut all_words = 0;
    let mut carry = 0;
    for (index, chunk) in body.chunks(8).chain([&[][..]]).enumerate() {
        let mut bytes = [0; 8];
        bytes[..chunk.len()].copy_from_slice(chunk);
        let bits = u64::from_le_bytes(bytes);

        // Positions count from 1, so bit `n` of this word has the position `64 * index + n`.
        let word = (bits << 1) | carry;
        carry = bits >> 63;
        high_bits ^= 64 * index * (word.count_ones() as usize % 2);
        all_words ^= word;
    }

    let set_bits = (0..64).filter(|bit| all_words & (1 << bit) != 0);
    set_bits.fold(high_bits, |xor, bit| xor ^ bit)
}

pub(crate) fn differs_by_one_bit(left: &[u8], right: &[u8]) -> bool {
    let bits: u32 = left.iter().zip(right).map(|(left, right)| (left ^ right).count_ones()).sum();
    left.len() == right.len() && bits == 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_xor_matches_its_definition() {
        let mut rng = fastrand::Rng::with_seed(1);
        for length in 0..100 {
            let body: Vec<u8> = (0..length).map(|_| rng.u8(..)).collect();
            let set_bits = (0..length * 8).filter(|bit| body[bit / 8] & (1 << (bit % 8)) != 0);
            assert_eq!(xor_of_positions(&body), set_bits.fold(0, |xor, bit| xor ^ (bit + 1)));
        }
    }
}
