//! The faults that hit the cluster, and the operator who changes it meanwhile.
//!
//! One rule: a majority of the voters must never be lost for good. Disks are lost only in worlds in
//! which no healthy member is removed, and the next disk only after the last one was replaced.

use solder_base::types::{Bytes, EntryId, Index, Membership, MembershipChange, NodeId};
use solder_core::raft::Role;
use solder_core::replica::Event;
use test_support::sim_disk::Faults;

use super::Verdict;
use super::boards::Image;
use super::clients::Asker;
use super::knobs::{MILLI, SECOND, Timing};
use super::stories::Story;
use super::world::{Happening, World};
use super::{Micros, trace};

/// The most boards in one world, including lost ones.
const BOARDS_MAX: usize = 12;

#[derive(Clone, Copy, Debug)]
pub(super) enum Fault {
    Partition,
    Heal,
    Crash,
    Pause,
    SlowDisk,
    FullDisk,
    FullDiskEnds(NodeId),
    FailingSync,
    FullStore,
    FullStoreEnds(NodeId),
    LostDisk,
    Membership,
    LeaderTransfer,
    Brownout,
    Reset,
    Retime,
    /// A board's storage is copied. The next time, it is replaced with this copy.
    OldStorage,
    /// The storage is replaced with its copy, unless that has happened already.
    Restore,
    FullCards,
    /// The next step of a story.
    Story(Story),
    /// Part of a brownout, with the board that was cut off first.
    Dusk(NodeId),
    /// The last part of a brownout, with the last leader.
    Dark(NodeId),
}

#[derive(Default)]
pub(super) struct Nemesis {
    /// The members after the last change that any board has applied.
    members: (EntryId, Membership),
    /// The board with the lost disk, until it is removed.
    lost: Option<NodeId>,
    image: Option<(NodeId, Image)>,
    /// The board with the old storage, until it has applied all entries up to this index again.
    old: Option<(NodeId, Index)>,
    /// The board at which the current fault is aimed.
    target: Option<NodeId>,
}

impl World {
    /// Schedules the first fault of each kind. After that, the kinds are independent of each other.
    pub(super) fn wake_nemesis(&mut self) {
        for fault in [
            Fault::Partition,
            Fault::Crash,
            Fault::Pause,
            Fault::SlowDisk,
            Fault::FullDisk,
            Fault::FailingSync,
            Fault::FullStore,
            Fault::LostDisk,
            Fault::Membership,
            Fault::LeaderTransfer,
            Fault::Brownout,
            Fault::Reset,
            Fault::Retime,
            Fault::OldStorage,
            Fault::FullCards,
        ] {
            self.schedule_fault(fault);
        }
        self.begin_story();
    }

    pub(super) fn mean(&self, fault: Fault) -> Option<Micros> {
        let faults = &self.knobs.faults;
        match fault {
            Fault::Partition => faults.partition,
            Fault::Crash => faults.crash,
            Fault::Pause => faults.pause,
            Fault::SlowDisk => faults.slow_disk,
            Fault::FullDisk => faults.full_disk,
            Fault::FailingSync => faults.failing_sync,
            Fault::FullStore => faults.full_store,
            Fault::LostDisk => faults.lost_disk,
            Fault::Membership => faults.membership,
            Fault::LeaderTransfer => faults.leader_transfer,
            Fault::Brownout => faults.brownout,
            Fault::Reset => faults.reset,
            Fault::Retime => faults.retime,
            Fault::OldStorage => faults.old_storage,
            Fault::FullCards => faults.full_cards,
            Fault::Heal | Fault::Restore | Fault::FullDiskEnds(_) | Fault::FullStoreEnds(_) => None,
            Fault::Dusk(_) | Fault::Dark(_) | Fault::Story(_) => None,
        }
    }

    fn schedule_fault(&mut self, fault: Fault) {
        if let Some(mean) = self.mean(fault) {
            let delay = self.rng.u64(..2 * mean);
            self.schedule(delay, Happening::Strikes(fault));
        }
    }

    pub(super) fn strike(&mut self, fault: Fault) -> Verdict {
        if !self.stormy {
            return Ok(());
        }
        self.schedule_fault(fault);
        self.inject(fault, None)
    }

