//! The standard Prometheus process metrics: CPU time, memory and file descriptors.

use std::fs;

/// The process metrics. A field is `None` if it could not be read.
#[derive(Debug, Default)]
pub(crate) struct ProcessStats {
    pub(crate) cpu_seconds: Option<f64>,
    pub(crate) start_time_seconds: Option<f64>,
    pub(crate) resident_bytes: Option<u64>,
    pub(crate) virtual_bytes: Option<u64>,
    pub(crate) open_fds: Option<u64>,
    pub(crate) max_fds: Option<u64>,
}

impl ProcessStats {
    /// Reads the metrics from `/proc`, which is in memory and does not block.
    pub(crate) fn read() -> ProcessStats {
        let read = |path: &str| fs::read_to_string(path).unwrap_or_default();
        let seconds = |ticks: u64| ticks as f64 / rustix::param::clock_ticks_per_second() as f64;
        let ticks = parse_ticks(&read("/proc/self/stat"));
        let booted_at = boot_time_seconds(&read("/proc/stat"));
        let memory = memory_bytes(&read("/proc/self/statm"), rustix::param::page_size() as u64);
        ProcessStats {
            cpu_seconds: ticks.map(|(used, _)| seconds(used)),
            start_time_seconds: ticks.zip(booted_at).map(|((_, start), boot)| boot as f64 + seconds(start)),
            resident_bytes: memory.map(|(_, resident)| resident),
            virtual_bytes: memory.map(|(all, _)| all),
            // The descriptor for this listing is not counted.
            open_fds: fs::read_dir("/proc/self/fd").ok().map(|list| (list.count() as u64).saturating_sub(1)),
            max_fds: rustix::process::getrlimit(rustix::process::Resource::Nofile).current,
        }
    }
}

/// Parses the CPU time and the start time, in clock ticks, from proc_pid_stat(5).
fn parse_ticks(stat: &str) -> Option<(u64, u64)> {
    // Field 2 is a name in parentheses that may contain anything. Skip it, so field 3 has index 0.
    let fields: Vec<&str> = stat.rsplit_once(')')?.1.split_ascii_whitespace().collect();
    let number = |field: usize| fields.get(field - 3)?.parse::<u64>().ok();
    Some((number(14)? + number(15)?, number(22)?))
}

/// Virtual and resident memory of proc_pid_statm(5).
fn memory_bytes(statm: &str, page_bytes: u64) -> Option<(u64, u64)> {
    let mut pages = statm.split_ascii_whitespace().map(|pages| pages.parse::<u64>().ok());
    let mut next_bytes = || pages.next()??.checked_mul(page_bytes);
    Some((next_bytes()?, next_bytes()?))
}

fn boot_time_seconds(stat: &str) -> Option<u64> {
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

    #[test]
    fn this_process() {
        let process = ProcessStats::read();
        assert!(process.resident_bytes.is_some_and(|bytes| bytes > 100_000), "{process:?}");
        assert!(process.open_fds.is_some_and(|fds| fds >= 3), "{process:?}");
        assert!(process.start_time_seconds.is_some_and(|seconds| seconds > 1e9), "{process:?}");
    }
}
