//! Starts headless Chromium processes, and exchanges DevTools protocol messages with them over
//! pipes. Each message is JSON, followed by a zero byte.

use std::env;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::sync::{Mutex, MutexGuard, TryLockError};

use serde_json::{Value, json};
use test_support::{require, wait};

const PROGRAM_NAMES: [&str; 3] = ["chromium", "chromium-browser", "google-chrome"];

const FLAGS: &[&str] = &[
    "--headless=new",
    "--remote-debugging-pipe",
    // The sandbox does not start as root, and the only pages are those of the tests.
    "--no-sandbox",
    "--disable-gpu",
    "--disable-dev-shm-usage",
    "--no-first-run",
    "--no-proxy-server",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-extensions",
    "--disable-sync",
    // The browser does not know the CA of a test's server.
    "--ignore-certificate-errors",
];

/// Starting Chromium takes longer than most tests, so the tests share a few processes.
static POOL: [Mutex<Option<Chromium>>; 4] = [const { Mutex::new(None) }; 4];

/// An entry of the pool that one test has locked. Setting it to `None` stops the process.
pub(super) type PoolEntry = MutexGuard<'static, Option<Chromium>>;

/// A running Chromium. It exits when its input is closed, at the latest when the tests end.
pub(super) struct Chromium {
    _child: Child,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    last_id: u64,
}

impl Chromium {
    /// Waits for a Chromium that no other test is using.
    pub(super) fn acquire() -> PoolEntry {
        let Some(program) = find_program() else {
            require::missing_software("the program chromium");
        };

        // Many other tests may get their turn first.
        let timeout = 10 * wait::TIMEOUT;
        let mut entry =
            wait::until_ok(timeout, || lock_free_entry().ok_or("all browsers are in use"));
        if entry.is_none() {
            *entry = Some(Chromium::start(&program));
        }
        entry
    }

    fn start(program: &Path) -> Chromium {
        // Chromium reads from descriptor 3 and writes to descriptor 4. A shell connects them to its
        // own standard input and output, and removes the profile directory after Chromium has
        // exited. In the script, `$0` is the profile directory, and `$@` is Chromium with its
        // flags.
        let profile = tempfile::tempdir().unwrap().keep();
        let mut child = Command::new("sh")
            .args(["-c", r#""$@" 3<&0 4>&1; rm -rf "$0""#])
            .arg(&profile)
            .arg(program)
            .args(FLAGS)
            .arg(format!("--user-data-dir={}", profile.display()))
            .arg("about:blank")
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();

        let input = child.stdin.take().unwrap();
        let output = BufReader::new(child.stdout.take().unwrap());
        Chromium { _child: child, input, output, last_id: 0 }
    }

    /// Sends a request to the page with this session, or else to the browser itself. Returns the id
    /// that the response will have.
    pub(super) fn send(&mut self, session: Option<&str>, method: &str, params: Value) -> u64 {
        self.last_id += 1;
        let mut request = json!({"id": self.last_id, "method": method, "params": params});
        if let Some(session) = session {
            request["sessionId"] = json!(session);
        }
        self.input.write_all(format!("{request}\0").as_bytes()).unwrap();
        self.last_id
    }

    /// Waits for the next response or event.
    pub(super) fn receive(&mut self) -> Value {
        let mut message = Vec::new();
        self.output.read_until(0, &mut message).unwrap();
        assert_eq!(message.pop(), Some(0), "Chromium has exited");
        serde_json::from_slice(&message).unwrap()
    }
}

fn find_program() -> Option<PathBuf> {
    let path = env::var_os("PATH")?;
    let mut candidates =
        env::split_paths(&path).flat_map(|dir| PROGRAM_NAMES.map(|name| dir.join(name)));
    candidates.find(|candidate| candidate.is_file())
}

fn lock_free_entry() -> Option<PoolEntry> {
    for entry in &POOL {
        match entry.try_lock() {
            Ok(guard) => return Some(guard),
            // A failed test has poisoned the lock, but has also emptied the entry.
            Err(TryLockError::Poisoned(error)) => return Some(error.into_inner()),
            Err(TryLockError::WouldBlock) => {}
        }
    }
    None
}