    /// Causes one fault, on `target` or else on a random board.
    pub(super) fn inject(&mut self, fault: Fault, target: Option<NodeId>) -> Verdict {
        self.nemesis.target = target;
        trace::tell(self.now, || {
            format!("fault: {fault:?} on {target:?}, old {:?}", self.nemesis.old)
        });
        if let Some(old) = self.still_old() {
            return self.strike_beside(old, fault);
        }
        match fault {
            Fault::OldStorage => match target {
                Some(victim) => self.copy_and_restore_soon(victim),
                None => self.go_back(),
            },
            Fault::Restore => self.restore_if_copied(),
            Fault::FullCards => self.fill_cards(),
            Fault::Partition => self.partition(),
            Fault::Heal => self.wires.heal(),
            Fault::Crash => self.crash(),
            Fault::Pause => self.pause(),
            Fault::SlowDisk => self.slow_disk(),
            Fault::FullDisk => self.full_disk(),
            Fault::FullDiskEnds(board) => self.board(board).disk.set_faults(Faults::default()),
            Fault::FailingSync => self.failing_sync(),
            Fault::FullStore => self.full_store(),
            Fault::FullStoreEnds(board) => self.board(board).database.set_full(false),
            Fault::LostDisk => self.lose_disk(),
            Fault::Membership => return self.change_members(),
            Fault::LeaderTransfer => return self.transfer_leader(),
            Fault::Brownout => self.brownout(),
            Fault::Reset => self.reset(),
            Fault::Retime => self.retime_all(),
            Fault::Story(story) => return self.tell_on(story),
            Fault::Dusk(first) => self.dusk(first),
            Fault::Dark(last) => self.dark(last),
        }
        Ok(())
    }

    pub(super) fn board(&mut self, id: NodeId) -> &mut super::boards::Board {
        self.boards.get_mut(&id).expect("boards are never taken out")
    }

    pub(super) fn with_disk(&self) -> Vec<NodeId> {
        self.boards.values().filter(|board| !board.lost).map(|board| board.id).collect()
    }

    fn any(&mut self) -> NodeId {
        let boards = self.with_disk();
        boards[self.rng.usize(..boards.len())]
    }

    /// A random board. In half of the cases it is the leader, if there is one, because faults of
    /// the leader matter most. In a world with many learners, it is a source instead.
    fn one(&mut self) -> NodeId {
        if let Some(target) = self.nemesis.target {
            return target;
        }
        if self.knobs.learners > 0 {
            let any = self.any();
            let source =
                self.boards[&any].running.as_ref().and_then(|running| running.node().source());
            return source
                .filter(|id| Some(*id) != self.newest_leader() && !self.boards[id].lost)
                .unwrap_or(any);
        }
        match self.newest_leader().filter(|_| self.rng.bool()) {
            Some(leader) => leader,
            None => self.any(),
        }
    }

    pub(super) fn newest_leader(&self) -> Option<NodeId> {
        let nodes =
            self.boards.values().filter_map(|board| Some(board.running.as_ref()?.replica.node()));
        let leaders = nodes.filter(|node| node.role() == Role::Leader);
        leaders.max_by_key(|node| node.term()).map(|node| node.id())
    }

    fn partition(&mut self) {
        let boards = self.with_disk();
        if self.rng.bool() {
            self.wires.heal();
        }
        self.report.partitions += 1;
        let lasts = match self.nemesis.target {
            Some(target) => {
                self.wires.isolate(&[target], &boards);
                self.rng.u64(500 * MILLI..4 * SECOND)
            }
            None => {
                self.wires.cut_somewhere(&boards, &mut self.rng);
                self.rng.u64(200 * MILLI..8 * SECOND)
            }
        };
        self.schedule(lasts, Happening::Strikes(Fault::Heal));
    }

    /// A brownout. First, the leader is cut off and has a slow disk. Then it is connected again,
    /// and the next leader is cut off from all others except the first. Then all boards lose power,
    /// and the last leader is the last to get it back.
    fn brownout(&mut self) {
        let Some(first) = self.newest_leader() else { return };
        self.report.brownouts += 1;
        self.wires.isolate(&[first], &self.with_disk());
        let now = self.now;
        self.board(first).slow_until = now + 8 * SECOND;
        self.schedule(100 * MILLI, Happening::Strikes(Fault::Dusk(first)));
    }

