//! Requests to a voter that has the CA key: for a copy of that key, or for a new certificate.
//!
//! The voter decides by the requester's entry in its own member table. At first, only the founder
//! (node 1) has the CA key.
//!
//! The cluster's certificate authority (CA) signs the certificates of all members. Voters keep a
//! copy of its key. Learners, the members that do not vote, must not get that key. The member table
//! lists each member's ID, role and the hash of its public key. A node is the peer transport of one
//! member, and `keys.start(N)` starts node N with a certificate from the CA.

use solder_base::types::{Bytes, NodeId};
use solder_peer::{Frame, Greeting, MemberAddress, PeerRejection, PeerTable, Purpose, TlsIdentity};
use test_support::golden;
use test_support::runtime::run;
use test_support::wait::until_async;

use super::fixture::{ClusterKeys, PeerNode, RawTlsConnection, authenticate, greeting, unused_url};

/// Asks each voter in the table in turn, rather than one chosen voter.
const FROM_ANY_VOTER: Option<NodeId> = None;

/// How the founder's member table lists the requester.
#[derive(Clone, Copy, Debug)]
enum Listing {
    Voter,
    Learner,
    VoterWithoutKey,
    VoterWithOtherKey,
    NotListed,
}

/// The founder (node 1), and a requester (node 2) that knows it as a voter.
struct RequestFixture {
    founder: PeerNode,
    requester: PeerNode,
    keys: ClusterKeys,
}

impl RequestFixture {
    fn start(listing: Listing) -> RequestFixture {
        let keys = ClusterKeys::new();
        let founder = keys.start(1);
        let requester = keys.start(2);
        requester.set_members([keys.on_demand_table_entry(&founder)]);

        let voter = keys.on_demand_table_entry(&requester);
        let members = match listing {
            Listing::Voter => vec![voter],
            Listing::Learner => vec![MemberAddress { is_voter: false, ..voter }],
            Listing::VoterWithoutKey => vec![MemberAddress { key: Bytes::new(), ..voter }],
            Listing::VoterWithOtherKey => {
                vec![MemberAddress { key: Bytes::from(&[7; 32]), ..voter }]
            }
            Listing::NotListed => vec![],
        };
        // Guests are members that are not in the table. Accepting them must not give them the CA
        // key.
        let table = PeerTable { members, accepts_guests: true, ..PeerTable::default() };
        founder.peers.set_members(table);
        RequestFixture { founder, requester, keys }
    }
}

#[test]
fn voter_gets_the_ca_key() {
    run(async {
        let fixture = RequestFixture::start(Listing::Voter);

        let (ca_key, https_ca_key) =
            fixture.requester.peers.request_ca_key(FROM_ANY_VOTER).await.unwrap();

        assert_eq!(Some(ca_key), fixture.keys.founder.ca_key());
        assert_eq!(https_ca_key, None, "this cluster has no separate CA for HTTPS");
    });
}

#[test]
fn only_a_voter_with_its_listed_key_gets_the_ca_key() {
    run(async {
        for listing in [
            Listing::Learner,
            Listing::VoterWithoutKey,
            Listing::VoterWithOtherKey,
            Listing::NotListed,
        ] {
            let fixture = RequestFixture::start(listing);

            let error = fixture.requester.peers.request_ca_key(FROM_ANY_VOTER).await.unwrap_err();

            golden::assert_message(&format!("{listing:?}"), &error.to_string());
        }
    });
}

#[test]
fn ca_key_is_requested_from_each_voter_in_turn() {
    run(async {
        let keys = ClusterKeys::new();
        let founder = keys.start(1);
        let other_voter = keys.start(2);
        let requester = keys.start(3);
        let error = requester.peers.request_ca_key(FROM_ANY_VOTER).await.unwrap_err();
        golden::assert_message("no voters", &error.to_string());

        // This lists the requester in the tables of both voters. The next line then reduces the
        // requester's own table to the voter that lacks the CA key.
        keys.connect_all(&[&founder, &other_voter, &requester]);
        requester.set_members([keys.on_demand_table_entry(&other_voter)]);
        let error = requester.peers.request_ca_key(FROM_ANY_VOTER).await.unwrap_err();
        golden::assert_message("voter without the CA key", &error.to_string());

        // Only the last of these four entries leads to the key.
        let valid = keys.on_demand_table_entry(&founder);
        let offline = MemberAddress {
            id: NodeId(0),
            urls: vec![unused_url("https")],
            is_voter: true,
            ..MemberAddress::default()
        };
        let wrong_id = MemberAddress { id: NodeId(9), ..valid.clone() };
        requester.set_members([offline, wrong_id, keys.on_demand_table_entry(&other_voter), valid]);
        let (ca_key, _) = requester.peers.request_ca_key(FROM_ANY_VOTER).await.unwrap();

        keys.identity(3).install_ca_key(&ca_key).unwrap();
        assert_eq!(keys.identity(3).ca_key(), keys.founder.ca_key());
    });
}

