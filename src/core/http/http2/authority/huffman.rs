//! Decodes and overwrites strings in HPACK's fixed Huffman code.

/// The length of the shortest Huffman code.
const CODE_BITS_MIN: usize = 5;

/// The printable symbols of HPACK's canonical Huffman code, by code length from 5 bits on (RFC
/// 7541, appendix B).
pub(super) const SYMBOLS: [&[u8]; 15] = [
    b"012aceiost",
    b" %-./3456789=A_bdfghlmnpru",
    b":BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz",
    b"&*,;XZ",
    b"",
    b"!\"()?",
    b"'+|",
    b"#>",
    b"\0$@[]~",
    b"^}",
    b"<`{",
    b"",
    b"",
    b"",
    b"\\",
];

/// The symbols from which a Huffman-coded replacement is built, as (length in bits, code). They are
/// `$ ' ! X j b a`, which are all valid in an authority.
const FILLERS: [(usize, u32); 7] =
    [(13, 0x1ff9), (11, 0x7fa), (10, 0x3f8), (8, 0xfc), (7, 0x74), (6, 0x23), (5, 0x3)];

/// Decodes a string. Returns `None` if it has a Huffman code that `SYMBOLS` lacks.
///
/// In a canonical Huffman code, the codes of one length are consecutive numbers, and the longer
/// codes continue after them. For example, `010100` starts with the five bits for 10. That is past
/// the ten 5-bit symbols, which leaves 10 - 10 = 0. With the sixth bit it is still 0, so this is
/// the first 6-bit symbol, a space.
pub(super) fn decode(bytes: &[u8]) -> Option<Vec<u8>> {
    let bits = bytes.iter().flat_map(|byte| (0..8).rev().map(move |shift| (byte >> shift) & 1));
    let mut text = Vec::new();
    // `code` counts from the first code of the current length.
    let mut code = 0;
    let mut length = 0;
    for bit in bits {
        code = (code << 1) | usize::from(bit);
        length += 1;
        if length < CODE_BITS_MIN {
            continue;
        }

        let symbols = SYMBOLS.get(length - CODE_BITS_MIN)?;
        match symbols.get(code) {
            Some(symbol) => {
                text.push(*symbol);
                code = 0;
                length = 0;
            }
            None => code -= symbols.len(),
        }
    }
    Some(text)
}

/// Overwrites `value`, which encodes `symbol_count` symbols, with as many fillers. Leaves it
/// unchanged if the fillers do not come to the same number of bytes.
pub(super) fn overwrite(value: &mut [u8], symbol_count: usize) {
    // For each symbol, take the longest filler that leaves 5 bits, the shortest code, for every
    // remaining symbol.
    let mut bits = Vec::new();
    for symbols_left in (0..symbol_count).rev() {
        let available = 8 * value.len() - bits.len() - CODE_BITS_MIN * symbols_left;
        let Some((length, code)) = FILLERS.into_iter().find(|(length, _)| *length <= available)
        else {
            return;
        };
        bits.extend((0..length).rev().map(|shift| (code >> shift & 1) as u8));
    }

    // The padding is made of ones, and must be shorter than a byte.
    if bits.len().div_ceil(8) == value.len() {
        bits.resize(8 * value.len(), 1);
        for (byte, bits) in value.iter_mut().zip(bits.chunks(8)) {
            *byte = bits.iter().fold(0, |byte, bit| byte << 1 | bit);
        }
    }
}
