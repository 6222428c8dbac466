//! The supervisor's main loop, which decides when each process gets SIGTERM and SIGKILL. It runs in
//! a fork, so the rules in `fork` apply.
//!
//! An *abort* signals all processes at once, because another holder may start soon. An orderly stop
//! signals parents first, because a program may want to stop its children in its own way.

use std::io::ErrorKind;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::process::{Pid, Signal, getppid, kill_process};

use super::channel::{Channel, Deadlines, Event, Request};
use super::signals::SignalFd;
use super::tree::{self, Process, ProcessId, ProcessTree, SCAN_INTERVAL};

/// How long a process may take to stop its children before they get SIGTERM anyway. A shell does
/// not run a trap until its foreground child exits.
const PARENT_GRACE: Duration = Duration::from_secs(2);

/// How long descendants may run after an orderly stop of the command. The lock is still held.
const DESCENDANT_GRACE: Duration = Duration::from_secs(5);

/// How long an orderly stop takes at most, if the command itself does not delay it.
pub const STOP_TIME: Duration = PARENT_GRACE.saturating_add(DESCENDANT_GRACE);

/// The time until SIGKILL after `Request::Abort`. The next holder may be running already.
const ABORT_GRACE: Duration = Duration::from_millis(500);

/// The time until SIGKILL after solder has died, unless the lease ends earlier.
const ORPHAN_GRACE: Duration = Duration::from_secs(2);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    /// The command runs with this PID.
    Running(Pid),
    /// The command has exited. Its descendants run until they exit, or solder decides otherwise.
    Exited,
    /// The command's descendants must exit too.
    Stopping {
        after_ctrl_c: bool,
    },
    AllExited,
}

pub(super) struct Supervisor {
    solder: Pid,
    /// `None` after solder has died.
    channel: Option<Channel>,
    phase: Phase,
    tree: ProcessTree,
    lease: Option<Deadlines>,
    is_aborted: bool,
    /// The descendants that have received SIGTERM. A second signal could interrupt their cleanup.
    terminated: Vec<ProcessId>,
    /// The end of `PARENT_GRACE`, and the processes that ran when it began. Newer processes are
    /// probably part of a cleanup.
    delayed: Option<(Instant, Vec<ProcessId>)>,
    kill_at: Option<Instant>,
}

impl Supervisor {
    pub(super) fn new(
        solder: Pid,
        channel: Channel,
        command: Pid,
        tree: ProcessTree,
        lease: Option<Deadlines>,
    ) -> Supervisor {
        Supervisor {
            solder,
            channel: Some(channel),
            phase: Phase::Running(command),
            tree,
            lease,
            is_aborted: false,
            terminated: Vec::new(),
            delayed: None,
            kill_at: None,
        }
    }

    /// Runs until solder releases the supervisor, or until solder and all processes have exited.
    pub(super) fn run(mut self, signals: &SignalFd) {
        while self.channel.is_some() || self.phase != Phase::AllExited {
            self.wait(signals);
            self.forward_signals(signals);

            while let Some(request) = self.receive() {
                match request {
                    Request::Renew(deadlines) => self.lease = Some(deadlines),
                    Request::Terminate => self.terminate_command(),
                    Request::Abort => self.abort(Instant::now() + ABORT_GRACE),
                    Request::StopDescendants { after_ctrl_c } => {
                        self.stop_descendants(after_ctrl_c)
                    }
                    Request::Release if self.is_aborted => self.channel = None,
                    Request::Release => return,
                }
            }

            self.enforce_deadlines();
            self.collect_exits();
        }
    }

    /// Waits for a request, a signal or the next deadline.
    fn wait(&self, signals: &SignalFd) {
        let now = Instant::now();
        let must_scan = match self.phase {
            Phase::Exited => !self.tree.adopts_orphans(),
            Phase::Stopping { .. } => true,
            Phase::Running(_) | Phase::AllExited => false,
        };
        let deadlines = [
            self.lease.map(|lease| lease.terminate_at.get()),
            self.delayed.as_ref().map(|(due, _)| *due),
            self.kill_at,
            must_scan.then_some(now + SCAN_INTERVAL),
        ];
        let next = deadlines.into_iter().flatten().min();
        let timeout =
            next.and_then(|at| Timespec::try_from(at.saturating_duration_since(now)).ok());

        let mut fds = vec![PollFd::new(signals, PollFlags::IN)];
        fds.extend(self.channel.as_ref().map(|channel| PollFd::new(channel, PollFlags::IN)));
        // After an error, the caller finds nothing to do and waits again.
        let _ = poll(&mut fds, timeout.as_ref());
    }

    /// Passes stop signals on to solder, so that a command can use `kill $PPID`.
    fn forward_signals(&self, signals: &SignalFd) {
        while let Some(number) = signals.receive() {
            if let Some(signal) = Signal::from_named_raw(number)
                && [Signal::INT, Signal::TERM, Signal::HUP].contains(&signal)
                && getppid() == Some(self.solder)
            {
                let _ = kill_process(self.solder, signal);
            }
        }
    }