#[test]
fn voters_and_learners_get_a_certificate_for_their_own_id() {
    run(async {
        for listing in [Listing::Learner, Listing::Voter] {
            let RequestFixture { founder, requester, keys } = RequestFixture::start(listing);
            let (mut identity, new_key) = TlsIdentity::begin_renewal(&keys.member_dir(2)).unwrap();

            let certificate = requester.peers.request_certificate(new_key.public_key()).await;

            identity.finish_renewal(new_key, &certificate.unwrap()).unwrap();
            // The new certificate is for member 2, so it cannot be used to connect as member 3.
            assert_eq!(
                authenticate(&founder, &keys.member_dir(2), NodeId(3)).await,
                Err(PeerRejection::WrongKey)
            );
        }
    });
}

#[test]
fn only_a_member_with_its_listed_key_gets_a_certificate() {
    run(async {
        for listing in [Listing::NotListed, Listing::VoterWithoutKey, Listing::VoterWithOtherKey] {
            let fixture = RequestFixture::start(listing);
            let (_, new_key) = TlsIdentity::begin_renewal(&fixture.keys.member_dir(2)).unwrap();

            let result = fixture.requester.peers.request_certificate(new_key.public_key()).await;

            golden::assert_message(&format!("{listing:?}"), &result.unwrap_err().to_string());
        }
    });
}

#[test]
fn certificate_needs_a_voter_with_the_ca_key_and_a_valid_public_key() {
    run(async {
        let keys = ClusterKeys::new();
        let founder = keys.start(1);
        let other_voter = keys.start(2);
        let requester = keys.start(3);
        founder.set_members([keys.on_demand_table_entry(&requester)]);
        other_voter.set_members([keys.on_demand_table_entry(&requester)]);
        let public_key = keys.identity(3).public_key();

        requester.set_members([keys.on_demand_table_entry(&other_voter)]);
        let error = requester.peers.request_certificate(public_key.clone()).await.unwrap_err();
        golden::assert_message("voter without the CA key", &error.to_string());

        requester.set_members([
            keys.on_demand_table_entry(&other_voter),
            keys.on_demand_table_entry(&founder),
        ]);
        requester.peers.request_certificate(public_key.clone()).await.unwrap();

        let truncated_key = Bytes::from(&public_key[1..]);
        let error = requester.peers.request_certificate(truncated_key).await.unwrap_err();
        assert_eq!(error.to_string().lines().count(), 1, "{error}");
    });
}

#[test]
fn closes_the_connection_after_an_invalid_certificate_request() {
    run(async {
        let fixture = RequestFixture::start(Listing::Voter);
        // `Certify` requests a certificate for a public key. A real key has about 100 bytes.
        let oversized_key = Frame::Certify(Bytes::from(vec![0x30; 2000]));

        // A ping is invalid too, because this connection is only for a certificate request.
        for frame in [oversized_key, Frame::Ping { number: 1 }] {
            let mut connection =
                RawTlsConnection::connect_as(&fixture.founder.url, &fixture.keys.member_dir(2))
                    .await;
            let request = Greeting { purpose: Purpose::Certificate, ..greeting(2, 1) };
            connection.greet(request).await.unwrap();

            connection.send(frame).await;

            connection.assert_closed().await;
        }
    });
}

#[test]
fn certificate_request_is_malformed_on_a_raft_connection() {
    run(async {
        let RequestFixture { founder, keys, .. } = RequestFixture::start(Listing::Voter);
        let mut connection = RawTlsConnection::connect_as(&founder.url, &keys.member_dir(2)).await;
        // This greeting opens an ordinary connection for Raft messages, from member 2 to member 1.
        connection.greet(greeting(2, 1)).await.unwrap();

        connection.send(Frame::Certify(keys.identity(2).public_key())).await;

        until_async("the frame is counted", || founder.metrics_for_peer(2).malformed == 1).await;
    });
}
