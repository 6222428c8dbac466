//! Handles a crash of the server: a panic, a memory fault or the watchdog's SIGABRT.
//!
//! The handler prints a backtrace, lets the extensions drive their outputs to a safe level, and
//! then lets the process die of the original signal. An extension may replace the process on the
//! way, so that a core dump does not show the original crash.

#![allow(unsafe_code)]

#[cfg(target_env = "gnu")]
mod backtrace;

use std::ffi::c_int;
use std::{mem, panic, process, ptr};

use solder_daemon::signals;
use solder_datadir::board::store_crashes;

use crate::Program;

const CRASH_SIGNALS: [c_int; 7] = [
    libc::SIGABRT,
    libc::SIGBUS,
    libc::SIGFPE,
    libc::SIGILL,
    libc::SIGSEGV,
    libc::SIGSYS,
    libc::SIGTRAP,
];

pub(crate) fn install_handler() {
    #[cfg(target_env = "gnu")]
    backtrace::prepare();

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
}

extern "C" fn on_crash(signal: c_int) {
    #[cfg(target_env = "gnu")]
    backtrace::print();
    store_crashes::on_crash();
    for extension in Program::running().commands {
        extension.on_crash(signal);
    }
    die_of(signal)
}

/// Ends the process, so that its parent sees the signal of the crash.
pub fn die_of(signal: c_int) -> ! {
    // SAFETY: these async-signal-safe calls take no pointers.
    unsafe {
        libc::signal(signal, libc::SIG_DFL);
        unblock_signals();
        libc::raise(signal);
        // The first process of a container is immune to its own signals.
        libc::_exit(128 + signal)
    }
}

/// Undoes the signal mask of the handler, which a replaced process inherits.
pub fn unblock_signals() {
    // SAFETY: `sigemptyset` initializes the set, and the old mask may be null.
    unsafe {
        let mut none: libc::sigset_t = mem::zeroed();
        libc::sigemptyset(&raw mut none);
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const none, ptr::null_mut());
    }
}
