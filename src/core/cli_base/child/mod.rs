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
//! `Child::wait` returns only when the descendants have exited too, unless they may keep running:
//!
//! | the command | with a lock or a job | without |
//! |---|---|---|
//! | succeeds | they may finish, and the lease is still renewed | they keep running, as daemons |
//! | fails | they are stopped, so that a leftover cannot block a failover | they keep running |
//! | is stopped or killed | they are stopped | they are stopped |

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

use async_io::{Async, Timer};
use async_signal::{Signal, Signals};
use futures_lite::StreamExt as _;
use futures_lite::future::{or, poll_once};
use rustix::process::{Pid, WaitOptions, waitpid};
use solder_client::internal::Turn;

use self::channel::{Channel, Deadlines, Event, Request};
pub use self::fork::exit_with_parent;
pub use self::signals::{exit_by_signal, stop_signals, wait_for_stop};
pub use self::supervisor::STOP_TIME;
use self::terminal::SavedTerminal;
use self::tree::{Marker, ProcessTree};
use crate::{CliError, ErrorCode, go};

/// The longest time that is reserved for SIGKILL to take effect before a lease expires.
const KILL_MARGIN_MAX: Duration = Duration::from_secs(1);

/// After this wait for descendants, solder prints why it does not exit.
const NOTICE_DELAY: Duration = Duration::from_secs(2);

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
        let requests = or(self.forward_abort(abort), self.forward_renewals());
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

    /// Waits for the command, and then treats its descendants as the table above says.
    async fn wait_for_processes(&self, signals: Option<&Signals>) -> io::Result<ExitStatus> {
        let event = or(self.forward_signals(signals), self.receive()).await?;
        let Event::Exited { wait_status, was_aborted } = event else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        let status = ExitStatus::from_raw(wait_status);
        self.was_aborted.update(|earlier| earlier || was_aborted);

        // A signal for the whole process group may have ended the command first.
        poll_once(self.forward_signals::<()>(signals)).await;
        let was_stopped =
            self.last_signal.get().is_some() || self.was_aborted.get() || status.signal().is_some();

        let must_stop = match self.turn {
            _ if was_stopped => true,
            None => false,
            Some(_) if status.success() => !self.let_descendants_finish(signals).await?,
            Some(_) => true,
        };
        if must_stop {
            self.stop_descendants(signals).await?;
        }
        Ok(status)
    }

    /// Returns false if a stop signal arrives before all descendants have exited.
    async fn let_descendants_finish(&self, signals: Option<&Signals>) -> io::Result<bool> {
        let interrupted = async {
            self.next_signal(signals).await;
            Ok(false)
        };
        let finished = async { self.wait_for_descendants().await.map(|()| true) };
        let notice = async {
            Timer::after(NOTICE_DELAY).await;
            errln!("Warning: the command has exited. Waiting for its background processes");
            pending().await
        };
        or(interrupted, or(finished, notice)).await
    }

    async fn stop_descendants(&self, signals: Option<&Signals>) -> io::Result<()> {
        let after_ctrl_c = self.last_signal.get() == Some(Signal::Int);
        self.send(Request::StopDescendants { after_ctrl_c });
        or(self.forward_signals(signals), self.wait_for_descendants()).await?;

        if let Some(terminal) = &self.terminal {
            terminal.restore();
        }
        Ok(())
    }

    async fn wait_for_descendants(&self) -> io::Result<()> {
        let Event::AllExited { was_aborted } = self.receive().await? else {
            return Err(io::ErrorKind::InvalidData.into());
        };
        self.was_aborted.update(|earlier| earlier || was_aborted);
        Ok(())
    }

    async fn forward_abort<T>(&self, abort: impl Future<Output = ()>) -> T {
        abort.await;
        self.was_aborted.set(true);
        self.send(Request::Abort);
        pending().await
    }

    async fn forward_signals<T>(&self, signals: Option<&Signals>) -> T {
        loop {
            // SIGINT is not forwarded, because the terminal already sends it to the command.
            if self.next_signal(signals).await != Signal::Int {
                self.send(Request::Terminate);
            }
        }
    }

    async fn next_signal(&self, signals: Option<&Signals>) -> Signal {
        let Some(mut signals) = signals else { return pending().await };
        let Some(Ok(signal)) = signals.next().await else { return pending().await };
        self.last_signal.set(Some(signal));
        signal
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
