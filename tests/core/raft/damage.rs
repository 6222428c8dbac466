//! Decisions of a member with damaged storage that the cluster simulator rarely or never reaches.

use solder_base::types::{
    Bugs, Entry, EntryId, HardState, Index, Membership, NodeId, Payload, ProcessStart, ProposalId,
    StartHistory, Term,
};
use solder_raft::{
    Envelope, HistoryReport, InitialState, Message, Node, Options, PeerMemory, Role, WalLoss,
    WriteTicket,
};

const OWN_ID: NodeId = NodeId(1);
const LAST: EntryId = EntryId::new(5, 10);
const HEARTBEAT: Message = Message::Heartbeat { commit: LAST.index, round: 1 };
const INTACT: PeerMemory = PeerMemory { last: LAST, ..PeerMemory::NONE };
const PARTNER: PeerMemory = PeerMemory { is_one_of_two: true, ..INTACT };
/// Remembers a start that the disk lacks.
const WITNESS: PeerMemory = PeerMemory { start: ProcessStart { number: 2, mark: 2 }, ..INTACT };

fn voters(count: u64) -> Membership {
    Membership::from_voters((1..=count).map(NodeId))
}

fn options(auto_repair: bool) -> Options {
    Options {
        id: OWN_ID,
        election_ticks: 10,
        heartbeat_ticks: 1,
        power_cut_ticks: 600,
        append_bytes_max: 1000,
        window_bytes: 1000,
        uncommitted_bytes_max: 1000,
        tail_bytes_max: 1000,
        lag_bytes_max: 0,
        apply_bytes_max: 1000,
        reads_max: 10,
        relay_fanout: 2,
        relay_check_ticks: 40,
        relay_busy_entries: 2,
        auto_repair,
        bugs: Bugs::default(),
    }
}

fn start(membership: Membership, loss: Option<WalLoss>, auto_repair: bool) -> Node {
    let hard_state = HardState { term: LAST.term, vote: None };
    let starts = StartHistory::new([ProcessStart { number: 1, mark: 1 }]);
    let state = InitialState {
        hard_state,
        applied: LAST,
        membership,
        loss,
        starts,
        ..InitialState::default()
    };
    Node::new(options(auto_repair), state, fastrand::Rng::with_seed(1))
}

fn start_after_power_cut(membership: Membership) -> Node {
    let state = InitialState {
        hard_state: HardState { term: LAST.term, vote: None },
        applied: LAST,
        membership,
        starts: StartHistory::new([1, 2].map(|number| ProcessStart { number, mark: number })),
        has_lost_power: true,
        ..InitialState::default()
    };
    Node::new(options(true), state, fastrand::Rng::with_seed(1))
}

fn tick(node: &mut Node) {
    node.tick();
    node.check_invariants();
}

/// Ticks until the node campaigns, and returns the number of ticks.
fn ticks_until_campaign(node: &mut Node) -> u32 {
    let campaigns = |_: &u32| {
        tick(node);
        node.role() != Role::Follower
    };
    (1..2000).find(campaigns).expect("the node campaigns")
}

/// Returns the responses, including those that wait for a sync.
fn deliver(node: &mut Node, from: u64, term: u64, message: Message) -> Vec<Message> {
    node.step(Envelope { from: NodeId(from), to: OWN_ID, term: Term(term), message });
    let ready = node.ready();
    node.check_invariants();
    ready.send.into_iter().chain(ready.send_after_persist).map(|sent| sent.message).collect()
}

fn grants_vote(node: &mut Node, candidate: u64, term: u64) -> bool {
    let request = Message::VoteRequest { pre: false, last: LAST, transfer: true };
    deliver(node, candidate, term, request)
        .contains(&Message::VoteResponse { pre: false, granted: true })
}

