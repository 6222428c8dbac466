//! Tests how the uses of an invitation are counted, and when a used one ends.

use std::path::Path;
use std::time::{Duration, Instant};

use async_io::block_on;
use solder_base::types::{Bytes, Command, MemberRow, NodeId};
use solder_node::join::{Discovery, JoinUrl};
use solder_node::peer::{
    JoinClient, JoinCredentials, JoinRequest, JoinResponse, ListedMember, MemberList, PeerUrl,
    TlsIdentity,
};
use tempfile::TempDir;
use test_support::wait::TIMEOUT;

use super::invited::first_board;
use super::judge::{Book, is_one_cluster};
use super::refused::{id_in, is_refused};
use super::site::Site;

/// The invitation's line in the list, if there is one.
fn listed(site: &Site, url: &str) -> Option<String> {
    let said = site.command(0, &["invite", "--list"]);
    assert_eq!(said.status, 0, "{said:?}");
    said.output.lines().find(|line| line.contains(id_in(url))).map(str::to_owned)
}

fn assert_listed(site: &Site, url: &str, words: &str) {
    let line = listed(site, url);
    assert!(line.as_ref().is_some_and(|line| line.contains(words)), "{line:?} lacks {words:?}");
}

/// The board is refused because there is no room for another learner, or because its name is taken.
#[test]
fn a_refused_board_does_not_use_up_the_invitation() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    first_board(&mut site, &["--name=door", "--voters=1", "--max-learners=1"], &mut book);
    let twice = site.invite(0, &["--uses=2"]);
    site.join(1, &twice);
    assert_listed(&site, &twice, "1 of 2");
    for place in [2, 3] {
        is_refused(&mut site, place, &["--discovery", &twice], &["--max-learners limit"]);
        is_refused(
            &mut site,
            place,
            &["--discovery", &twice, "--name=door"],
            &["\"door\" already"],
        );
    }
    assert_listed(&site, &twice, "1 of 2");
    let said = site.command(0, &["cluster", "set", "--max-learners", "2"]);
    assert_eq!(said.status, 0, "{said:?}");
    // The board has made a new key since it was refused.
    site.join(2, &twice);
    assert_listed(&site, &twice, "2 of 2");
    is_one_cluster(&site, &[0, 1, 2], 1, &book);
}

/// An invitation that was used can still be revoked, and its count of uses is removed together with
/// it.
#[test]
fn a_used_invitation_can_still_be_revoked() {
    let Some(mut site) = Site::build(4) else { return };
    let mut book = Book::new();
    let day = first_board(&mut site, &[], &mut book);
    let forever = site.invite(0, &["--ttl=0"]);
    site.join(1, &day);
    site.join(2, &forever);
    assert_listed(&site, &day, "24 h");
    assert_listed(&site, &forever, "forever");
    for url in [day, forever] {
        let id = id_in(&url);
        let said = site.command(0, &["invite", "--revoke", id]);
        assert_eq!(said.status, 0, "{said:?}");
        assert_eq!(listed(&site, &url), None);
        is_refused(&mut site, 3, &["--discovery", &url], &["has no valid token", "solder invite"]);
    }
    is_one_cluster(&site, &[0, 1, 2], 3, &book);
}

/// A newcomer that gets an answer but is interrupted before it has stored it.
struct Newcomer {
    tls: TlsIdentity,
    host: PeerUrl,
    pass: JoinCredentials,
    name: String,
    peer_url: String,
    board: Bytes,
    level: u32,
}

impl Newcomer {
    fn new(folder: &Path, url: &str, address: &str) -> Newcomer {
        let JoinUrl { discovery, token, secret, .. } = JoinUrl::parse(url).expect("an invitation");
        let Discovery::Members { hosts, pin } = discovery else { panic!("{discovery:?}") };
        Newcomer {
            tls: TlsIdentity::open_or_create(folder).expect("room for keys"),
            host: hosts[0].clone(),
            pass: JoinCredentials { token, secret, ca_fingerprint: Some(pin) },
            name: "new".to_owned(),
            peer_url: format!("https://{address}"),
            board: Bytes::default(),
            level: Command::supported_level(),
        }
    }

    /// Sends the request from board 1, where nothing else runs.
    fn asks(&self, site: &Site) -> JoinResponse {
        let request = JoinRequest {
            name: self.name.clone(),
            is_default_name: true,
            suffix: "0002".to_owned(),
            public_key: self.tls.public_key(),
            peer_urls: vec![self.peer_url.clone()],
            client_urls: Vec::new(),
            board: self.board.clone(),
            level: self.level,
        };
        let joined = site.net().run_inside(1, || {
            let joiner = JoinClient::new().expect("a thread");
            block_on(async {
                let reached = joiner.connect(&self.host).await?;
                joiner.join(reached, &self.pass, &request, Duration::from_secs(20)).await
            })
        });
        joined.expect("it is let in or not")
    }
}

fn rows(member_list: &MemberList) -> Vec<(NodeId, MemberRow)> {
    let row = |entry: &ListedMember| (entry.id, MemberRow::decode(&entry.row).expect("a row"));
    member_list.members.iter().map(row).collect()
}

