//! Members of version 0.5 and older are refused, and members of 0.6 are accepted.
//!
//! Node 1 is the real peer transport. Each test plays member 2, with an older version's greeting.

use solder_base::types::NodeId;
use solder_peer::{CloseReason, Greeting, MemberAddress, PeerRejection, PeerTable};
use test_support::assert_contains;
use test_support::runtime::run;

use super::fixture::{
    Dials, PeerNode, RawConnection, RawListener, greeting, member_at, try_greeting,
};

const REFUSED: Result<(), PeerRejection> = Err(PeerRejection::VersionMismatch);

fn greeting_of_0_4() -> Greeting {
    Greeting { min_version: 1, max_version: 1, ..greeting(2, 1) }
}

fn greeting_of_0_6() -> Greeting {
    Greeting { min_version: 1, max_version: 2, ..greeting(2, 1) }
}

/// Version 0.5 greets as 0.6 does, until it has seen this version's greeting.
fn later_greeting_of_0_5() -> Greeting {
    Greeting { min_version: 2, ..greeting_of_0_6() }
}

fn start_listening_node() -> PeerNode {
    let node = PeerNode::start(1);
    node.set_members([MemberAddress { id: NodeId(2), ..MemberAddress::default() }]);
    node
}

fn start_dialling_node() -> (PeerNode, RawListener) {
    let node = PeerNode::start(1);
    let listener = RawListener::bind();
    node.set_members([member_at(2, listener.url())]);
    (node, listener)
}

/// Accepts a connection. Also returns whether the greetings have a common protocol version.
async fn accept_as(listener: &RawListener, ours: Greeting) -> (RawConnection, bool) {
    let (mut connection, theirs) = listener.accept_without_reply().await;
    connection.write(&ours.encode()).await;
    (connection, ours.common_version(&theirs).is_some())
}

async fn assert_reports_the_steps(node: &PeerNode) {
    node.wait_for_failed_dials(Dials { to: 2, count: 1 }).await;
    let report = format!("{:?}", node.peers.reachability());
    assert_contains(&report, "it runs Solder 0.5 or older");
    assert_contains(&report, "Stop all boards, upgrade them, and start them");
    assert!(node.peers.reachability().iter().any(|peer| peer.is_too_old));
}

#[test]
fn refuses_a_caller_of_0_4_until_it_is_upgraded() {
    run(async {
        let node = start_listening_node();

        assert_eq!(try_greeting(&node, greeting_of_0_4()).await, REFUSED);
        assert_eq!(try_greeting(&node, greeting_of_0_6()).await, Ok(()));
    });
}

#[test]
fn refuses_an_old_guest_but_tells_a_removed_member_of_its_removal() {
    run(async {
        let node = PeerNode::start(1);
        node.accept_guests();
        assert_eq!(try_greeting(&node, greeting_of_0_4()).await, REFUSED);

        node.peers.set_members(PeerTable { removed: [NodeId(2)].into(), ..PeerTable::default() });
        assert_eq!(try_greeting(&node, greeting_of_0_4()).await, Err(PeerRejection::Removed));
    });
}

#[test]
fn disconnects_a_member_that_returns_as_0_4() {
    run(async {
        let node = start_listening_node();
        let mut previous = RawConnection::establish(&node.url, greeting_of_0_6()).await;

        assert_eq!(try_greeting(&node, greeting_of_0_4()).await, REFUSED);
        assert_eq!(previous.close_reason().await, Some(CloseReason::Idle));
    });
}

#[test]
fn refuses_a_dialled_member_of_0_4_until_it_is_upgraded() {
    run(async {
        let (node, listener) = start_dialling_node();
        let _first = accept_as(&listener, greeting_of_0_4()).await;

        let (_second, is_compatible) = accept_as(&listener, greeting_of_0_4()).await;
        assert!(!is_compatible, "the old member must not count the node as connected");
        assert_reports_the_steps(&node).await;
        assert!(node.connected_events().is_empty());

        let (mut upgraded, is_compatible) = accept_as(&listener, greeting_of_0_6()).await;
        assert!(is_compatible);
        assert_eq!(upgraded.ping(5).await, 5);
        assert!(!node.peers.reachability().iter().any(|peer| peer.is_too_old));
    });
}

#[test]
fn the_greeting_makes_0_5_refuse_and_differs_from_that_of_0_6() {
    run(async {
        let (_node, listener) = start_dialling_node();
        let (_connection, theirs) = listener.accept_without_reply().await;

        assert_eq!(theirs.encode()[125] & 64, 0, "0.5 accepts a peer with this flag");
        assert!(theirs.max_version > greeting_of_0_6().max_version);
    });
}

#[test]
fn reports_that_a_refusing_member_of_0_5_is_too_old() {
    run(async {
        let (node, listener) = start_dialling_node();
        let refusal = Some(PeerRejection::VersionMismatch);
        let _refused = accept_as(&listener, Greeting { refusal, ..later_greeting_of_0_5() }).await;

        assert_reports_the_steps(&node).await;
        assert!(node.connected_events().is_empty());
    });
}

#[test]
fn refuses_a_caller_of_0_5_until_it_is_upgraded() {
    run(async {
        let node = start_listening_node();

        assert_eq!(try_greeting(&node, later_greeting_of_0_5()).await, REFUSED);
        assert_eq!(try_greeting(&node, greeting_of_0_6()).await, Ok(()));
    });
}
