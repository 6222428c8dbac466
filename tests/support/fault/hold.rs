//! Blocks a server's thread at a named point in the code (`solder_base::types::pause_point`), so that a
//! test can inspect or kill the server there.
//!
//! A test calls `new` before it starts the server, and `begin` to arm the hold. `wait` returns when
//! the thread is blocked, and `release` lets the thread continue. Calling `begin` twice is
//! harmless.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::server::Server;
use crate::wait::until_ok;

/// A server may process a lot of data before it gets to the point.
const ARRIVAL_TIMEOUT: Duration = Duration::from_secs(300);

/// The server waits while a file exists, and creates a second file when it begins to wait.
pub struct Hold {
    /// The test creates this file. The server waits at the point for as long as it exists.
    file: PathBuf,
    /// The server creates this file when it begins to wait, and `wait` removes it.
    reached_file: PathBuf,
}

impl Hold {
    /// Prepares the server's next process to be held at `point`. Nothing waits until
    /// [`Hold::begin`].
    pub fn new(server: &mut Server, point: &str) -> Hold {
        let hold = Hold { file: server.path("hold"), reached_file: server.path("hold.reached") };
        server.set_env("SOLDER_TEST_HOLD_AT", &format!("{point}={}", hold.file.display()));
        hold
    }

    /// From now on, the server waits whenever it gets to the point.
    pub fn begin(&self) {
        fs::write(&self.file, "").expect("the server's directory is writable");
    }

    /// Lets the server continue.
    pub fn release(&self) {
        // The hold may not have begun.
        let _ = fs::remove_file(&self.file);
    }

    /// Returns whether the server has got to the point since the last [`Hold::wait`].
    pub fn is_reached(&self) -> bool {
        self.reached_file.exists()
    }

    /// Waits until the server has got to the point.
    #[track_caller]
    pub fn wait(&self) {
        until_ok(ARRIVAL_TIMEOUT, || fs::remove_file(&self.reached_file));
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        self.release();
    }
}
