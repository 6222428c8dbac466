//! Learners with sources, in a network that loses only what a test cuts. The simulation has the
//! random faults.

use std::collections::{BTreeMap, BTreeSet};

use solder_base::types::{
    Bugs, Bytes, Entry, EntryId, Error, Membership, MembershipChange, NodeId, Payload, ProposalId,
};
use solder_core::raft::{
    Envelope, InitialState, Message, Node, Notice, Options, PeerMemory, RelayMessage, Role,
};

const LEADER: NodeId = NodeId(1);
const ELECTION_TICKS: u32 = 10;
const CHECK_TICKS: u32 = 150;

#[derive(Default)]
struct Cluster {
    nodes: BTreeMap<NodeId, Node>,
    /// Links that lose everything, both ways.
    cuts: BTreeSet<(NodeId, NodeId)>,
    /// Its disk syncs nothing.
    stuck: Option<NodeId>,
    sent: Vec<Envelope>,
    notices: Vec<Notice>,
    refused: Vec<Error>,
}

impl Cluster {
    /// The members in `released` know no sources.
    fn new(voters: u64, learners: u64, released: &[u64]) -> Cluster {
        let mut membership = Membership::from_voters((1..=voters).map(NodeId));
        membership.learners.extend((voters + 1..=voters + learners).map(NodeId));
        let mut cluster = Cluster::default();
        for id in membership.members() {
            let options = Options {
                id,
                election_ticks: ELECTION_TICKS,
                heartbeat_ticks: 1,
                append_bytes_max: 10_000,
                window_bytes: 100_000,
                uncommitted_bytes_max: 1_000_000,
                tail_bytes_max: 100_000,
                lag_bytes_max: 100_000,
                apply_bytes_max: 1_000_000,
                reads_max: 8,
                relay_fanout: 8,
                relay_check_ticks: CHECK_TICKS,
                relay_busy_entries: 5,
                bugs: Bugs::default(),
            };
            let restored =
                InitialState { membership: membership.clone(), ..InitialState::default() };
            let mut node = Node::new(options, restored, fastrand::Rng::with_seed(id.0));
            membership.members().for_each(|by| {
                node.on_handshake(
                    by,
                    PeerMemory { relays: !released.contains(&by.0), ..PeerMemory::NONE },
                )
            });
            cluster.nodes.insert(id, node);
        }
        for _ in 0..2 * ELECTION_TICKS {
            cluster.node(LEADER).tick();
            cluster.settle();
        }
        assert_eq!(cluster.node(LEADER).role(), Role::Leader);
        cluster.ticks(5 * ELECTION_TICKS);
        cluster
    }

    fn node(&mut self, id: NodeId) -> &mut Node {
        self.nodes.get_mut(&id).expect("a member")
    }

    fn settle(&mut self) {
        while let Some((&id, node)) = self.nodes.iter_mut().find(|(_, node)| node.has_ready()) {
            let mut ready = node.ready();
            if let Some(persist) = ready.persist.filter(|_| self.stuck != Some(id)) {
                node.persisted(persist.ticket);
                ready.send.append(&mut ready.send_after_persist);
            }
            ready.apply.last().into_iter().for_each(|entry| node.applied(entry.index()));
            self.notices.extend(ready.notices);
            self.refused.extend(ready.refused.into_iter().map(|refused| refused.error));
            for envelope in ready.send {
                self.sent.push(envelope.clone());
                if !self.cuts.contains(&(id, envelope.to))
                    && !self.cuts.contains(&(envelope.to, id))
                {
                    self.node(envelope.to).step(envelope);
                }
            }
        }
    }

    fn ticks(&mut self, count: u32) {
        for _ in 0..count {
            self.nodes.values_mut().for_each(Node::tick);
            self.settle();
        }
    }

    fn put(&mut self) {
        self.node(LEADER).propose(ProposalId::default(), Bytes::new());
        self.settle();
    }

    fn isolate(&mut self, id: NodeId) {
        self.cuts.extend(self.nodes.keys().map(|other| (id, *other)));
    }

    fn those(&self, is_meant: impl Fn(&Node) -> bool) -> Vec<u64> {
        self.nodes.values().filter(|node| is_meant(node)).map(|node| node.id().0).collect()
    }

    fn fed_by(&self, source: NodeId) -> Vec<u64> {
        self.those(|node| node.source() == Some(source))
    }

    fn behind(&self) -> Vec<u64> {
        self.those(|node| node.commit() < self.nodes[&LEADER].commit())
    }

