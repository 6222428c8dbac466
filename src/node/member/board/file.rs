//! Small TOML files in a board's data directory. Errors are one line that names the file.

use std::fs;
use std::path::Path;

use serde::Serialize;
use solder_base::system::{if_exists, write_atomic};

/// Returns `None` if the file does not exist.
pub fn read(folder: &Path, name: &str) -> Result<Option<String>, String> {
    let path = folder.join(name);
    if_exists(fs::read_to_string(&path))
        .map_err(|error| format!("{} cannot be read: {error}", path.display()))
}

pub fn write(folder: &Path, name: &str, content: &impl Serialize) -> Result<(), String> {
    let text = toml::to_string(content).map_err(|error| error.to_string())?;
    write_atomic(&folder.join(name), &text)
        .map_err(|error| format!("{} cannot be written: {error}", folder.join(name).display()))
}
