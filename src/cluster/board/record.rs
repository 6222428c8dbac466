//! The board's *record*: what it must remember whatever happens to its store. Everything that
//! replaces or clears the data directory keeps these files.
//!
//! ```text
//!   services.toml        the services that requests have added
//!   past/name.toml       the board's name, for as long as it has no `member.toml`
//!   past/guards.json     each output's limit, `off --keep` or `off --for`
//!   past/programs.json   identifies a program's output after a rename
//!   past/OUTPUT.on       the output's program has not confirmed "off"
//!   past/OUTPUT.timed    only a running server would have ended the output's last run
//!   past/DEVICE.renamed  the device's new name, until its keys have moved
//! ```
//!
//! Higher layers write all but the name. The files are in `past/`, next to the history of devices,
//! because that is the only place where older versions accept files that they do not know.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use solder_base::system::{if_exists, sync_directory};

use super::data_dir::read_identity;
use super::file;
use super::options::{DEFAULT_NAME, NamingOptions};

pub const SERVICES_FILE: &str = "services.toml";
pub const DIR: &str = "past";
pub const GUARDS_FILE: &str = "guards.json";
pub const PROGRAMS_FILE: &str = "programs.json";
pub const LEFT_ON_SUFFIX: &str = ".on";
pub const TIMED_SUFFIX: &str = ".timed";
pub const RENAMED_SUFFIX: &str = ".renamed";
const NAME_FILE: &str = "name.toml";

/// Lists the files that a new data directory must get, relative to `data_dir`. Some may not exist.
/// [`BoardName`] passes on the name.
pub fn files(data_dir: &Path) -> io::Result<Vec<PathBuf>> {
    let mut files = vec![PathBuf::from(SERVICES_FILE)];
    for name in file_names(data_dir)? {
        let is_marker = name.ends_with(LEFT_ON_SUFFIX) || name.ends_with(TIMED_SUFFIX);
        if is_marker
            || name.ends_with(RENAMED_SUFFIX)
            || name == GUARDS_FILE
            || name == PROGRAMS_FILE
        {
            files.push(Path::new(DIR).join(name));
        }
    }
    Ok(files)
}

/// Lists everything in [`DIR`].
pub fn file_names(data_dir: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in if_exists(fs::read_dir(data_dir.join(DIR)))?.into_iter().flatten() {
        names.push(entry?.file_name().to_string_lossy().into_owned());
    }
    Ok(names)
}

/// Durably creates [`DIR`] if it is missing, and returns its path.
pub fn create_dir(data_dir: &Path) -> io::Result<PathBuf> {
    let dir = data_dir.join(DIR);
    DirBuilder::new().recursive(true).mode(0o700).create(&dir)?;
    sync_directory(data_dir)?;
    Ok(dir)
}

#[derive(Serialize, Deserialize)]
pub struct BoardName {
    pub name: String,
    /// The host name after which the board was named. `None`: the operator chose its name.
    host_name: Option<String>,
}

impl BoardName {
    /// A name that does not follow the host name.
    pub fn chosen(name: String) -> BoardName {
        BoardName { name, host_name: None }
    }

    /// Returns the name of the directory's member, or else of its previous member.
    pub fn read(data_dir: &Path) -> Option<BoardName> {
        if let Ok(identity) = read_identity(data_dir) {
            return Some(BoardName { name: identity.name, host_name: identity.host_name });
        }
        BoardName::read_previous(data_dir)
    }

    /// Returns the name that `save` has written.
    pub fn read_previous(data_dir: &Path) -> Option<BoardName> {
        let text = file::read(&data_dir.join(DIR), NAME_FILE).ok()??;
        toml::from_str(&text).ok()
    }

    /// Saves the name for the directory's next member.
    pub fn save(&self, data_dir: &Path) -> io::Result<()> {
        file::write(&create_dir(data_dir)?, NAME_FILE, self).map_err(io::Error::other)
    }

    /// Tells whether a new member takes this name. It does if a restart would have kept the name,
    /// unless that is only a placeholder.
    pub fn applies(&self, naming: &NamingOptions) -> bool {
        let is_placeholder = [DEFAULT_NAME, "localhost"].contains(&self.name.as_str());
        let has_new_host = self.host_name.is_some() && self.host_name != naming.host_name;
        naming.is_default_name && !is_placeholder && (naming.has_devices || !has_new_host)
    }
}
