//! Real etcd members form clusters through Solder's discovery service.
//!
//! These tests need etcd 3.5 or 3.6, because 3.7 has dropped this protocol:
//! `ETCD=/usr/bin/etcd cargo test --test integration discovery:: -- --include-ignored`.
//!
//! A client creates a *token* for a cluster of a given size. Each member started with the token's
//! URL registers its address there, and waits until enough members have registered. Every Solder
//! server includes this service, and `solder discovery serve` (`StandaloneService`) runs it alone.
//!
//! The last test uses `LanFixture`, which gives each machine its own network namespace and runs the
//! service on an extra machine.

use std::net::SocketAddr;
use std::path::Path;
use std::thread;
use std::time::Duration;

use serde_json::json;
use tempfile::TempDir;
use test_support::server::free_address;
use test_support::{Cli, Client, Cluster, Process, Server, assert_contains, require, wait};

use super::protocol::{StandaloneService, is_healthy, new_token_of_size, registrations};
use crate::cluster::joining::fixture::{CLIENT_PORT, LanFixture, Voters};

/// Returns the flags of a member that knows its peers only through a discovery URL.
fn etcd_flags(name: &str, url: &str, client: SocketAddr, peer: SocketAddr) -> Vec<String> {
    vec![
        format!("--name={name}"),
        format!("--listen-client-urls=http://{client}"),
        format!("--advertise-client-urls=http://{client}"),
        format!("--listen-peer-urls=http://{peer}"),
        format!("--initial-advertise-peer-urls=http://{peer}"),
        format!("--discovery={url}"),
        "--discovery-fallback=exit".to_owned(),
    ]
}

/// An etcd process on the loopback interface.
struct EtcdMember {
    process: Process,
    address: SocketAddr,
    /// etcd creates its data directory in here.
    _working_dir: TempDir,
}

impl EtcdMember {
    fn spawn(etcd: &Path, name: &str, url: &str) -> EtcdMember {
        let working_dir = TempDir::new().unwrap();
        let address = free_address();
        let flags = etcd_flags(name, url, address, free_address());
        let process = Cli::new().program(etcd).current_dir(&working_dir).spawn(flags);
        EtcdMember { process, address, _working_dir: working_dir }
    }

    fn client(&self) -> Client {
        Client::new(self.address)
    }

    fn wait_for_cluster_of(&mut self, size: usize) {
        wait::until("etcd is healthy and knows all members", || {
            assert!(self.process.is_running(), "etcd has exited");
            is_healthy(self.address) && member_count(self.client()) == Some(size)
        });
    }

    /// Waits until etcd exits with an error, and returns its log.
    fn wait_for_failure(self) -> String {
        let output = self.process.wait();
        assert!(!output.is_success(), "{output:?}");
        output.stderr
    }
}

fn member_count(mut client: Client) -> Option<usize> {
    let list = client.call("/v3/cluster/member/list", &json!({})).ok()?;
    list["members"].as_array().map(Vec::len)
}

/// Starts `size` members with one token, `interval` apart. Then starts one member too many.
fn check_bootstrap(etcd: &Path, service: SocketAddr, size: usize, interval: Duration) {
    let token = new_token_of_size(service, size);
    // `new_token_of_size` returns the token as a path, with a leading slash.
    let url = format!("http://{service}{token}");

    let mut members = Vec::new();
    for index in 0..size {
        thread::sleep(interval);
        members.push(EtcdMember::spawn(etcd, &format!("e{index}"), &url));
    }
    for member in &mut members {
        member.wait_for_cluster_of(size);
    }

    members[0].client().put(b"a", b"1").unwrap();
    assert_eq!(members[size - 1].client().get(b"a").unwrap().kvs[0].value, b"1");
    let registered = registrations(service, &token);
    assert_eq!(registered.ids.len(), size);
    // A token's index starts at 1, and each registration increments it.
    assert_eq!(registered.index, size + 1);

    // etcd checks the size before it registers.
    assert_contains(&EtcdMember::spawn(etcd, "late", &url).wait_for_failure(), "cluster is full");
    assert_eq!(registrations(service, &token).ids.len(), size);
}

#[test]
#[ignore = "needs etcd"]
fn bootstraps_through_a_server() {
    let etcd = require::etcd();
    let server = Server::new().started();

    check_bootstrap(&etcd, server.address(), 1, Duration::ZERO);
    check_bootstrap(&etcd, server.address(), 3, Duration::ZERO);
}

/// The members start far apart, so the early members have to wait for later registrations.
#[test]
#[ignore = "needs etcd"]
fn bootstraps_slowly_through_a_standalone_service() {
    let etcd = require::etcd();
    let service = StandaloneService::start();

    check_bootstrap(&etcd, service.address, 1, Duration::ZERO);
    check_bootstrap(&etcd, service.address, 3, Duration::from_millis(1500));
}

/// The service runs on a follower of a Solder cluster, which must forward the registrations to its
/// leader.
#[test]
#[ignore = "needs etcd"]
fn bootstraps_through_a_follower() {
    let etcd = require::etcd();
    let cluster = Cluster::with_voters(3);

    check_bootstrap(&etcd, cluster.address(cluster.follower()), 3, Duration::from_millis(200));
}

#[test]
#[ignore = "needs etcd"]
fn etcd_reports_an_unknown_token() {
    let etcd = require::etcd();
    let server = Server::new().started();
    let url = format!("http://{}/{}", server.address(), "0".repeat(32));

    assert_contains(&EtcdMember::spawn(&etcd, "a", &url).wait_for_failure(), "discovery token");
}

/// `solder discovery new` appends `#SECRET` to a token's URL, for Solder's own boards.
#[test]
#[ignore = "needs etcd"]
fn etcd_ignores_the_secret_in_a_url() {
    let etcd = require::etcd();
    let server = Server::new().started();
    let token = new_token_of_size(server.address(), 1);
    let url = format!("http://{}{token}#0123456789abcdef0123456789abcdef", server.address());

    EtcdMember::spawn(&etcd, "a", &url).wait_for_cluster_of(1);
}

#[test]
#[ignore = "needs root and etcd"]
fn etcd_and_solder_use_one_service_at_the_same_time() {
    let etcd = require::etcd();
    let mut lan = LanFixture::with_boards(6);
    let solder_url = lan.new_discovery_url_of_size(3);
    let etcd_url = lan.new_discovery_url_of_size(3);
    let (etcd_url, _secret) = etcd_url.split_once('#').unwrap();

    // Machines 0 to 2 run Solder, and 3 to 5 run etcd. They start alternately.
    let mut etcd_processes = Vec::new();
    for board in 0..3 {
        lan.spawn_joining([board], &solder_url);

        let machine = board + 3;
        let client = SocketAddr::from(([127, 0, 0, 1], CLIENT_PORT));
        let flags = etcd_flags(&format!("e{machine}"), etcd_url, client, lan.peer_address(machine));
        let cli = lan.cli(machine).program(&etcd).current_dir(lan.dir(machine));
        etcd_processes.push(cli.spawn(flags));
        // Let this pair of members start before the next pair.
        thread::sleep(Duration::from_millis(200));
    }

    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));
    // These helpers use etcd's API, so they also work on the machines that run etcd.
    for machine in 3..6 {
        lan.put(machine, "a", "1");
        assert_eq!(lan.members(machine).len(), 3);
    }
}
