//! Runs `Handover` on every voter of a model cluster, in steps of one second. Like real followers,
//! the voters report a broken link late, and report working links only on request.

use std::collections::BTreeMap;
use std::time::Duration;

use solder_base::types::NodeId;
use solder_replica::autopilot::{Handover, HandoverStep, VoterLinks};
use test_support::random;

/// The longest time until a follower reports a link that silently drops packets.
const REPORT_DELAY_S: u64 = 16;

#[derive(Default)]
struct LinkModel {
    size: u64,
    boards: BTreeMap<u64, Handover>,
    now_s: u64,
    leader: u64,
    /// Since when each broken link is down, in both directions.
    down_since: BTreeMap<(u64, u64), u64>,
    is_testing: bool,
    /// A board whose version sends no reports.
    silent: Option<u64>,
    /// A board that cannot lead.
    unfit: Option<u64>,
    handovers: u32,
}

impl LinkModel {
    fn new(size: u64) -> LinkModel {
        LinkModel { size, ..LinkModel::default() }
    }

    fn cut(&mut self, one: u64, other: u64) {
        if one != other {
            self.down_since.entry((one, other)).or_insert(self.now_s);
            self.down_since.entry((other, one)).or_insert(self.now_s);
        }
    }

    fn power_off(&mut self, board: u64) {
        for other in 0..self.size {
            self.cut(board, other);
        }
    }

    /// The boards that `board` reaches, including itself.
    fn reached_by(&self, board: u64) -> Vec<u64> {
        (0..self.size).filter(|&peer| !self.down_since.contains_key(&(board, peer))).collect()
    }

    fn observe(&self, board: u64) -> VoterLinks {
        let is_noticed = |peer: &u64| {
            let since = self.down_since.get(&(board, *peer));
            since.is_some_and(|since| self.now_s >= since + REPORT_DELAY_S)
        };
        let broken: Vec<NodeId> = (0..self.size).filter(is_noticed).map(NodeId).collect();
        let reports = self.silent != Some(board) && (self.is_testing || !broken.is_empty());

        VoterLinks {
            id: NodeId(board),
            is_reachable: self.reached_by(self.leader).contains(&board),
            can_lead: self.unfit != Some(board),
            broken: reports.then_some(broken),
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_s += 1;
            let others = (0..self.size).filter(|&board| board != self.leader);
            let voters: Vec<VoterLinks> = others.map(|board| self.observe(board)).collect();

            let handover = self.boards.entry(self.leader).or_default();
            let step = handover.advise(Duration::from_secs(self.now_s), &voters);
            self.is_testing = step == Some(HandoverStep::TestLinks);
            if let Some(HandoverStep::Transfer { to, .. }) = step {
                handover.reset_leader_view();
                self.leader = to.0;
                self.handovers += 1;
            }
        }
    }

    fn delays_demotion(&self) -> bool {
        self.boards[&self.leader].is_pending(Duration::from_secs(self.now_s))
    }
}

#[test]
fn leadership_moves_once_and_only_to_a_voter_that_reaches_everyone() {
    for seed in random::seeds(0..600) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let size = rng.u64(3..=7);
        let mut model = LinkModel::new(size);
        for _ in 0..rng.u64(1..=size) {
            model.cut(rng.u64(..size), rng.u64(..size));
        }
        if rng.bool() {
            model.power_off(rng.u64(1..size));
        }

        let followers = model.reached_by(0);
        let mut online: Vec<u64> = followers.iter().flat_map(|&id| model.reached_by(id)).collect();
        online.sort();
        online.dedup();
        // The first leader comes first, so it stays if it is as good as any other.
        let best = followers.into_iter().find(|&id| model.reached_by(id) == online).unwrap_or(0);

        model.run(30);
        assert_eq!(model.leader, best, "{:?}", model.down_since);

        // Only a voter that the first leader could not know of justifies another handover.
        model.run(100);
        let has_found_more = model.reached_by(model.leader).len() > online.len();
        assert!(model.handovers == u32::from(best != 0) || has_found_more);
    }
}

#[test]
fn short_outages_and_reboots_move_nothing() {
    for seed in random::seeds(0..30) {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut model = LinkModel::new(5);
        for _ in 0..10 {
            let board = rng.u64(1..5);
            model.cut(0, board);
            model.run(rng.u64(..20));
            model.down_since.clear();
            model.run(1);

            // After a reboot, the link to the leader is the last to return.
            model.power_off(board);
            model.run(rng.u64(17..60));
            model.down_since.retain(|&(one, other), _| one == 0 || other == 0);
            model.run(7);
            model.down_since.clear();
            model.run(1);
        }
        assert_eq!(model.handovers, 0);
    }
}

#[test]
fn handovers_become_rare_if_every_leader_loses_a_link() {
    let mut model = LinkModel::new(3);
    let count_for_an_hour = |model: &mut LinkModel| {
        model.handovers = 0;
        for _ in 0..120 {
            model.down_since.clear();
            model.cut(model.leader, 2);
            model.run(30);
        }
        model.handovers
    };

    assert_eq!(count_for_an_hour(&mut model), 8);
    assert_eq!(count_for_an_hour(&mut model), 2);

    model.down_since.clear();
    model.run(2 * 3600);
    assert_eq!(count_for_an_hour(&mut model), 8, "quiet hours reset the pause");
}

#[test]
fn a_demotion_waits_only_while_a_handover_is_possible() {
    let mut model = LinkModel::new(3);
    model.cut(0, 2);
    model.run(1);
    while model.leader == 0 {
        assert!(model.delays_demotion());
        model.run(1);
    }

    let mut model = LinkModel::new(3);
    model.power_off(2);
    model.run(REPORT_DELAY_S);
    assert!(!model.delays_demotion() && !model.is_testing);

    for (silent, unfit) in [(Some(1), None), (None, Some(1))] {
        let mut model = LinkModel { silent, unfit, ..LinkModel::new(3) };
        model.cut(0, 2);
        model.run(41);
        assert!(model.leader == 0 && !model.delays_demotion());
    }
}
