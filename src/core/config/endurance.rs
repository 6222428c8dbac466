//! Parses `card-endurance`: how much can be written to the SD card before it wears out. Accepts
//! `30TB`, or `30 TBW` as in data sheets.

use solder_base::input;

use crate::error::{ConfigError, ValueError};
use crate::reader::SettingsReader;

const KEY: &str = "card-endurance";

/// A smaller value means that the user forgot the unit.
const BYTES_MIN: i64 = 1 << 30;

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

    let bytes = input::parse_size(size)?;
    if bytes != 0 && bytes < BYTES_MIN {
        return Err(ValueError::EnduranceTooSmall { text: text.into() });
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_sizes_and_data_sheet_ratings() {
        const TIB: i64 = 1 << 40;
        for (text, expected) in [
            ("0", 0),
            ("30TB", 30 * TIB),
            ("30 tb", 30 * TIB),
            ("30 TBW", 30 * TIB),
            (" “30tbw” ", 30 * TIB),
            ("1.5T", 3 * TIB / 2),
            ("600GB", 600 << 30),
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