/// The sender has not reported its history.
#[test]
fn stops_if_an_append_contradicts_a_committed_entry() {
    for prev in [EntryId::new(6, 10), EntryId::new(4, 11)] {
        let mut node = start(voters(3), None, true);

        let append = Message::Append { prev, entries: Vec::new(), commit: prev.index };
        assert_eq!(deliver(&mut node, 2, 6, append), []);

        assert!(node.has_history_conflict());
        assert_eq!(deliver(&mut node, 2, 6, HEARTBEAT), []);
        assert_eq!(node.leader(), None);
    }
}

#[test]
fn elects_no_log_that_lacks_what_another_voter_has_committed() {
    let mut node = start(voters(3), None, true);
    let last = EntryId::new(5, 12);
    let report =
        HistoryReport { last, commit: last.index, committed: last, ..node.history_report() };

    node.on_history_report(NodeId(3), report);

    assert!(!grants_vote(&mut node, 2, 6));
    assert!(!node.has_history_conflict());
}

#[test]
fn stops_while_a_peer_reports_a_conflict() {
    let mut node = start(voters(3), None, true);
    let agreeing = node.history_report();

    node.on_history_report(
        NodeId(2),
        HistoryReport { conflicts: [OWN_ID].into(), ..agreeing.clone() },
    );
    assert!(!grants_vote(&mut node, 3, 6));

    node.on_history_report(NodeId(2), agreeing);
    assert!(grants_vote(&mut node, 3, 6));
}

#[test]
fn asks_for_a_copy_only_with_auto_repair() {
    for auto_repair in [false, true] {
        let mut node = start(voters(3), None, auto_repair);
        node.store_damaged();

        let responses = deliver(&mut node, 2, 5, HEARTBEAT);
        assert!(responses.contains(&Message::ProbeRequest { last: LAST }));

        let probe = Message::Append { prev: LAST, entries: Vec::new(), commit: LAST.index };
        let request = Message::AppendRejected { prev: LAST.index, hint: LAST, catching_up: true };
        assert_eq!(deliver(&mut node, 2, 5, probe).pop(), auto_repair.then_some(request));
        assert!(grants_vote(&mut node, 3, 6));
    }
}

#[test]
fn writes_nothing_without_a_peer() {
    for (count, loss) in [(1, None), (3, None), (3, Some(WalLoss::default()))] {
        let mut node = start(voters(count), loss, true);
        node.store_damaged();

        for _ in 0..200 {
            tick(&mut node);
            assert_eq!(node.ready().persist, None);
        }
    }
}

#[test]
fn trusts_one_of_two_voters_only_if_it_has_all_committed_entries() {
    let grants = |loss: WalLoss, reports: &[PeerMemory]| {
        let mut node = start(voters(2), Some(loss), true);
        for (id, report) in (2..).zip(reports) {
            node.on_handshake(NodeId(id), *report);
        }
        assert!(!grants_vote(&mut node, 2, 5), "the vote of this term may be forgotten");
        grants_vote(&mut node, 2, 6)
    };
    let loss = |count| WalLoss { members: voters(count), ..WalLoss::default() };
    let newer = EntryId { index: Index(11), ..LAST };

    assert!(grants(loss(2), &[PARTNER]));
    assert!(!grants(loss(2), &[INTACT]), "the peer knows more voters");
    assert!(!grants(loss(2), &[PeerMemory { is_rolled_back: true, ..PARTNER }]));
    assert!(!grants(WalLoss { committed: newer, ..loss(2) }, &[PARTNER]));

    // The lost entries have promoted a third voter.
    assert!(!grants(loss(3), &[PARTNER]));
    assert!(!grants(loss(3), &[PARTNER, PeerMemory { last: newer, ..INTACT }]));
    assert!(grants(loss(3), &[PARTNER, INTACT]));
}

#[test]
fn votes_for_a_partner_that_has_caught_up_since_its_handshake() {
    let loss = WalLoss { members: voters(2), committed: LAST, ..WalLoss::default() };
    let mut node = start(voters(2), Some(loss), true);
    node.on_handshake(NodeId(2), PeerMemory { last: EntryId::new(5, 9), ..PARTNER });

    assert!(grants_vote(&mut node, 2, 6));
}

