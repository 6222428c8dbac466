//! Creates clusters in network namespaces, and checks what must hold after any fault.

use std::net::SocketAddr;
use std::thread;
use std::time::{Duration, Instant};

use test_support::client::{CallError, Client};
use test_support::cluster::{Cluster, name};

use super::knobs::Knobs;

/// The memory limit of a member in a debug build: two log tails, unflushed changes, requests and
/// responses.
const MEMORY_MAX: u64 = 64 << 20;

/// Starts a cluster and waits until all members have published their names. `None` if the test must
/// be skipped.
pub(crate) fn start_cluster(members: usize, knobs: Knobs) -> Option<Cluster> {
    stopped_cluster(members, knobs).map(Cluster::bootstrap)
}

/// Like [`start_cluster`], without starting the members.
pub(crate) fn stopped_cluster(members: usize, knobs: Knobs) -> Option<Cluster> {
    let mut cluster = Cluster::in_namespaces(members)?;
    cluster.flags = knobs.args;
    if knobs.tls {
        cluster.use_tls();
    }
    cluster.configure_all();
    Some(cluster)
}

/// Checks that no member uses more memory than allowed.
pub(crate) fn assert_small(cluster: &Cluster) {
    for (member, board) in cluster.boards.iter().enumerate() {
        let bytes = board.usage().anonymous_bytes().expect("it runs");
        assert!(bytes < MEMORY_MAX, "{} takes {bytes} bytes of memory", name(member));
    }
}

/// Writes at any of these members until one acknowledges it. Returns how long that took.
pub(crate) fn until_written(
    addresses: &[SocketAddr],
    patience: Duration,
) -> Result<Duration, String> {
    let began = Instant::now();
    let mut last = String::new();
    for (attempt, address) in (0..).zip(addresses.iter().cycle()) {
        // A member that waits for a leader would take long to say so, and a busy machine takes long
        // to write.
        let time =
            Duration::from_millis(500).saturating_mul(1 << (attempt / addresses.len()).min(6));
        let mut client = Client::new(*address).with_timeout(time);
        match client.put(b"alive", b"") {
            Ok(_) => return Ok(began.elapsed()),
            Err(
                CallError::Rejected { message: why, .. }
                | CallError::Unknown(why)
                | CallError::NotSent(why),
            ) => {
                last = why;
            }
        }
        if began.elapsed() > patience {
            break;
        }
        thread::sleep(Duration::from_millis(5));
    }
    Err(format!("no write succeeds within {patience:?}: {last}"))
}
