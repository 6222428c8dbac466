//! The facts about the machine that settings depend on: environment variables, host name, hardware
//! and free disk space. They are read once, so tests can substitute their own.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use rustix::fs::statvfs;
use rustix::system::uname;
use solder_base::input::{self, PathError};

use super::error::ConfigError;
use super::quota::DiskSpace;

#[derive(Clone, Debug)]
pub struct HostInfo {
    /// `SOLDER_...`, etcd's `ETCD_...`, systemd's variables for directories, and `HOME`.
    pub environment: BTreeMap<String, String>,
    /// The base of relative paths.
    pub current_dir: PathBuf,
    pub hostname: String,
    /// The board's model in the device tree.
    pub model: Option<String>,
    pub memory_bytes: Option<u64>,
    pub arch: String,
    pub word_bits: u32,
    pub disk_space: fn(&Path) -> Option<DiskSpace>,
}

impl HostInfo {
    pub fn detect() -> Result<HostInfo, ConfigError> {
        let current_dir = env::current_dir().map_err(ConfigError::CurrentDir)?;
        Ok(HostInfo {
            environment: environment()?,
            current_dir,
            hostname: uname().nodename().to_string_lossy().into_owned(),
            model: model(Path::new("/proc/device-tree/model")),
            memory_bytes: memory_bytes(&fs::read_to_string("/proc/meminfo").unwrap_or_default()),
            arch: env::consts::ARCH.into(),
            word_bits: usize::BITS,
            disk_space,
        })
    }

    /// Resolves a path from a setting. `~/` is the home directory, and relative paths start at the
    /// current directory.
    pub(super) fn resolve_path(&self, text: &str) -> Result<PathBuf, PathError> {
        let home = self.environment.get("HOME").map(Path::new);
        Ok(self.current_dir.join(input::expand_home(text, home)?))
    }
}

fn environment() -> Result<BTreeMap<String, String>, ConfigError> {
    let mut found = BTreeMap::new();
    for (name, value) in env::vars_os() {
        let Ok(name) = name.into_string() else { continue };
        // `ETCD_` variables only cause a warning, so their values are not needed.
        if name.starts_with("ETCD_") {
            found.insert(name, String::new());
        } else if name.to_ascii_uppercase().starts_with("SOLDER_")
            || name == "STATE_DIRECTORY"
            || name == "CONFIGURATION_DIRECTORY"
        {
            let Ok(value) = value.into_string() else {
                return Err(ConfigError::VariableNotUtf8 { name });
            };
            found.insert(name, value);
        }
    }
    let home = input::home().and_then(|home| home.into_os_string().into_string().ok());
    found.extend(home.map(|home| ("HOME".to_owned(), home)));
    Ok(found)
}

/// Reads the device tree model. The kernel terminates the text with a NUL byte.
fn model(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    Some(text.trim_end_matches('\0').trim().to_string()).filter(|model| !model.is_empty())
}

fn memory_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// The free space on the disk of the database, and the database's size.
fn disk_space(data_dir: &Path) -> Option<DiskSpace> {
    let existing = data_dir.ancestors().find(|directory| directory.exists())?;
    let disk = statvfs(existing).ok()?;
    let database = fs::metadata(data_dir.join("db/data.mdb"));
    Some(DiskSpace {
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        database_bytes: database.map_or(0, |file| file.blocks().saturating_mul(512)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_as_the_kernel_tells_it() {
        assert_eq!(
            memory_bytes("MemTotal:         437052 kB\nMemFree: 1 kB\n"),
            Some(437_052 * 1024)
        );
        assert_eq!(memory_bytes(""), None);
        assert_eq!(memory_bytes("MemTotal: x kB\n"), None);
    }

    #[test]
    fn a_model_ends_before_its_zero() {
        let directory = tempfile::TempDir::new().expect("a temporary directory");
        let path = directory.path().join("model");
        assert_eq!(model(&path), None);
        fs::write(&path, b"Raspberry Pi Zero 2 W Rev 1.0\0").expect("room");
        assert_eq!(model(&path).as_deref(), Some("Raspberry Pi Zero 2 W Rev 1.0"));
        fs::write(&path, b"\0").expect("room");
        assert_eq!(model(&path), None);
    }

    #[test]
    fn room_of_a_directory_that_is_not_there_yet() {
        let directory = tempfile::TempDir::new().expect("a temporary directory");
        let found = disk_space(&directory.path().join("a/b")).expect("its file system is there");
        assert!(found.free_bytes > 0 && found.database_bytes == 0, "{found:?}");
        fs::create_dir_all(directory.path().join("a/b/db")).expect("room");
        fs::write(directory.path().join("a/b/db/data.mdb"), vec![1; 100_000]).expect("room");
        assert!(disk_space(&directory.path().join("a/b")).expect("the same").database_bytes > 0);
    }
}
