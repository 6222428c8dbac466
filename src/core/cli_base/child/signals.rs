//! Catches, blocks and raises the signals that stop this process.

#![allow(unsafe_code)]

use std::os::fd::{AsFd, BorrowedFd, FromRawFd as _, OwnedFd};
use std::{io, mem, ptr};

use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;

use crate::CliResult;

/// Catches the signals that stop this process.
pub fn stop_signals() -> io::Result<Signals> {
    Signals::new(accepted_stop_signals())
}

/// Waits for a stop signal.
pub async fn wait_for_stop(signals: &mut Signals) -> CliResult {
    signals.next().await;
    Ok(())
}

/// Ends this process as if it had not caught `signal`.
pub fn exit_by_signal(signal: Signal) -> ! {
    set_default_action(signal);
    // SAFETY: the default action runs no code of this process.
    unsafe { libc::raise(signal as i32) };

    // PID 1 cannot kill itself, so it uses the status that a shell would report.
    std::process::exit(128 + signal as i32)
}

/// A signal that the caller has ignored, as `nohup` does, stays ignored, also in children.
pub(super) fn accepted_stop_signals() -> impl Iterator<Item = Signal> {
    [Signal::Int, Signal::Term, Signal::Hup].into_iter().filter(|signal| !is_ignored(*signal))
}

fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only writes the
    // current one into it.
    unsafe {
        let mut action: libc::sigaction = mem::zeroed();
        libc::sigaction(signal as i32, ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

pub(super) fn set_default_action(signal: Signal) {
    // SAFETY: this installs no handler.
    unsafe { libc::signal(signal as i32, libc::SIG_DFL) };
}

fn all_signals() -> libc::sigset_t {
    // SAFETY: all zeros are a valid set, and the call only writes to it.
    unsafe {
        let mut set = mem::zeroed();
        libc::sigfillset(&raw mut set);
        set
    }
}

/// Blocks all signals in this thread until it is dropped.
pub(super) struct BlockedSignals {
    previous: libc::sigset_t,
}

impl BlockedSignals {
    pub(super) fn new() -> BlockedSignals {
        let mut previous = all_signals();
        // SAFETY: both pointers refer to valid sets.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &all_signals(), &raw mut previous) };
        BlockedSignals { previous }
    }
}

impl Drop for BlockedSignals {
    fn drop(&mut self) {
        // SAFETY: the pointer refers to a valid set.
        unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &self.previous, ptr::null_mut()) };
    }
}

/// Receives the blocked signals of the process that reads it. Unlike `Signals`, it works in a fork.
pub(super) struct SignalFd(OwnedFd);

impl SignalFd {
    pub(super) fn new() -> io::Result<SignalFd> {
        // SAFETY: the pointer refers to a valid set, and nothing else owns the new descriptor.
        unsafe {
            match libc::signalfd(-1, &all_signals(), libc::SFD_CLOEXEC | libc::SFD_NONBLOCK) {
                -1 => Err(io::Error::last_os_error()),
                fd => Ok(SignalFd(OwnedFd::from_raw_fd(fd))),
            }
        }
    }

    /// Returns the number of a pending signal, if there is any.
    pub(super) fn receive(&self) -> Option<i32> {
        let mut info = [0; size_of::<libc::signalfd_siginfo>()];
        rustix::io::read(&self.0, &mut info).ok()?;
        // The number is the first field.
        info.first_chunk().copied().map(i32::from_ne_bytes)
    }
}

impl AsFd for SignalFd {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }
}
