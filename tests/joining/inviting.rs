//! Tests the board that invites others: several ask it for invitations at the same moment, and
//! another program uses its port.

use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

use serde_json::json;
use test_support::client::CallError;
use test_support::wait::TIMEOUT;

use super::invited::alone;
use super::judge::{Book, is_one_cluster};
use super::site::Site;

/// The line that a board logs when it begins to serve peers on the network.
const OPENED: &str = "listening for peers at";

/// Where a board serves peers before it has invited any.
const INSIDE: SocketAddr = SocketAddr::new(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST), 2380);

/// The board must create only one CA and open only one listener, and each caller must get a URL
/// that works.
#[test]
fn simultaneous_invitations_share_one_ca() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    alone(&mut site, &[], &mut book);
    let invite = || {
        let asked = json!({"ttl": "3600"});
        let answer = site.client(0, TIMEOUT, |client| client.call("/v3/cluster/invite", &asked));
        answer.expect("an invitation")["url"].as_str().expect("a URL").to_owned()
    };
    let urls: Vec<String> = thread::scope(|scope| {
        let asked: Vec<_> = (0..3).map(|_| scope.spawn(invite)).collect();
        asked.into_iter().map(|asked| asked.join().expect("it does not panic")).collect()
    });
    let pin = |url: &str| url.rsplit_once('.').expect("a pin").1.to_owned();
    assert!(
        urls.iter().all(|url| pin(url) == pin(&urls[0])),
        "the invitations name different CAs: {urls:?}"
    );
    let said = site.boards[0].log();
    assert_eq!(said.matches(OPENED).count(), 1, "{said}");
    (1..4).for_each(|place| site.join(place, &urls[place - 1]));
    // After a restart, the board uses the keys on its disk.
    site.boards[0].kill();
    site.boards[0].spawn();
    is_one_cluster(&site, &site.all(), 3, &book);
}

/// If the port is taken, the board changes nothing and names the cause. The next attempt works once
/// the port is free.
#[test]
fn an_invitation_fails_cleanly_if_the_port_is_taken() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    alone(&mut site, &[], &mut book);
    let outside = site.net().address(0, 2380);
    let other = site.net().run_inside(0, || TcpListener::bind(outside).expect("the port is free"));
    for _ in 0..2 {
        let said = site.command(0, &["invite"]);
        assert!(said.status != 0 && said.output.is_empty(), "{said:?}");
        assert!(
            said.errors.contains(":2380") && said.errors.contains("Nothing was changed"),
            "{said:?}"
        );
        assert_eq!(said.errors.trim().lines().count(), 1, "{said:?}");
        // Nothing is half done: the board has no keys, there is no invitation, and it still serves
        // peers only on loopback.
        assert!(!site.boards[0].data_dir().join("tls").exists());
        assert_eq!(site.command(0, &["invite", "--list"]).output.trim(), "");
        assert!(
            site.net().run_inside(0, || TcpStream::connect(INSIDE).is_ok()),
            "{}",
            site.log_tails()
        );
        let urls = site.members_in_time(0)[0]["peerURLs"].clone();
        assert!(urls[0].as_str().is_some_and(|url| url.starts_with("http://")), "{urls}");
    }
    let said = site.boards[0].log();
    assert!(!said.contains(OPENED) && !said.contains("no longer listening for peers"), "{said}");
    drop(other);
    let url = site.invite(0, &[]);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
}

/// Every board's store holds all invitations, so their number is limited. A program that creates
/// them in a loop gets an error.
#[test]
fn the_number_of_invitations_is_limited() {
    let Some(mut site) = Site::build(1) else { return };
    alone(&mut site, &[], &mut Book::new());
    let (made, refused) = site.client(0, TIMEOUT, |client| {
        let mut made = Vec::new();
        loop {
            match client.call("/v3/cluster/invite", &json!({"ttl": "0"})) {
                Ok(answer) => made.push(answer["id"].as_str().expect("an id").to_owned()),
                Err(refused) => return (made, refused),
            }
            assert!(made.len() <= 1000, "the number of invitations is not limited");
        }
    });
    let CallError::Rejected { message, .. } = &refused else { panic!("{refused:?}") };
    assert!(
        made.len() == 1000 && message.contains("solder invite remove"),
        "{} {message}",
        made.len()
    );
    let said = site.command(0, &["invite", "--revoke", &made[0]]);
    assert_eq!(said.status, 0, "{said:?}");
    site.invite(0, &[]);
}

/// A remote board reaches only the forwarded ports, so it needs one for each board in case the
/// inviting board is offline.
#[test]
fn an_invite_url_has_the_second_address_of_every_board() {
    let Some(mut site) = Site::build(2) else { return };
    let mut book = Book::new();
    alone(&mut site, &[], &mut book);
    let url = site.invite(0, &[]);
    site.join(1, &url);
    is_one_cluster(&site, &site.all(), 1, &book);
    for (index, member) in site.members_in_time(0).iter().enumerate() {
        let (name, own) = (
            member["name"].as_str().expect("a name"),
            member["peerURLs"][0].as_str().expect("a URL"),
        );
        let urls = format!("{own},https://home.invalid:2390{index}");
        let updated = site.command(0, &["member", "update", name, "--peer-urls", &urls]);
        assert_eq!(updated.status, 0, "{updated:?}");
    }
    let url = site.invite(0, &[]);
    assert!(url.contains("home.invalid:23900") && url.contains("home.invalid:23901"), "{url}");
}
