//! Holds a server at a point that it names (`solder_base::types::hold`), so that a test can look at
//! it there or kill it.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::server::Server;
use super::wait::until_ok;

/// Far more than it takes, on any machine.
const PATIENCE: Duration = Duration::from_secs(300);

/// See the module.
pub struct Hold {
    file: PathBuf,
    reached: PathBuf,
}

impl Hold {
    /// From its next start on the server can be held at this point. `dir`: for files of the hold's
    /// own.
    pub fn new(server: &mut Server, point: &str, dir: &Path) -> Hold {
        let hold = Hold { file: dir.join("hold"), reached: dir.join("hold.reached") };
        server.set_environment("SOLDER_TEST_HOLD_AT", &format!("{point}={}", hold.file.display()));
        hold
    }

    /// The server waits whenever it comes to the point from now on.
    pub fn begin(&self) {
        fs::write(&self.file, "").expect("a directory");
    }

    /// Whether the server has come to the point since the last `wait`.
    pub fn is_reached(&self) -> bool {
        self.reached.exists()
    }

    /// Waits until it is there. It stays until it is killed, or the hold ends.
    pub fn wait(&self) {
        until_ok(PATIENCE, || fs::remove_file(&self.reached));
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        // It is gone with its directory, if not now.
        let _ = fs::remove_file(&self.file);
    }
}
