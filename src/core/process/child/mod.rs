//! Runs a user's command, so that neither it nor its descendants outlive their right to run.
//!
//! ```text
//!   solder ------------------> supervisor ------------------> command --> descendants
//!   renews the lease           has its own session            stays in solder's process group
//! ```
//!
//! The *supervisor* is a fork of this process. It adopts the command's orphans, so it finds them in
//! any process group or session. It knows when the lease ends, and signals for solder's process
//! group do not reach it. It can therefore stop the command even if solder is killed or suspended.
//!
//! The command needs no separate process group, so the terminal and the user's shell treat it as
//! part of solder's job.
//!
//! If the command exits by itself, its descendants keep running, because it may have started a
//! daemon. In every other case, `Child::wait` returns only when all of them have exited.

mod channel;
mod fork;
mod signals;
mod supervisor;
mod terminal;
mod tree;

use std::cell::Cell;
use std::future::pending;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use async_io::Async;
use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::{or, poll_once};
use rustix::process::{Pid, WaitOptions, waitpid};
use solder_client::client::Turn;

use self::channel::{Channel, Deadlines, Event, Request};
pub use self::fork::exit_with_parent;
pub use self::signals::{exit_by_signal, stop_signals, wait_for_stop};
pub use self::supervisor::STOP_TIME;
use self::terminal::SavedTerminal;
use self::tree::{Marker, ProcessTree};
use crate::{CliError, ErrorCode, go};

/// The longest time that is reserved for SIGKILL to take effect before a lease expires.
const KILL_MARGIN_MAX: Duration = Duration::from_secs(1);

/// A running command. Dropping it stops the command and its descendants.
pub struct Child<'a> {
    supervisor: Pid,
    channel: Async<Channel>,
    /// The command may run only while the lease of this turn lasts.
    turn: Option<&'a Turn<'a>>,
    /// The processes that this process inherits if the supervisor is killed.
    orphans: ProcessTree,
    terminal: Option<SavedTerminal>,
    last_signal: Cell<Option<Signal>>,
    was_aborted: Cell<bool>,
}

/// How a command has ended. A command that was stopped may have status 0 although it has not
/// finished its work.
pub struct ChildExit {
    pub status: ExitStatus,
    /// Whether this process has received a stop signal.
    pub was_signaled: bool,
    /// Whether the caller has aborted the command, or the lease was not renewed in time.
    pub was_aborted: bool,
}

/// Describes an error from `Child::spawn`.
pub fn spawn_error(command: &Command, error: &io::Error) -> CliError {
    CliError::other(format!("{}: {}", command.get_program().display(), go::reason(error)))
        .with_code(ErrorCode::CommandFailed)
}

impl<'a> Child<'a> {
    /// Starts `command`. If there is a `turn`, the caller must keep renewing its lease.
    pub fn spawn(command: &mut Command, turn: Option<&'a Turn<'a>>) -> io::Result<Self> {
        let terminal = SavedTerminal::save();
        let can_adopt = tree::adopt_orphans(true);
        let marker = (!can_adopt).then(|| Marker::add_to(command));

        let (channel, supervisor_end) = Channel::pair()?;
        let channel = Async::new(channel)?;
        let supervisor = fork::start(command, supervisor_end, turn.map(deadlines), marker.clone())?;

        Ok(Child {
            supervisor,
            channel,
            turn,
            orphans: ProcessTree::new(marker).started_since(supervisor),
            terminal,
            last_signal: Cell::new(None),
            was_aborted: Cell::new(false),
        })
    }

    /// Waits until the command has ended. A signal from `signals` asks the command to exit. If
    /// `abort` completes, the command is forced to exit.
    pub async fn wait(
        mut self,
        signals: Option<&Signals>,
        abort: impl Future<Output = ()>,
    ) -> ChildExit {
        let requests = or(
            self.forward_abort(abort),
            or(self.forward_signals(signals), self.forward_renewals()),
        );
        let Ok(status) = or(requests, self.wait_for_processes(signals)).await else {
            self.exit_with_supervisor()
        };

        // Leave any daemons to init.
        tree::adopt_orphans(false);
        self.send(Request::Release);
        self.reap_supervisor();

        ChildExit {
            status,
            was_signaled: self.last_signal.get().is_some(),
            was_aborted: self.was_aborted.get(),
        }
    }

    /// Waits for the command, and then stops its descendants unless it has exited by itself.
    async fn wait_for_processes(&self, signals: Option<&Signals>) -> io::Result<ExitStatus> {
        let Event::Exited { wait_status, was_aborted } = self.receive().await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let status = ExitStatus::from_raw(wait_status);
        self.was_aborted.set(self.was_aborted.get() || was_aborted);

        // A signal for the whole process group may have ended the command first.
        poll_once(self.forward_signals::<()>(signals)).await;
        let signal = self.last_signal.get();

        if signal.is_some() || self.was_aborted.get() || status.signal().is_some() {
            self.send(Request::StopDescendants { after_ctrl_c: signal == Some(Signal::Int) });
            self.receive().await?;
            if let Some(terminal) = &self.terminal {
                terminal.restore();
            }
        }
        Ok(status)
    }

    async fn forward_abort<T>(&self, abort: impl Future<Output = ()>) -> T {
        abort.await;
        self.was_aborted.set(true);
        self.send(Request::Abort);
        pending().await
    }

    async fn forward_signals<T>(&self, signals: Option<&Signals>) -> T {
        let Some(mut signals) = signals else { return pending().await };
        while let Some(Ok(signal)) = signals.next().await {
            self.last_signal.set(Some(signal));
            // SIGINT is not forwarded, because the terminal already sends it to the command.
            if signal != Signal::Int {
                self.send(Request::Terminate);
            }
        }
        pending().await
    }

    async fn forward_renewals<T>(&self) -> T {
        let Some(turn) = self.turn else { return pending().await };
        loop {
            turn.renewed().await;
            self.send(Request::Renew(deadlines(turn)));
        }
    }

    fn send(&self, request: Request) {
        self.channel.get_ref().send(&request);
    }

    async fn receive(&self) -> io::Result<Event> {
        self.channel.read_with(Channel::receive).await
    }

    fn reap_supervisor(&self) {
        let _ = waitpid(Some(self.supervisor), WaitOptions::empty());
        // As PID 1 of a container, this process also inherits the daemons of earlier commands.
        tree::reap_children(|_, _| {});
    }

    /// The supervisor was killed. It stands for this process, as in `kill -9 $PPID`, so this
    /// process ends in the same way.
    fn exit_with_supervisor(&mut self) -> ! {
        self.reap_supervisor();
        self.orphans.kill_and_wait();
        exit_by_signal(Signal::Kill)
    }
}

fn deadlines(turn: &Turn<'_>) -> Deadlines {
    let terminate_at = turn.gives_up_at();
    let expires_at = turn.expires_at();
    let margin = ((expires_at - terminate_at) / 2).min(KILL_MARGIN_MAX);
    Deadlines { terminate_at: terminate_at.into(), kill_at: (expires_at - margin).into() }
}
