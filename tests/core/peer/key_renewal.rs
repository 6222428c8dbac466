//! Connections while a member replaces its key.
//!
//! In a renewal, the old key signs a handover certificate for the new key. A peer whose member
//! table still lists the old key follows the handovers, and accepts the new key. A peer whose table
//! lists the new key rejects the old key.
//!
//! A `PeerNode` is the real peer transport of one member. Its member table lists each peer's key
//! hash, and `keys.table_entry(node)` builds an entry from the key that is on disk at that moment.
//! `keys.renew_key(dir, id)` renews the key in a directory, with a certificate for member `id`.
//! `authenticate(node, dir, id)` connects with the key in `dir` and claims to be member `id`.

use std::fs;
use std::path::Path;

use solder_base::types::NodeId;
use solder_peer::{MemberAddress, Options, PeerRejection};
use test_support::files::copy_dir;
use test_support::runtime::run;

use super::fixture::{
    ClusterKeys, PeerNode, authenticate, clock_in_1970, clock_in_2090, member_with_key,
};

/// Closes the node's connections, and then sets its member table. The next connection to node 2
/// needs a new TLS handshake.
async fn reconnect(node: &PeerNode, members: [MemberAddress; 2]) {
    node.set_members([]);
    node.wait_until_disconnected_from(2).await;
    node.set_members(members);
}

#[test]
fn peers_connect_whether_or_not_they_know_the_new_key() {
    run(async {
        // The clocks disagree, to show that handovers do not depend on the time.
        let keys = ClusterKeys::new();
        let node1 = PeerNode::start_with(Options { wall_clock: clock_in_1970, ..keys.options(1) });
        let node2 = PeerNode::start_with(Options { wall_clock: clock_in_2090, ..keys.options(2) });
        let node3 = PeerNode::start_with(Options { wall_clock: clock_in_1970, ..keys.options(3) });
        keys.connect_all(&[&node1, &node2, &node3]);
        node2.assert_reaches(&node1).await;
        node1.assert_reaches(&node2).await;
        let original_entry = keys.table_entry(&node2);

        // Node 2 renews its key. Existing connections stay.
        let new_key = keys.renew_key(&keys.member_dir(2), 2);
        assert_eq!(keys.table_entry(&node2).key, new_key);
        node1.assert_reaches(&node2).await;
        assert!(node1.lost_peers().is_empty());

        // Peers that only know the original key can make new connections.
        reconnect(&node1, [original_entry.clone(), keys.table_entry(&node3)]).await;
        reconnect(&node3, [original_entry.clone(), keys.table_entry(&node1)]).await;
        node1.assert_reaches(&node2).await;
        node2.assert_reaches(&node3).await;

        // Node 1 learns the new key. Its connection already uses that key, and stays.
        let lost_before = node1.lost_peers();
        node1.set_members([keys.table_entry(&node2), keys.table_entry(&node3)]);
        node1.assert_reaches(&node2).await;
        assert_eq!(node1.lost_peers(), lost_before);
        node2.assert_reaches(&node1).await;
        node2.assert_reaches(&node3).await;
        node3.assert_reaches(&node2).await;

        // After a second renewal, node 3 is two keys behind, and node 1 is up to date.
        keys.renew_key(&keys.member_dir(2), 2);
        reconnect(&node3, [original_entry, keys.table_entry(&node1)]).await;
        reconnect(&node1, [keys.table_entry(&node2), keys.table_entry(&node3)]).await;
        node3.assert_reaches(&node2).await;
        node1.assert_reaches(&node2).await;
    });
}

#[test]
fn stolen_key_is_rejected_once_the_table_has_the_new_key() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        let member_dir = keys.member_dir(2);
        let thief_dir = keys.path("stolen");
        copy_dir(&member_dir, &thief_dir);
        node.set_members([member_with_key(2, &member_dir)]);
        assert_eq!(authenticate(&node, &thief_dir, NodeId(2)).await, Ok(()));

        // The member renews its key, and is accepted before and after the table changes.
        keys.renew_key(&member_dir, 2);
        assert_eq!(authenticate(&node, &member_dir, NodeId(2)).await, Ok(()));
        node.set_members([member_with_key(2, &member_dir)]);
        assert_eq!(authenticate(&node, &member_dir, NodeId(2)).await, Ok(()));
        assert_eq!(authenticate(&node, &thief_dir, NodeId(2)).await, Err(PeerRejection::WrongKey));

        // The thief uses the stolen key to hand over to another certified key.
        keys.renew_key(&thief_dir, 2);
        assert_eq!(authenticate(&node, &thief_dir, NodeId(2)).await, Err(PeerRejection::WrongKey));

        // The thief also presents the member's certificates, which are public.
        borrow_certificate_chain(&thief_dir, &member_dir);
        assert_eq!(authenticate(&node, &thief_dir, NodeId(2)).await, Err(PeerRejection::WrongKey));
    });
}

/// Keeps the first certificate in the thief's chain, and follows it with the member's whole chain.
fn borrow_certificate_chain(thief_dir: &Path, member_dir: &Path) {
    let thief_chain = fs::read_to_string(thief_dir.join("member.crt")).unwrap();
    let member_chain = fs::read_to_string(member_dir.join("member.crt")).unwrap();
    let first = thief_chain.split_inclusive("-----END CERTIFICATE-----\n").next().unwrap();
    fs::write(thief_dir.join("member.crt"), format!("{first}{member_chain}")).unwrap();
}

/// A removed voter still has the CA key, so it can create a certificate for any member ID.
#[test]
fn ca_key_alone_cannot_replace_a_members_key() {
    run(async {
        let keys = ClusterKeys::new();
        let node = keys.start(1);
        node.set_members([member_with_key(2, &keys.member_dir(2))]);

        // The new key is certified for member 2, but the handover is signed by member 9.
        keys.renew_key(&keys.member_dir(9), 2);

        assert_eq!(
            authenticate(&node, &keys.member_dir(9), NodeId(2)).await,
            Err(PeerRejection::WrongKey)
        );
    });
}
