//! Tests of the engine's decisions, without threads.

use std::collections::{BTreeSet, VecDeque};
use std::path::Path;

use solder_base::types::{
    Command, Entry, EntryId, Forming, Index, MemberRow, NodeId, ProposalId, PutRequest, Revision,
    Term,
};
use solder_client::rpc::Condition;
use solder_peer::PeerReachability;
use solder_raft::{Envelope, Message};
use solder_replica::autopilot::MembershipStep;

use super::*;
use crate::board::options::{Bootstrap, Formation};
use crate::engine::Proposer;
use crate::engine::opened::OpenedMember;
use crate::engine::policy::formation;
use crate::engine::policy::links::{LinkReports, conditions};
use crate::startup::open::open;
use crate::threads::oneshot::Slot;
use crate::threads::operation_counts::OperationCounts;
use crate::threads::reports::{AppliedReport, StoreSize};
use crate::threads::watch_feed::EventBatch;

/// Runs the first election, completing the replica's effects synchronously.
fn lead(replica: &mut Replica, options: &Options) {
    let mut effects = VecDeque::from(begin_first_election(replica, &options.timing));
    while let Some(effect) = effects.pop_front() {
        let event = match effect {
            Effect::Append(append) => Event::Persisted(append.ticket),
            Effect::Apply(entries) => {
                let index = entries.last().map(Entry::index).expect("something is applied");
                Event::Applied { index, outcomes: Vec::new() }
            }
            _ => continue,
        };
        effects.extend(replica.handle(event));
    }
}

/// Until the removal of another member is applied, that member may have acknowledged entries that
/// are not applied here.
#[test]
fn a_sole_member_reads_locally_only_after_the_removal_is_applied() {
    let dir = tempfile::tempdir().unwrap();
    let OpenedMember { options, identity, mut replica, store, leases, .. } =
        open(Options::new(dir.path())).unwrap();
    lead(&mut replica, &options);
    assert!(
        replica.node().membership().members().eq([identity.member]),
        "the log has no other member"
    );

    let row = |id: NodeId| (id, MemberRow::default().encode());
    let both = [row(identity.member), row(NodeId(1))];
    let mut state = EngineState::new(
        replica,
        &store,
        MemberTable::new(&both),
        leases,
        identity,
        Rc::new(options),
    );
    assert!(state.view.is_leader());
    assert!(!state.view.can_read_locally(), "the removal is not applied");

    state.view.member_table.update(&both[..1]);
    assert!(state.view.can_read_locally());
}

/// The state of one of three voters, and the ids of the other two.
fn one_of_three(dir: &Path) -> (EngineState, [NodeId; 2]) {
    let url = |name: &str| vec![format!("http://{name}:2380")];
    let members = ["a", "b", "c"].map(|name| (name.to_owned(), url(name)));
    let options = Options {
        name: "a".into(),
        peer_urls: url("a"),
        start: Bootstrap::Static(members.into()),
        ..Options::new(dir)
    };

    let OpenedMember { options, identity, replica, store, member_table, leases, .. } =
        open(options).unwrap();
    let state = EngineState::new(replica, &store, member_table, leases, identity, Rc::new(options));

    let others =
        state.view.voters().into_iter().filter(|id| *id != state.view.id()).collect::<Vec<_>>();
    (state, others.try_into().expect("two others"))
}

fn receive(state: &mut EngineState, from: NodeId, term: Term, message: Message) {
    let to = state.view.id();
    state.step(Event::Received(PeerMessage::Raft(Envelope { from, to, term, message })));
}

/// Ticks until this member is the leader. The other members grant every vote.
fn elect(state: &mut EngineState) {
    while !state.view.is_leader() {
        state.step(Event::Tick);

        for message in mem::take(&mut state.outbox.to_peers) {
            let PeerMessage::Raft(envelope) = message else { continue };
            if let Message::VoteRequest { pre, .. } = envelope.message {
                let vote = Message::VoteResponse { pre, granted: true };
                receive(state, envelope.to, envelope.term, vote);
            }
        }

        for job in mem::take(&mut state.outbox.to_wal) {
            if let WalJob::Append(append) = job {
                state.step(Event::Persisted(append.ticket));
            }
        }
    }
}

