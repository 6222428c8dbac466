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

/// `5 minutes`, rounded down.
pub(crate) fn format_duration(seconds: u64) -> String {
    let (number, unit) = match seconds {
        0..60 => (seconds, "second"),
        60..3600 => (seconds / 60, "minute"),
        3600..86_400 => (seconds / 3600, "hour"),
        _ => (seconds / 86_400, "day"),
    };
    format!("{number} {unit}{}", if number == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers() {
        let sizes = [0, 999, 1000, 9_949, 9_950, 999_499, 999_500, 31_900_000_000].map(format_size);
        assert_eq!(sizes, ["0 bytes", "999 bytes", "1.0 kB", "9.9 kB", "10 kB", "999 kB", "1.0 MB", "32 GB"]);
        assert!(format_size(u64::MAX).ends_with("PB"));
        assert_eq!(
            [1, 59, 60, 7200, 200_000].map(format_duration),
            ["1 second", "59 seconds", "1 minute", "2 hours", "2 days"]
        );
    }
}
