//! Tests of single decisions. `tests/core/simulation` runs whole clusters.

use std::io;
use std::sync::Arc;

use solder_base::types::{
    ClusterId, Command, EntryId, Forming, Index, MemberRow, Membership, NodeId, ProposalId,
    PutRequest, Revision, Term,
};
use solder_client::rpc::Condition;
use solder_mvcc::store::{Store, StoreOutline};
use solder_peer::PeerReachability;
use solder_raft::{Envelope, Message};
use solder_replica::autopilot::MembershipStep;
use test_support::sim_disk::SimDisk;
use test_support::store::SimBackend;

use super::*;
use crate::boot::{Content, Database, Loader};
use crate::options::MemberIds;
use crate::policy::formation;
use crate::policy::links::{LinkReports, conditions};
use crate::storage::oneshot::Slot;
use crate::storage::operation_counts::OperationCounts;
use crate::storage::repair_log::RepairLog;
use crate::storage::reports::{AppliedReport, StorageReport, StoreSize};
use crate::storage::watch_feed::EventBatch;
use crate::storage::{Host, SmallFile};
use crate::{MemberTable, Proposer, Request, Work};

const ME: NodeId = NodeId(1);
const OTHERS: [NodeId; 2] = [NodeId(2), NodeId(3)];

/// A board whose small files stay empty.
struct EmptyHost;

impl Host for EmptyHost {
    fn now(&self) -> Instant {
        Instant::now()
    }

    fn repairs_file(&self) -> &dyn SmallFile {
        self
    }

    fn access_file(&self) -> &dyn SmallFile {
        self
    }

    fn database_version(&self) -> Option<String> {
        None
    }

    fn forget_crashes(&self) {}

    fn entries_after(&self, _: &StoreOutline) -> Option<Vec<Entry>> {
        None
    }
}

impl SmallFile for EmptyHost {
    fn read(&self) -> Option<String> {
        None
    }

    fn set(&self, _: &str) {}

    fn wanted(&self) -> Option<String> {
        None
    }

    fn save(&self) -> io::Result<()> {
        Ok(())
    }

