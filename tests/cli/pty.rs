//! Runs a command with its output on a pseudo-terminal.

use std::fs::File;
use std::io::Read as _;
use std::process::{Child, Command};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};

use rustix::fs::{Mode, OFlags};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use test_support::wait::{TIMEOUT, until, until_ok};

/// Opens a pseudo-terminal. Returns the test's end, and the program's end.
pub(super) fn terminal() -> (File, File) {
    let master =
        openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC).expect("a pty");
    grantpt(&master).and_then(|()| unlockpt(&master)).expect("access to the pty");
    let name = ptsname(&master, Vec::new()).expect("a name");
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let slave = rustix::fs::open(&name, flags, Mode::empty()).expect("the other end");
    (master.into(), slave.into())
}

/// The command is killed when this is dropped.
pub(super) struct OnTerminal {
    child: Child,
    output: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl OnTerminal {
    pub(super) fn start(mut command: Command) -> OnTerminal {
        let (mut master, slave) = terminal();
        let second = slave.try_clone().expect("a second handle");
        let child = command.stdout(slave).stderr(second).spawn().expect("the command starts");
        let output = Arc::new(Mutex::new(Vec::new()));
        let received = output.clone();
        let reader = thread::spawn(move || {
            let mut buffer = [0; 4096];
            // The read fails once the command has closed the terminal.
            while let Ok(count @ 1..) = master.read(&mut buffer) {
                received.lock().expect("not poisoned").extend_from_slice(&buffer[..count]);
            }
        });
        OnTerminal { child, output, reader }
    }

    fn output(&self) -> String {
        String::from_utf8_lossy(&self.output.lock().expect("not poisoned")).replace("\r\n", "\n")
    }

    /// Waits until the output satisfies `is_complete`, and returns it.
    #[track_caller]
    pub(super) fn wait_for(&self, is_complete: impl Fn(&str) -> bool) -> String {
        until_ok(TIMEOUT, || {
            Some(self.output()).filter(|text| is_complete(text)).ok_or_else(|| self.output())
        })
    }

    /// Waits for the command to succeed, and returns its output.
    #[track_caller]
    pub(super) fn finish(mut self) -> String {
        until("the command has closed the terminal", || self.reader.is_finished());
        assert!(self.child.wait().expect("an exit status").success(), "{}", self.output());
        self.output()
    }
}

impl Drop for OnTerminal {
    fn drop(&mut self) {
        // The command may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
