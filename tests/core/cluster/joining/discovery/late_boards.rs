//! A discovery URL in an image admits boards long after the cluster was founded: for as long as its
//! `--ttl` says, and even if the discovery service is gone.

use std::net::Ipv4Addr;

use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{CLIENT_PORT, LanFixture, Voters, discovery_token};

#[test]
#[ignore = "needs root"]
fn finds_the_cluster_without_the_service_or_the_registered_address() {
    let mut lan = LanFixture::with_boards(4);
    let url = lan.new_discovery_url_with("--size 1 --ttl 0");
    lan.join(0, &url);
    assert_contains(&lan.server(0).cli().ok("invite list"), "forever");

    lan.net_mut().change_address(0, Ipv4Addr::new(10, 77, 0, 51));
    lan.join(1, &url);

    lan.discovery_service.kill();
    lan.join(2, &url);
    lan.assert_one_healthy_cluster_of(&[0, 1, 2], Voters(3));

    // A board with another secret finds the cluster too, but is not admitted.
    let (token_url, _) = url.split_once('#').unwrap();
    lan.spawn_joining([3], &format!("{token_url}#{}", "0".repeat(32)));
    lan.wait_for_log(3, "cannot reach the discovery service");
    assert_eq!(lan.members(0).len(), 3);
}

#[test]
#[ignore = "needs root"]
fn the_service_and_the_cluster_both_follow_the_ttl() {
    let mut lan = LanFixture::with_boards(1);
    let url = lan.new_discovery_url_with("--size 1 --ttl 90d");
    lan.join(0, &url);
    assert_contains(&lan.server(0).cli().ok("invite list"), "90 days");

    let short_lived = lan.new_discovery_url_with("--ttl 2s");
    let path = format!("/{}/_config/size", discovery_token(&short_lived));
    wait::until("the service has dropped the token", || {
        lan.http_get(lan.discovery_machine(), &path).unwrap().status == 404
    });

    // Other machines could otherwise fill the service for good.
    let service = lan.net().address(lan.discovery_machine(), CLIENT_PORT);
    let remote = lan.server(0).cli().endpoint(service);
    remote.ok("discovery new --ttl 1h");
    for ttl in ["0", "8d"] {
        assert_contains(&remote.fails(["discovery", "new", "--ttl", ttl]), "at most 7 days");
    }
}