    /// The most steps from the leader to a member.
    fn depth(&self) -> usize {
        let steps = |node: &Node| {
            std::iter::successors(node.source(), |id| self.nodes[id].source()).take(100).count()
        };
        self.nodes.values().map(steps).max().unwrap_or(0)
    }
}

#[test]
fn a_hundred_learners_cost_the_leader_no_message_for_a_put() {
    for voters in [1, 3] {
        let mut cluster = Cluster::new(voters, 100, &[]);
        cluster.sent.clear();
        cluster.put();
        cluster.ticks(2 * ELECTION_TICKS);
        let peers: BTreeSet<u64> =
            cluster.sent.iter().filter(|sent| sent.from == LEADER).map(|sent| sent.to.0).collect();
        assert_eq!((peers, cluster.behind(), cluster.depth()), ([2, 3].into(), vec![], 3));
        assert!(cluster.nodes.keys().all(|id| cluster.fed_by(*id).len() <= 8));
        cluster.ticks(CHECK_TICKS);
        for position in cluster.nodes[&LEADER].replication_statuses() {
            assert_eq!(
                (Some(position.source), position.behind),
                (cluster.nodes[&position.id].source(), Some(0))
            );
            assert!(position.age_ticks < CHECK_TICKS.into());
        }
    }
}

#[test]
fn the_trouble_of_a_source_stays_with_it() {
    const SOURCE: NodeId = NodeId(2);
    let troubles: [fn(&mut Cluster); 6] = [
        |cluster| cluster.isolate(SOURCE),
        |cluster| cluster.cuts.extend([(LEADER, SOURCE)]),
        |cluster| cluster.stuck = Some(SOURCE),
        |cluster| cluster.node(SOURCE).set_corrupt(true),
        |cluster| cluster.node(SOURCE).set_has_space(false),
        |cluster| {
            cluster.node(LEADER).change_members(
                ProposalId::default(),
                MembershipChange::Remove(SOURCE),
                Bytes::new(),
            )
        },
    ];
    for (number, trouble) in troubles.into_iter().enumerate() {
        let mut cluster = Cluster::new(3, 24, &[]);
        assert_eq!(cluster.fed_by(SOURCE).len(), 8);
        trouble(&mut cluster);
        cluster.put();
        cluster.ticks(ELECTION_TICKS);
        assert_eq!(cluster.fed_by(SOURCE), [0; 0], "trouble {number}");
        assert!(cluster.behind().iter().all(|id| *id == SOURCE.0), "trouble {number}");
        cluster.ticks(4 * CHECK_TICKS);
        assert!(
            cluster.fed_by(LEADER).iter().all(|id| *id <= 3),
            "trouble {number}: the learners have sources again"
        );
    }
}

#[test]
fn the_tree_becomes_shallow_again() {
    let mut cluster = Cluster::new(3, 16, &[]);
    cluster.isolate(NodeId(2));
    cluster.ticks(CHECK_TICKS);
    assert_eq!(cluster.depth(), 3);
    cluster.cuts.clear();
    cluster.node(LEADER).on_handshake(NodeId(2), PeerMemory { relays: true, ..PeerMemory::NONE });
    cluster.ticks(2 * CHECK_TICKS);
    assert_eq!(cluster.depth(), 2);
}

#[test]
fn a_learner_that_is_cut_off_is_known_as_that() {
    let mut cluster = Cluster::new(3, 2, &[]);
    cluster.isolate(NodeId(4));
    cluster.cuts.insert((LEADER, NodeId(5)));
    cluster.put();
    for (id, ticks) in
        [(NodeId(4), 3 * ELECTION_TICKS), (NodeId(5), CHECK_TICKS + 3 * ELECTION_TICKS)]
    {
        cluster.ticks(ticks);
        assert_eq!(
            (cluster.node(LEADER).is_responsive(id), cluster.node(id).leader()),
            (false, None),
            "{id}"
        );
    }
    assert!(
        cluster.node(LEADER).replication_statuses()[2].age_ticks > CHECK_TICKS.into(),
        "it is known from before"
    );
}

#[test]
fn a_learner_that_reaches_only_the_leader_never_waits() {
    let mut cluster = Cluster::new(3, 1, &[]);
    cluster.cuts.extend([2, 3].map(|voter| (NodeId(voter), NodeId(4))));
    cluster.ticks(ELECTION_TICKS);
    for _ in 0..2 * CHECK_TICKS {
        cluster.put();
        assert_eq!(cluster.behind(), [0; 0]);
        cluster.ticks(1);
    }
}

