//! Creating invitations. With its first invitation, a board creates the cluster's CA and starts to
//! listen for peers on the network.
//!
//! An *invitation* is a secret that lets new boards join a cluster. `solder invite` prints it as a
//! URL, which a new board gets with `--discovery`. The URL lists the members' addresses, and
//! includes the fingerprint of the cluster's certificate authority (CA).
//!
//! Each board is a real server on a simulated LAN. The number of voters stays odd, so two boards
//! have one voter.

use std::net::{TcpListener, TcpStream};
use std::thread;

use serde_json::{Value, json};
use test_support::assert_contains;
use test_support::client::CallError;

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, Voters, assert_golden};

const INVITE: &str = "/v3/cluster/invite";

/// Logged when the peer listener opens, and also when it closes.
const LOG_LISTENER_CHANGED: &str = "listening for peers";
const LOG_LISTENER_OPENED: &str = "listening for peers at";

fn request_invite_url(lan: &LanFixture) -> String {
    let response = lan.long_timeout_client(0).call(INVITE, &json!({"ttl": "3600"})).unwrap();
    response["url"].as_str().unwrap().to_owned()
}

#[test]
#[ignore = "needs root"]
fn simultaneous_invitations_share_one_ca_and_one_listener() {
    let mut lan = LanFixture::with_boards(4);
    lan.start_first_board(&[]);

    let urls = thread::scope(|scope| {
        let request = || request_invite_url(&lan);
        let threads = [scope.spawn(request), scope.spawn(request), scope.spawn(request)];
        threads.map(|thread| thread.join().unwrap())
    });

    assert_eq!(lan.log(0).matches(LOG_LISTENER_OPENED).count(), 1);
    for (board, url) in (1..).zip(&urls) {
        assert_eq!(InviteUrl::parse(url).fingerprint, InviteUrl::parse(&urls[0]).fingerprint);
        lan.join(board, url);
    }

    // The CA on disk is the one that the invitations named.
    lan.restart(0);
    lan.assert_one_healthy_cluster(Voters(3));
}

#[test]
#[ignore = "needs root"]
fn changes_nothing_if_the_peer_port_is_in_use() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board(&[]);
    let address = lan.peer_address(0);
    let other_program = lan.net().run_inside(0, || TcpListener::bind(address).unwrap());

    // The second attempt must fail in the same way, so the first has left nothing behind.
    for _ in 0..2 {
        // The wildcard address depends on whether the kernel has IPv6.
        let error = lan.cli(0).fails("invite");
        assert_golden("port in use", &error.replace("[::]", "0.0.0.0"));

        // The board has no keys and no invitation, and still listens for peers on loopback.
        assert!(!lan.tls_dir(0).exists());
        assert_eq!(lan.cli(0).ok("invite --list").trim(), "");
        lan.net().run_inside(0, || TcpStream::connect("127.0.0.1:2380")).unwrap();
        // A successful invitation would have changed the peer URL to HTTPS.
        let members = lan.members(0);
        assert!(members[0].peer_url.starts_with("http://"), "{members:?}");
    }
    assert!(!lan.log(0).contains(LOG_LISTENER_CHANGED));

    drop(other_program);
    let url = lan.invite(0, &[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));
}

/// Every board stores all invitations, so a program that creates them in a loop must get an error.
#[test]
#[ignore = "needs root"]
fn limits_the_number_of_invitations() {
    const INVITATIONS_MAX: usize = 1000;
    let mut lan = LanFixture::with_boards(1);
    lan.start_first_board(&[]);
    let mut client = lan.long_timeout_client(0);
    let never_expires = json!({"ttl": "0"});

    let mut last_invitation = Value::Null;
    for _ in 0..INVITATIONS_MAX {
        last_invitation = client.call(INVITE, &never_expires).unwrap();
    }
    let result = client.call(INVITE, &never_expires);
    let Err(CallError::Rejected { message, .. }) = result else { panic!("{result:?}") };
    assert_golden("too many", &message);

    lan.cli(0).ok(["invite", "--revoke", last_invitation["id"].as_str().unwrap()]);
    lan.invite(0, &[]);
}

/// A remote board reaches only the ports that the router forwards. It needs a forwarded port for
/// each member, in case the inviting board is offline.
#[test]
#[ignore = "needs root"]
fn the_url_includes_the_second_address_of_every_member() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(1, &url);
    lan.assert_one_healthy_cluster(Voters(1));

    let forwarded = ["router.invalid:23900", "router.invalid:23901"];
    for (member, address) in lan.members(0).iter().zip(forwarded) {
        let peer_urls = format!("{},https://{address}", member.peer_url);
        lan.cli(0).ok(["member", "update", &member.name, "--peer-urls", &peer_urls]);
    }

    let url = lan.invite(0, &[]);
    for address in forwarded {
        assert_contains(&url, address);
    }
}