    fn dusk(&mut self, first: NodeId) {
        let Some(second) = self.newest_leader().filter(|leader| *leader != first) else {
            return self.schedule(100 * MILLI, Happening::Strikes(Fault::Dusk(first)));
        };
        self.wires.heal();
        self.wires.isolate(&[first, second], &self.with_disk());
        let lasts = self.rng.u64(50 * MILLI..2 * SECOND);
        self.schedule(lasts, Happening::Strikes(Fault::Dark(second)));
    }

    fn dark(&mut self, last: NodeId) {
        self.wires.heal();
        for victim in self.with_disk() {
            self.cut_power(victim);
            let down = if victim == last {
                self.rng.u64(..6 * SECOND)
            } else {
                self.rng.u64(..50 * MILLI)
            };
            self.schedule(down, Happening::Start(victim));
        }
    }

    /// The connections of a board end and are made again. To the others, it looks as if the board's
    /// process had ended.
    fn reset(&mut self) {
        let lost = self.one();
        self.report.resets += 1;
        self.tell_of_loss(lost);
    }

    /// An operator changes the timeouts of the cluster. Each board applies the change at its own
    /// time, some only after the next change.
    fn retime_all(&mut self) {
        self.timing = Timing::draw(&mut self.rng);
        for board in self.with_disk() {
            let delay = self.rng.u64(..3 * SECOND);
            self.schedule(delay, Happening::Retime(board));
        }
    }

    /// A crash of one board, or of all at once.
    fn crash(&mut self) {
        let victims = if self.rng.u32(..6) == 0 { self.with_disk() } else { vec![self.one()] };
        for victim in victims {
            self.cut_power(victim);
            // Often, the board is back before the others have noticed.
            let down = if self.rng.bool() {
                self.rng.u64(..50 * MILLI)
            } else {
                self.rng.u64(..4 * SECOND)
            };
            self.schedule(down, Happening::Start(victim));
        }
    }

    fn pause(&mut self) {
        let (victim, now) = (self.one(), self.now);
        let lasts = self.rng.u64(100 * MILLI..5 * SECOND);
        self.report.pauses += 1;
        self.board(victim).paused_until = now + lasts;
    }

    fn slow_disk(&mut self) {
        let (victim, now) = (self.one(), self.now);
        let lasts = self.rng.u64(SECOND..8 * SECOND);
        self.board(victim).slow_until = now + lasts;
    }

    fn full_disk(&mut self) {
        let victim = self.one();
        let lasts = self.rng.u64(SECOND..6 * SECOND);
        self.report.disks_full += 1;
        // The disk has no room for more than it holds now.
        self.board(victim).disk.set_faults(Faults { capacity_bytes: Some(0), ..Faults::default() });
        self.schedule(lasts, Happening::Strikes(Fault::FullDiskEnds(victim)));
    }

    fn failing_sync(&mut self) {
        let victim = self.one();
        self.board(victim).disk.set_faults(Faults { sync_fails: true, ..Faults::default() });
    }

    fn full_store(&mut self) {
        let victim = self.one();
        let lasts = self.rng.u64(SECOND..6 * SECOND);
        self.board(victim).database.set_full(true);
        self.schedule(lasts, Happening::Strikes(Fault::FullStoreEnds(victim)));
    }

    /// The cards of a minority of the voters are full from now on, and all others have room.
    fn fill_cards(&mut self) {
        let mut boards = self.with_disk();
        self.rng.shuffle(&mut boards);
        let full = self.rng.usize(..=(boards.len() - 1) / 2);
        self.report.cards_full += full as u64;
        let now = self.now;
        for (place, id) in boards.into_iter().enumerate() {
            if place >= full && self.board(id).full_since.is_some() {
                self.last_freed = now;
            }
            let board = self.board(id);
            board.database.set_full(place < full);
            board.full_since = (place < full).then(|| board.full_since.unwrap_or(now));
        }
    }

    /// The board with the old storage, as long as it has not caught up again.
    fn still_old(&mut self) -> Option<NodeId> {
        let (id, until) = self.nemesis.old?;
        let is_whole = self.boards[&id].running.as_ref().is_some_and(|running| {
            let node = running.node();
            !node.is_rolled_back()
                && node.is_leader_confirmed()
                && node.applied_index().min(node.durable()) >= until
        });
        if is_whole {
            self.nemesis.old = None;
        }
        self.nemesis.old.map(|(id, _)| id)
    }

