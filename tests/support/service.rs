//! A board on which Solder runs as a systemd service. The script `systemctl` simulates systemd.
//!
//! A board is a machine that runs one Solder server. The script is `tests/support/systemctl`, and
//! commands find it first in their `PATH`. It runs a real server, and keeps its state in the
//! service's directory: `pid` has the server's process ID or 0, and `restarts` and `polls` get one
//! line for each call. The files `state`, `broken` and `retrying` make it simulate failures.

use std::fs;
use std::net::SocketAddr;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};

use tempfile::TempDir;

use crate::cli::Cli;
use crate::server::{self, free_address};
use crate::wait::until;
use crate::{failure, program, repo_path};

/// The service's directory holds `solder.toml`, the data directory `data`, and the server's `log`.
pub struct Service {
    dir: TempDir,
    address: SocketAddr,
}

impl Service {
    /// Starts a board called `kitchen`, and waits until it is healthy.
    pub fn start() -> Service {
        Service::with_config("listen-peer-urls = \"http://127.0.0.1:0\"\nname = \"kitchen\"\n")
    }

    /// Starts a board with these lines in its config file, and waits until it is healthy.
    pub fn with_config(config: &str) -> Service {
        let service = Service::stopped(free_address(), config);
        service.systemctl("restart");
        service.wait_until_ready();
        service
    }

    /// Creates a service that has not started yet. Its config file begins with the client URL.
    pub fn stopped(address: SocketAddr, config: &str) -> Service {
        let service = Service { dir: TempDir::new().expect("a temporary directory"), address };
        service
            .write("solder.toml", &format!("listen-client-urls = \"http://{address}\"\n{config}"));
        service.write("restarts", "");
        service.write("polls", "");
        service.write("pid", "0");
        fs::create_dir(service.path("data")).expect("a new directory");
        symlink(repo_path("tests/support/systemctl"), service.path("systemctl")).expect("a link");
        service
    }

    pub fn address(&self) -> SocketAddr {
        self.address
    }

    pub fn dir(&self) -> &Path {
        self.dir.path()
    }

    /// Returns the path of a file in the service's directory.
    pub fn path(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    #[track_caller]
    pub fn read(&self, name: &str) -> String {
        fs::read_to_string(self.path(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
    }

    #[track_caller]
    pub fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).unwrap_or_else(|error| panic!("{name}: {error}"));
    }

    /// Runs commands as the board's administrator would.
    pub fn cli(&self) -> Cli {
        Cli::new()
            .prepend_path(self.dir())
            .endpoint(self.address)
            .env("FAKE_SYSTEMD_DIR", self.dir())
            .env("FAKE_SYSTEMD_EXEC", program::emulated(program::solder()).join(" "))
            .env("CONFIGURATION_DIRECTORY", self.dir())
            .env("STATE_DIRECTORY", self.path("data"))
            // A command may have to wait for a restart on a busy machine.
            .env("SOLDER_COMMAND_TIMEOUT", "60s")
    }

    /// Runs `systemctl stop`, `restart` or `reload`. It does not wait for the server to be ready.
    #[track_caller]
    pub fn systemctl(&self, verb: &str) {
        self.cli().program(self.path("systemctl")).ok(verb);
    }

    /// Ends the server as a power cut would.
    #[track_caller]
    pub fn kill(&self) {
        self.systemctl("kill");
    }

    #[track_caller]
    pub fn wait_until_ready(&self) {
        until("the service is healthy", || server::is_healthy(self.address));
    }

    /// Makes `systemctl show` print these properties, such as `ActiveState=activating`. From now
    /// on, a restart starts no server.
    pub fn fake_state(&self, properties: &str) {
        self.write("state", properties);
    }

    /// Makes the next start fail, and every reload before it.
    pub fn fail_next_start(&self) {
        self.write("broken", "");
    }

    /// Makes systemd report that the service is between two failed starts.
    pub fn fake_auto_restart(&self) {
        self.write("retrying", "");
    }

    /// Returns how often the service has been started or restarted.
    pub fn start_count(&self) -> usize {
        self.read("restarts").lines().count()
    }

    /// Returns how often a command has asked for the service's state.
    pub fn poll_count(&self) -> usize {
        self.read("polls").lines().count()
    }

    /// Returns the backups that commands have made of the data directory.
    pub fn data_backups(&self) -> Vec<PathBuf> {
        let mut backups = Vec::new();
        for entry in fs::read_dir(self.dir()).expect("the service's directory") {
            let entry = entry.expect("a directory entry");
            if entry.file_name().to_string_lossy().starts_with("data.") {
                backups.push(entry.path());
            }
        }
        backups
    }

    /// Returns the output of all of the service's processes.
    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        self.cli().program(self.path("systemctl")).run("stop");
        failure::report_log("the service", || self.log());
    }
}