/// One of five voters has lost its vote for 5, which campaigns in term 6 and has not connected. The
/// others confirm 2 as the leader of term 5.
fn recover_without_the_candidate(is_wal_damaged: bool) -> Node {
    let loss = WalLoss { members: voters(5), committed: LAST, includes_end: true };
    let mut node = start(voters(5), is_wal_damaged.then_some(loss), true);
    for id in 2..=4 {
        node.on_handshake(NodeId(id), if is_wal_damaged { INTACT } else { WITNESS });
    }

    let [Message::ReadIndex { id }] = deliver(&mut node, 2, 5, HEARTBEAT)[..] else {
        panic!("the leader must be confirmed first");
    };
    deliver(&mut node, 2, 5, Message::ReadIndexAt { id, index: LAST.index });
    node
}

#[test]
fn does_not_repeat_a_vote_that_the_confirming_quorum_has_not_seen() {
    for is_wal_damaged in [true, false] {
        for has_heard_candidate in [false, true] {
            let mut node = recover_without_the_candidate(is_wal_damaged);
            if has_heard_candidate {
                node.on_handshake(NodeId(5), PeerMemory { last_candidacy: Term(6), ..INTACT });
            }

            assert!(!grants_vote(&mut node, 4, 6));
            assert_eq!(grants_vote(&mut node, 4, 7), has_heard_candidate);
        }
    }
}

/// The candidate needs only one more vote, so this member must not help the old leader.
#[test]
fn counts_for_no_quorum_while_a_forgotten_vote_can_elect_another_leader() {
    let entry = Entry { id: EntryId::new(5, 11), payload: Payload::Empty };
    let append = |commit| Message::Append {
        prev: LAST,
        entries: vec![entry.clone()],
        commit: Index(commit),
    };
    let accepted = |matched| Message::AppendAccepted { matched: Index(matched) };
    let heartbeat = Message::Heartbeat { commit: LAST.index, round: 7 };
    let round_acked = Message::HeartbeatAck { round: 7, has_space: true };

    for is_wal_damaged in [true, false] {
        let mut node = recover_without_the_candidate(is_wal_damaged);
        assert_eq!(deliver(&mut node, 2, 5, append(10)), [accepted(10)]);
        assert!(!deliver(&mut node, 2, 5, heartbeat.clone()).contains(&round_acked));

        // It still follows, and acknowledges what the others have committed.
        assert_eq!(deliver(&mut node, 2, 5, append(11)), [accepted(11)]);

        assert!(node.awaited_voters().eq([NodeId(5)]));
        node.on_handshake(NodeId(5), INTACT);
        assert!(deliver(&mut node, 2, 5, heartbeat.clone()).contains(&round_acked));
    }
}

/// The image is from before voter 3 joined, and voter 2 has been offline since then.
#[test]
fn an_unknown_peer_can_show_that_there_are_more_than_two_voters() {
    let mut node = start(voters(2), None, true);

    node.on_handshake(NodeId(3), PeerMemory { last: EntryId::new(5, 20), ..WITNESS });

    assert!(node.is_rolled_back() && !grants_vote(&mut node, 2, 6));
}

#[test]
fn a_stalled_disk_gets_a_bounded_number_of_writes() {
    let mut node = start(voters(3), None, true);

    let mut acks = 0;
    for index in 11..2000 {
        let entries = vec![Entry { id: EntryId::new(5, index), payload: Payload::Empty }];
        let append = Message::Append { prev: node.last(), entries, commit: LAST.index };
        acks += deliver(&mut node, 2, 5, append).len();
    }

    assert_eq!(acks, 1024);
    assert_eq!(node.durable(), LAST.index);
}

#[test]
fn a_leader_learns_only_of_commits_in_its_own_log() {
    let mut node = start(voters(3), None, true);
    deliver(&mut node, 2, 5, Message::TimeoutNow);
    node.persisted(WriteTicket(1));
    deliver(&mut node, 2, 6, Message::VoteResponse { pre: false, granted: true });

    node.learn_committed(EntryId::new(5, 11));
    assert_eq!(node.commit(), LAST.index);

    node.learn_committed(EntryId::new(6, 11));
    assert_eq!(node.commit(), Index(11));
}

