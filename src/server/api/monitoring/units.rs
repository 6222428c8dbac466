//! Formats sizes and durations for people.

/// Formats a size such as `3.4 MB`, in the decimal units that disk vendors use.
pub(crate) fn format_size(bytes: u64) -> String {
    const UNITS: [&str; 5] = ["kB", "MB", "GB", "TB", "PB"];
    if bytes < 1000 {
        return format!("{bytes} bytes");
    }
    let (mut number, mut unit) = (bytes as f64 / 1000.0, 0);
    while number >= 999.5 && unit + 1 < UNITS.len() {
        (number, unit) = (number / 1000.0, unit + 1);
    }
    if number < 9.95 {
        format!("{number:.1} {}", UNITS[unit])
    } else {
        format!("{number:.0} {}", UNITS[unit])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        let sizes = [0, 999, 1000, 9_949, 9_950, 999_499, 999_500, 31_900_000_000].map(format_size);
        assert_eq!(
            sizes,
            ["0 bytes", "999 bytes", "1.0 kB", "9.9 kB", "10 kB", "999 kB", "1.0 MB", "32 GB"]
        );
        assert!(format_size(u64::MAX).ends_with("PB"));
    }
}
