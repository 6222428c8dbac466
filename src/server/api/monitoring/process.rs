//! Parses the files in `/proc` that the standard Prometheus process metrics come from.

/// Parses the CPU time and the start time, in clock ticks, from proc_pid_stat(5).
pub(super) fn parse_ticks(stat: &str) -> Option<(u64, u64)> {
    // Field 2 is a name in parentheses that may contain anything. Skip it, so field 3 has index 0.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    Some((number(14)? + number(15)?, number(22)?))
}

/// Virtual and resident memory of proc_pid_statm(5).
pub(super) fn memory_bytes(statm: &str, page_bytes: u64) -> Option<(u64, u64)> {
    let mut pages = statm.split_ascii_whitespace().map(|pages| pages.parse::<u64>().ok());
    let mut next_bytes = || pages.next()??.checked_mul(page_bytes);
    Some((next_bytes()?, next_bytes()?))
}

pub(super) fn boot_time_seconds(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_table_of_the_kernel() {
        let text = "7 (so) ld er) S 1 7 7 0 -1 4194560 1 0 0 0 30 12 0 0 20 0 4 0 5000 2228224 300 18446744073709551615 1";
        assert_eq!(parse_ticks(text), Some((42, 5000)));
        assert_eq!(parse_ticks("7 (x) S 1"), None);
        assert_eq!(memory_bytes("544 300 200 1 0 90 0\n", 4096), Some((544 * 4096, 300 * 4096)));
        assert_eq!(memory_bytes("544", 4096), None);
        assert_eq!(boot_time_seconds("cpu 1\nbtime 1700000000\nx 1\n"), Some(1_700_000_000));
    }
}
