//! Limits the memory of a server with a control group, as a small board would. This needs root.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU16, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use crate::cli::Args;
use crate::require;

const CGROUP_V2_ROOT: &str = "/sys/fs/cgroup";
const CGROUP_V1_ROOT: &str = "/sys/fs/cgroup/memory";

/// Version 1 counts socket buffers only if they have a limit. No test gets near this one.
const V1_SOCKET_LIMIT_BYTES: u64 = 64 << 30;

/// A control group. Drop it after the server, because only an empty group can be removed.
pub struct MemoryLimit {
    dir: PathBuf,
}

impl MemoryLimit {
    pub fn new(bytes: u64) -> MemoryLimit {
        require::root("for a control group");
        match MemoryLimit::with_cgroup_v2(bytes).or_else(|_| MemoryLimit::with_cgroup_v1(bytes)) {
            Ok(group) => group,
            Err(error) => require::missing_kernel_feature(&format!("memory cgroups ({error})")),
        }
    }

    fn with_cgroup_v2(bytes: u64) -> io::Result<MemoryLimit> {
        let group = MemoryLimit::create(Path::new(CGROUP_V2_ROOT), "cgroup.controllers")?;
        group.set("memory.max", bytes)?;
        // A kernel without swap has no such file.
        let _ = group.set("memory.swap.max", 0);
        Ok(group)
    }

    fn with_cgroup_v1(bytes: u64) -> io::Result<MemoryLimit> {
        let group = MemoryLimit::create(Path::new(CGROUP_V1_ROOT), "memory.limit_in_bytes")?;
        group.set("memory.limit_in_bytes", bytes)?;
        // Not every kernel has these files.
        let _ = group.set("memory.memsw.limit_in_bytes", bytes);
        let _ = group.set("memory.kmem.tcp.limit_in_bytes", V1_SOCKET_LIMIT_BYTES);
        Ok(group)
    }

    /// `marker` is a file that shows that `root` is a control group and not a plain directory.
    fn create(root: &Path, marker: &str) -> io::Result<MemoryLimit> {
        static NEXT_NUMBER: AtomicU16 = AtomicU16::new(0);
        fs::metadata(root.join(marker))?;

        let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
        let dir = root.join(format!("solder-test-{}-{number}", std::process::id()));
        fs::create_dir(&dir)?;
        Ok(MemoryLimit { dir })
    }

    fn set(&self, file: &str, value: u64) -> io::Result<()> {
        fs::write(self.dir.join(file), value.to_string())
    }

    /// Returns the peak size of the socket buffers with cgroup v1, which does not count them
    /// against the limit. Returns `None` with cgroup v2, which does.
    pub fn peak_socket_bytes(&self) -> Option<u64> {
        let text = fs::read_to_string(self.dir.join("memory.kmem.tcp.max_usage_in_bytes")).ok()?;
        text.trim().parse().ok()
    }

    /// Returns the words to put before a command to run it in this group.
    pub fn wrapper(&self) -> Vec<String> {
        let script = format!("echo $$ > {}/cgroup.procs && exec \"$@\"", self.dir.display());
        ["sh", "-c", &script, "sh"].into_words()
    }
}

impl Drop for MemoryLimit {
    fn drop(&mut self) {
        // A process stays in its group for a moment after it has exited. This must not use `wait`,
        // which panics, because the test may be unwinding.
        for _ in 0..200 {
            if fs::remove_dir(&self.dir).is_ok() || !self.dir.exists() {
                return;
            }
            thread::sleep(Duration::from_millis(10));
        }
        eprintln!("cannot remove {}", self.dir.display());
    }
}