    /// Returns the next request, if there is any. Aborts the command if solder has died.
    fn receive(&mut self) -> Option<Request> {
        match self.channel.as_ref()?.receive() {
            Ok(request) => Some(request),
            Err(error) if error.kind() == ErrorKind::WouldBlock => None,
            Err(_) => {
                self.channel = None;
                self.abort(Instant::now() + ORPHAN_GRACE);
                None
            }
        }
    }

    fn send(&self, event: Event) {
        if let Some(channel) = &self.channel {
            channel.send(&event);
        }
    }

    fn terminate_command(&mut self) {
        if let Phase::Running(command) = self.phase {
            self.start_parent_grace();
            terminate(command);
        }
    }

    fn stop_descendants(&mut self, after_ctrl_c: bool) {
        if self.phase != Phase::Exited {
            return;
        }

        self.phase = Phase::Stopping { after_ctrl_c };
        if !self.is_aborted {
            self.start_parent_grace();
            self.kill_by(Instant::now() + DESCENDANT_GRACE);
        }
    }

    fn start_parent_grace(&mut self) {
        if self.delayed.is_none() {
            let running = self.tree.scan().iter().map(|process| process.id).collect();
            self.delayed = Some((Instant::now() + PARENT_GRACE, running));
        }
    }

    /// Sends SIGTERM to all processes, and schedules SIGKILL.
    fn abort(&mut self, kill_at: Instant) {
        // A lease that is running out leaves a known time for cleanup, which applies instead.
        if let Some(lease) = self.lease.take_if(|lease| lease.terminate_at.get() <= Instant::now())
        {
            self.kill_by(lease.kill_at.get());
        } else if !self.is_aborted {
            self.kill_by(kill_at);
        }
        if self.is_aborted {
            return;
        }

        self.is_aborted = true;
        let processes = self.tree.scan();
        if let Phase::Running(command) = self.phase {
            terminate(command);
        }
        self.terminate_descendants(&processes, |_| true);
    }

    fn kill_by(&mut self, deadline: Instant) {
        self.kill_at = Some(self.kill_at.map_or(deadline, |earlier| earlier.min(deadline)));
    }

    fn enforce_deadlines(&mut self) {
        let now = Instant::now();
        if let Some(lease) = self.lease.filter(|lease| lease.terminate_at.get() <= now) {
            self.abort(lease.kill_at.get());
        }

        if let Some((_, due)) = self.delayed.take_if(|(at, _)| *at <= now) {
            let processes = self.tree.scan();
            self.terminate_descendants(&processes, |process| due.contains(&process.id));
        }

        if self.kill_at.is_some_and(|at| at <= now) {
            self.tree.kill();
            // A process may fork during the scan, so repeat it until nothing is left.
            self.kill_at = Some(now + SCAN_INTERVAL);
            if let Phase::Running(command) = self.phase {
                let _ = kill_process(command, Signal::KILL);
            }
        }
    }

    /// Reaps children, and moves to the next phase if the processes of this phase have exited.
    fn collect_exits(&mut self) {
        let has_children = tree::reap_children(|pid, wait_status| {
            if self.phase == Phase::Running(pid) {
                self.phase = Phase::Exited;
                self.send(Event::Exited { wait_status, was_aborted: self.is_aborted });
            }
        });

        if self.phase == Phase::Exited && self.is_aborted {
            self.stop_descendants(false);
        }

        match self.phase {
            Phase::Exited if !has_children => {
                let has_orphans = !self.tree.adopts_orphans() && !self.tree.scan().is_empty();
                if !has_orphans {
                    self.finish();
                }
            }
            Phase::Stopping { after_ctrl_c } => self.continue_stop(has_children, after_ctrl_c),
            Phase::Running(_) | Phase::Exited | Phase::AllExited => {}
        }
    }

    fn finish(&mut self) {
        self.phase = Phase::AllExited;
        self.kill_at = None;
        self.send(Event::AllExited { was_aborted: self.is_aborted });
    }

    fn continue_stop(&mut self, has_children: bool, after_ctrl_c: bool) {
        let processes = self.tree.scan();
        let has_missed_children = has_children && tree::can_scan();
        if processes.is_empty() && !has_missed_children {
            self.finish();
        } else if !after_ctrl_c {
            // After Ctrl-C, the orphans have had a signal from the terminal already.
            self.terminate_descendants(&processes, |process| {
                processes.iter().all(|other| other.id.pid != process.parent)
            });
        }
    }

    fn terminate_descendants(&mut self, running: &[Process], is_due: impl Fn(&Process) -> bool) {
        self.terminated.retain(|id| running.iter().any(|process| process.id == *id));

        for process in running {
            let is_command = self.phase == Phase::Running(process.id.pid);
            if !is_command && is_due(process) && !self.terminated.contains(&process.id) {
                self.terminated.push(process.id);
                terminate(process.id.pid);
            }
        }
    }
}

/// Sends SIGTERM, and resumes a suspended process so that it can clean up. The process may have
/// exited already.
fn terminate(pid: Pid) {
    let _ = kill_process(pid, Signal::TERM);
    let _ = kill_process(pid, Signal::CONT);
}
