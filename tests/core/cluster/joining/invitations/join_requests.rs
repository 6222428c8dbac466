//! How a member handles join requests. The tests send the requests themselves, from the machine of
//! board 1, so they can repeat a request or make it invalid.
//!
//! A new board sends its name, public key and addresses to a member, with the secret from an invite
//! URL. The member adds it to the member list and responds with `Welcome`, or responds with
//! `Refused`. Board 1 never runs a server here, so the admitted members never come online.
//!
//! Each board is a real server on a simulated LAN. Board 0 is `n1` at 10.77.0.1, board 1 is `n2`,
//! and so on.

use async_io::block_on;
use solder_base::types::{Bytes, CallTimeouts, Command, MemberRow, NodeId};
use solder_join::{Discovery, JoinUrl};
use solder_peer::{JoinClient, JoinCredentials, JoinRequest, JoinResponse, TlsIdentity};
use test_support::{assert_contains, wait};

use crate::cluster::joining::fixture::{InviteUrl, LanFixture, assert_golden};

// Each imaginary board has its own port on the machine of board 1.
const FIRST_PORT: u16 = 2380;
const SECOND_PORT: u16 = 2390;
const THIRD_PORT: u16 = 2391;

/// Returns the key pair of the imaginary board at this port.
fn identity(lan: &LanFixture, port: u16) -> TlsIdentity {
    TlsIdentity::open_or_create(&lan.dir(1).join(format!("tls-{port}"))).unwrap()
}

/// Returns a valid request of the imaginary board at this port. Its host name is `new`. If that
/// name is taken, the member appends `suffix`. `board` is the hardware ID, and `level` is the
/// highest feature level (set of Raft commands) that the board's version supports.
fn join_request(lan: &LanFixture, port: u16) -> JoinRequest {
    JoinRequest {
        name: "new".to_owned(),
        is_default_name: true,
        suffix: "0002".to_owned(),
        public_key: identity(lan, port).public_key(),
        peer_urls: vec![format!("https://{}", lan.net().address(1, port))],
        client_urls: Vec::new(),
        board: Bytes::default(),
        level: Command::supported_level(),
    }
}

fn send(lan: &LanFixture, url: &str, request: &JoinRequest) -> JoinResponse {
    let JoinUrl { discovery, token, secret, .. } = JoinUrl::parse(url).unwrap();
    let Discovery::Members { hosts, pin } = discovery else { panic!("{discovery:?}") };
    let credentials = JoinCredentials { token, secret, ca_fingerprint: Some(pin) };

    lan.net().run_inside(1, || {
        let client = JoinClient::new(CallTimeouts::default()).unwrap();
        let connection = block_on(client.connect(&hosts[0])).unwrap();
        block_on(client.join(connection, &credentials, request)).unwrap()
    })
}

/// The response to an accepted request.
struct Admission {
    id: NodeId,
    name: String,
    members: Vec<(NodeId, MemberRow)>,
}

#[track_caller]
fn expect_admission(response: JoinResponse) -> Admission {
    let JoinResponse::Welcome { member, name, member_list, .. } = response else {
        panic!("{response:?}");
    };
    let entries = member_list.members.iter();
    let members = entries.map(|entry| (entry.id, MemberRow::decode(&entry.row).unwrap())).collect();
    Admission { id: member, name, members }
}

/// Returns the reason.
#[track_caller]
fn expect_rejection(response: JoinResponse) -> String {
    let JoinResponse::Refused { why } = response else { panic!("{response:?}") };
    why
}

/// Returns the invitation's line in `solder invite --list`.
fn list_entry(lan: &LanFixture, url: &str) -> String {
    let id = InviteUrl::parse(url).id;
    let list = lan.cli(0).ok("invite --list");
    list.lines().find(|line| line.contains(&id)).unwrap().to_owned()
}