    fn remove(&self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts `ME` in a new cluster.
fn start(voters: &[NodeId], member_table: MemberTable) -> Engine {
    let ids = MemberIds { cluster: ClusterId(9), member: ME, incarnation: 7 };
    let options = Options { ids, ..Options::default() };

    let backend = Arc::new(SimBackend::new());
    let mut store = Store::open(backend.clone(), options.storage.store).unwrap();
    store.init(ids.cluster, Membership::from_voters(voters.iter().copied())).unwrap();
    let database = Database { backend, content: Content::Usable(Box::new(store)) };

    let host = Arc::new(EmptyHost);
    let repairs = Arc::new(RepairLog::load(host.clone(), ids.incarnation));
    let mut loader = Loader { options: &options, host, repairs, rng: Rng::with_seed(1) };
    let storage = loader.open_storage(database, SimDisk::new()).unwrap();
    let (loaded, _wal) = loader.finish(storage, member_table).unwrap();
    Engine::start(options, loaded, Rng::with_seed(1), Instant::now()).0
}

/// Runs a turn without a tick.
fn turn(state: &mut Engine, requests: Vec<Request>) {
    let outputs = state.turn(state.view.now, &mut Inputs { requests, ..Inputs::default() });
    assert_eq!(outputs.exit, None);
}

fn sync_wal(state: &mut Engine) {
    for job in mem::take(&mut state.outputs.to_wal) {
        if let WalJob::Append(append) = job {
            state.step(Event::Persisted(append.ticket));
        }
    }
}

/// Until the removal of another member is applied, that member may have acknowledged entries that
/// are not applied here.
#[test]
fn a_sole_member_reads_locally_only_after_the_removal_is_applied() {
    let both = [ME, OTHERS[0]].map(|id| (id, MemberRow::default().encode()));
    let mut state = start(&[ME], MemberTable::new(&both));
    while state.view.node().commit() == Index(0) {
        sync_wal(&mut state);
    }
    state.step(Event::Applied { index: state.view.node().commit(), outcomes: Vec::new() });
    assert!(state.view.is_leader());
    assert!(!state.view.can_read_locally(), "the removal is not applied");

    state.view.member_table_mut().update(&both[..1]);
    assert!(state.view.can_read_locally());
}

fn one_of_three() -> (Engine, [NodeId; 2]) {
    (start(&[ME, OTHERS[0], OTHERS[1]], MemberTable::default()), OTHERS)
}

/// The view of a new leader of three, for the tests of a single policy.
pub(crate) fn view_of_leader() -> View {
    let (mut state, _) = one_of_three();
    elect(&mut state);
    state.view
}

fn receive(state: &mut Engine, from: NodeId, term: Term, message: Message) {
    let to = state.view.id();
    state.step(Event::Received(PeerMessage::Raft(Envelope { from, to, term, message })));
}

/// Ticks until this member is the leader. The other members grant every vote.
fn elect(state: &mut Engine) {
    while !state.view.is_leader() {
        state.step(Event::Tick);

        for message in mem::take(&mut state.outputs.to_peers) {
            let PeerMessage::Raft(envelope) = message else { continue };
            if let Message::VoteRequest { pre, .. } = envelope.message {
                let vote = Message::VoteResponse { pre, granted: true };
                receive(state, envelope.to, envelope.term, vote);
            }
        }

        sync_wal(state);
    }
}

/// Elects this member, and lets both followers accept its first entry. Returns the term.
fn elect_and_replicate(state: &mut Engine, followers: [NodeId; 2]) -> Term {
    elect(state);
    let EntryId { term, index } = state.view.node().last();
    for follower in followers {
        receive(state, follower, term, Message::AppendAccepted { matched: index });
    }

    state.outputs = Outputs::default();
    term
}

fn propose(key: &str) -> Request {
    let put = Command::Put(PutRequest { key: key.into(), ..PutRequest::default() });
    Request::Propose(put.encode(), Proposer::new("put", Slot::new(), Instant::now()))
}

/// The number of entries in each Append that the engine has queued for `follower`.
fn append_sizes(state: &Engine, follower: NodeId) -> Vec<usize> {
    let mut sizes = Vec::new();
    for message in &state.outputs.to_peers {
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
    let (mut state, followers) = one_of_three();
    let term = elect_and_replicate(&mut state, followers);

    let id = ProposalId { origin: followers[0], ..ProposalId::default() };
    let forwarded = Message::Propose { id, data: Command::Put(PutRequest::default()).encode() };
    receive(&mut state, followers[0], term, forwarded);
    turn(&mut state, vec![propose("a"), propose("b")]);

    for follower in followers {
        assert_eq!(append_sizes(&state, follower), [3]);
    }
}

#[test]
fn the_store_is_not_woken_for_the_sync_of_entries_that_it_does_not_have() {
    let (mut state, followers) = one_of_three();
    let term = elect_and_replicate(&mut state, followers);
    let sync_and_turn = |state: &mut Engine| {
        sync_wal(state);
        state.outputs.to_store.clear();
        turn(state, Vec::new());
    };
    let is_store_notified = |state: &Engine| {
        state.outputs.to_store.iter().any(|job| matches!(job, StoreJob::Durable(_)))
    };

    // The leader syncs an entry before any follower has it.
    turn(&mut state, vec![propose("a")]);
    sync_and_turn(&mut state);
    assert!(!is_store_notified(&state));

    // The followers commit the next entry first, so the store applies it before it is synced here.
    turn(&mut state, vec![propose("b")]);
    let matched = state.view.node().last().index;
    for follower in followers {
        receive(&mut state, follower, term, Message::AppendAccepted { matched });
    }
    sync_and_turn(&mut state);
    assert!(is_store_notified(&state));
}

/// Takes the link reports and test requests that the engine has sent. Returns the recipient of
/// each, and the peers that it lists.
fn sent_link_messages(state: &mut Engine) -> Vec<(NodeId, Vec<NodeId>)> {
    let mut sent = Vec::new();
    for message in state.outputs.to_peers.drain(..) {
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

fn report_links(state: &mut Engine, links: &[PeerReachability]) {
    state.outputs.to_peers.extend(state.policies.link_tester.take_report(&state.view, links));
}

fn link_conditions(state: &Engine) -> Vec<Condition> {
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
    let (mut state, [leader, other]) = one_of_three();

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
    let mut table = MemberTable::default();
    table.set_configured_names([(ME, "a".to_owned()), (OTHERS[0], "b".to_owned())]);
    let state = start(&[ME, OTHERS[0]], table);

    assert_eq!([ME, OTHERS[0]].map(|id| state.view.display_name(id)), ["a", "b"]);
}

/// A voter behind NAT can dial a learner, but the learner cannot dial it.
#[test]
fn voters_take_part_in_the_test_of_a_learner() {
    let (mut state, [first, second]) = one_of_three();
    elect(&mut state);

    let learner = NodeId(77);
    state.outputs.to_peers = state.policies.link_reports.test_learners(&state.view, &[learner]);

    let requests = sent_link_messages(&mut state);
    let lists_learner: Vec<_> =
        requests.iter().map(|(to, peers)| (*to, peers.contains(&learner))).collect();
    assert_eq!(lists_learner, [(first, true), (second, true), (learner, false)]);
}

#[test]
fn a_leader_reports_voters_that_cannot_reach_each_other() {
    let (mut state, [reporter, peer]) = one_of_three();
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
    state.policies.link_reports.on_tick(&state.view);
    assert_eq!(link_conditions(&state), []);

    // They do see a report about members that have been online for a while.
    state.policies.link_reports = LinkReports::default();
    state.policies.link_reports.on_tick(&state.view);
    state.view.now += Duration::from_secs(60);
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
    let (mut state, [hub, cut_off]) = one_of_three();
    let term = elect_and_replicate(&mut state, [hub, cut_off]);
    while state.view.is_online(cut_off) {
        state.step(Event::Tick);
        receive(&mut state, hub, term, Message::HeartbeatAck { round: 1, has_space: true });
    }
    let check_at = |state: &mut Engine, seconds| {
        state.view.now = state.view.started_at + Duration::from_secs(seconds);
        state.check_handover();
    };

    check_at(&mut state, 0);
    check_at(&mut state, 10);
    assert!(sent_link_messages(&mut state).iter().any(|(to, _)| *to == hub));
    assert!(state.policies.handover.delays(&state.view, MembershipStep::Demote(cut_off)));

    state.policies.link_reports.on_report(&state.view, hub, Vec::new());
    check_at(&mut state, 11);
    check_at(&mut state, 21);
    let transfer = Envelope { from: state.view.id(), to: hub, term, message: Message::TimeoutNow };
    assert!(matches!(&state.outputs.to_peers[..], [PeerMessage::Raft(sent)] if *sent == transfer));
}

fn applied_report() -> StorageReport {
    StorageReport::Applied(Box::new(AppliedReport {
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
        finished_transfer: None,
        compaction: None,
        checksums: Vec::new(),
        watch_events: EventBatch { events: Vec::new(), complete_to: Revision(1) },
        alarms: None,
        members: None,
        tokens: None,
    }))
}

#[test]
fn a_small_compaction_does_not_read_a_large_store() {
    let (mut state, _) = one_of_three();
    let mut starts_hash = |revision| {
        let StorageReport::Applied(mut report) = applied_report() else { unreachable!() };
        report.revision = revision;
        report.compacted = revision;
        report.compaction = Some(revision);
        report.size.database.used_bytes = 30 << 20;

        state.handle_report(StorageReport::Applied(report)).unwrap();
        state.outputs.calls.drain(..).any(|call| matches!(call.work, Work::HashKeys(_)))
    };

    assert!(!starts_hash(Revision(4000)));
    assert!(starts_hash(Revision(4100)));
}

fn starts_flush(state: &mut Engine, report: StorageReport) -> bool {
    state.handle_report(report).unwrap();
    state.outputs.to_store.drain(..).any(|job| matches!(job, StoreJob::FlushAll))
}

/// The WAL can use up the segment that a flush has released, and still have no spare. It sends no
/// second report then.
#[test]
fn applied_entries_are_flushed_while_the_wal_lacks_space() {
    let (mut state, _) = one_of_three();
    assert!(!starts_flush(&mut state, applied_report()));

    assert!(starts_flush(&mut state, StorageReport::WalSpace(false)));
    assert!(starts_flush(&mut state, applied_report()));

    assert!(!starts_flush(&mut state, StorageReport::WalSpace(true)));
    assert!(!starts_flush(&mut state, applied_report()));
}

#[test]
fn a_founder_reports_the_planned_size_before_it_is_stored() {
    let (mut state, _) = one_of_three();
    state.view.member_table_mut().cluster.forming = Forming::NotReady;
    Rc::make_mut(&mut state.view.members_mut().options).founding.size = Some(5);

    let note = formation::note(&state.view).expect("the cluster is forming");
    assert!(note.ends_with("more of 5 boards"), "{note}");
}
