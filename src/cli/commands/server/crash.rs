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
use std::os::fd::IntoRawFd as _;
use std::sync::atomic::{AtomicI32, Ordering};
use std::{mem, panic, process, ptr};

use rustix::fs::{MemfdFlags, memfd_create};
use solder_server::config::Sources;
use solder_server::run::signals;

const CRASH_SIGNALS: [c_int; 7] = [
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

/// The descriptor of the in-memory file that holds the server's `Sources`.
static SOURCES_FD: AtomicI32 = AtomicI32::new(-1);

/// From now on, a crash drives the outputs that `sources` define to their safe level.
pub(crate) fn install_handler(sources: &Sources) -> io::Result<()> {
    let mut file = File::from(memfd_create("solder-config", MemfdFlags::CLOEXEC)?);
    file.write_all(&serde_json::to_vec(sources)?)?;
    file.rewind()?;
    SOURCES_FD.store(file.into_raw_fd(), Ordering::SeqCst);

    for signal in CRASH_SIGNALS {
        // SAFETY: `on_crash` only calls async-signal-safe functions.
        unsafe { signals::set_handler(signal, on_crash) };
    }

    // Release builds abort after a panic anyway. Other builds would unwind one thread.
    let print_panic = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        print_panic(info);
        process::abort();
    }));
    Ok(())
}

extern "C" fn on_crash(signal: c_int) {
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
        libc::dup2(SOURCES_FD.load(Ordering::SeqCst), libc::STDIN_FILENO);
        // This path works even if an upgrade has replaced the executable.
        libc::execv(c"/proc/self/exe".as_ptr(), arguments.as_ptr());
    }
    die_of(signal)
}

/// Continues after the `exec`, and returns the configuration of the server that has crashed.
pub(crate) fn resume() -> io::Result<Sources> {
    // The handler has blocked all signals. Device programs must not inherit that.
    signals::discard_stop_signals();
    unblock_signals();
    Ok(serde_json::from_reader(io::stdin().lock())?)
}

/// Ends the process, so that its parent sees the signal of the crash.
pub(crate) fn die_of(signal: c_int) -> ! {
    // SAFETY: these async-signal-safe calls take no pointers.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        unblock_signals();
        libc::raise(signal);
        // The first process of a container is immune to its own signals.
        libc::_exit(128 + signal)
    }
}

fn unblock_signals() {
    // SAFETY: `sigemptyset` initializes the set, and the old mask may be null.
    unsafe {
        let mut none: libc::sigset_t = mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const none, ptr::null_mut());
    }
}
