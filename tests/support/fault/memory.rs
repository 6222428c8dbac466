//! A control group that limits the memory of a server, as a small board would. It needs root.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use std::{fs, thread};

/// Removed when it is dropped: the server has to end before.
pub struct MemoryLimit {
    folder: PathBuf,
}

/// The files of one version of control groups. Only the second one counts buffers of sockets
/// against the limit, so the first one is asked how much they have taken.
struct Kind {
    root: &'static str,
    /// A file of the root, by which it is recognized.
    marker: &'static str,
    limit: &'static str,
    /// Keeps the group from using swap: the file, and the value for a limit.
    swap: (&'static str, fn(u64) -> u64),
}

/// Sockets are counted once they have a limit, which is beyond reach.
const SOCKETS_LIMIT: (&str, u64) = ("memory.kmem.tcp.limit_in_bytes", 64 << 30);
const SOCKETS_MAX: &str = "memory.kmem.tcp.max_usage_in_bytes";

const KINDS: [Kind; 2] = [
    Kind {
        root: "/sys/fs/cgroup",
        marker: "cgroup.controllers",
        limit: "memory.max",
        swap: ("memory.swap.max", |_| 0),
    },
    Kind {
        root: "/sys/fs/cgroup/memory",
        marker: "memory.limit_in_bytes",
        limit: "memory.limit_in_bytes",
        swap: ("memory.memsw.limit_in_bytes", |bytes| bytes),
    },
];

impl MemoryLimit {
    /// `None` if this machine lets the test make no such group.
    pub fn new(bytes: u64) -> Option<MemoryLimit> {
        KINDS.iter().find_map(|kind| kind.group(bytes))
    }

    /// The most that buffers of sockets have taken, if that does not count against the limit.
    pub fn peak_socket_bytes(&self) -> Option<u64> {
        fs::read_to_string(self.folder.join(SOCKETS_MAX)).ok()?.trim().parse().ok()
    }

    /// The words before a command that runs it in this group.
    pub fn wrapper(&self) -> Vec<String> {
        let enter = format!("echo $$ > {}/cgroup.procs && exec \"$@\"", self.folder.display());
        ["sh", "-c", &enter, "sh"].map(str::to_owned).into()
    }
}

impl Kind {
    fn group(&self, bytes: u64) -> Option<MemoryLimit> {
        static NEXT: AtomicU16 = AtomicU16::new(0);
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        // Where both versions are in use, the root of the second one is an ordinary folder.
        fs::metadata(Path::new(self.root).join(self.marker)).ok()?;
        let folder =
            Path::new(self.root).join(format!("solder-test-{}-{number}", std::process::id()));
        fs::create_dir(&folder).ok()?;
        let group = MemoryLimit { folder };
        let write = |file: &str, value: u64| fs::write(group.folder.join(file), value.to_string());
        write(self.limit, bytes).ok()?;
        // Not every kernel limits swap, and where there is none it makes no difference.
        let (swap, value) = self.swap;
        let _ = write(swap, value(bytes));
        let (sockets, most) = SOCKETS_LIMIT;
        let _ = write(sockets, most);
        Some(group)
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        // The kernel needs a moment to forget a process that has ended.
        for _ in 0..200 {
            if fs::remove_dir(&self.folder).is_ok() || !self.folder.exists() {
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
        eprintln!("{} is left behind", self.folder.display());
    }
}
