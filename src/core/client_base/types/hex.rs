//! Hexadecimal encoding, with two lower-case digits per byte.

pub fn hex(bytes: impl AsRef<[u8]>) -> String {
    bytes.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// Decodes exactly `BYTES` bytes. Accepts digits of either case.
pub fn from_hex<const BYTES: usize>(text: &str) -> Option<[u8; BYTES]> {
    let digits = text.as_bytes();
    if digits.len() != 2 * BYTES {
        return None;
    }

    let mut bytes = [0; BYTES];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        let high = char::from(pair[0]).to_digit(16)?;
        let low = char::from(pair[1]).to_digit(16)?;
        *byte = u8::try_from(high << 4 | low).ok()?;
    }
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_are_decoded_as_encoded() {
        assert_eq!(hex([0, 0xab, 0xff]), "00abff");
        assert_eq!(from_hex("00abFF"), Some([0, 0xab, 0xff]));

        for bad in ["", "00ab", "00abff0", "00abff00", "00abfg", "+0abff", "\u{e9}0abf"] {
            assert_eq!(from_hex::<3>(bad), None, "{bad}");
        }
    }
}
