//! Tests a board in several networks, and boards with IPv6 alone.

use std::net::{IpAddr, Ipv4Addr};

use domain::base::Rtype;
use test_support::skip;
use test_support::wait::until;

use super::invited::{alone, first_board};
use super::judge::{Book, is_one_cluster, voters_of};
use super::moves::move_to;
use super::nearby::{Avahi, ask, ask_from};
use super::site::Site;
use super::together::VOTERS_MAX;

/// There is no router, and so no default route.
#[test]
fn boards_join_over_ipv6_alone() {
    let Some(mut site) = Site::build(2) else { return };
    if !site.all().into_iter().all(|place| site.net_mut().switch_to_ipv6(place)) {
        return skip::unsupported("the kernel has no IPv6");
    }
    let mut book = Book::new();
    let url = first_board(&mut site, &[], &mut book);
    assert!(url.starts_with("https://[fd77::1]:2380/join/"), "{url}");
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), voters_of(2, VOTERS_MAX), &book);
    for board in &mut site.boards {
        board.kill();
        board.spawn();
    }
    is_one_cluster(&site, &site.all(), voters_of(2, VOTERS_MAX), &book);
}

/// The first board cannot know in which network the others will be. So its URL contains its current
/// address in each of its networks.
#[test]
fn an_invitation_names_the_board_in_each_network() {
    let Some(mut site) = Site::build(2) else { return };
    site.net().add_isolated_interface(0, "card0", Ipv4Addr::new(10, 99, 0, 7));
    site.net().add_isolated_interface(0, "docker0", Ipv4Addr::new(172, 17, 0, 1));
    site.net().add_default_route(0);
    let mut book = Book::new();
    alone(&mut site, &[], &mut book);
    let url = site.invite(0, &[]);
    assert!(url.starts_with("https://10.77.0.1:2380,10.99.0.7:2380/join/"), "{url}");
    move_to(&mut site, 0, Ipv4Addr::new(10, 78, 0, 50));
    move_to(&mut site, 1, Ipv4Addr::new(10, 78, 0, 51));
    // The URL must be right immediately after the move, when the store still holds the old address.
    let url = site.invite(0, &[]);
    assert!(url.starts_with("https://10.78.0.50:2380,10.99.0.7:2380/join/"), "{url}");
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), voters_of(2, VOTERS_MAX), &book);
    let url = site.invite(0, &[]);
    assert!(url.starts_with("https://10.78.0.50:2380,10.78.0.51:2380/join/"), "{url}");
}

fn add(site: &Site, name: &str) {
    let added = site.command(0, &["service", "add", name, "--port", "80", "--check", "off"]);
    assert_eq!(added.status, 0, "{added:?}");
}

/// A board between a router and its own access point. It serves more than avahi takes in one group
/// of records.
#[test]
fn a_service_is_found_in_each_network() {
    for has_avahi in [false, true] {
        let Some(mut site) = Site::build(2) else { return };
        let addresses = [Ipv4Addr::new(10, 99, 0, 1), Ipv4Addr::new(10, 99, 0, 9)];
        site.net().link_directly([0, 1], "wlan0", addresses);
        site.net().add_default_route(0);
        let _avahi = match has_avahi.then(|| Avahi::start(&mut site, 0)) {
            Some(None) => return,
            avahi => avahi,
        };
        // With a shortened lease, a busy machine can lose all forty names and start over.
        site.boards[0].use_real_time();
        site.serve(0, &[]);
        site.wait_until_serving(0);
        for number in 0..40 {
            add(&site, &format!("web{number}"));
            // Publish the names one by one, which is often enough to trigger avahi's rate limit.
            if has_avahi {
                site.wait_for_log(0, &format!("on this network as web{number}.local"));
            }
        }
        let [here, there] = addresses.map(IpAddr::from);
        for name in ["web0.local", "web39.local"] {
            let question = [(name, Rtype::A)];
            let record = format!("{name} A 10.77.0.1");
            assert_eq!(ask(&site, 0, &question, &record).records, [record]);
            let record = format!("{name} A {here}");
            assert_eq!(ask_from(&site, there, here, &question, &record).records, [record]);
        }
        site.wait_for_log(0, "on this network as web39.local");
    }
}

#[test]
fn a_service_is_found_over_ipv6_alone() {
    for has_avahi in [false, true] {
        let Some(mut site) = Site::build(2) else { return };
        if !site.all().into_iter().all(|place| site.net_mut().switch_to_ipv6(place)) {
            return skip::unsupported("the kernel has no IPv6");
        }
        let _avahi = match has_avahi.then(|| Avahi::start(&mut site, 0)) {
            Some(None) => return,
            avahi => avahi,
        };
        site.serve(0, &[]);
        site.wait_until_serving(0);
        add(&site, "web");
        ask(&site, 0, &[("web.local", Rtype::AAAA)], "web.local AAAA fd77::1");
        site.wait_for_log(0, "on this network as web.local");
    }
}

/// The first board signs its own certificate. The second board is a learner, and must request one.
#[test]
fn boards_with_many_interfaces_serve_https() {
    let Some(mut site) = Site::with_hosts(2, |board| format!("{}{board}.lan", "h".repeat(55)))
    else {
        return;
    };
    for board in site.all() {
        for network in 0..40 {
            site.net().add_isolated_interface(
                board,
                &format!("vlan{network}"),
                Ipv4Addr::new(10, 10, network, 7),
            );
        }
    }
    site.net().add_default_route(0);
    let url = first_board(&mut site, &[], &mut Book::new());
    site.join(1, &url);
    let token = site.command(0, &["access", "new", "laptop"]);
    assert_eq!(token.status, 0, "{token:?}");

    let ca = site.boards[0].data_dir().join("tls/ca.crt").display().to_string();
    for board in site.all() {
        let url = format!("https://{}/version", site.net().address(board, 2379));
        until("curl accepts the certificate for the address in the cluster's network", || {
            site.curl(0, &["--no-insecure", "--cacert", &ca, &url]).status == 0
        });
    }
}
