//! A command that runs beside the test, and ends with it.

use std::fs;
use std::process::{Child, Command, Stdio};

use rustix::process::{Pid, Signal, kill_process};
use tempfile::NamedTempFile;
use test_support::wait::until_ok;

use super::board::PATIENCE;

pub(crate) struct Running {
    child: Child,
    errors: NamedTempFile,
}

impl Running {
    pub(crate) fn start(command: &mut Command) -> Running {
        Running::with_stdout(command, Stdio::null())
    }

    pub(crate) fn with_stdout(command: &mut Command, stdout: Stdio) -> Running {
        let errors = NamedTempFile::new().expect("a file");
        let child = command.stdout(stdout).stderr(errors.reopen().expect("it is there")).spawn();
        Running { child: child.expect("the command starts"), errors }
    }

    pub(crate) fn errors(&self) -> String {
        fs::read_to_string(self.errors.path()).expect("text")
    }

    #[track_caller]
    pub(crate) fn until(&self, mut holds: impl FnMut() -> bool) {
        until_ok(PATIENCE, || if holds() { Ok(()) } else { Err(self.errors()) });
    }

    #[track_caller]
    pub(crate) fn says(&self, text: &str) {
        self.until(|| self.errors().contains(text));
    }

    pub(crate) fn id(&self) -> u32 {
        self.child.id()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("it runs");
    }

    /// Stops it as systemd does, and gives its exit status.
    pub(crate) fn stop(mut self) -> Option<i32> {
        self.signal(Signal::TERM);
        self.child.wait().expect("it ends").code()
    }
}

/// As `kill -9`.
impl Drop for Running {
    fn drop(&mut self) {
        // It may have ended by itself.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

#[track_caller]
pub(crate) fn assert_has(text: &str, part: &str) {
    assert!(text.contains(part), "{part:?} is not in {text:?}");
}