/// Elects this member, and lets both followers accept its first entry. Returns the term.
fn elect_and_replicate(state: &mut EngineState, followers: [NodeId; 2]) -> Term {
    elect(state);
    let EntryId { term, index } = state.view.node().last();
    for follower in followers {
        receive(state, follower, term, Message::AppendAccepted { matched: index });
    }

    state.outbox = Outbox::default();
    term
}

fn propose(key: &str) -> EngineRequest {
    let put = Command::Put(PutRequest { key: key.into(), ..PutRequest::default() });
    EngineRequest::Propose(put.encode(), Proposer::new("put", Slot::new()))
}

/// The number of entries in each Append that the engine has queued for `follower`.
fn append_sizes(state: &EngineState, follower: NodeId) -> Vec<usize> {
    let mut sizes = Vec::new();
    for message in &state.outbox.to_peers {
        if let PeerMessage::Raft(envelope) = message
            && let Message::Append { entries, .. } = &envelope.message
            && envelope.to == follower
        {
            sizes.push(entries.len());
        }
    }
    sizes
}

#[test]
fn local_and_forwarded_proposals_of_one_turn_share_an_append() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, followers) = one_of_three(dir.path());
    let term = elect_and_replicate(&mut state, followers);

    let id = ProposalId { origin: followers[0], ..ProposalId::default() };
    let forwarded = Message::Propose { id, data: Command::Put(PutRequest::default()).encode() };
    receive(&mut state, followers[0], term, forwarded);
    state.turn(false, vec![propose("a"), propose("b")]).unwrap();

    for follower in followers {
        assert_eq!(append_sizes(&state, follower), [3]);
    }
}

#[test]
fn the_store_is_not_woken_for_the_sync_of_entries_that_it_does_not_have() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, followers) = one_of_three(dir.path());
    let term = elect_and_replicate(&mut state, followers);
    let sync_wal = |state: &mut EngineState| {
        for job in mem::take(&mut state.outbox.to_wal) {
            if let WalJob::Append(append) = job {
                state.step(Event::Persisted(append.ticket));
            }
        }
        state.outbox.to_store.clear();
        state.turn(false, Vec::new()).unwrap();
    };
    let is_store_notified = |state: &EngineState| {
        state.outbox.to_store.iter().any(|job| matches!(job, StoreJob::Durable(_)))
    };

    // The leader syncs an entry before any follower has it.
    state.turn(false, vec![propose("a")]).unwrap();
    sync_wal(&mut state);
    assert!(!is_store_notified(&state));

    // The followers commit the next entry first, so the store applies it before it is synced here.
    state.turn(false, vec![propose("b")]).unwrap();
    let matched = state.view.node().last().index;
    for follower in followers {
        receive(&mut state, follower, term, Message::AppendAccepted { matched });
    }
    sync_wal(&mut state);
    assert!(is_store_notified(&state));
}

/// Takes the link reports and test requests that the engine has sent. Returns the recipient of
/// each, and the peers that it lists.
fn sent_link_messages(state: &mut EngineState) -> Vec<(NodeId, Vec<NodeId>)> {
    let mut sent = Vec::new();
    for message in state.outbox.to_peers.drain(..) {
        match message {
            PeerMessage::LinkReport { to, broken, .. } => {
                let peers = broken.into_iter().map(|(id, _)| id).collect();
                sent.push((to, peers));
            }
            PeerMessage::LinkTest { to, peers, .. } => sent.push((to, peers)),
            _ => {}
        }
    }
    sent
}

fn report_links(state: &mut EngineState, links: &[PeerReachability]) {
    state.outbox.to_peers.extend(state.policies.link_tester.take_report(&state.view, links));
}

fn link_conditions(state: &EngineState) -> Vec<Condition> {
    conditions::all(&state.view, &state.policies.link_reports)
}

fn connected(id: NodeId) -> PeerReachability {
    PeerReachability {
        id,
        disconnected_for: None,
        tried_for: None,
        attempts: Vec::new(),
        is_too_old: false,
    }
}

