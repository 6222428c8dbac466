//! Drives outputs to their safe level when the server crashes, with or without a service manager.
//!
//! After a panic, a memory fault or the watchdog's SIGABRT, nothing in the process can be trusted.
//! So the signal handler replaces the process with a fresh copy of the executable:
//!
//! ```text
//!   signal --exec--> solder fail-safe --after-signal N --> outputs are safe --> dies of signal N
//!                    (standard input has the server's `Sources` as JSON)
//! ```
//!
//! The `exec` also ends all other threads, and releases the GPIO lines and the data directory.

#![allow(unsafe_code)]

use std::ffi::c_int;
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::fd::{AsRawFd as _, IntoRawFd as _};
use std::ptr;
use std::sync::atomic::{AtomicI32, Ordering};

use rustix::fs::{MemfdFlags, memfd_create};
use solder_cli::crash;
use solder_config::{Settings, Sources};
use solder_daemon::signals;

use super::running_config;
use crate::settings::HasDevices as _;

/// The descriptor of the in-memory file that holds the server's `Sources`. Negative until `arm`.
static SOURCES_FD: AtomicI32 = AtomicI32::new(-1);

pub(super) fn arm_at_startup(settings: &Settings, sources: &Sources) {
    if settings.devices().is_some()
        && let Err(error) = arm(sources)
    {
        errln!(
            "Warning: cannot install the crash handler: {error}. Run `solder fail-safe` after a \
             crash."
        );
    }
}

/// Makes `fail-safe` use these sources, both in the crash handler and after a kill.
pub(super) fn arm(sources: &Sources) -> io::Result<()> {
    keep_in_memory(sources)?;
    running_config::save(sources);
    Ok(())
}

/// From now on, a crash drives the outputs that `sources` define to their safe level.
fn keep_in_memory(sources: &Sources) -> io::Result<()> {
    let mut file = File::from(memfd_create("solder-config", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(sources)?)?;
    file.rewind()?;

    let armed_fd = SOURCES_FD.load(Ordering::SeqCst);
    if armed_fd < 0 {
        SOURCES_FD.store(file.into_raw_fd(), Ordering::SeqCst);
        return Ok(());
    }

    // Another thread may crash at any moment, so the descriptor is replaced atomically.
    // SAFETY: both descriptors are open, and this module owns them.
    if unsafe { libc::dup3(file.as_raw_fd(), armed_fd, libc::O_CLOEXEC) } < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// Replaces the process. Returns only if the server has no devices, or if the `exec` fails.
pub(super) fn exec(signal: c_int) {
    let sources_fd = SOURCES_FD.load(Ordering::SeqCst);
    if sources_fd < 0 {
        return;
    }

    let number = [b'0' + (signal / 10) as u8, b'0' + (signal % 10) as u8, 0];
    let arguments = [
        c"solder".as_ptr(),
        c"fail-safe".as_ptr(),
        c"--after-signal".as_ptr(),
        number.as_ptr().cast(),
        ptr::null(),
    ];

    // SAFETY: the strings and the list are null-terminated, and both calls are async-signal-safe.
    unsafe {
        libc::dup2(sources_fd, libc::STDIN_FILENO);
        // This path works even if an upgrade has replaced the executable.
        libc::execv(c"/proc/self/exe".as_ptr(), arguments.as_ptr());
    }
}

/// Continues after the `exec`, and returns the configuration of the server that has crashed.
pub(super) fn resume() -> io::Result<Sources> {
    // The handler has blocked all signals. Device programs must not inherit that.
    signals::discard_stop_signals();
    crash::unblock_signals();
    Ok(serde_json::from_reader(io::stdin().lock())?)
}