/// A newcomer may ask any number of times, because answers can be lost. It remains one member, one
/// use and one key.
#[test]
fn a_newcomer_that_asks_again_is_the_same_member() {
    let Some(mut site) = Site::build(2) else { return };
    first_board(&mut site, &[], &mut Book::new());
    let twice = site.invite(0, &["--uses=2"]);
    let scratch = TempDir::new().expect("a temporary directory");
    let here = site.net().address(1, 2380).to_string();
    let newcomer = Newcomer::new(&scratch.path().join("one"), &twice, &here);
    let mut welcomed: Vec<(NodeId, String)> = Vec::new();
    for _ in 0..3 {
        let answer = newcomer.asks(&site);
        let JoinResponse::Welcome { member, name, member_list, .. } = answer else {
            panic!("{answer:?}")
        };
        welcomed.push((member, name));
        // Members are identified by their keys, so every member in the list needs one, and the
        // newcomer must have its own.
        let rows = rows(&member_list);
        assert!(rows.len() == 2 && rows.iter().all(|(_, row)| row.key.len() == 32), "{rows:?}");
        let own = rows.into_iter().find(|(id, _)| *id == member).map(|(_, row)| row.key);
        assert_eq!(own, Some(newcomer.tls.key_hash()));
    }
    assert!(welcomed.iter().all(|one| *one == welcomed[0]), "{welcomed:?}");
    assert_eq!(site.members_in_time(0).len(), 2);
    assert_listed(&site, &twice, "1 of 2");
    // Another board with another key becomes another member, and gets another name.
    let other = Newcomer::new(&scratch.path().join("two"), &twice, &here.replace("2380", "2390"));
    let JoinResponse::Welcome { member, name, .. } = other.asks(&site) else {
        panic!("there is one use left")
    };
    assert!(member != welcomed[0].0 && name == "new-0002", "{member} {name}");
    let third = Newcomer::new(&scratch.path().join("three"), &twice, &here.replace("2380", "2391"));
    let JoinResponse::Refused { why } = third.asks(&site) else {
        panic!("an invitation for two boards has admitted three")
    };
    assert!(why.contains("is used up."), "{why}");
}

/// A newcomer has proved only that it knows the secret, so its request is checked before anything
/// is stored.
#[test]
fn invalid_requests_of_a_newcomer_are_refused() {
    let Some(mut site) = Site::build(2) else { return };
    let url = first_board(&mut site, &[], &mut Book::new());
    let scratch = TempDir::new().expect("a temporary directory");
    let good =
        Newcomer::new(&scratch.path().join("one"), &url, &site.net().address(1, 2380).to_string());
    let named = |name: &str, good: Newcomer| Newcomer { name: name.to_owned(), ..good };
    let at = |peer_url: &str, good: Newcomer| Newcomer { peer_url: peer_url.to_owned(), ..good };
    let again = || Newcomer::new(&scratch.path().join("one"), &url, "10.77.0.2:2380");
    for (bad, word) in [
        (named("", again()), "invalid member name"),
        (named("a,b=http://c", again()), "invalid member name"),
        (named("a\nb", again()), "invalid member name"),
        (named(&"n".repeat(65), again()), "invalid member name"),
        (at("http://10.77.0.2:2380", again()), "invalid peer URLs"),
        (at("https://10.77.0.2:2380/x", again()), "invalid peer URLs"),
        (at("", again()), "invalid peer URLs"),
        (Newcomer { level: 1, ..again() }, "Upgrade Solder on this board"),
    ] {
        let answer = bad.asks(&site);
        let JoinResponse::Refused { why } = &answer else { panic!("{answer:?}") };
        assert!(why.contains(word), "{why}");
    }
    assert_eq!(site.members_in_time(0).len(), 1);
    assert_listed(&site, &url, " 0");
    let answer = good.asks(&site);
    assert!(matches!(answer, JoinResponse::Welcome { .. }), "{answer:?}");
}

/// A board gets its old name again if it has the same hardware, unless a member with this hardware
/// still runs.
#[test]
fn a_board_gets_its_old_name_again() {
    let Some(mut site) = Site::build(3) else { return };
    let url = first_board(&mut site, &[], &mut Book::new());
    site.join(2, &url);
    let scratch = TempDir::new().expect("a temporary directory");
    let newcomer = |key: &str, port: u16, board: Bytes| {
        let here = site.net().address(1, port).to_string();
        let plain = Newcomer::new(&scratch.path().join(key), &url, &here);
        Newcomer { name: "n3".to_owned(), board, ..plain }
    };
    let name_of = |answer: JoinResponse| {
        let JoinResponse::Welcome { name, member_list, .. } = answer else { panic!("{answer:?}") };
        let board = rows(&member_list)
            .into_iter()
            .find(|(_, row)| row.name == "n3")
            .map(|(_, row)| row.board);
        (name, board.expect("there is one"))
    };
    let (name, board) = name_of(newcomer("other", 2380, Bytes::from("another board")).asks(&site));
    assert!(name == "n3-0002" && board.len() == 16, "{name} {board:?}");
    let (name, _) = name_of(newcomer("clone", 2390, board.clone()).asks(&site));
    assert!(name != "n3" && name.starts_with("n3-"), "two running boards have the name {name}");
    site.signal(2, rustix::process::Signal::KILL);
    // Repeat until the others have noticed that the board is gone.
    let deadline = Instant::now() + TIMEOUT;
    for port in 2400.. {
        let (name, _) = name_of(newcomer(&port.to_string(), port, board.clone()).asks(&site));
        if name == "n3" {
            break;
        }
        assert!(Instant::now() < deadline, "the name is never free again: the board is {name}");
    }
}