fn unreachable_for(id: NodeId, seconds: u64) -> PeerReachability {
    let tried_for = Some(Duration::from_secs(seconds));
    PeerReachability { disconnected_for: tried_for, tried_for, ..connected(id) }
}

#[test]
fn a_voter_reports_unreachable_peers_to_the_leader() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, [leader, other]) = one_of_three(dir.path());

    report_links(&mut state, &[connected(leader), unreachable_for(other, 60)]);
    assert_eq!(sent_link_messages(&mut state), [], "there is no leader");

    receive(&mut state, leader, Term(1), Message::Heartbeat { commit: Index(0), round: 1 });
    report_links(&mut state, &[connected(leader), connected(other)]);
    report_links(&mut state, &[connected(leader), unreachable_for(other, 1)]);
    assert_eq!(sent_link_messages(&mut state), [], "a brief outage is not reported");

    report_links(&mut state, &[connected(leader), unreachable_for(other, 60)]);
    report_links(&mut state, &[connected(leader), unreachable_for(other, 61)]);
    assert_eq!(sent_link_messages(&mut state), [(leader, vec![other])], "it is reported once");

    report_links(&mut state, &[connected(leader), connected(other)]);
    assert_eq!(sent_link_messages(&mut state), [(leader, vec![])], "the report is withdrawn");

    // Only the leader may request a test.
    let learner = NodeId(77);
    state.policies.link_tester.on_test_request(&state.view, other, vec![learner]);
    assert!(!state.policies.link_tester.is_under_test(learner));
    state.policies.link_tester.on_test_request(&state.view, leader, vec![learner]);
    assert!(state.policies.link_tester.is_under_test(learner));

    // The member waits for the result, and reports it even if no link is broken.
    report_links(&mut state, &[connected(leader), connected(other), unreachable_for(learner, 1)]);
    assert_eq!(sent_link_messages(&mut state), []);
    report_links(&mut state, &[connected(leader), connected(other), connected(learner)]);
    assert_eq!(sent_link_messages(&mut state), [(leader, vec![])]);
}

#[test]
fn configured_members_have_names_before_they_serve() {
    let dir = tempfile::tempdir().unwrap();
    let (state, _) = one_of_three(dir.path());

    let names = state
        .view
        .voters()
        .into_iter()
        .map(|id| state.view.display_name(id))
        .collect::<BTreeSet<_>>();
    assert!(names.iter().eq(["a", "b", "c"]), "members have names before they serve: {names:?}");
}

/// A voter behind NAT can dial a learner, but the learner cannot dial it.
#[test]
fn voters_take_part_in_the_test_of_a_learner() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, [first, second]) = one_of_three(dir.path());
    elect(&mut state);

    let learner = NodeId(77);
    state.outbox.to_peers =
        state.policies.link_reports.test_learners(&state.view, &[learner], Instant::now());

    let requests = sent_link_messages(&mut state);
    let lists_learner: Vec<_> =
        requests.iter().map(|(to, peers)| (*to, peers.contains(&learner))).collect();
    assert_eq!(lists_learner, [(first, true), (second, true), (learner, false)]);
}

#[test]
fn a_leader_reports_voters_that_cannot_reach_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, [reporter, peer]) = one_of_three(dir.path());
    elect(&mut state);
    let term = state.view.node().term();
    let broken_links = vec![(peer, "c:2380, timed out, for 60 s".to_owned())];
    assert_eq!(link_conditions(&state), []);

    // The link counts only once both members respond to the leader.
    state.policies.link_reports.on_report(&state.view, reporter, broken_links.clone());
    assert_eq!(state.policies.link_reports.disconnected_from(&state.view, peer), []);
    for id in [reporter, peer] {
        receive(&mut state, id, term, Message::HeartbeatAck { round: 1, has_space: true });
    }
    assert_eq!(state.policies.link_reports.disconnected_from(&state.view, reporter), [peer]);
    assert_eq!(state.policies.link_reports.disconnected_from(&state.view, peer), [reporter]);

    // Operators do not see a report from before the members came online.
    state.policies.link_reports.on_tick(&state.view, Instant::now());
    assert_eq!(link_conditions(&state), []);

    // They do see a report about members that have been online for a while.
    state.policies.link_reports = LinkReports::default();
    state.policies.link_reports.on_tick(&state.view, Instant::now() - Duration::from_secs(60));
    state.policies.link_reports.on_report(&state.view, reporter, broken_links);
    let conditions = format!("{:?}", link_conditions(&state));
    assert!(conditions.contains("cannot reach"), "{conditions}");
    assert!(conditions.contains("(c:2380, timed out, for 60 s)"), "{conditions}");

    // An empty report withdraws the earlier report.
    state.policies.link_reports.on_report(&state.view, reporter, Vec::new());
    assert_eq!(state.policies.link_reports.disconnected_from(&state.view, reporter), []);
    assert_eq!(link_conditions(&state), []);
}

