//! Members of version 0.3 and older are refused, and members of 0.4 are accepted.
//!
//! Node 1 is the real peer transport. Each test plays member 2, with an older version's greeting
//! and its response to the version probe.

use solder_base::types::{NodeId, ProcessStart};
use solder_peer::{CloseReason, Frame, Greeting, MemberAddress, PeerRejection, PeerTable};
use solder_replica::{BoardCallError, PeerMessage, PeerResponse};
use test_support::assert_contains;
use test_support::runtime::run;

use super::fixture::{
    Dials, PeerNode, RawConnection, RawListener, greeting, member_at, try_greeting,
};

const REFUSED: Result<(), PeerRejection> = Err(PeerRejection::VersionMismatch);
const RESPONSE_OF_0_4: Result<String, BoardCallError> = Err(BoardCallError::Unsupported);

/// `number` counts the starts of the member's process.
fn greeting_of_0_3_or_0_4(number: u64) -> Greeting {
    Greeting { max_version: 1, start: ProcessStart { number, mark: 7 }, ..greeting(2, 1) }
}

fn greeting_of_0_2() -> Greeting {
    Greeting { supports_all_messages: false, ..greeting_of_0_3_or_0_4(1) }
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

async fn respond_to_probe(connection: &mut RawConnection, result: Result<String, BoardCallError>) {
    let frame = connection.read_frame().await;
    let Some(Frame::Message(PeerMessage::Request { from, to, number, .. })) = frame else {
        panic!("expected the probe, but got {frame:?}")
    };

    let response = PeerResponse::BoardCall(result);
    let message = PeerMessage::Response { from: to, to: from, number, response };
    connection.send(Frame::Message(message)).await;
}

async fn assert_reports_the_steps(node: &PeerNode) {
    node.wait_for_failed_dials(Dials { to: 2, count: 1 }).await;
    let report = format!("{:?}", node.peers.reachability());
    assert_contains(&report, "Stop all boards, upgrade them, and start them");
    assert!(node.peers.reachability().iter().any(|peer| peer.is_too_old));
}

#[test]
fn refuses_a_caller_of_0_2_until_it_is_upgraded() {
    run(async {
        let node = start_listening_node();

        assert_eq!(try_greeting(&node, greeting_of_0_2()).await, REFUSED);
        assert_eq!(try_greeting(&node, greeting(2, 1)).await, Ok(()));
    });
}

#[test]
fn refuses_an_old_guest_but_tells_a_removed_member_of_its_removal() {
    run(async {
        let node = PeerNode::start(1);
        node.accept_guests();
        assert_eq!(try_greeting(&node, greeting_of_0_2()).await, REFUSED);

        node.peers.set_members(PeerTable { removed: [NodeId(2)].into(), ..PeerTable::default() });
        assert_eq!(try_greeting(&node, greeting_of_0_2()).await, Err(PeerRejection::Removed));
    });
}

#[test]
fn refuses_a_caller_of_0_3_until_it_restarts_as_0_4() {
    for response in [Ok(r#"{"Err":{}}"#.to_owned()), Err(BoardCallError::NotServing)] {
        run(async {
            let node = start_listening_node();
            let mut old = RawConnection::establish(&node.url, greeting_of_0_3_or_0_4(1)).await;

            respond_to_probe(&mut old, response).await;
            assert_eq!(old.close_reason().await, Some(CloseReason::Idle));
            assert_eq!(try_greeting(&node, greeting_of_0_3_or_0_4(1)).await, REFUSED);

            let mut new = RawConnection::establish(&node.url, greeting_of_0_3_or_0_4(2)).await;
            respond_to_probe(&mut new, RESPONSE_OF_0_4).await;
            assert_eq!(new.ping(5).await, 5);
        });
    }
}

#[test]
fn refuses_a_dialled_member_of_0_2() {
    run(async {
        let (node, listener) = start_dialling_node();

        let _old = accept_as(&listener, greeting_of_0_2()).await;

        assert_reports_the_steps(&node).await;
        assert!(node.connected_events().is_empty());
    });
}

#[test]
fn refuses_a_dialled_member_of_0_3_until_it_restarts_as_0_4() {
    run(async {
        let (node, listener) = start_dialling_node();
        let (mut old, _) = accept_as(&listener, greeting_of_0_3_or_0_4(1)).await;
        respond_to_probe(&mut old, Ok(String::new())).await;
        assert_eq!(old.close_reason().await, Some(CloseReason::Idle));
        drop(old);

        let (_, is_compatible) = accept_as(&listener, greeting_of_0_3_or_0_4(1)).await;
        assert!(!is_compatible, "the old member must not count the node as connected");
        assert_reports_the_steps(&node).await;

        // One attempt reveals the restart, and the next attempt succeeds.
        accept_as(&listener, greeting_of_0_3_or_0_4(2)).await;
        let (mut new, _) = accept_as(&listener, greeting_of_0_3_or_0_4(2)).await;
        respond_to_probe(&mut new, RESPONSE_OF_0_4).await;
        assert_eq!(new.ping(5).await, 5);
    });
}