#[test]
fn released_builds_neither_are_nor_get_a_source() {
    let cluster = Cluster::new(3, 3, &[2, 4]);
    assert_eq!([cluster.fed_by(LEADER), cluster.fed_by(NodeId(3))], [vec![2, 3, 4], vec![5, 6]]);
    assert!(
        !cluster
            .sent
            .iter()
            .any(|sent| [2, 4].contains(&sent.to.0) && matches!(sent.message, Message::Relay(_)))
    );
}

#[test]
fn a_learner_returns_to_the_leader_before_its_promotion() {
    let (mut cluster, learner) = (Cluster::new(3, 1, &[]), NodeId(4));
    for voters in [3, 4] {
        cluster.node(LEADER).change_members(
            ProposalId::default(),
            MembershipChange::Promote(learner),
            Bytes::new(),
        );
        cluster.ticks(3 * ELECTION_TICKS);
        assert_eq!(
            (cluster.node(learner).membership().voters.len(), cluster.node(learner).source()),
            (voters, Some(LEADER))
        );
    }
    assert_eq!(cluster.refused, [Error::MembershipBusy]);
}

#[test]
fn a_gap_or_a_difference_is_never_taken() {
    for (prev, is_reported) in [(EntryId::new(1, 5), false), (EntryId::new(0, 1), true)] {
        let (mut cluster, learner) = (Cluster::new(3, 1, &[]), NodeId(4));
        let asked = cluster.sent.iter().rfind(|sent| sent.from == learner).cloned();
        let Some(Envelope {
            to: source,
            term,
            message: Message::Relay(RelayMessage::Want { request, .. }),
            ..
        }) = asked
        else {
            panic!("{asked:?}")
        };
        let entries =
            vec![Entry { id: EntryId { term, index: prev.index.next() }, payload: Payload::Empty }];
        let message = Message::Relay(RelayMessage::Entries {
            request,
            leader: LEADER,
            silent_ticks: 0,
            prev,
            entries,
        });
        cluster.node(learner).step(Envelope { from: source, to: learner, term, message });
        cluster.settle();
        assert_eq!(
            (cluster.node(learner).last(), cluster.node(learner).source()),
            (EntryId::new(1, 1), Some(LEADER))
        );
        assert_eq!(matches!(cluster.notices[..], [Notice::SourceDiffers { .. }]), is_reported);
    }
}

#[test]
fn a_learner_applies_at_once_and_writes_once_a_tick() {
    let mut cluster = Cluster::new(3, 1, &[]);
    let indexes = |cluster: &Cluster| {
        [Node::applied_index, Node::durable].map(|index| index(&cluster.nodes[&NodeId(4)]).0)
    };
    (0..5).for_each(|_| cluster.put());
    assert_eq!(indexes(&cluster), [6, 1]);
    cluster.ticks(1);
    assert_eq!(indexes(&cluster), [6, 6]);
}

#[test]
fn only_lasting_load_in_a_large_cluster_waits_for_the_tick() {
    for (learners, waiting) in [(16, 0), (17, 17)] {
        let mut cluster = Cluster::new(3, learners, &[]);
        for (puts, behind) in [(5, 0), (5, 0), (5, 0), (5, waiting), (0, 0), (5, 0)] {
            (0..puts).for_each(|_| cluster.put());
            assert_eq!(cluster.behind().len(), behind);
            cluster.ticks(1);
            assert_eq!(cluster.behind(), [0; 0]);
        }
    }
}

#[test]
fn a_burst_larger_than_the_tail_needs_no_store() {
    let mut cluster = Cluster::new(2, 2, &[]);
    (0..4)
        .for_each(|_| cluster.node(LEADER).propose(ProposalId::default(), vec![0; 60_000].into()));
    cluster.settle();
    assert_eq!([cluster.behind(), cluster.fed_by(LEADER)], [vec![], vec![2]]);
}

#[test]
fn hiccups_do_not_cost_learners_their_sources_for_long() {
    let mut cluster = Cluster::new(3, 2, &[]);
    for _ in 0..2 {
        cluster.cuts.extend(
            [(2, 4), (2, 5), (3, 4), (3, 5)].map(|(one, other)| (NodeId(one), NodeId(other))),
        );
        cluster.ticks(ELECTION_TICKS);
        assert_eq!(cluster.fed_by(LEADER), [2, 3, 4, 5]);
        cluster.cuts.clear();
        cluster.ticks(5 * ELECTION_TICKS);
        assert_eq!(cluster.fed_by(LEADER), [2, 3]);
    }
}
