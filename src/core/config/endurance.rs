//! Parses `card-endurance`: how much can be written to the SD card before it wears out. Accepts
//! `30TB`, or `30 TBW` as in data sheets.
//!
//! The other sizes in the settings are limits, whose units are powers of 1024. This one is copied
//! from a data sheet, where they are powers of 1000.

use solder_base::input;

use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;

const KEY: &str = "card-endurance";

/// A smaller value means that the user forgot the unit.
const BYTES_MIN: i64 = 1_000_000_000;

/// Each is 1000 times the one before.
const PREFIXES: [&str; 5] = ["", "k", "m", "g", "t"];

/// Returns the endurance in bytes, or `None` if it is unknown.
pub(crate) fn settings(reader: &mut SettingsReader<'_>) -> Result<Option<u64>, ConfigError> {
    let bytes = reader.read(KEY, parse_size)?;
    if bytes > 0 { Ok(Some(bytes as u64)) } else { Ok(None) }
}

fn parse_size(text: &str) -> Result<i64, ValueError> {
    let text = input::unquote(text);

    // `TBW` means "terabytes written". Without the `W`, it is an ordinary size.
    let has_tbw_suffix = text.len() > 2 && text.to_ascii_lowercase().ends_with("bw");
    let size = if has_tbw_suffix { &text[..text.len() - 1] } else { text };

    let binary_bytes = input::parse_size(size)?;
    let bytes = decimal_bytes(size).unwrap_or(binary_bytes);
    if bytes != 0 && bytes < BYTES_MIN {
        return Err(ValueError::EnduranceTooSmall { text: text.into() });
    }
    Ok(bytes)
}

/// Returns `None` for a unit such as `TiB`.
fn decimal_bytes(size: &str) -> Option<i64> {
    let number = size.trim_end_matches(char::is_alphabetic);
    let unit = size[number.len()..].to_ascii_lowercase();
    let power = PREFIXES.iter().position(|prefix| *prefix == unit.trim_suffix('b'))?;

    let digits = number.trim_end().trim_prefix('+');
    input::scale_decimal(digits, 1000_u128.pow(power as u32))?.try_into().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_sizes_and_data_sheet_ratings() {
        const TB: i64 = 1_000_000_000_000;
        for (text, expected) in [
            ("0", 0),
            ("30TB", 30 * TB),
            ("30 tb", 30 * TB),
            ("30 TBW", 30 * TB),
            (" “30tbw” ", 30 * TB),
            ("1.5T", 3 * TB / 2),
            ("0.3TB", 3 * TB / 10),
            ("600GB", 600_000_000_000),
            ("1GB", 1_000_000_000),
            ("30TiB", 30 << 40),
        ] {
            assert_eq!(parse_size(text).expect(text), expected, "{text}");
        }
    }

    #[test]
    fn rejects_small_and_malformed_sizes() {
        for text in ["30", "-30TB", "1MB", "30W", "BW", "30,5TB", "much", "", "30TBWW", "éBW"] {
            let error = parse_size(text).expect_err(text).to_string();
            assert!(
                error.starts_with(&format!("{text:?} ")) || error.contains("write for example"),
                "{error}"
            );
        }
    }
}
