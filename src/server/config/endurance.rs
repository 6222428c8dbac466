//! Parses `card-endurance`: how much can be written to the SD card before it wears out. Accepts
//! `30TB`, or `30 TBW` as in data sheets.

use solder_base::input;

use super::error::{ConfigError, ValueError};
use super::reader::SettingsReader;

const KEY: &str = "card-endurance";

/// A smaller value means that the user forgot the unit.
const BYTES_MIN: i64 = 1 << 30;

/// Returns the endurance in bytes, or `None` if it is unknown.
pub(super) fn settings(reader: &mut SettingsReader<'_>) -> Result<Option<u64>, ConfigError> {
    let bytes = reader.read(KEY, parse_size)?;
    Ok(u64::try_from(bytes).ok().filter(|bytes| *bytes > 0))
}

fn parse_size(text: &str) -> Result<i64, ValueError> {
    let text = input::unquote(text);
    let has_tbw_suffix = text.len() > 2 && text.to_ascii_lowercase().ends_with("bw");
    let size = if has_tbw_suffix { &text[..text.len() - 1] } else { text };
    match input::parse_size(size)? {
        bytes @ (0 | BYTES_MIN..) => Ok(bytes),
        _ => Err(ValueError::EnduranceTooSmall { text: text.into() }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn as_data_sheets_and_people_write_it() {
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
        for text in ["30", "-30TB", "1MB", "30W", "BW", "30,5TB", "much", "", "30TBWW", "éBW"] {
            let error = parse_size(text).expect_err(text).to_string();
            assert!(
                error.starts_with(&format!("{text:?} ")) || error.contains("write for example"),
                "{error}"
            );
        }
    }
}
