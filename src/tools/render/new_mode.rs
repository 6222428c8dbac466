//! Chooses the mode of an output file that does not exist yet.
//!
//! The output may contain passwords from the store, so only users who can read the template may
//! read it. A new file can get another group than the template, and does not get the template's
//! ACL. It is therefore either public or private.

use std::fs;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::attributes;

pub(super) const PRIVATE: u32 = 0o600;
const PUBLIC: u32 = 0o644;

/// Permission bits of the group and of other users.
const ALL_READ: u32 = 0o044;
const ALL_SEARCH: u32 = 0o011;

/// Returns the mode, before the umask, for a new file at `output`. Without a template, the file
/// is private.
pub(super) fn choose(template: Option<&Path>, output: &Path) -> u32 {
    // A template from a pipe has no real path, and counts as private.
    if template.is_some_and(|template| is_public(template, output).unwrap_or(false)) {
        PUBLIC
    } else {
        PRIVATE
    }
}

/// Whether everyone who can reach `output` can read the template.
fn is_public(template: &Path, output: &Path) -> io::Result<bool> {
    let template = fs::canonicalize(template)?;
    let output_dir = fs::canonicalize(output.with_file_name("."))?;

    // A directory that contains both files hides both.
    for dir in template.ancestors().skip(1).take_while(|dir| !output_dir.starts_with(dir)) {
        if !grants(dir, ALL_SEARCH)? {
            return Ok(false);
        }
    }
    grants(&template, ALL_READ)
}

/// An ACL can exclude single users, whatever the mode is.
fn grants(path: &Path, bits: u32) -> io::Result<bool> {
    Ok(fs::metadata(path)?.mode() & bits == bits && !attributes::has_acl(path))
}
