//! Runs a user's command as a child process and forwards termination signals to it.

use std::future::pending;
use std::io;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, ExitStatus};

use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::or;
use rustix::process::{Pid, getppid, kill_process, set_parent_process_death_signal};

use crate::{CliError, CliResult, ErrorCode, go};

/// Spawns `command`. Returns its PID and a future that waits for it to exit. While waiting, the
/// future sends the child SIGTERM whenever this process receives SIGTERM or SIGHUP.
pub(crate) fn spawn<'a>(
    command: &mut Command,
    signals: &'a mut Signals,
) -> CliResult<(Pid, impl Future<Output = io::Result<ExitStatus>> + use<'a>)> {
    let mut child = command.spawn().map_err(|error| {
        CliError::other(format!("{}: {}", command.get_program().display(), go::reason(&error)))
            .with_code(ErrorCode::CommandFailed)
    })?;
    let pid = Pid::from_child(&child);

    let waiting = smol::unblock(move || child.wait());
    let forwarding = async move {
        while let Some(signal) = signals.next().await {
            // SIGINT is not forwarded, because the terminal already sends it to the child.
            if let Ok(Signal::Term | Signal::Hup) = signal {
                terminate(pid);
            }
        }
        pending().await
    };
    Ok((pid, or(waiting, forwarding)))
}

/// Sends SIGTERM to the child, which may already have exited.
pub(crate) fn terminate(pid: Pid) {
    let _ = kill_process(pid, rustix::process::Signal::TERM);
}

/// Catches the signals that stop this process. A signal that the caller has ignored, as `nohup`
/// does, stays ignored, also in children.
pub(crate) fn stop_signals() -> io::Result<Signals> {
    let signals = [Signal::Int, Signal::Term, Signal::Hup];
    Signals::new(signals.into_iter().filter(|signal| !is_ignored(*signal)))
}

/// Waits for a stop signal.
pub(crate) async fn wait_for_stop(signals: &mut Signals) -> CliResult {
    signals.next().await;
    Ok(())
}

#[allow(unsafe_code)]
fn is_ignored(signal: Signal) -> bool {
    // SAFETY: all zeros are a valid `sigaction`. Without a new action, the call only writes the
    // current one into it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal as i32, std::ptr::null(), &raw mut action) == 0
            && action.sa_sigaction == libc::SIG_IGN
    }
}

/// Makes the kernel kill the child when this process dies. The child must be spawned from the main
/// thread.
#[allow(unsafe_code)]
pub(crate) fn kill_with_parent(command: &mut Command) {
    let parent = std::process::id().cast_signed();
    // SAFETY: between fork and exec this makes two system calls, and neither allocates nor locks.
    unsafe { command.pre_exec(move || exit_with_parent(parent)) };
}

/// Makes the kernel kill this process when the thread that spawned it exits. No signal is sent if
/// that has already happened, so this fails if the parent's PID is no longer `parent`.
pub(crate) fn exit_with_parent(parent: i32) -> io::Result<()> {
    set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?;
    if Pid::as_raw(getppid()) == parent { Ok(()) } else { Err(rustix::io::Errno::SRCH.into()) }
}