#[test]
fn a_leader_hands_over_to_the_voter_that_reaches_a_cut_off_voter() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, [hub, cut_off]) = one_of_three(dir.path());
    let term = elect_and_replicate(&mut state, [hub, cut_off]);
    while state.view.is_online(cut_off) {
        state.step(Event::Tick);
        receive(&mut state, hub, term, Message::HeartbeatAck { round: 1, has_space: true });
    }
    let start = Instant::now();
    let at = |seconds| start + Duration::from_secs(seconds);

    state.check_handover(at(0));
    state.check_handover(at(10));
    assert!(sent_link_messages(&mut state).iter().any(|(to, _)| *to == hub));
    assert!(state.policies.handover.delays(&state.view, MembershipStep::Demote(cut_off), at(10)));

    state.policies.link_reports.on_report(&state.view, hub, Vec::new());
    state.check_handover(at(11));
    state.check_handover(at(21));
    let transfer = Envelope { from: state.view.id(), to: hub, term, message: Message::TimeoutNow };
    assert!(matches!(&state.outbox.to_peers[..], [PeerMessage::Raft(sent)] if *sent == transfer));
}

fn applied_report() -> ThreadReport {
    ThreadReport::Applied(Box::new(AppliedReport {
        index: Index(0),
        outcomes: Vec::new(),
        pin: None,
        revision: Revision(1),
        compacted: Revision(0),
        size: StoreSize { pending_bytes: 100, ..StoreSize::default() },
        operations: OperationCounts::default(),
        took: Duration::ZERO,
        entries: 1,
        leases: Vec::new(),
        all_leases: None,
        compaction: None,
        checksums: Vec::new(),
        watch_events: EventBatch { events: Vec::new(), complete_to: Revision(1) },
        alarms: None,
        members: None,
        tokens: None,
    }))
}

fn starts_flush(state: &mut EngineState, report: ThreadReport) -> bool {
    state.handle_report(report).unwrap();
    state.outbox.to_store.drain(..).any(|job| matches!(job, StoreJob::FlushAll))
}

/// The WAL can use up the segment that a flush has released, and still have no spare. It sends no
/// second report then.
#[test]
fn applied_entries_are_flushed_while_the_wal_lacks_space() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, _) = one_of_three(dir.path());
    assert!(!starts_flush(&mut state, applied_report()));

    assert!(starts_flush(&mut state, ThreadReport::WalSpace(false)));
    assert!(starts_flush(&mut state, applied_report()));

    assert!(!starts_flush(&mut state, ThreadReport::WalSpace(true)));
    assert!(!starts_flush(&mut state, applied_report()));
}

#[test]
fn a_founder_reports_the_planned_size_before_it_is_stored() {
    let dir = tempfile::tempdir().unwrap();
    let (mut state, _) = one_of_three(dir.path());
    state.view.member_table.cluster.forming = Forming::NotReady;
    let start = Bootstrap::Discovery(Formation {
        token: String::new(),
        size: 5,
        key: Default::default(),
        hardware_id: Default::default(),
    });
    state.view.options = Rc::new(Options { start, ..Options::clone(&state.view.options) });

    let note = formation::note(&state.view).expect("the cluster is forming");
    assert!(note.ends_with("more of 5 boards"), "{note}");
}
