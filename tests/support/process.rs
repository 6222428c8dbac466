//! A program that runs during a test, and is killed when the test ends.

use std::fs::File;
use std::io::{Read, Write};
use std::os::fd::OwnedFd;
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use rustix::fs::{Mode, OFlags};
use rustix::process::{Pid, Signal, kill_process};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};

use crate::cli::Output;
use crate::failure;
use crate::wait::{TIMEOUT, until_ok};

/// A running program whose output is collected. If the test fails, the output is printed.
pub struct Process {
    command_line: String,
    child: Child,
    stdin: Option<File>,
    stdout: Collector,
    stderr: Collector,
    is_on_terminal: bool,
    /// Set once the test has taken the [`Output`], which then need not be printed.
    is_output_taken: bool,
}

impl Process {
    /// Starts the command. To [`write`](Process::write) to it, make its standard input a pipe.
    pub fn spawn(mut command: Command) -> Process {
        command.stdout(Stdio::piped()).stderr(Stdio::piped());
        let (command_line, mut child) = spawn(command);
        Process {
            command_line,
            stdin: child.stdin.take().map(|pipe| OwnedFd::from(pipe).into()),
            stdout: Collector::start(child.stdout.take().expect("a pipe")),
            stderr: Collector::start(child.stderr.take().expect("a pipe")),
            child,
            is_on_terminal: false,
            is_output_taken: false,
        }
    }

    /// Starts the command on a pseudo-terminal. [`Process::stdout`] returns all that it prints.
    pub fn spawn_on_terminal(mut command: Command) -> Process {
        let (test_end, program_end) = open_terminal();
        let duplicate = |file: &File| file.try_clone().expect("a free descriptor");
        command.stdin(duplicate(&program_end)).stdout(duplicate(&program_end)).stderr(program_end);

        let (command_line, child) = spawn(command);
        Process {
            command_line,
            child,
            stdin: Some(duplicate(&test_end)),
            stdout: Collector::start(test_end),
            stderr: Collector::start(std::io::empty()),
            is_on_terminal: true,
            is_output_taken: false,
        }
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    pub fn is_running(&mut self) -> bool {
        self.child.try_wait().expect("a child of this process").is_none()
    }

    /// Writes to the standard input.
    pub fn write(&mut self, input: &str) {
        let stdin = self.stdin.as_mut().expect("the standard input is open");
        stdin.write_all(input.as_bytes()).expect("the program reads its input");
    }

    pub fn close_stdin(&mut self) {
        self.stdin = None;
    }

    pub(crate) fn write_and_close_stdin(&mut self, input: Vec<u8>) {
        let mut stdin = self.stdin.take().expect("the standard input is open");
        // The program may exit without reading its input, so an error is not a failure.
        thread::spawn(move || stdin.write_all(&input));
    }

    /// Returns the standard output so far.
    pub fn stdout(&self) -> String {
        let text = self.stdout.text();
        if self.is_on_terminal { text.replace("\r\n", "\n") } else { text }
    }

    /// Returns the standard error so far.
    pub fn stderr(&self) -> String {
        self.stderr.text()
    }

    /// Waits until the standard output satisfies `is_expected`, and returns it.
    #[track_caller]
    pub fn wait_for_stdout(&self, is_expected: impl Fn(&str) -> bool) -> String {
        wait_for_text(|| self.stdout(), is_expected)
    }

    /// Waits until the standard error satisfies `is_expected`, and returns it.
    #[track_caller]
    pub fn wait_for_stderr(&self, is_expected: impl Fn(&str) -> bool) -> String {
        wait_for_text(|| self.stderr(), is_expected)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(Pid::from_child(&self.child), signal).expect("the program is running");
    }

    /// Stops the program with SIGTERM, as systemd does.
    #[track_caller]
    pub fn terminate(self) -> Output {
        self.signal(Signal::TERM);
        self.wait()
    }

    /// Waits until the program has exited, and it and its children have closed their output.
    #[track_caller]
    pub fn wait(self) -> Output {
        self.wait_within(TIMEOUT)
    }

    #[track_caller]
    pub fn wait_within(mut self, timeout: Duration) -> Output {
        let code = self.wait_for_exit_within(timeout);
        until_ok(timeout, || {
            let is_closed = self.stdout.is_finished() && self.stderr.is_finished();
            is_closed.then_some(()).ok_or("a child of the program keeps its output open")
        });

        self.is_output_taken = true;
        let command_line = self.command_line.clone();
        Output { command_line, code, stdout: self.stdout(), stderr: self.stderr() }
    }

    /// Waits only for the program itself, and returns its exit code. Its output may be incomplete.
    #[track_caller]
    pub fn wait_for_exit(&mut self) -> Option<i32> {
        self.wait_for_exit_within(TIMEOUT)
    }

    #[track_caller]
    fn wait_for_exit_within(&mut self, timeout: Duration) -> Option<i32> {
        let status = until_ok(timeout, || {
            let status = self.child.try_wait().expect("a child of this process");
            status.ok_or("the program is still running")
        });
        status.code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // The program may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();

        if !self.is_output_taken {
            let title = format!("`{}`", self.command_line);
            failure::report_log(&title, || self.stdout() + &self.stderr());
        }
    }
}

/// Starts the command, and returns its command line for messages. Dropping `command` closes this
/// process's copies of the child's descriptors.
fn spawn(mut command: Command) -> (String, Child) {
    let words = std::iter::once(command.get_program()).chain(command.get_args());
    let words: Vec<_> = words.map(|word| word.to_string_lossy()).collect();
    let command_line = words.join(" ");

    let child = command.spawn().unwrap_or_else(|error| panic!("`{command_line}`: {error}"));
    (command_line, child)
}

#[track_caller]
fn wait_for_text(read: impl Fn() -> String, is_expected: impl Fn(&str) -> bool) -> String {
    until_ok(TIMEOUT, || {
        let text = read();
        if is_expected(&text) { Ok(text) } else { Err(format!("unexpected output: {text}")) }
    })
}

/// Opens a pseudo-terminal. Returns the test's end, and the program's end.
pub fn open_terminal() -> (File, File) {
    let flags = OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC;
    let test_end = openpt(flags).expect("a pseudo-terminal");
    grantpt(&test_end).and_then(|()| unlockpt(&test_end)).expect("access to the terminal");

    let path = ptsname(&test_end, Vec::new()).expect("the terminal's path");
    let flags = OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC;
    let program_end = rustix::fs::open(&path, flags, Mode::empty()).expect("the other end");
    (test_end.into(), program_end.into())
}

/// Reads a stream in a separate thread, so that the program never blocks on a full pipe.
struct Collector {
    bytes: Arc<Mutex<Vec<u8>>>,
    reader: JoinHandle<()>,
}

impl Collector {
    fn start(mut stream: impl Read + Send + 'static) -> Collector {
        let bytes = Arc::new(Mutex::new(Vec::new()));
        let shared = bytes.clone();
        let reader = thread::spawn(move || {
            let mut buffer = [0; 8192];
            // A closed terminal reports an error instead of the end of the file.
            while let Ok(count @ 1..) = stream.read(&mut buffer) {
                shared.lock().unwrap_or_else(PoisonError::into_inner).extend(&buffer[..count]);
            }
        });
        Collector { bytes, reader }
    }

    fn text(&self) -> String {
        let bytes = self.bytes.lock().unwrap_or_else(PoisonError::into_inner);
        String::from_utf8_lossy(&bytes).into_owned()
    }

    fn is_finished(&self) -> bool {
        self.reader.is_finished()
    }
}
