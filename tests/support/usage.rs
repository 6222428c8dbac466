//! Reads the resource usage of a running process from `/proc`.

use std::fs;
use std::path::{Path, PathBuf};

/// The counters of one process. Another thread can keep reading them while the test uses the
/// server.
#[derive(Clone)]
pub struct Usage {
    dir: PathBuf,
}

impl Usage {
    pub fn of(pid: i32) -> Usage {
        Usage { dir: format!("/proc/{pid}").into() }
    }

    /// Returns the memory that no file backs, or `None` if the process has exited.
    pub fn anonymous_bytes(&self) -> Option<u64> {
        read_field(&self.dir.join("status"), "RssAnon:").map(|kib| kib * 1024)
    }

    /// Returns how often the process's threads have gone to sleep.
    pub fn wakeups(&self) -> u64 {
        let count =
            |thread: PathBuf| read_field(&thread.join("status"), "voluntary_ctxt_switches:");
        self.threads().filter_map(count).sum()
    }

    /// Returns the bytes written to disks. The kernel counts whole pages.
    pub fn written_bytes(&self) -> u64 {
        read_field(&self.dir.join("io"), "write_bytes:").unwrap_or(0)
    }

    /// Returns the exact number of bytes written to the WAL. `written_bytes` depends on the page
    /// cache, because the kernel adds a whole folio of up to 2 MB for one block.
    pub fn wal_bytes(&self) -> u64 {
        // A folio is a group of pages that the kernel caches as one unit. `wchar` instead counts
        // the bytes that a thread has passed to `write` and similar system calls.
        let is_wal =
            |thread: &PathBuf| fs::read(thread.join("comm")).is_ok_and(|name| name == b"wal\n");
        let wal_thread = self.threads().find(is_wal).expect("a WAL thread");
        read_field(&wal_thread.join("io"), "wchar:").unwrap_or(0)
    }

    fn threads(&self) -> impl Iterator<Item = PathBuf> {
        let entries = fs::read_dir(self.dir.join("task")).expect("the process is running");
        entries.map(|entry| entry.expect("a thread").path())
    }
}

/// Returns the number after `name`, or `None` if the process or thread has exited.
fn read_field(file: &Path, name: &str) -> Option<u64> {
    let text = fs::read_to_string(file).ok()?;
    let value = text.lines().find_map(|line| line.strip_prefix(name))?;
    Some(value.trim().trim_end_matches(" kB").parse().expect("a number"))
}
