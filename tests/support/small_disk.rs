//! A small file system, if this machine can provide one.

use std::{io::Write as _, path::Path, process::Command};

/// Mounts a file system of this size (`512k`, `8m`) on the directory. `None`: only root can do that.
pub(crate) fn small_disk<'a>(dir: &'a Path, size: &str) -> Option<Unmount<'a>> {
    let size = format!("size={size}");
    let mount = Command::new("mount").args(["-t", "tmpfs", "-o", &size, "tmpfs"]).arg(dir).status();
    let mounted = mount.is_ok_and(|status| status.success());
    if !mounted {
        // The test harness would show `eprintln` only for a test that fails.
        let _ = writeln!(std::io::stderr(), "SKIPPED: a small file system can be mounted by root only");
    }
    mounted.then_some(Unmount(dir))
}

pub(crate) struct Unmount<'a>(&'a Path);

impl Drop for Unmount<'_> {
    fn drop(&mut self) {
        // A lazy unmount, because files are still open and are closed later.
        let done = Command::new("umount").arg("-l").arg(self.0).status();
        assert!(done.is_ok_and(|status| status.success()), "{} stays mounted", self.0.display());
    }
}
