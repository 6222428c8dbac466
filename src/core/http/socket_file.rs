//! Creates and removes the file of a listening unix socket.
//!
//! A crash or a power cut leaves the file behind, and its path cannot be bound again. So `bind`
//! replaces a socket that refuses connections. It never replaces the socket of a running server,
//! or any other kind of file.

use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use socket2::{Domain, SockAddr, Socket, Type};

/// Removes the file when it is dropped, unless a server still listens there.
pub(super) struct SocketFile(PathBuf);

impl SocketFile {
    /// Binds a socket. As in etcd, the umask decides who may connect.
    pub(super) fn bind(path: &Path) -> io::Result<(Socket, SocketFile)> {
        remove_if_stale(path)?;

        let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
        socket.bind(&SockAddr::unix(path)?)?;
        Ok((socket, SocketFile(path.to_owned())))
    }
}

impl Drop for SocketFile {
    fn drop(&mut self) {
        if let Err(error) = remove_if_stale(&self.0) {
            log::debug!("cannot remove {}: {error}", self.0.display());
        }
    }
}

fn remove_if_stale(path: &Path) -> io::Result<()> {
    let is_socket = fs::symlink_metadata(path).is_ok_and(|file| file.file_type().is_socket());
    if !is_socket {
        return Ok(());
    }

    // A blocking connect would wait for a server whose queue is full.
    let probe = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    probe.set_nonblocking(true)?;
    match probe.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs::remove_file(path),
        _ => Ok(()),
    }
}

/// Explains why `bind` has failed, with the fix.
pub(super) fn explain_bind_error(path: &Path, error: &io::Error) -> String {
    let cause = match error.kind() {
        io::ErrorKind::AddrInUse => {
            "another server or file uses this path. Choose another path".to_owned()
        }
        io::ErrorKind::InvalidInput => "the path is too long. Use at most 107 bytes".to_owned(),
        _ => format!("{error}. Check that the directory exists, and that Solder may write to it"),
    };
    format!("cannot listen on {}: {cause}", path.display())
}
