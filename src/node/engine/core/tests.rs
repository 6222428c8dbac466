//! Tests of the core's decisions, without threads.

use std::collections::{BTreeSet, VecDeque};

use solder_base::types::{Entry, Index, MemberRow, Revision};
use solder_core::raft::{Envelope, Message};

use super::*;
use crate::board::options::Bootstrap;
use crate::engine::opened::OpenedMember;
use crate::peer::PeerReachability;
use crate::startup::open::open;
use crate::threads::reports::AppliedReport;
use crate::threads::watch_feed::EventBatch;

/// Runs the first election, completing the replica's effects synchronously.
fn lead(replica: &mut Replica, options: &Options) {
    let mut effects = VecDeque::from(begin_first_election(replica, options));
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
fn who_is_alone_by_the_log_alone_does_not_answer_alone() {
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
    let mut core = Core::new(replica, &store, MemberTable::new(&both), leases, &identity, &options);
    assert!(core.is_leader());
    assert!(!core.can_read_locally(), "the removal is not applied");
    core.member_table.update(&both[..1]);
    assert!(core.can_read_locally());
}

/// The core of one of three voters, and the ids of the other two.
fn one_of_three(dir: &std::path::Path) -> (Core, [NodeId; 2]) {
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
    let core = Core::new(replica, &store, member_table, leases, &identity, &options);
    let others = core.voters().into_iter().filter(|id| *id != identity.member).collect::<Vec<_>>();
    (core, others.try_into().expect("two others"))
}

fn receive(core: &mut Core, from: NodeId, term: Term, message: Message) {
    let to = core.id();
    core.step(Event::Received(PeerMessage::Raft(Envelope { from, to, term, message })));
}

/// The others vote for this member and answer its heartbeats.
fn elect(core: &mut Core) {
    while !core.is_leader() {
        core.step(Event::Tick);
        for message in mem::take(&mut core.outbox.to_peers) {
            if let PeerMessage::Raft(Envelope {
                to,
                term,
                message: Message::VoteRequest { pre, .. },
                ..
            }) = message
            {
                receive(core, to, term, Message::VoteResponse { pre, granted: true });
            }
        }
        for job in mem::take(&mut core.outbox.to_wal) {
            if let WalJob::Append(append) = job {
                core.step(Event::Persisted(append.ticket));
            }
        }
    }
}

/// The connectivity reports and test requests that the core has sent.
fn sent_link_messages(core: &mut Core) -> Vec<(NodeId, Vec<NodeId>)> {
    let sent_link_messages =
        mem::take(&mut core.outbox.to_peers).into_iter().filter_map(|message| match message {
            PeerMessage::LinkReport { to, broken, .. } => {
                Some((to, broken.into_iter().map(|(id, _)| id).collect()))
            }
            PeerMessage::LinkTest { to, peers, .. } => Some((to, peers)),
            _ => None,
        });
    sent_link_messages.collect()
}

fn reach(id: NodeId, tried_s: Option<u64>) -> PeerReachability {
    let tried_for = tried_s.map(Duration::from_secs);
    PeerReachability { id, disconnected_for: tried_for, tried_for, attempts: Vec::new() }
}

#[test]
fn a_voter_tells_the_leader_whom_it_cannot_reach() {
    let dir = tempfile::tempdir().unwrap();
    let (mut core, [leader, other]) = one_of_three(dir.path());
    core.report_links(&[reach(leader, None), reach(other, Some(60))]);
    assert_eq!(sent_link_messages(&mut core), [], "nobody leads");
    receive(&mut core, leader, Term(1), Message::Heartbeat { commit: Index(0), round: 1 });
    core.report_links(&[reach(leader, None), reach(other, None)]);
    core.report_links(&[reach(leader, None), reach(other, Some(1))]);
    assert_eq!(sent_link_messages(&mut core), [], "all is well, or may be in a moment");
    core.report_links(&[reach(leader, None), reach(other, Some(60))]);
    core.report_links(&[reach(leader, None), reach(other, Some(61))]);
    assert_eq!(sent_link_messages(&mut core), [(leader, vec![other])], "once");
    core.report_links(&[reach(leader, None), reach(other, None)]);
    assert_eq!(sent_link_messages(&mut core), [(leader, vec![])], "it is reached again");
    // The member tries what the leader asks for, and reports the result in any case.
    let learner = NodeId(77);
    core.receive_link_test(other, vec![learner]);
    assert!(!core.is_under_test(learner), "only the leader may want it");
    core.receive_link_test(leader, vec![learner]);
    assert!(core.is_under_test(learner));
    core.report_links(&[reach(leader, None), reach(other, None), reach(learner, Some(1))]);
    assert_eq!(sent_link_messages(&mut core), []);
    core.report_links(&[reach(leader, None), reach(other, None), reach(learner, None)]);
    assert_eq!(sent_link_messages(&mut core), [(leader, vec![])]);
}

#[test]
fn configured_members_have_names_before_they_serve() {
    let dir = tempfile::tempdir().unwrap();
    let (core, _) = one_of_three(dir.path());
    let names = core.voters().into_iter().map(|id| core.display_name(id)).collect::<BTreeSet<_>>();
    assert!(names.iter().eq(["a", "b", "c"]), "members have names before they serve: {names:?}");
}

/// A voter behind NAT can dial a learner, but the learner cannot dial it.
#[test]
fn voters_take_part_in_the_test_of_a_learner() {
    let dir = tempfile::tempdir().unwrap();
    let (mut core, [one, other]) = one_of_three(dir.path());
    elect(&mut core);
    let learner = NodeId(77);
    core.request_link_tests(&[learner], Instant::now());
    let asked =
        sent_link_messages(&mut core).into_iter().map(|(to, peers)| (to, peers.contains(&learner)));
    assert_eq!(asked.collect::<Vec<_>>(), [(one, true), (other, true), (learner, false)]);
}

#[test]
fn a_leader_says_which_voters_do_not_reach_each_other() {
    let dir = tempfile::tempdir().unwrap();
    let (mut core, [one, other]) = one_of_three(dir.path());
    elect(&mut core);
    let term = core.replica.node().term();
    assert_eq!(core.link_conditions(), []);
    core.receive_link_report(one, vec![(other, "c:2380, timed out, for 60 s".into())]);
    assert_eq!(
        core.disconnected_from(other),
        [],
        "a leader that hears neither has nothing to say of them"
    );
    for id in [one, other] {
        receive(&mut core, id, term, Message::HeartbeatAck { round: 1, has_room: true });
    }
    assert_eq!(
        (core.disconnected_from(one), core.disconnected_from(other)),
        (vec![other], vec![one])
    );
    core.record_online(Instant::now());
    assert_eq!(core.link_conditions(), [], "it is just back, and the report is from before");
    core.clear_link_reports();
    core.record_online(Instant::now() - Duration::from_secs(60));
    core.receive_link_report(one, vec![(other, "c:2380, timed out, for 60 s".into())]);
    let notes = format!("{:?}", core.link_conditions());
    assert!(
        notes.contains("(c:2380, timed out, for 60 s)") && notes.contains("cannot reach"),
        "{notes}"
    );
    core.receive_link_report(one, Vec::new());
    assert_eq!((core.disconnected_from(one), core.link_conditions().len()), (vec![], 0));
}

/// The WAL can use up the segment that a flush has released, and still have no spare. It sends no
/// second report then.
#[test]
fn applied_entries_are_flushed_while_the_wal_lacks_space() {
    let dir = tempfile::tempdir().unwrap();
    let (mut core, _) = one_of_three(dir.path());
    let applied = || {
        ThreadReport::Applied(Box::new(AppliedReport {
            index: Index(0),
            outcomes: Vec::new(),
            pin: None,
            revision: Revision(1),
            compacted: Revision(0),
            pending_bytes: 100,
            queued_at: Instant::now(),
            took: Duration::ZERO,
            entries: 1,
            leases: Vec::new(),
            all_leases: None,
            compactions: Vec::new(),
            watch_events: EventBatch { events: Vec::new(), complete_to: Revision(1) },
            alarms: None,
            members: None,
            tokens: None,
        }))
    };
    let reports = [
        applied(),
        ThreadReport::WalSpace(false),
        applied(),
        ThreadReport::WalSpace(true),
        applied(),
    ];
    let flushes = reports.map(|report| {
        core.handle_report(report).unwrap();
        core.outbox.to_store.drain(..).any(|job| matches!(job, StoreJob::FlushAll))
    });
    assert_eq!(flushes, [false, true, true, false, false]);
}