    /// The guarantees for one board with old storage hold only if all others run. So the only
    /// faults in this time are that this board loses power again, that another one becomes leader,
    /// that a disk is slow, or that connections are reset.
    fn strike_beside(&mut self, old: NodeId, fault: Fault) -> Verdict {
        match fault {
            Fault::Crash => {
                self.cut_power(old);
                let down = self.rng.u64(..SECOND);
                self.schedule(down, Happening::Start(old));
            }
            Fault::SlowDisk => self.slow_disk(),
            Fault::LeaderTransfer => return self.transfer_leader(),
            Fault::Reset => self.reset(),
            _ => {}
        }
        Ok(())
    }

    /// Copies the storage now, and restores the copy after the board has acknowledged its next few
    /// entries.
    fn copy_and_restore_soon(&mut self, victim: NodeId) {
        let is_running = self.boards[&victim].running.is_some();
        self.nemesis.image =
            is_running.then(|| self.copy_storage(victim)).flatten().map(|image| (victim, image));
        let round_trip = 2 * self.knobs.network.delay_max + self.knobs.disk.sync_max;
        for _ in 0..3 {
            let delay = self.rng.u64(round_trip..6 * round_trip);
            self.schedule(delay, Happening::Strikes(Fault::Restore));
        }
    }

    fn restore_if_copied(&mut self) {
        if self.nemesis.image.is_some() {
            self.go_back();
        }
    }

    fn go_back(&mut self) {
        let voters: Vec<NodeId> = self.committed_membership().voters.into_iter().collect();
        // Learners too, where they are sources.
        let learners =
            self.committed_membership().learners.into_iter().filter(|_| self.knobs.learners > 0);
        let victims: Vec<NodeId> = voters.iter().copied().chain(learners).collect();
        let Some((victim, image)) = self.nemesis.image.take() else {
            // A leader counts its own disk without a message, so its loss is the hardest to notice.
            let leader = self.newest_leader().filter(|id| voters.contains(id) && self.rng.bool());
            let victim = leader.unwrap_or_else(|| victims[self.rng.usize(..victims.len())]);
            let image =
                self.boards[&victim].running.is_some().then(|| self.copy_storage(victim)).flatten();
            trace::tell(self.now, || {
                format!("the storage of {victim} is copied: {}", image.is_some())
            });
            self.nemesis.image = image.map(|image| (victim, image));
            return;
        };
        if !victims.contains(&victim) || voters.len() < 3 || !self.are_all_up(&victims) {
            self.nemesis.image = Some((victim, image));
            return;
        }
        self.report.went_back += 1;
        let now = self.now;
        self.boards.values_mut().for_each(|board| board.recover(now));
        // After restarts, no running board may know how much is committed. And the leader can still
        // commit its last entries with acknowledgements that the victim is about to forget.
        let leader = self.newest_leader().and_then(|id| self.boards[&id].running.as_ref());
        let until = self
            .safety
            .commit_index()
            .max(leader.map_or(Index(0), |running| running.node().last().index));
        self.nemesis.old = Some((victim, until));
        self.go_back_to(victim, image);
        let down = self.rng.u64(..SECOND);
        self.schedule(down, Happening::Start(victim));
    }

    /// Tells whether these voters run, are connected, and have everything that they have promised.
    fn are_all_up(&self, voters: &[NodeId]) -> bool {
        let is_up = |id: &NodeId| {
            let board = &self.boards[id];
            board.paused_until <= self.now
                && board
                    .running
                    .as_ref()
                    .is_some_and(|running| running.node().is_leader_confirmed())
        };
        let is_linked = |a: &NodeId| voters.iter().all(|b| !self.wires.is_cut(*a, *b));
        voters.len() > 2 && voters.iter().all(|id| is_up(id) && is_linked(id))
    }

    /// A board has applied a change of the members.
    pub(super) fn members_changed(&mut self, at: EntryId, members: &Membership) {
        if at > self.nemesis.members.0 {
            self.nemesis.members = (at, members.clone());
        }
    }

    fn committed_membership(&self) -> Membership {
        match &self.nemesis.members.1 {
            // No change has been made yet.
            members if members.is_unknown() => self.genesis.clone(),
            members => members.clone(),
        }
    }

