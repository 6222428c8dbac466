//! Members that find each other with etcd's v3 discovery, through the keys of another cluster.

use std::net::SocketAddr;

use test_support::server::free_address;
use test_support::{Cli, Server, assert_contains, wait};

const SIZE_KEY: &str = "/_etcd/registry/house/_config/size";

fn member(name: &str, service: SocketAddr) -> Server {
    let peer = free_address();
    Server::new().args(format!(
        "--name={name} --listen-peer-urls=http://{peer} --initial-advertise-peer-urls=http://{peer} \
         --discovery-token=house --discovery-endpoints={service} --discovery-user=root:hunter2"
    ))
}

/// Starts a member that must fail, and returns its log.
fn rejection(mut member: Server) -> String {
    member.spawn();
    assert!(!member.wait_for_exit().success());
    member.log()
}

#[test]
#[ignore = "slow"]
fn members_found_one_cluster_and_then_need_no_service() {
    let mut service = Server::new().args("--bcrypt-cost=4").started();
    assert_contains(&rejection(member("a", service.address())), "size key not found");
    service.cli().ok(["put", SIZE_KEY, "2"]);
    service.cli().ok("user add root:hunter2");
    service.cli().ok("user grant-role root root");
    service.cli().ok("auth enable");

    // A member waits for the service, and keeps its place across a restart.
    service.kill();
    let mut members = ["a", "b"].map(|name| member(name, service.address()));
    members[0].spawn();
    members[0].wait_for_log("cannot use the discovery service");
    service.start();
    wait::until("the first member has registered", || {
        service.cli().retry("--user root:hunter2 get --prefix /_etcd/").contains("a=http://")
    });
    members[0].kill();
    assert_contains(&rejection(member("a", service.address())), r#"the name "a""#);

    members.iter_mut().for_each(Server::spawn);
    members[0].cli().retry("put greeting hello");
    assert_eq!(members[1].cli().retry("get greeting --print-value-only"), "hello\n");
    let late = rejection(member("late", service.address()));
    assert_contains(&late, "cluster is full");
    assert!(!late.contains("hunter2"), "{late}");

    service.kill();
    for member in &mut members {
        member.kill();
        member.spawn();
    }
    assert_eq!(members[0].cli().retry("get greeting --print-value-only"), "hello\n");
    assert_eq!(members[1].cli().retry("member list").lines().count(), 2);
}

#[test]
fn check_config_hides_the_password_and_rejects_incomplete_settings() {
    let cli = Cli::new();
    let both = "check-config --discovery-token t --discovery-endpoints a:1";

    for login in ["--discovery-user u:hunter2", "--discovery-user u --discovery-password hunter2"] {
        let report = cli.ok(format!("{both} {login}"));
        assert!(!report.contains("hunter2"), "{report}");
    }
    for (flags, expected) in [
        ("check-config --discovery-token t".to_owned(), "--discovery-endpoints is missing"),
        ("check-config --discovery-endpoints a:1".to_owned(), "--discovery-token is missing"),
        (format!("{both} --initial-cluster default=http://a:1"), "mutually exclusive"),
        (format!("{both} --discovery-user u"), "--discovery-password is missing"),
        (format!("{both} --initial-advertise-peer-urls https://a:1"), "--peer-cert-file"),
    ] {
        assert_contains(&cli.fails(flags), expected);
    }
}
