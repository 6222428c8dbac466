//! Runs a server under any name, without the client URLs and data directory that `Server` sets.

use std::fs::{self, File};
use std::os::unix::fs::symlink;
use std::process::Child;

use test_support::program;
use test_support::program::server_binary;
use test_support::wait::{TIMEOUT, until_ok};

use super::pki::Pki;

pub(super) struct Process(Child);

impl Process {
    /// Runs `line`, which begins with the program's name, in the directory of `pki`. Waits until
    /// the server is ready.
    pub(super) fn start(pki: &Pki, line: &str, variables: &[(&str, &str)]) -> Process {
        let (name, args) = line.split_once(' ').unwrap();
        symlink(server_binary().canonicalize().unwrap(), pki.path(name)).unwrap();

        let mut command = program::command(pki.path(name));
        command
            .args(args.split_whitespace())
            .arg("--listen-peer-urls=http://127.0.0.1:0")
            .envs(variables.iter().copied())
            .current_dir(pki.path(""))
            .stderr(File::create(pki.path("log")).unwrap());
        let process = Process(command.spawn().unwrap());

        until_ok(TIMEOUT, || {
            let log = fs::read_to_string(pki.path("log")).unwrap();
            if log.contains("serving clients at") { Ok(()) } else { Err(log) }
        });
        process
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
