//! Importing snapshots of etcd with `snapshot status`, `snapshot restore` and `restore`.

mod histories;
mod rejections;
mod samples;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tempfile::TempDir;
use test_support::server::Server;
use test_support::skip;

use super::board::Board;

/// The path of a snapshot that this version of etcd has saved. `tests/data/README.md` lists the
/// data.
fn sample(version: &str) -> String {
    format!("{}/tests/data/etcd/{version}.db", env!("CARGO_MANIFEST_DIR"))
}

fn text(path: &Path) -> &str {
    path.to_str().expect("a UTF-8 path")
}

/// A board that has no data yet, and is not running.
struct Target {
    board: Board,
    home: TempDir,
}

impl Target {
    fn new() -> Target {
        let home = TempDir::new().expect("a temporary directory");
        Target { board: Board(Server::in_dir(home.path())), home }
    }

    fn import(&self, file: &str, flags: &[&str]) {
        self.import_into(&self.board.0.data_dir(), file, flags);
    }

    fn import_into(&self, dir: &Path, file: &str, flags: &[&str]) {
        self.board.ok(&[&["snapshot", "restore", file, "--data-dir", text(dir)], flags].concat());
    }

    /// Imports a snapshot, and starts the server.
    fn serving(file: &str, flags: &[&str]) -> Target {
        let mut target = Target::new();
        target.import(file, flags);
        target.board.0.start();
        target
    }
}

/// Checks that an import fails with `reason` and leaves no files.
#[track_caller]
fn assert_rejected(file: &str, flags: &[&str], reason: &str) {
    let target = Target::new();
    let dir = target.home.path().join("parent/data");
    let command = [&["snapshot", "restore", file, "--data-dir", text(&dir)], flags].concat();

    let stderr = target.board.refused(&command);

    assert!(stderr.contains(reason), "{stderr}");
    assert_eq!(fs::read_dir(target.home.path()).expect("a directory").count(), 0);
}

/// A real etcd, with `etcdctl` and `etcdutl` in the same directory.
struct Etcd {
    server: Server,
    binary: PathBuf,
}

impl Etcd {
    /// Returns `None`, and skips the test, unless `ETCD` names the program.
    fn start(flags: &[&str]) -> Option<Etcd> {
        let Some(binary) = env::var_os("ETCD").map(PathBuf::from) else {
            skip::missing("ETCD, the path of etcd");
            return None;
        };

        let flags = [&["--unsafe-no-fsync"], flags].concat();
        Some(Etcd { server: Server::new().binary(binary.clone()).args(&flags).started(), binary })
    }

    fn run_tool(&self, tool: &str, arguments: &[&str]) {
        let mut command = Command::new(self.binary.with_file_name(tool));
        command.env_clear().env("ETCDCTL_ENDPOINTS", self.server.address().to_string());
        command.env("ETCDCTL_DIAL_TIMEOUT", "2m").env("ETCDCTL_COMMAND_TIMEOUT", "2m");

        let output = command.args(arguments).output().expect("the tool starts");
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Saves a snapshot, and returns its path.
    fn save(&self) -> String {
        let file = self.server.dir().join("etcd.db");
        self.run_tool("etcdctl", &["snapshot", "save", text(&file)]);
        text(&file).to_owned()
    }
}
