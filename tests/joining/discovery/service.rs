//! `solder discovery serve` as a process.

use std::fs::File;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::process::{Child, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use tempfile::TempDir;
use test_support::http::{Connection, Request};
use test_support::program;
use test_support::server::free_address;

use super::{get, token};

const START_MAX: Duration = Duration::from_secs(30);

pub(crate) struct Service {
    child: Child,
    address: SocketAddr,
    home: TempDir,
}

impl Service {
    pub(crate) fn start() -> Service {
        let home = tempfile::tempdir().expect("a directory");
        let address = free_address();
        let log = File::create(home.path().join("log")).expect("a file");
        let child = program::command(env!("CARGO_BIN_EXE_solder"))
            .args(["discovery", "serve", &format!("--listen-client-urls=http://{address}")])
            .current_dir(home.path())
            .stdin(Stdio::null())
            .stderr(log)
            .spawn()
            .expect("solder starts");
        let mut service = Service { child, address, home };
        service.wait();
        service
    }

    fn wait(&mut self) {
        let deadline = Instant::now() + START_MAX;
        let serves = |address| {
            let answer = Connection::open(address)?.call(&Request::get("/health"))?;
            std::io::Result::Ok(answer.status == 200)
        };
        while !serves(self.address).unwrap_or(false) {
            let ended = self.child.try_wait().expect("it is our child");
            assert!(ended.is_none() && Instant::now() < deadline, "{ended:?}\n{}", self.log());
            thread::sleep(Duration::from_millis(10));
        }
    }

    pub(crate) fn address(&self) -> SocketAddr {
        self.address
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    fn data_dir(&self) -> PathBuf {
        self.home.path().join("solder-discovery")
    }
}

impl Drop for Service {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
        if thread::panicking() {
            eprintln!("the service said:\n{}", self.log());
        }
    }
}

/// Two services and a member run on one machine, because a service needs no peer port.
#[test]
fn a_service_serves_only_discovery() {
    let (service, other) = (Service::start(), Service::start());
    let (_, token) = token(service.address(), 3);
    assert_eq!(get(service.address(), &token).status, 200);
    assert_eq!(get(other.address(), &token).status, 404);
    assert_eq!(get(service.address(), "/kv/a").status, 404);
    assert_eq!(get(service.address(), "/metrics").status, 200);
    assert!(service.data_dir().join("member.toml").is_file(), "{}", service.log());
    let serving = format!("serving discovery at http://{}", service.address());
    assert!(service.log().contains(&serving), "{}", service.log());
}
