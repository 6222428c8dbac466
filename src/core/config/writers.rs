//! Warns about a config file that defines a program, and that other users can change. They could
//! run their own program with Solder's rights.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use rustix::fs::Mode;
use rustix::process::geteuid;

use crate::Origin;
use crate::file::FileEntry;
use crate::raw::RawSettings;

pub(crate) fn warnings(raw: &RawSettings) -> Vec<String> {
    let alert_origin = raw.value("on-alert").source;

    let mut warnings = Vec::new();
    for (file, entries) in &raw.tables {
        let has_alert = matches!(&alert_origin, Origin::File { path, .. } if path == file);
        if has_alert || entries.iter().any(is_program) {
            warnings.extend(writable_program_warning(file));
        }
    }
    warnings
}

fn is_program(entry: &FileEntry) -> bool {
    let mut keys = entry.table.iter().flat_map(|table| table.kind.program_keys);
    keys.any(|key| entry.key.eq_ignore_ascii_case(key))
}

/// Returns a warning if anyone but root and this user can write or replace `file`, which defines a
/// program.
pub fn writable_program_warning(file: &Path) -> Option<String> {
    let target = file.canonicalize().ok().filter(|target| target.is_file())?;
    let link = std::path::absolute(file).ok()?;

    let paths = [target.as_path(), target.parent()?, link.parent()?];
    let problem = paths.into_iter().find_map(describe_other_writers)?;
    Some(format!("{} defines a program, but {problem}", file.display()))
}

/// Returns who else can write a file or directory, and the command that prevents it.
fn describe_other_writers(path: &Path) -> Option<String> {
    let metadata = fs::metadata(path).ok()?;
    let mode = Mode::from_raw_mode(metadata.mode());
    let owner = metadata.uid();
    let path = path.display();

    // Many systems give each user a group with the same ID, and let it write all new files.
    let has_private_group = owner != 0 && metadata.gid() == owner;
    let is_shared = mode.contains(Mode::WOTH) || (mode.contains(Mode::WGRP) && !has_private_group);
    // In a directory such as `/tmp`, users can replace only their own files.
    let is_sticky = metadata.is_dir() && mode.contains(Mode::SVTX);

    if is_shared && !is_sticky {
        Some(format!("other users can write {path}. Run `sudo chmod go-w '{path}'`"))
    } else if owner != 0 && owner != geteuid().as_raw() {
        Some(format!(
            "user {owner} can write {path}. Unless you trust that user, run `sudo chown root \
             '{path}'`"
        ))
    } else {
        None
    }
}
