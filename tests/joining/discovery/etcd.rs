//! An etcd member that is started with nothing but a URL.

use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};
use std::{env, thread};

use serde_json::json;
use tempfile::TempDir;
use test_support::client::Client;
use test_support::http::{Connection, Request};
use test_support::server::free_address;
use test_support::skip;
use test_support::wait::until_ok;

/// Enough for discovery and an election on a slow machine.
const PATIENCE: Duration = Duration::from_secs(60);

pub(crate) struct Etcd {
    child: Child,
    address: SocketAddr,
    home: TempDir,
}

/// The path of etcd. If there is none, a clear message says that these tests were skipped.
pub(crate) fn binary() -> Option<PathBuf> {
    let Some(binary) = env::var_os("ETCD").map(PathBuf::from) else {
        skip::missing("ETCD=/path/to/etcd, version 3.5 or 3.6");
        return None;
    };
    assert!(binary.is_file(), "ETCD={}: no such file", binary.display());
    Some(binary)
}

impl Etcd {
    pub(crate) fn start(binary: &PathBuf, name: &str, url: &str) -> Etcd {
        let home = tempfile::tempdir().expect("a directory");
        let (address, peer) = (free_address(), free_address());
        let log = File::create(home.path().join("log")).expect("a file");
        let flags = [
            ("name", name.to_owned()),
            ("data-dir", home.path().join("data").display().to_string()),
            ("listen-client-urls", format!("http://{address}")),
            ("advertise-client-urls", format!("http://{address}")),
            ("listen-peer-urls", format!("http://{peer}")),
            ("initial-advertise-peer-urls", format!("http://{peer}")),
            ("discovery", url.to_owned()),
            ("discovery-fallback", "exit".to_owned()),
        ];
        let child = Command::new(binary)
            .args(flags.map(|(name, value)| format!("--{name}={value}")))
            .stdin(Stdio::null())
            .stdout(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("etcd starts");
        Etcd { child, address, home }
    }

    pub(crate) fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    pub(crate) fn client(&self) -> Client {
        Client::new(self.address)
    }

    /// Waits until it serves in a cluster of this size.
    pub(crate) fn wait(&mut self, size: usize) {
        let deadline = Instant::now() + PATIENCE;
        while self.members() != Some(size) {
            let ended = self.child.try_wait().expect("it is our child");
            assert!(ended.is_none() && Instant::now() < deadline, "{ended:?}\n{}", self.log());
            thread::sleep(Duration::from_millis(50));
        }
    }

    /// The number of members that it knows. `None` if it does not serve.
    fn members(&self) -> Option<usize> {
        let health = Connection::open(self.address).ok()?.call(&Request::get("/health")).ok()?;
        let list = self.client().call("/v3/cluster/member/list", &json!({})).ok()?;
        (health.status == 200).then(|| list["members"].as_array().map_or(0, Vec::len))
    }

    pub(crate) fn ended(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("it is our child")
    }

    pub(crate) fn wait_for_end(&mut self) -> ExitStatus {
        until_ok(PATIENCE, || self.ended().ok_or_else(|| self.log()))
    }
}

impl Drop for Etcd {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("etcd's last words:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"));
        }
    }
}
