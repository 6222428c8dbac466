//! Importing snapshots of etcd with `snapshot status`, `snapshot restore` and `restore`.
//!
//! Some tests use the saved snapshots in `tests/data/etcd`. The others run a real etcd, whose path
//! is in the variable `ETCD`.

mod histories;
mod rejections;
mod samples;

use std::path::{Path, PathBuf};

use test_support::cli::Args;
use test_support::{Cli, Server, repo_path, require};

/// Returns the path of a snapshot that this version of etcd has saved. `tests/data/README.md` lists
/// its content.
fn sample_snapshot(version: &str) -> PathBuf {
    repo_path(format!("tests/data/etcd/{version}.db"))
}

/// Runs commands that need no server.
fn cli_without_server() -> Cli {
    Server::new().cli()
}

/// Returns the arguments that import `snapshot` into `data_dir`.
fn snapshot_restore_args(snapshot: &Path, data_dir: &Path, flags: &str) -> Vec<String> {
    let snapshot = snapshot.to_str().unwrap();
    let data_dir = data_dir.to_str().unwrap();

    let mut args = ["snapshot", "restore", snapshot, "--data-dir", data_dir].into_words();
    args.extend(flags.into_words());
    args
}

/// Returns a stopped server whose data is imported from `snapshot`.
#[track_caller]
fn import_into_new_server(snapshot: &Path) -> Server {
    import_with_flags(snapshot, "")
}

#[track_caller]
fn import_with_flags(snapshot: &Path, flags: &str) -> Server {
    let server = Server::new();
    server.cli().ok(snapshot_restore_args(snapshot, &server.data_dir(), flags));
    server
}

/// A real etcd, with `etcdctl` and `etcdutl` in the same directory.
struct Etcd {
    server: Server,
    binary: PathBuf,
}

impl Etcd {
    fn start() -> Etcd {
        Etcd::start_with_flags("")
    }

    fn start_with_flags(flags: &str) -> Etcd {
        let binary = require::etcd();
        let server = Server::new().binary(binary.clone()).args("--unsafe-no-fsync").args(flags);
        Etcd { server: server.started(), binary }
    }

    fn etcdctl(&self) -> Cli {
        Cli::new()
            .program(self.binary.with_file_name("etcdctl"))
            .env("ETCDCTL_ENDPOINTS", self.server.address().to_string())
            // The default timeouts are too short for a busy machine.
            .env("ETCDCTL_DIAL_TIMEOUT", "2m")
            .env("ETCDCTL_COMMAND_TIMEOUT", "2m")
    }

    fn etcdutl(&self) -> Cli {
        Cli::new().program(self.binary.with_file_name("etcdutl"))
    }

    /// Saves a snapshot, and returns its path.
    fn save_snapshot(&self) -> PathBuf {
        let file = self.server.path("etcd.db");
        self.etcdctl().ok(["snapshot", "save", file.to_str().unwrap()]);
        file
    }
}
