//! Reads a directory. Each file's path is a key, and its bytes are the value.
//!
//! Symbolic links are followed. Hidden names such as `.git`, and editors' backups, are left out.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::Path;

use solder_base::types::Bytes;

use super::{Keys, PlainError};
use crate::export::file::{ParseError, SizeLimit};

struct Walker {
    keys: Keys,
    remaining_bytes: u64,
}

pub(crate) fn read_directory(
    path: &Path,
    prefix: &Bytes,
    limit: SizeLimit,
) -> Result<Keys, PlainError> {
    let mut walker = Walker { keys: Keys::new(prefix, limit), remaining_bytes: limit.bytes };
    walker.add_directory(path, b"")?;
    Ok(walker.keys)
}

impl Walker {
    /// `parent` is the start of the keys in this directory. A loop of links ends with the system's
    /// error about too many levels.
    fn add_directory(&mut self, directory: &Path, parent: &[u8]) -> Result<(), PlainError> {
        let listing = fs::read_dir(directory).and_then(|entries| {
            entries.map(|entry| Ok(entry?.file_name())).collect::<io::Result<Vec<_>>>()
        });
        let mut file_names = listing.map_err(read_error(directory))?;
        file_names.sort_unstable();

        for file_name in file_names {
            let path = directory.join(&file_name);
            let file_name = file_name.as_bytes();
            let name = [parent, file_name].concat();
            if file_name.starts_with(b".") || file_name.ends_with(b"~") {
                self.keys.skip(&name, "is hidden or a backup");
                continue;
            }

            let metadata = fs::metadata(&path).map_err(read_error(&path))?;
            if metadata.is_dir() {
                self.add_directory(&path, &[&name[..], b"/"].concat())?;
            } else if metadata.is_file() {
                self.add_file(&path, &name)?;
            } else {
                return Err(PlainError::SpecialFile(path));
            }
        }
        Ok(())
    }

    fn add_file(&mut self, path: &Path, name: &[u8]) -> Result<(), PlainError> {
        // One more byte shows that the limit is exceeded.
        let bytes_max = self.remaining_bytes.saturating_add(1);
        let mut value = Vec::new();
        let read = File::open(path).and_then(|file| file.take(bytes_max).read_to_end(&mut value));
        read.map_err(read_error(path))?;

        self.remaining_bytes =
            self.remaining_bytes.checked_sub(value.len() as u64).ok_or(ParseError::TooLarge)?;
        self.keys.add(name, &value, None)
    }
}

fn read_error(path: &Path) -> impl FnOnce(io::Error) -> PlainError {
    move |source| PlainError::Read { path: path.to_owned(), source }
}
