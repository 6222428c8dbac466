//! Parses and formats sizes in bytes.

use super::{scale_decimal, unquote};

/// Each unit is 1024 times the one before, in any spelling, as in systemd.
const UNITS: [&[&str]; 5] = [
    &["", "b", "byte", "bytes"],
    &["k", "kb", "kib"],
    &["m", "mb", "mib"],
    &["g", "gb", "gib"],
    &["t", "tb", "tib"],
];

const HINT: &str = "write for example 64MB or 1.5GB";

/// Why a text is not a valid size. Each variant holds the text.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SizeError {
    #[error("{0:?} is not a number of bytes: {HINT}")]
    Malformed(String),
    #[error("{0:?} has an ambiguous comma: {HINT}")]
    AmbiguousComma(String),
    #[error("{0:?} is too large: {HINT}")]
    TooLarge(String),
}

/// Parses a size in bytes: `4096`, `64MB`, `1.5 GiB`. Units are powers of 1024.
pub fn parse_size(input: &str) -> Result<i64, SizeError> {
    let text = unquote(input);
    if text.contains(',') {
        return Err(SizeError::AmbiguousComma(text.into()));
    }

    let invalid = || SizeError::Malformed(text.into());
    let lower = text.to_ascii_lowercase();
    let unit_start = lower.find(|char: char| char.is_ascii_alphabetic()).unwrap_or(lower.len());
    let (number, unit) = lower.split_at(unit_start);
    let power = UNITS.iter().position(|names| names.contains(&unit)).ok_or_else(invalid)?;
    let unit_bytes = 1024_u128.pow(power as u32);

    let (sign, number) = match number.strip_prefix('-') {
        Some(number) => (-1, number),
        None => (1, number.trim_prefix('+')),
    };
    let magnitude = scale_decimal(number.trim_end(), unit_bytes).ok_or_else(invalid)?;

    let too_large = |_| SizeError::TooLarge(text.into());
    let magnitude = i128::try_from(magnitude).map_err(too_large)?;
    i64::try_from(sign * magnitude).map_err(too_large)
}

/// The conventions that `format_size` follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SizeStyle {
    /// `12 bytes`, and `1.0 MB` for 999 900 bytes.
    Plain,
    /// The output of etcdctl: `12 B`, and `1000 kB` for 999 900 bytes.
    Etcdctl,
}

/// Formats a size such as `20 kB` or `3.4 MB`, in the decimal units that disk vendors use.
pub fn format_size(bytes: u64, style: SizeStyle) -> String {
    let (mut unit, next_unit_at) = match style {
        SizeStyle::Plain if bytes == 1 => return "1 byte".to_owned(),
        SizeStyle::Plain => ("bytes", 999.5),
        SizeStyle::Etcdctl => ("B", 1000.0),
    };
    if bytes < 1000 {
        return format!("{bytes} {unit}");
    }

    let mut number = bytes as f64;
    for larger_unit in ["kB", "MB", "GB", "TB", "PB", "EB"] {
        if number < next_unit_at {
            break;
        }
        number /= 1000.0;
        unit = larger_unit;
    }

    // etcdctl rounds to tenths first, even if it then prints no decimals.
    if style == SizeStyle::Etcdctl {
        number = (number * 10.0).round() / 10.0;
    }

    // Only numbers that round to less than 10 get a decimal.
    let decimals = if number < 9.95 { 1 } else { 0 };
    format!("{number:.decimals$} {unit}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_sizes_with_units_and_fractions() {
        const MIB: i64 = 1 << 20;

        for (text, expected) in [
            ("0", 0),
            ("-1", -1),
            ("4096", 4096),
            ("64MB", 64 * MIB),
            ("64M", 64 * MIB),
            ("64mib", 64 * MIB),
            (" 64 MiB ", 64 * MIB),
            ("“64 MB”", 64 * MIB),
            ("64\u{a0}MB", 64 * MIB),
            ("1.5 GB", 1536 * MIB),
            (".5K", 512),
            ("1.m", MIB),
            ("2T", 2 << 40),
            ("100 bytes", 100),
            ("0.3333333333333333333333K", 341),
            ("9223372036854775807", i64::MAX),
        ] {
            assert_eq!(parse_size(text), Ok(expected), "{text}");
        }
    }

    #[test]
    fn rejects_invalid_sizes_with_an_example() {
        for text in [
            "",
            "MB",
            ".",
            "1,5GB",
            "1,500",
            "1 000",
            "64 XB",
            "64M B",
            "1e6",
            "--1",
            "1.2.3M",
            "9999999999G",
            "６４MB",
            "9".repeat(99).as_str(),
        ] {
            let error = parse_size(text).expect_err(text).to_string();
            assert!(error.ends_with("write for example 64MB or 1.5GB"), "{error}");
        }
    }

    #[test]
    fn formats_sizes_in_both_styles() {
        for (bytes, plain, etcdctl) in [
            (0, "0 bytes", "0 B"),
            (1, "1 byte", "1 B"),
            (999, "999 bytes", "999 B"),
            (1000, "1.0 kB", "1.0 kB"),
            (9949, "9.9 kB", "9.9 kB"),
            (9950, "10 kB", "10 kB"),
            (20_500, "20 kB", "20 kB"),
            (21_449, "21 kB", "21 kB"),
            (21_500, "22 kB", "22 kB"),
            (999_499, "999 kB", "1000 kB"),
            (999_500, "1.0 MB", "1000 kB"),
            (1_500_000, "1.5 MB", "1.5 MB"),
            (31_900_000_000, "32 GB", "32 GB"),
            (u64::MAX, "18 EB", "18 EB"),
        ] {
            assert_eq!(format_size(bytes, SizeStyle::Plain), plain);
            assert_eq!(format_size(bytes, SizeStyle::Etcdctl), etcdctl);
        }
    }
}
