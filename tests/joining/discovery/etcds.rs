//! Real etcd members form clusters with our URLs.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::thread;
use std::time::Duration;

use test_support::cluster::Cluster;
use test_support::server::Server;

use super::etcd::{self, Etcd};
use super::service::Service;
use super::{members, token};

/// Starts as many members as the token is for, with a pause between them, and then one more, which
/// comes too late.
fn bootstrap(etcd: &PathBuf, service: SocketAddr, size: u8, pause: Duration) {
    let (url, path) = token(service, size);
    let mut running: Vec<Etcd> = Vec::new();
    for place in 0..usize::from(size) {
        thread::sleep(pause);
        running.push(Etcd::start(etcd, &format!("e{place}"), &url));
    }
    for member in &mut running {
        member.wait(size.into());
    }
    let [first, .., last] = &running[..] else { return one_of_one(&running[0], etcd, &url) };
    first.client().put(b"a", b"1").expect("it is written");
    let read = last.client().get(b"a").expect("it is read");
    assert_eq!(read.kvs[0].value, b"1");
    let (ids, index) = members(service, &path);
    assert_eq!((ids.len(), index), (size.into(), (size + 1).to_string()));
    too_late(etcd, &url);
    assert_eq!(
        members(service, &path).0.len(),
        usize::from(size),
        "etcd must check the size before it registers"
    );
}

fn one_of_one(member: &Etcd, etcd: &PathBuf, url: &str) {
    member.client().put(b"a", b"1").expect("it is written");
    too_late(etcd, url);
}

fn too_late(etcd: &PathBuf, url: &str) {
    let mut late = Etcd::start(etcd, "late", url);
    let status = late.wait_for_end();
    let log = late.log();
    assert!(!status.success() && log.contains("cluster is full"), "{status}\n{log}");
}

#[test]
fn by_a_store() {
    let Some(etcd) = etcd::binary() else { return };
    let server = Server::new().started();
    bootstrap(&etcd, server.address(), 1, Duration::ZERO);
    bootstrap(&etcd, server.address(), 3, Duration::ZERO);
}

#[test]
fn by_a_separate_service_one_after_the_other() {
    let Some(etcd) = etcd::binary() else { return };
    let service = Service::start();
    bootstrap(&etcd, service.address(), 1, Duration::ZERO);
    bootstrap(&etcd, service.address(), 3, Duration::from_millis(1500));
}

/// The service is a follower. (All members use the same URL, because etcd makes their ids from it.)
#[test]
fn by_a_follower_of_three() {
    let Some(etcd) = etcd::binary() else { return };
    let cluster = Cluster::with_voters(3);
    let follower = cluster.follower();
    bootstrap(&etcd, cluster.address(follower), 3, Duration::from_millis(200));
}

#[test]
fn messages_of_etcd_when_discovery_fails() {
    let Some(etcd) = etcd::binary() else { return };
    let server = Server::new().started();
    let mut lost =
        Etcd::start(&etcd, "a", &format!("http://{}/{}", server.address(), "0".repeat(32)));
    assert!(!lost.wait_for_end().success());
    assert!(lost.log().contains("discovery token"), "{}", lost.log());
    // etcd ignores the secret that our own boards use.
    let (url, _) = token(server.address(), 1);
    let mut alone = Etcd::start(&etcd, "a", &format!("{url}#0123456789abcdef0123456789abcdef"));
    alone.wait(1);
}
