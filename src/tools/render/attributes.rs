//! Copies a file's extended attributes, which include its ACL and its SELinux label.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::fs::{XattrFlags, fremovexattr, fsetxattr, lgetxattr, llistxattr};
use rustix::io::Errno;

/// The kernel's limit for one value, and for the list of names.
const BYTES_MAX: usize = 64 << 10;

const ACL: &[u8] = b"system.posix_acl_access";

/// These attributes vouch for the old content.
const CONTENT_BOUND: [&[u8]; 3] = [b"security.capability", b"security.evm", b"security.ima"];

pub(super) fn has_acl(path: &Path) -> bool {
    // An empty buffer asks only for the size.
    !matches!(lgetxattr(path, ACL, &mut [0_u8; 0][..]), Err(Errno::NODATA | Errno::NOTSUP))
}

/// Fails only if the ACL cannot be copied, because other users might then get access.
pub(super) fn copy_all(source: &Path, target: &File) -> io::Result<()> {
    let mut list = vec![0; BYTES_MAX];
    let len = match llistxattr(source, &mut list[..]) {
        Err(Errno::NOTSUP) => return Ok(()),
        result => result?,
    };

    let names = list[..len].split(|byte| *byte == 0).filter(|name| !name.is_empty());
    for name in names.filter(|name| *name != ACL && !CONTENT_BOUND.contains(name)) {
        if let Err(error) = copy(source, target, name) {
            let name = name.escape_ascii();
            errln!("Warning: cannot copy the attribute {name} of {}: {error}", source.display());
        }
    }

    // The ACL is last, because it may take away the permission to write attributes.
    copy(source, target, ACL)
}

fn copy(source: &Path, target: &File, name: &[u8]) -> io::Result<()> {
    let mut value = vec![0; BYTES_MAX];
    let result = match lgetxattr(source, name, &mut value[..]) {
        Ok(len) => fsetxattr(target, name, &value[..len], XattrFlags::empty()),
        // The target may have inherited an ACL from its directory.
        Err(Errno::NODATA) => fremovexattr(target, name),
        Err(error) => Err(error),
    };

    match result {
        Err(Errno::NODATA | Errno::NOTSUP) => Ok(()),
        result => Ok(result?),
    }
}