/// A peer would accept an empty probe. The leader would then send its whole window again, each time
/// that small entries overtake the large one.
#[test]
fn a_probe_includes_a_large_first_entry() {
    let mut node = start(voters(3), None, true);
    deliver(&mut node, 2, 5, Message::TimeoutNow);
    node.persisted(WriteTicket(1));
    deliver(&mut node, 2, 6, Message::VoteResponse { pre: false, granted: true });
    node.persisted(WriteTicket(2));
    deliver(&mut node, 2, 6, Message::AppendAccepted { matched: Index(11) });
    node.raise_memory_limits(20_000);
    node.propose(ProposalId { origin: OWN_ID, number: 1 }, vec![0; 20_000].into());
    node.ready();
    node.persisted(WriteTicket(3));

    let hint = EntryId::new(6, 11);
    let rejection = Message::AppendRejected { prev: Index(12), hint, catching_up: false };
    let sent = deliver(&mut node, 2, 6, rejection);

    let [Message::Append { prev, entries, .. }] = &sent[..] else { panic!("{sent:?}") };
    assert_eq!((*prev, entries.len()), (hint, 1));
}

#[test]
fn waits_for_missing_voters_only_if_all_reported_voters_have_lost_power() {
    let kept_power = PeerMemory { has_kept_power: true, ..INTACT };
    let cases = [
        (1, vec![], false),
        (2, vec![INTACT], false),
        (3, vec![INTACT], true),
        (3, vec![kept_power], false),
        (3, vec![INTACT, INTACT], false),
        (5, vec![INTACT, INTACT, INTACT], true),
        (5, vec![INTACT, kept_power], false),
    ];

    for (count, reports, waits) in cases {
        // The learner's power does not matter.
        let mut membership = voters(count);
        membership.learners.insert(NodeId(9));
        let mut node = start_after_power_cut(membership);
        node.on_handshake(NodeId(9), kept_power);
        for (id, memory) in (2..).zip(&reports) {
            node.on_handshake(NodeId(id), *memory);
        }

        let expected = if waits { 600..630 } else { 0..40 };
        let ticks = ticks_until_campaign(&mut node);
        assert!(expected.contains(&ticks), "{count} voters, {reports:?}: {ticks} ticks");
    }
}

#[test]
fn a_voter_that_keeps_reconnecting_does_not_prolong_the_wait() {
    let mut node = start_after_power_cut(voters(3));

    for _ in 0..600 {
        node.on_handshake(NodeId(2), INTACT);
        assert_eq!(node.power_cut_wait().map(|wait| wait.voters), Some(vec![NodeId(3)]));
        tick(&mut node);
    }

    assert!(grants_vote(&mut node, 2, 6));
    assert!(node.has_lost_power(), "a voter that boots later must still wait");
}

/// The voter with the longest log waits for voter 5, like this member.
#[test]
fn votes_only_for_the_longest_log_after_the_wait() {
    let mut node = start_after_power_cut(voters(5));
    node.on_handshake(NodeId(2), INTACT);
    node.on_handshake(NodeId(3), INTACT);
    for _ in 0..500 {
        tick(&mut node);
    }

    node.on_handshake(NodeId(4), PeerMemory { last: EntryId::new(5, 11), ..INTACT });
    for _ in 0..630 {
        tick(&mut node);
    }

    assert!(!grants_vote(&mut node, 2, 6));
}

#[test]
fn a_leader_ends_the_wait_after_a_power_cut() {
    let mut node = start_after_power_cut(voters(3));
    node.on_handshake(NodeId(2), INTACT);

    for _ in 0..=10 {
        deliver(&mut node, 2, 5, HEARTBEAT);
        tick(&mut node);
    }

    assert_eq!(node.leader(), Some(NodeId(2)));
    assert!(!node.has_lost_power());
}