    fn lose_disk(&mut self) {
        let members = self.committed_membership();
        // If the cluster chooses its voters automatically, a lost board remains a member, but
        // becomes a learner.
        let chooses = self.knobs.autopilot.is_some();
        let is_replaced = |lost: &NodeId| {
            members.removed.contains(lost) || chooses && !members.voters.contains(lost)
        };
        self.nemesis.lost = self.nemesis.lost.filter(|lost| !is_replaced(lost));
        if self.nemesis.lost.is_some()
            || members.voters.len() < 3
            || self.boards.len() >= BOARDS_MAX
        {
            return;
        }
        let victim = self.one();
        if members.voters.contains(&victim) && self.can_be_missed(&members) {
            self.cut_power(victim);
            self.board(victim).lost = true;
            self.report.disks_lost += 1;
            self.nemesis.lost = Some(victim);
        }
    }

    /// For clusters that choose their voters automatically: tells whether one voter may be lost
    /// now. All voters must be available, and none may be about to be demoted. Otherwise, a leader
    /// that does not know of the loss yet could demote another voter as well, and the cluster would
    /// have lost its majority for good.
    fn can_be_missed(&self, members: &Membership) -> bool {
        let Some(autopilot) = self.knobs.autopilot else { return true };
        let voters = &members.voters;
        let is_known = |id: &NodeId| {
            self.boards.get(id).is_some_and(|board| {
                let members_there =
                    board.running.as_ref().map(|running| running.replica.node().membership());
                members_there == Some(members) && board.paused_until <= self.now
            })
        };
        let is_linked = |a: &NodeId| voters.iter().all(|b| !self.wires.is_cut(*a, *b));
        let is_right = !voters.len().is_multiple_of(2) && voters.len() <= autopilot.voters_max;
        is_right && voters.iter().all(|id| is_known(id) && is_linked(id))
    }

    /// The operator sends a random board the next change that makes sense. The change may fail.
    fn change_members(&mut self) -> Verdict {
        let members = self.committed_membership();
        let Some(change) = self.draw_change(&members) else { return Ok(()) };
        if let MembershipChange::AddLearner(id) | MembershipChange::AddVoter(id) = change {
            self.add_board(id, Membership::default());
            self.start(id)?;
        }
        let board = self.one();
        if self.boards[&board].running.is_none() {
            return Ok(());
        }
        self.report.membership_changes += 1;
        let request = self.take(board, Asker::Operator, None);
        let info = Bytes::from(format!("{change:?}").as_str());
        self.feed(board, Event::ChangeMembers { request, change, info })
    }

    fn draw_change(&mut self, members: &Membership) -> Option<MembershipChange> {
        let newcomer = NodeId(self.boards.len() as u64 + 1);
        let may_grow =
            self.boards.len() < BOARDS_MAX && members.voters.len() + members.learners.len() < 8;
        if self.knobs.autopilot.is_some() {
            return may_grow.then_some(MembershipChange::AddLearner(newcomer));
        }
        if let Some(lost) = self.nemesis.lost.filter(|lost| members.contains(*lost)) {
            return Some(MembershipChange::Remove(lost));
        }
        let learner = members.learners.iter().copied().find(|_| self.rng.bool());
        let replaces = self.knobs.faults.lost_disk.is_some();
        match self.rng.u32(..6) {
            0 | 1 if may_grow => Some(MembershipChange::AddLearner(newcomer)),
            2 if may_grow && !replaces => Some(MembershipChange::AddVoter(newcomer)),
            3 if !replaces => {
                let all: Vec<NodeId> = members.members().collect();
                let id = all[self.rng.usize(..all.len())];
                Some(if self.rng.bool() {
                    MembershipChange::Remove(id)
                } else {
                    MembershipChange::Demote(id)
                })
            }
            _ => learner.map(MembershipChange::Promote),
        }
    }

    fn transfer_leader(&mut self) -> Verdict {
        let Some(leader) = self.newest_leader() else { return Ok(()) };
        self.report.leaders_moved += 1;
        let to = self.rng.bool().then(|| self.any());
        let request = self.take(leader, Asker::Operator, None);
        self.feed(leader, Event::TransferLeader { request, to })
    }
}
