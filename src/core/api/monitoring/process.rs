//! Reads the values of the standard Prometheus process metrics. They come from `/proc`, which is in
//! memory and does not block.

use std::fs;

use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};

// The numbers of the fields in proc_pid_stat(5).
const FIRST_FIELD_AFTER_NAME: usize = 3;
const USER_TIME_FIELD: usize = 14;
const SYSTEM_TIME_FIELD: usize = 15;
const START_TIME_FIELD: usize = 22;

/// The resources that this process uses. A value is `None` if it cannot be read.
#[derive(Default)]
pub(super) struct ProcessStats {
    pub(super) cpu_time_s: Option<f64>,
    /// Counted from the Unix epoch.
    pub(super) start_time_s: Option<f64>,
    pub(super) virtual_bytes: Option<u64>,
    pub(super) virtual_bytes_max: u64,
    pub(super) resident_bytes: Option<u64>,
    pub(super) open_fds: Option<usize>,
    pub(super) max_fds: Option<u64>,
}

#[derive(Debug, PartialEq)]
struct ProcessTimes {
    /// The sum of the user and the system time.
    cpu_ticks: u64,
    /// Counted from the boot.
    start_ticks: u64,
}

#[derive(Debug, PartialEq)]
struct ProcessMemory {
    virtual_bytes: u64,
    resident_bytes: u64,
}

impl ProcessStats {
    pub(super) fn read() -> ProcessStats {
        let mut stats = ProcessStats::default();

        if let Some(times) = parse_times(&read_or_empty("/proc/self/stat")) {
            stats.cpu_time_s = Some(ticks_to_seconds(times.cpu_ticks));
            if let Some(boot_time_s) = parse_boot_time_s(&read_or_empty("/proc/stat")) {
                stats.start_time_s = Some(boot_time_s as f64 + ticks_to_seconds(times.start_ticks));
            }
        }

        if let Some(memory) = parse_memory(&read_or_empty("/proc/self/statm"), page_size() as u64) {
            stats.virtual_bytes = Some(memory.virtual_bytes);
            stats.resident_bytes = Some(memory.resident_bytes);
        }

        if let Ok(descriptors) = fs::read_dir("/proc/self/fd") {
            // The descriptor for this listing is not counted.
            stats.open_fds = Some(descriptors.count().saturating_sub(1));
        }
        stats.max_fds = getrlimit(Resource::Nofile).current;
        stats.virtual_bytes_max = getrlimit(Resource::As).current.unwrap_or(u64::MAX);
        stats
    }
}

fn read_or_empty(path: &str) -> String {
    fs::read_to_string(path).unwrap_or_default()
}

fn ticks_to_seconds(ticks: u64) -> f64 {
    ticks as f64 / clock_ticks_per_second() as f64
}

/// Parses proc_pid_stat(5).
fn parse_times(stat: &str) -> Option<ProcessTimes> {
    // Field 2 is the program's name in parentheses, and may contain anything.
    let (_, after_name) = stat.rsplit_once(')')?;
    let fields: Vec<&str> = after_name.split_ascii_whitespace().collect();
    let field = |number: usize| fields.get(number - FIRST_FIELD_AFTER_NAME)?.parse::<u64>().ok();

    Some(ProcessTimes {
        cpu_ticks: field(USER_TIME_FIELD)? + field(SYSTEM_TIME_FIELD)?,
        start_ticks: field(START_TIME_FIELD)?,
    })
}

/// Parses proc_pid_statm(5).
fn parse_memory(statm: &str, page_bytes: u64) -> Option<ProcessMemory> {
    let mut fields = statm.split_ascii_whitespace();
    let virtual_pages: u64 = fields.next()?.parse().ok()?;
    let resident_pages: u64 = fields.next()?.parse().ok()?;

    Some(ProcessMemory {
        virtual_bytes: virtual_pages.checked_mul(page_bytes)?,
        resident_bytes: resident_pages.checked_mul(page_bytes)?,
    })
}

/// Finds the time of the boot in proc_stat(5), in seconds since the Unix epoch.
fn parse_boot_time_s(stat: &str) -> Option<u64> {
    let seconds = stat.lines().find_map(|line| line.strip_prefix("btime "))?;
    seconds.trim().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_the_times_after_a_name_with_a_parenthesis() {
        let stat = "7 (so) ld er) S 1 7 7 0 -1 4194560 1 0 0 0 30 12 0 0 20 0 4 0 5000 2228224 300 \
                    18446744073709551615 1";

        assert_eq!(parse_times(stat), Some(ProcessTimes { cpu_ticks: 42, start_ticks: 5000 }));
        assert_eq!(parse_times("7 (x) S 1"), None);
    }

    #[test]
    fn converts_pages_to_bytes() {
        let expected = ProcessMemory { virtual_bytes: 544 * 4096, resident_bytes: 300 * 4096 };

        assert_eq!(parse_memory("544 300 200 1 0 90 0\n", 4096), Some(expected));
        assert_eq!(parse_memory("544", 4096), None);
    }

    #[test]
    fn finds_the_boot_time() {
        assert_eq!(parse_boot_time_s("cpu 1\nbtime 1700000000\nx 1\n"), Some(1_700_000_000));
    }
}
