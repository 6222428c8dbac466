//! Creates the processes of the supervisor and the command.
//!
//! The supervisor does not execute Solder's binary again, which an upgrade may have replaced, and
//! which may need an emulator. A fork has only the calling thread, so its code must not use what
//! another thread may have locked: the standard streams, the logger and the async runtime. It may
//! allocate, because glibc and musl keep `malloc` usable after a fork.

#![allow(unsafe_code)]

use std::convert::Infallible;
use std::ffi::CStr;
use std::fs::{self, File};
use std::io::{self, PipeReader, PipeWriter, Read as _, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, RawFd};
use std::os::unix::fs::FileExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Instant;

use async_signal::Signal;
use rustix::process::{Pid, getpid, getppid, set_parent_process_death_signal, setsid};

use super::channel::{Channel, Deadlines};
use super::signals::{BlockedSignals, SignalFd, accepted_stop_signals, set_default_action};
use super::supervisor::Supervisor;
use super::tree::{self, Marker, ProcessTree, Stat};

/// The supervisor's name in `ps`. It lacks "solder", so that `pkill -9 solder` spares it.
const SUPERVISOR_NAME: &CStr = c"(supervisor)";

/// Without `/proc`, the supervisor closes the descriptors below Linux's default limit.
const DEFAULT_FD_LIMIT: RawFd = 1024;

/// Starts a supervisor that runs `command`. Returns its PID when the command has started.
pub(super) fn start(
    command: &mut Command,
    channel: Channel,
    lease: Option<Deadlines>,
    marker: Option<Marker>,
) -> io::Result<Pid> {
    let (error_reader, error_writer) = io::pipe()?;

    // The forks must not run the signal handlers of this process.
    let launch = Launch { command, lease, solder: getpid(), blocked: BlockedSignals::new() };
    let Some(supervisor) = fork()? else {
        let Err(error) = launch.run_supervisor(channel, marker);
        exit_with_error(error_writer, &error)
    };
    drop((launch, error_writer));

    read_error(error_reader).map_or(Ok(supervisor), Err)
}

/// What both forks need to start the command.
struct Launch<'a> {
    command: &'a mut Command,
    lease: Option<Deadlines>,
    solder: Pid,
    blocked: BlockedSignals,
}

impl Launch<'_> {
    /// Returns only if the command cannot be started, in the process that has found the error.
    fn run_supervisor(self, channel: Channel, marker: Option<Marker>) -> io::Result<Infallible> {
        tree::adopt_orphans(true);
        // If SIGCHLD is ignored, the kernel discards exit statuses.
        set_default_action(Signal::Child);
        let signals = SignalFd::new()?;
        let supervisor = getpid();

        // The command inherits solder's process group, and waits until the supervisor has left it.
        let (mut ready_reader, ready_writer) = io::pipe()?;
        let Some(command) = fork()? else {
            drop(ready_writer);
            ready_reader.read_to_end(&mut Vec::new())?;
            return self.run_command(supervisor);
        };

        setsid()?;
        rename_process(SUPERVISOR_NAME);
        close_all_except(&[channel.as_fd().as_raw_fd(), signals.as_fd().as_raw_fd()]);

        let tree = ProcessTree::new(marker);
        Supervisor::new(self.solder, channel, command, tree, self.lease).run(&signals);
        exit(0)
    }

    fn run_command(self, supervisor: Pid) -> io::Result<Infallible> {
        exit_with_parent(supervisor.as_raw_nonzero().get())?;
        for signal in accepted_stop_signals() {
            set_default_action(signal);
        }
        drop(self.blocked);

        // Solder may have been suspended since it got the lease. The supervisor reports that.
        if self.lease.is_some_and(|lease| lease.terminate_at.get() <= Instant::now()) {
            exit(1);
        }
        Err(self.command.exec())
    }
}

/// Makes the kernel kill this process when the thread that spawned it exits. No signal is sent if
/// that has already happened, so this fails if the parent's PID is no longer `parent`.
pub fn exit_with_parent(parent: i32) -> io::Result<()> {
    set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    if Pid::as_raw(getppid()) == parent { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
}

/// Returns the new process's PID, or `None` in the new process.
fn fork() -> io::Result<Option<Pid>> {
    // SAFETY: the new process follows the rules at the top of this module, and ends with `exit` or
    // `exec`.
    match unsafe { libc::fork() } {
        -1 => Err(io::Error::last_os_error()),
        pid => Ok(Pid::from_raw(pid)),
    }
}

/// Exits without flushing the buffers that the fork has copied.
fn exit(status: i32) -> ! {
    // SAFETY: the call has no preconditions.
    unsafe { libc::_exit(status) }
}

fn exit_with_error(mut pipe: PipeWriter, error: &io::Error) -> ! {
    let errno = error.raw_os_error().unwrap_or(libc::EINVAL);
    let _ = pipe.write_all(&errno.to_ne_bytes());
    exit(1)
}

/// Returns `None` if the pipe closes without an error, which happens when the command starts.
fn read_error(mut pipe: PipeReader) -> Option<io::Error> {
    let mut errno = [0; size_of::<i32>()];
    pipe.read_exact(&mut errno).ok()?;
    Some(io::Error::from_raw_os_error(i32::from_ne_bytes(errno)))
}

/// Closes the supervisor's copies of solder's pipes, connections and file locks.
fn close_all_except(kept: &[RawFd]) {
    let open = tree::numbered_entries("/proc/self/fd");
    for fd in open.unwrap_or_else(|_| (0..DEFAULT_FD_LIMIT).collect()) {
        if !kept.contains(&fd) {
            // SAFETY: the supervisor never uses or drops the values that own these descriptors.
            unsafe { libc::close(fd) };
        }
    }
}

/// Replaces this process's name and, if the kernel allows it, its command line.
fn rename_process(name: &CStr) {
    let _ = rustix::thread::set_name(name);

    let Some(address) = Stat::read("self").and_then(|stat| stat.arguments_address()) else {
        return;
    };
    let Ok(old) = fs::read("/proc/self/cmdline") else { return };
    let Ok(memory) = File::options().write(true).open("/proc/self/mem") else { return };

    // The last byte stays zero.
    let mut new = name.to_bytes().to_vec();
    new.resize(old.len().saturating_sub(1), 0);
    let _ = memory.write_all_at(&new, address);
}
