//! The facts that settings depend on: the program's sections, environment variables, host name,
//! hardware and free disk space. They are read once, so tests can substitute their own.

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{env, fs};

use rustix::fs::statvfs;
use rustix::system::uname;
use solder_base::input::{self, PathError};

use crate::Sections;
use crate::error::ConfigError;
use crate::quota::DiskSpace;
use crate::variables::etcd_key;

/// The unit of a file's block count in `stat`, whatever the block size of the file system.
const STAT_BLOCK_BYTES: u64 = 512;

#[derive(Clone, derive_more::Debug)]
pub struct HostInfo {
    pub sections: Sections,
    /// `SOLDER_...`, etcd's `ETCD_...`, systemd's variables for directories, and `HOME`.
    #[debug("{:?}", environment.keys())]
    pub environment: BTreeMap<String, String>,
    /// The base of relative paths.
    pub current_dir: PathBuf,
    pub hostname: String,
    /// The board's model in the device tree.
    pub model: Option<String>,
    pub memory_bytes: Option<u64>,
    pub arch: String,
    /// The width of an address: 32 or 64.
    pub word_bits: u32,
    /// Measures the disk of a data directory.
    pub disk_space: fn(&Path) -> Option<DiskSpace>,
}

impl HostInfo {
    pub fn detect(sections: Sections) -> Result<HostInfo, ConfigError> {
        let current_dir = env::current_dir().map_err(ConfigError::CurrentDir)?;

        Ok(HostInfo {
            sections,
            environment: environment(sections)?,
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
    pub(crate) fn resolve_path(&self, text: &str) -> Result<PathBuf, PathError> {
        let home = self.environment.get("HOME").map(Path::new);
        Ok(self.current_dir.join(input::expand_home(text, home)?))
    }

    /// Whether this is the environment of the systemd service, whose unit sets both directories.
    pub(crate) fn is_service(&self) -> bool {
        self.environment.contains_key("STATE_DIRECTORY")
            && self.environment.contains_key("CONFIGURATION_DIRECTORY")
    }

    /// Returns the first directory in one of systemd's variables, which are colon-separated lists.
    pub(crate) fn systemd_directory(&self, variable: &str) -> Option<&Path> {
        let first = self.environment.get(variable)?.split(':').next()?;
        if first.is_empty() { None } else { Some(Path::new(first)) }
    }
}

/// Collects the variables for [`HostInfo::environment`].
fn environment(sections: Sections) -> Result<BTreeMap<String, String>, ConfigError> {
    let mut variables = BTreeMap::new();
    for (name, value) in env::vars_os() {
        let Ok(name) = name.into_string() else { continue };

        if etcd_key(&name, sections).is_some() {
            variables.insert(name, value.to_string_lossy().into_owned());
        } else if name.starts_with("ETCD_") {
            // A warning needs only the name. The value may be another program's password.
            variables.insert(name, String::new());
        } else if affects_settings(&name) {
            let Ok(value) = value.into_string() else {
                return Err(ConfigError::VariableNotUtf8 { name });
            };
            variables.insert(name, value);
        }
    }

    if let Some(home) = input::home()
        && let Some(home) = home.to_str()
    {
        variables.insert("HOME".to_owned(), home.to_owned());
    }
    Ok(variables)
}

fn affects_settings(variable: &str) -> bool {
    // The output format concerns only commands, whatever its value is.
    (variable.to_ascii_uppercase().starts_with("SOLDER_") && variable != "SOLDER_WRITE_OUT")
        || matches!(variable, "STATE_DIRECTORY" | "CONFIGURATION_DIRECTORY")
}

/// Reads the device tree model. The kernel terminates the text with a NUL byte.
fn model(path: &Path) -> Option<String> {
    let bytes = fs::read(path).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    let model = text.trim_end_matches('\0').trim();
    if model.is_empty() { None } else { Some(model.to_owned()) }
}

fn memory_bytes(meminfo: &str) -> Option<u64> {
    let line = meminfo.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
    let kibibytes: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    kibibytes.checked_mul(1024)
}

/// The free space on the disk of the database, and the database's size.
fn disk_space(data_dir: &Path) -> Option<DiskSpace> {
    // The data directory does not exist before the first start.
    let existing = data_dir.ancestors().find(|directory| directory.exists())?;
    let disk = statvfs(existing).ok()?;
    let database = fs::metadata(data_dir.join("db/data.mdb"));

    Some(DiskSpace {
        free_bytes: disk.f_bavail.saturating_mul(disk.f_frsize),
        database_bytes: database.map_or(0, |file| file.blocks().saturating_mul(STAT_BLOCK_BYTES)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_total_memory_from_meminfo() {
        assert_eq!(
            memory_bytes("MemTotal:         437052 kB\nMemFree: 1 kB\n"),
            Some(437_052 * 1024)
        );
        assert_eq!(memory_bytes(""), None);
        assert_eq!(memory_bytes("MemTotal: x kB\n"), None);
    }

    #[test]
    fn model_excludes_the_trailing_nul() {
        let directory = tempfile::TempDir::new().expect("a temporary directory");
        let path = directory.path().join("model");
        assert_eq!(model(&path), None);

        fs::write(&path, b"Raspberry Pi Zero 2 W Rev 1.0\0").unwrap();
        assert_eq!(model(&path).as_deref(), Some("Raspberry Pi Zero 2 W Rev 1.0"));

        fs::write(&path, b"\0").unwrap();
        assert_eq!(model(&path), None);
    }

    #[test]
    fn measures_disk_space_before_and_after_the_database_exists() {
        let directory = tempfile::TempDir::new().expect("a temporary directory");
        let data_dir = directory.path().join("a/b");

        let before = disk_space(&data_dir).unwrap();
        assert!(before.free_bytes > 0 && before.database_bytes == 0, "{before:?}");

        fs::create_dir_all(data_dir.join("db")).unwrap();
        fs::write(data_dir.join("db/data.mdb"), vec![1; 100_000]).unwrap();

        let after = disk_space(&data_dir).unwrap();
        assert!(after.database_bytes > 0);
    }
}