/// A board repeats its request if the response is lost.
#[test]
#[ignore = "needs root"]
fn a_repeated_request_adds_one_member_and_counts_as_one_use() {
    let mut lan = LanFixture::with_boards(2);
    lan.start_first_board_and_invite(&[]);
    let url = lan.invite(0, &["--uses=2"]);
    let request = join_request(&lan, FIRST_PORT);

    let admissions: Vec<Admission> =
        (0..3).map(|_| expect_admission(send(&lan, &url, &request))).collect();

    let first = &admissions[0];
    for admission in &admissions {
        assert_eq!(admission.id, first.id);
        assert_eq!(admission.name, first.name);

        // Members are identified by the SHA-256 of their key, so each entry needs one.
        assert_eq!(admission.members.len(), 2);
        assert!(admission.members.iter().all(|(_, row)| row.key.len() == 32));
        let (_, own_row) = admission.members.iter().find(|(id, _)| *id == first.id).unwrap();
        assert_eq!(own_row.key, identity(&lan, FIRST_PORT).key_hash());
    }
    assert_eq!(lan.members(0).len(), 2);
    assert_contains(&list_entry(&lan, &url), "1 of 2");

    // A request with another key is from another board.
    let second = expect_admission(send(&lan, &url, &join_request(&lan, SECOND_PORT)));
    assert_ne!(second.id, first.id);
    assert_eq!(second.name, "new-0002");
    assert_golden(
        "third board",
        &expect_rejection(send(&lan, &url, &join_request(&lan, THIRD_PORT))),
    );
}

/// The sender has proved only that it knows the secret.
#[test]
#[ignore = "needs root"]
fn rejects_invalid_requests_before_storing_anything() {
    let mut lan = LanFixture::with_boards(2);
    let url = lan.start_first_board_and_invite(&[]);
    let valid = || join_request(&lan, FIRST_PORT);

    // A name may have at most 64 bytes.
    for name in ["", "a,b=http://c", "a\nb", &"n".repeat(65)] {
        let request = JoinRequest { name: name.to_owned(), ..valid() };
        assert_golden(&format!("name {name:?}"), &expect_rejection(send(&lan, &url, &request)));
    }
    // A peer URL must use HTTPS, and must not have a path.
    for peer_url in ["http://10.77.0.2:2380", "https://10.77.0.2:2380/x", ""] {
        let request = JoinRequest { peer_urls: vec![peer_url.to_owned()], ..valid() };
        assert_golden(&format!("URL {peer_url:?}"), &expect_rejection(send(&lan, &url, &request)));
    }
    // The rest of this message changes with each feature level.
    let old_version = JoinRequest { level: 1, ..valid() };
    assert_contains(&expect_rejection(send(&lan, &url, &old_version)), "Upgrade Solder");

    assert_eq!(lan.members(0).len(), 1);
    // The invitation has been used zero times.
    assert_contains(&list_entry(&lan, &url), " 0");
    expect_admission(send(&lan, &url, &valid()));
}

/// A request with the name and hardware ID of an offline member is taken to be that board with a
/// new SD card. In every other case, the name gets a suffix.
#[test]
#[ignore = "needs root"]
fn a_board_gets_its_old_name_once_the_member_with_its_hardware_is_offline() {
    let mut lan = LanFixture::with_boards(3);
    let url = lan.start_first_board_and_invite(&[]);
    lan.join(2, &url);
    let join_as_n3 = |lan: &LanFixture, port: u16, hardware_id: &Bytes| {
        let request = JoinRequest {
            name: "n3".to_owned(),
            board: hardware_id.clone(),
            ..join_request(lan, port)
        };
        expect_admission(send(lan, &url, &request))
    };

    let other_hardware = join_as_n3(&lan, FIRST_PORT, &Bytes::from("another board"));
    assert_eq!(other_hardware.name, "n3-0002");
    // Take the hardware ID of the real n3 from the member list.
    let (_, n3) = other_hardware.members.iter().find(|(_, row)| row.name == "n3").unwrap();
    assert_eq!(n3.board.len(), 16);

    // n3 is still online, so even a request with its hardware ID gets a suffix.
    let same_hardware = join_as_n3(&lan, SECOND_PORT, &n3.board);
    assert!(same_hardware.name.starts_with("n3-"), "{}", same_hardware.name);

    // The leader needs a moment to notice that n3 is offline. Each attempt needs a new key.
    lan.kill(2);
    let mut port = 2400;
    wait::until("the name n3 is reused", || {
        port += 1;
        join_as_n3(&lan, port, &n3.board).name == "n3"
    });
}
