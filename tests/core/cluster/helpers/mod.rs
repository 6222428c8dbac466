//! What the cluster tests need in addition to `test_support`.
//!
//! A `Cluster` from that crate runs each member as a real server process. Test servers run their
//! long waits three times faster, and `scaled` converts a duration to match.

pub(crate) mod conflicts;
pub(crate) mod disks;
pub(crate) mod errors;
pub(crate) mod messages;
pub(crate) mod metrics;
pub(crate) mod requests;
pub(crate) mod websocket;

use std::net::{Ipv4Addr, SocketAddr, TcpStream};
use std::path::Path;
use std::time::Duration;
use std::{mem, thread};

use rustix::net::{self, AddressFamily, SocketFlags, SocketType};
use serde_json::json;
use test_support::client::b64;
use test_support::cluster::Member;
use test_support::server::scaled;
use test_support::{Cli, Cluster, wait};

/// Makes a member without data join a running cluster, instead of creating a new cluster.
pub(crate) const JOIN_EXISTING: &str = "--initial-cluster-state=existing";

/// Returns a new loopback address that refuses connections.
pub(crate) fn closed_address() -> SocketAddr {
    let socket =
        net::socket_with(AddressFamily::INET, SocketType::STREAM, SocketFlags::CLOEXEC, None)
            .unwrap();
    net::bind(&socket, &SocketAddr::from((Ipv4Addr::LOCALHOST, 0))).unwrap();
    let address = net::getsockname(&socket).unwrap().try_into().unwrap();

    // The socket never listens. Keeping it open reserves the port.
    mem::forget(socket);
    address
}

/// Returns a peer URL for a member that never starts.
pub(crate) fn unreachable_url() -> String {
    format!("http://{}", closed_address())
}

/// Lets a new cluster become old enough for membership changes. As in etcd, a member counts as
/// healthy only after it has been connected for 5 s.
pub(crate) fn wait_for_stable_connections() {
    thread::sleep(scaled(Duration::from_secs(6)));
}

/// Waits until the member accepts connections. It may not be able to serve requests yet.
#[track_caller]
pub(crate) fn wait_until_listening(cluster: &Cluster, member: usize) {
    wait::until_ok(wait::TIMEOUT, || TcpStream::connect(cluster.address(member)));
}

/// Reads a key from the member's own data, without a quorum. `None` also stands for an error.
pub(crate) fn local_value(cluster: &Cluster, member: impl Member, key: &str) -> Option<String> {
    let request = json!({"key": b64(key.as_bytes()), "serializable": true});
    let found = cluster.client(member).range(&request).ok()?.kvs.pop()?;
    Some(String::from_utf8(found.value).unwrap())
}

/// Waits until the member has applied the write of this value.
#[track_caller]
pub(crate) fn wait_for_local_value(cluster: &Cluster, member: impl Member, key: &str, value: &str) {
    wait::until(&format!("the member has the expected value of {key}"), || {
        local_value(cluster, member, key).as_deref() == Some(value)
    });
}

/// Returns the two members of a three-member cluster that are not `member`.
pub(crate) fn other_two_members(member: usize) -> [usize; 2] {
    [(member + 1) % 3, (member + 2) % 3]
}

/// Runs commands with all members as their endpoints.
pub(crate) fn cli_for_all(cluster: &Cluster) -> Cli {
    let endpoints: Vec<String> = cluster.addresses().iter().map(ToString::to_string).collect();
    Cli::new().endpoint(endpoints.join(","))
}

/// Copies a directory, and preserves the attributes of its files.
pub(crate) fn copy_dir(from: &Path, to: &Path) {
    Cli::new().program("cp").ok(["-a", from.to_str().unwrap(), to.to_str().unwrap()]);
}
