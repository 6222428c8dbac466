//! Turns a directory into a mount point until the end of a test, so that it looks like a separate
//! partition.

use std::fs;
use std::path::{Path, PathBuf};

use test_support::files::file_names;
use test_support::{Cli, require};

/// A directory that is bind-mounted onto itself. It keeps its parent's device number, so this is
/// the hardest kind of mount point to detect.
pub(super) struct BindMount {
    dir: PathBuf,
}

impl BindMount {
    pub(super) fn new(dir: &Path, options: &str) -> BindMount {
        require::root("to mount a file system");
        let path = dir.to_str().unwrap();
        if !Cli::new().program("mount").run(["-o", options, path, path]).is_success() {
            require::missing_kernel_feature("bind mounts");
        }
        BindMount { dir: dir.to_owned() }
    }

    /// Makes `dir` a mount point that also has files which are not Solder's.
    pub(super) fn partition(dir: &Path) -> BindMount {
        fs::create_dir_all(dir.join("lost+found/#12")).unwrap();
        fs::write(dir.join("notes.txt"), "mine").unwrap();
        BindMount::new(dir, "bind")
    }

    /// Checks that the partition has this many copies of old data, no temporary directories, and
    /// still the files that are not Solder's.
    #[track_caller]
    pub(super) fn assert_clean_with_backups(&self, backups: usize) {
        let names = file_names(&self.dir);
        let old_data = names.iter().filter(|name| name.starts_with("solder.old-"));
        assert_eq!(old_data.count(), backups, "{names:?}");
        assert!(!names.iter().any(|name| name.starts_with("replace.")), "{names:?}");
        assert!(self.dir.join("lost+found/#12").exists(), "{names:?}");
        assert!(self.dir.join("notes.txt").exists(), "{names:?}");
    }
}

impl Drop for BindMount {
    fn drop(&mut self) {
        Cli::new().program("umount").run(["--lazy", self.dir.to_str().unwrap()]);
    }
}
