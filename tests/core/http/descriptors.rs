//! When the process runs out of file descriptors, `accept` fails immediately. The server must not
//! retry in a busy loop, and must recover when descriptors are free again.
//!
//! The server runs on a thread of the test's process, so both share the limit on descriptors.
//! `GET_IGNORE` is a valid request, and `assert_served` checks its response.

use std::os::fd::{AsRawFd, OwnedFd};
use std::thread;
use std::time::Duration;

use rustix::net::{self, AddressFamily, SocketType};
use rustix::process::{Resource, Rlimit, setrlimit};
use rustix::time::{ClockId, clock_gettime};
use test_support::http::{Connection, Request};
use test_support::{program, wait};

use super::fixture::{GET_IGNORE, HttpFixture, assert_served};

#[test]
#[ignore = "slow"]
fn waits_for_free_descriptors_without_a_busy_loop() {
    // The descriptor limit and the CPU time belong to the whole process.
    // This call runs the test again in a new process, and returns true only there.
    if !program::in_own_process() {
        return;
    }
    let server = HttpFixture::start();
    assert_served(&server.round_trip(GET_IGNORE));

    // The client sockets exist before the limit drops. They can still connect, but the server has
    // no descriptors with which to accept them.
    let clients = use_up_descriptors();
    for client in &clients {
        net::connect(client, &server.address).unwrap();
    }

    // The kernel completes the connections and queues them, so the listener stays readable while
    // each `accept` fails. A busy loop would use most of this second. The server should instead
    // pause for 200 ms after each failure.
    let cpu_time_before = cpu_time();
    thread::sleep(Duration::from_secs(1));
    let used = cpu_time() - cpu_time_before;
    assert!(used < Duration::from_millis(300), "used {used:?} of CPU time in one second");

    // The limit stays, but closing the sockets frees 20 numbers below it.
    drop(clients);
    let response = wait::until_ok(wait::TIMEOUT, || {
        Connection::open(server.address)?.without_openapi_check().call(&Request::get("/ignore"))
    });
    assert_served(response.text());
}

/// Opens some sockets, then lowers the limit so that no higher descriptor can be opened.
///
/// The limit applies to a descriptor's number, and the kernel always assigns the lowest free
/// number. So the sockets fill the gaps, and the limit rules out everything above them.
fn use_up_descriptors() -> Vec<OwnedFd> {
    let mut sockets = Vec::new();
    for _ in 0..20 {
        sockets.push(net::socket(AddressFamily::INET, SocketType::STREAM, None).unwrap());
    }

    // The last socket may have reused a low number that the server has only just closed.
    let highest = sockets.iter().map(AsRawFd::as_raw_fd).max().unwrap();
    let limit = Some(u64::try_from(highest + 1).unwrap());
    setrlimit(Resource::Nofile, Rlimit { current: limit, maximum: limit }).unwrap();
    sockets
}

fn cpu_time() -> Duration {
    let time = clock_gettime(ClockId::ProcessCPUTime);
    Duration::new(time.tv_sec.cast_unsigned(), u32::try_from(time.tv_nsec).unwrap())
}
