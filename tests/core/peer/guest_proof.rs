//! After a voter's SD card was stolen, a certificate from the cluster's CA is not enough.
//!
//! A `PeerNode` is the real peer transport of one member. A *guest* is a member that is not in its
//! member table. The table has *guest secrets* once a card was stolen.

use std::slice;
use std::time::SystemTime;

use solder_base::types::{MemberRow, NodeId};
use solder_peer::{
    GuestSecret, ListedMember, MemberAddress, MemberListClient, PeerRejection, PeerTable, Tls,
};
use test_support::runtime::run;
use test_support::wait::TIMEOUT;

use super::fixture::{ClusterKeys, PeerNode, authenticate};

/// Returns a follower's table without members. Each number stands for a secret.
fn table_with_secrets(secrets: &[u8]) -> PeerTable {
    let guest_secrets = secrets.iter().map(|&byte| GuestSecret::new([byte; 16])).collect();
    PeerTable { guest_secrets, accepts_guests: true, ..PeerTable::default() }
}

/// Starts a node that connects to `host`.
fn start_guest(keys: &ClusterKeys, id: u64, host: &PeerNode, secrets: &[u8]) -> PeerNode {
    let guest = keys.start(id);
    let members = vec![keys.table_entry(host)];
    guest.peers.set_members(PeerTable { members, ..table_with_secrets(secrets) });
    guest
}

#[test]
fn a_guest_must_prove_every_secret_of_the_member() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        node.peers.set_members(table_with_secrets(&[1, 2]));

        for (id, secrets) in [(2, &[][..]), (3, &[1]), (4, &[2, 3])] {
            let guest = start_guest(&keys, id, &node, secrets);
            guest.wait_until_rejected_by(1, PeerRejection::Unproven).await;
        }
        assert!(node.connected_events().is_empty());

        // The second guest knows of a theft that the node has missed.
        for (id, secrets) in [(5, &[1, 2][..]), (6, &[3, 2, 1])] {
            start_guest(&keys, id, &node, secrets).assert_reaches(&node).await;
        }
    });
}

#[test]
fn a_new_secret_disconnects_the_guests_that_lack_it() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        node.accept_guests();
        let thief = start_guest(&keys, 2, &node, &[]);
        let guest = start_guest(&keys, 3, &node, &[1]);
        thief.assert_reaches(&node).await;
        guest.assert_reaches(&node).await;

        node.peers.set_members(table_with_secrets(&[1]));

        assert!(!node.is_connected_to(2));
        thief.wait_until_disconnected_from(1).await;
        guest.assert_reaches(&node).await;
    });
}

#[test]
fn a_certificate_cannot_claim_a_member_that_has_no_listed_key() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let members = vec![MemberAddress { id: NodeId(2), ..MemberAddress::default() }];
        node.peers.set_members(PeerTable { members, ..table_with_secrets(&[1]) });

        let result = authenticate(&node, &keys.member_dir(2), NodeId(2)).await;

        assert_eq!(result, Err(PeerRejection::WrongKey));
    });
}

#[test]
fn only_a_listed_key_gets_the_members() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let row = MemberRow { key: keys.identity(2).key_hash(), ..MemberRow::default() }.encode();
        node.peers.set_members(PeerTable {
            member_list: vec![ListedMember { id: NodeId(2), is_learner: false, row }],
            removed: [NodeId(3)].into(),
            ..table_with_secrets(&[1])
        });

        for (caller, expected_members) in [(2, 1), (3, 0)] {
            let tls = Tls::Board(keys.member_dir(caller));
            let client = MemberListClient::new(Some(tls), SystemTime::now).unwrap();
            let list = client.fetch(slice::from_ref(&node.url), TIMEOUT).await.unwrap();

            assert_eq!(list.members.len(), expected_members);
            assert!(list.removed.contains(&NodeId(3)));
        }
    });
}
