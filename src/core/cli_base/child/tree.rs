//! Finds the descendants of this process in `/proc`.

use std::fmt::Display;
use std::process::Command;
use std::str::FromStr;
use std::time::Duration;
use std::{fs, io, thread};

use rustix::process::{Pid, Signal, WaitOptions, getpid, kill_process, set_child_subreaper, wait};

/// How often to look for processes that should exit. Only a parent is notified of an exit.
pub(super) const SCAN_INTERVAL: Duration = Duration::from_millis(100);

/// Sets whether descendants that lose their parent become children of this process. Returns false
/// if that is not supported, as in QEMU 7's user-mode emulation.
pub(super) fn adopt_orphans(is_enabled: bool) -> bool {
    set_child_subreaper(is_enabled.then(getpid)).is_ok()
}

/// Reports the wait status of each child that has exited. Returns whether any children remain.
pub(super) fn reap_children(mut on_exit: impl FnMut(Pid, i32)) -> bool {
    loop {
        match wait(WaitOptions::NOHANG) {
            Ok(Some((pid, status))) => on_exit(pid, status.as_raw()),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

/// The name of an environment variable that identifies orphans if they cannot be adopted.
#[derive(Clone)]
pub(super) struct Marker(String);

impl Marker {
    pub(super) fn add_to(command: &mut Command) -> Marker {
        let name = format!("_SOLDER_COMMAND_{:016X}", fastrand::u64(..));
        command.env(&name, "1");
        Marker(name)
    }

    fn is_on(&self, process: &Process) -> bool {
        let path = format!("/proc/{}/environ", process.id.pid.as_raw_nonzero());
        let variables = fs::read(path).unwrap_or_default();
        variables.split(|byte| *byte == 0).any(|variable| variable.starts_with(self.0.as_bytes()))
    }
}

/// Identifies a process even after its PID is reused.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct ProcessId {
    pub(super) pid: Pid,
    start_ticks: u64,
}

#[derive(Clone, Copy)]
pub(super) struct Process {
    pub(super) id: ProcessId,
    pub(super) parent: Pid,
}

/// The descendants of this process.
pub(super) struct ProcessTree {
    marker: Option<Marker>,
    /// Processes that started earlier are not part of the tree.
    since_ticks: u64,
    /// The result of the last scan. These processes stay in the tree if they lose their parent.
    known: Vec<ProcessId>,
}

impl ProcessTree {
    pub(super) fn new(marker: Option<Marker>) -> ProcessTree {
        ProcessTree { marker, since_ticks: 0, known: Vec::new() }
    }

    /// Leaves out the processes that are older than `first`.
    pub(super) fn started_since(self, first: Pid) -> ProcessTree {
        let ticks = Stat::read(first.as_raw_nonzero()).and_then(|stat| stat.field(START_TICKS));
        ProcessTree { since_ticks: ticks.unwrap_or(0), ..self }
    }

    /// Returns whether orphans become children of this process. If so, the last descendant to exit
    /// is a child, and causes SIGCHLD.
    pub(super) fn adopts_orphans(&self) -> bool {
        self.marker.is_none()
    }

    /// Lists the running descendants, oldest first. A shell therefore gets a signal before it can
    /// see its child exit and start the next.
    pub(super) fn scan(&mut self) -> Vec<Process> {
        let own_pid = getpid();
        let recent = all_processes().filter(|process| process.id.start_ticks >= self.since_ticks);
        let (mut found, mut others): (Vec<_>, Vec<_>) = recent.partition(|process| {
            process.parent == own_pid
                || self.known.contains(&process.id)
                || self.marker.as_ref().is_some_and(|marker| marker.is_on(process))
        });

        let mut next = 0;
        while let Some(parent) = found.get(next).map(|process| process.id.pid) {
            found.extend(others.extract_if(.., |process| process.parent == parent));
            next += 1;
        }

        found.sort_by_key(|process| process.id.start_ticks);
        self.known = found.iter().map(|process| process.id).collect();
        found
    }

    /// Sends SIGKILL to all descendants. Returns whether any process has received it.
    pub(super) fn kill(&mut self) -> bool {
        let mut has_killed = false;
        for process in self.scan() {
            has_killed |= kill_process(process.id.pid, Signal::KILL).is_ok();
        }
        has_killed
    }

    pub(super) fn kill_and_wait(&mut self) {
        while self.kill() {
            thread::sleep(SCAN_INTERVAL);
        }
    }
}

/// Returns false if `/proc` is missing, or has the PIDs of another namespace. Scans are then empty.
pub(super) fn can_scan() -> bool {
    let own_pid = std::process::id().to_string();
    fs::read_link("/proc/self").is_ok_and(|pid| pid.as_os_str() == own_pid.as_str())
}

fn all_processes() -> impl Iterator<Item = Process> {
    let pids = if can_scan() { numbered_entries("/proc").unwrap_or_default() } else { Vec::new() };
    pids.into_iter().filter_map(running_process)
}

fn running_process(pid: i32) -> Option<Process> {
    let stat = Stat::read(pid)?;
    // A process also appears as a zombie if only its main thread has exited.
    if stat.field(STATE) == Some('Z') && stat.field::<u32>(THREADS)? <= 1 {
        return None;
    }

    let id = ProcessId { pid: Pid::from_raw(pid)?, start_ticks: stat.field(START_TICKS)? };
    Some(Process { id, parent: Pid::from_raw(stat.field(PARENT)?)? })
}

/// Lists the names in `dir` that are numbers.
pub(super) fn numbered_entries(dir: &str) -> io::Result<Vec<i32>> {
    let entries = fs::read_dir(dir)?.flatten();
    Ok(entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok()).collect())
}

// The fields of `/proc/PID/stat`, numbered as in proc(5).
const STATE: usize = 3;
const PARENT: usize = 4;
const THREADS: usize = 20;
const START_TICKS: usize = 22;
const ARGUMENTS_ADDRESS: usize = 48;

/// The fields of `/proc/PID/stat`, from `STATE` on.
pub(super) struct Stat(String);

impl Stat {
    pub(super) fn read(pid: impl Display) -> Option<Stat> {
        let line = fs::read(format!("/proc/{pid}/stat")).ok()?;
        // The name before these fields may contain any byte, including a parenthesis.
        let fields = line.rsplit(|byte| *byte == b')').next()?;
        Some(Stat(String::from_utf8_lossy(fields).into_owned()))
    }

    /// The address of the command line in the process's memory.
    pub(super) fn arguments_address(&self) -> Option<u64> {
        self.field(ARGUMENTS_ADDRESS).filter(|address| *address != 0)
    }

    fn field<T: FromStr>(&self, number: usize) -> Option<T> {
        self.0.split_ascii_whitespace().nth(number - STATE)?.parse().ok()
    }
}
