//! The queue of events in the order of virtual time, and the two halves of a run.

use std::cmp::{Ordering, Reverse};
use std::collections::{BTreeMap, BinaryHeap};

use solder_base::types::{Bugs, Membership, NodeId, Revision};
use solder_core::replica::{Event, PeerMessage, RequestId};

use super::Micros;
use super::Verdict;
use super::boards::{self, Board, Content, Step};
use super::checkers::event_log::EventLog;
use super::checkers::history::History;
use super::checkers::linearizability;
use super::checkers::liveness::{MemberStatus, RecoveryDeadline};
use super::checkers::raft_safety::{RaftSafetyChecker, RaftState};
use super::clients::{Arrival, Asked, Client, Follower, Told};
use super::knobs::{Disk, Knobs, MILLI, Network, SECOND, Timing};
use super::nemesis::{Fault, Nemesis};
use super::network::{self, Wires};
use super::stories::Tale;

/// The time limit after the last fault for all boards to serve again and to agree. Elections,
/// repeated calls of clients and whole transfers in small pieces take at most a quarter of it.
const RECOVERY: Micros = 120 * SECOND;

/// The limit for the steps of a run. A run takes a few thousand steps, rarely a hundred thousand.
/// With more, something repeats endlessly.
const STEPS_MAX: u64 = 5_000_000;

/// The statistics of a run, from which a test can see whether enough has happened.
#[derive(Clone, Copy, Debug, Default)]
pub struct Report {
    pub simulated: Micros,
    pub steps: u64,
    pub calls: u64,
    pub acknowledged: u64,
    pub committed: u64,
    pub crashes: u64,
    /// The crashes that happened while the log was being written.
    pub crashes_writing: u64,
    pub elections: u64,
    /// The ticks that a real member may sleep through.
    pub idle_ticks: u64,
    pub transfers: u64,
    pub torn: u64,
    pub membership_changes: u64,
    /// The transfers that were completed.
    pub caught_up: u64,
    /// The crashes of boards that were catching up.
    pub crashes_catching_up: u64,
    /// How often a command was paused between two of its parts.
    pub parts: u64,
    /// The crashes of boards with a half applied command.
    pub crashes_in_parts: u64,
    pub partitions: u64,
    pub pauses: u64,
    pub disks_lost: u64,
    pub disks_full: u64,
    pub leaders_moved: u64,
    pub brownouts: u64,
    /// How often boards were told that a process had ended that still ran.
    pub resets: u64,
    /// How often a board without a leader was told of a connection.
    pub met: u64,
    /// How often a board got new timeouts.
    pub retimed: u64,
    /// How often a leader without free space transferred the leadership.
    pub relieved: u64,
    /// The changes that autopilot requested. `demoted` counts those that turned a voter into a
    /// learner.
    pub roles_changed: u64,
    pub demoted: u64,
    /// The demotions of voters that lacked a connection to another voter.
    pub disconnected_replaced: u64,
    /// The boards that got an old copy of their storage. `found_old` counts those that noticed it.
    pub went_back: u64,
    pub found_old: u64,
    /// The longest time without an acknowledged write while there were faults.
    pub silence: Micros,
    /// How often a board with a full card had to write entries although a majority had room.
    pub fed_full: u64,
    pub cards_full: u64,
    /// Entries that sources have sent, those of them that a learner sent, and requests to return to
    /// the leader.
    pub relayed: u64,
    pub relayed_by_learners: u64,
    pub returns: u64,
    /// In swarm worlds: members whose log differed from a new leader's, and faults aimed at such
    /// members or at new leaders.
    pub diverged: u64,
    pub ambushes: u64,
}

impl Report {
    pub fn add(&mut self, other: &Report) {
        let Report {
            simulated,
            steps,
            calls,
            acknowledged,
            committed,
            crashes,
            crashes_writing,
            elections,
            idle_ticks,
            transfers,
            torn,
            membership_changes,
            caught_up,
            crashes_catching_up,
            parts,
            crashes_in_parts,
            partitions,
            pauses,
            disks_lost,
            disks_full,
            leaders_moved,
            brownouts,
            resets,
            met,
            retimed,
            relieved,
            roles_changed,
            demoted,
            disconnected_replaced,
            went_back,
            found_old,
            silence,
            fed_full,
            cards_full,
            relayed,
            relayed_by_learners,
            returns,
            diverged,
            ambushes,
        } = other;
        self.diverged += diverged;
        self.ambushes += ambushes;
        self.relayed += relayed;
        self.relayed_by_learners += relayed_by_learners;
        self.returns += returns;
        self.simulated += simulated;
        self.steps += steps;
        self.calls += calls;
        self.acknowledged += acknowledged;
        self.committed += committed;
        self.crashes += crashes;
        self.crashes_writing += crashes_writing;
        self.elections += elections;
        self.idle_ticks += idle_ticks;
        self.transfers += transfers;
        self.torn += torn;
        self.membership_changes += membership_changes;
        self.caught_up += caught_up;
        self.crashes_catching_up += crashes_catching_up;
        self.parts += parts;
        self.crashes_in_parts += crashes_in_parts;
        self.partitions += partitions;
        self.pauses += pauses;
        self.disks_lost += disks_lost;
        self.disks_full += disks_full;
        self.leaders_moved += leaders_moved;
        self.brownouts += brownouts;
        self.resets += resets;
        self.met += met;
        self.retimed += retimed;
        self.relieved += relieved;
        self.roles_changed += roles_changed;
        self.demoted += demoted;
        self.disconnected_replaced += disconnected_replaced;
        self.went_back += went_back;
        self.found_old += found_old;
        self.silence = self.silence.max(*silence);
        self.fed_full += fed_full;
        self.cards_full += cards_full;
    }
}

pub(super) struct World {
    pub(super) rng: fastrand::Rng,
    pub(super) knobs: Knobs,
    pub(super) bugs: Bugs,
    pub(super) now: Micros,
    queue: BinaryHeap<Reverse<Scheduled>>,
    scheduled: u64,
    pub(super) boards: BTreeMap<NodeId, Board>,
    pub(super) wires: Wires,
    /// For each pair of boards, the last time when they could exchange messages.
    pub(super) links: BTreeMap<(NodeId, NodeId), Micros>,
    /// The members at the beginning.
    pub(super) genesis: Membership,
    pub(super) nemesis: Nemesis,
    pub(super) tale: Tale,
    /// The newest timeouts of the cluster.
    pub(super) timing: Timing,
    pub(super) stormy: bool,
    pub(super) clients: Vec<Client>,
    pub(super) followers: Vec<Follower>,
    pub(super) requests: BTreeMap<RequestId, Asked>,
    pub(super) next_request: u64,
    /// The highest revision for which a compaction was requested.
    pub(super) compaction_asked: Revision,
    pub(super) history: History,
    pub(super) truth: EventLog,
    pub(super) safety: RaftSafetyChecker,
    pub(super) last_write: Micros,
    pub(super) last_elected: Micros,
    /// When a full card last got free space.
    pub(super) last_freed: Micros,
    pub(super) report: Report,
}

pub(super) enum Happening {
    /// A step of a board's own threads since its current start.
    OnBoard {
        board: NodeId,
        life: u64,
        step: Step,
    },
    Arrives(Box<PeerMessage>),
    Start(NodeId),
    /// A board is told that it is connected to another one.
    Meets {
        board: NodeId,
        met: NodeId,
    },
    /// A board is told that another one's process has ended.
    Loses {
        board: NodeId,
        lost: NodeId,
    },
    /// A board is told what another one remembers of it, unless one of them has restarted since.
    Greets {
        board: NodeId,
        by: NodeId,
        lives: (u64, u64),
    },
    Retime(NodeId),
    ClientActs {
        client: usize,
        turn: u64,
    },
    // Boxed, like messages, because the queue moves its elements all the time.
    ClientAsks(Box<Arrival>),
    ClientIsTold(Box<Told>),
    FollowerReads(usize),
    Strikes(Fault),
    Ambush {
        fault: Fault,
        victim: NodeId,
    },
}

struct Scheduled {
    at: Micros,
    number: u64,
    happening: Happening,
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> Ordering {
        (self.at, self.number).cmp(&(other.at, other.number))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}

impl World {
    pub(super) fn new(seed: u64, knobs: Knobs, bugs: Bugs) -> Result<World, String> {
        let mut world = World {
            // Not the sequence that was used to draw the settings, so that equal settings can occur
            // with different events.
            rng: fastrand::Rng::with_seed(seed ^ 0x0050_1DE2),
            bugs,
            now: 0,
            queue: BinaryHeap::new(),
            scheduled: 0,
            boards: BTreeMap::new(),
            wires: Wires::default(),
            links: BTreeMap::new(),
            genesis: Membership::default(),
            nemesis: Nemesis::default(),
            tale: Tale::default(),
            timing: knobs.timing,
            stormy: true,
            clients: Vec::new(),
            followers: Vec::new(),
            requests: BTreeMap::new(),
            next_request: 0,
            compaction_asked: Revision(-1),
            history: History::default(),
            truth: EventLog::default(),
            safety: RaftSafetyChecker::default(),
            last_write: 0,
            last_elected: 0,
            last_freed: 0,
            report: Report::default(),
            knobs,
        };
        world.found()?;
        Ok(world)
    }

    /// Creates the cluster. All voters know each other, and the store is empty.
    fn found(&mut self) -> Verdict {
        let voters = self.knobs.voters;
        self.genesis = Membership::from_voters((1..=voters).map(NodeId));
        let learners =
            self.knobs.learners + self.knobs.autopilot.map_or(0, |autopilot| autopilot.learners);
        self.genesis.learners.extend((voters + 1..=voters + learners).map(NodeId));
        for id in self.genesis.members().collect::<Vec<NodeId>>() {
            self.add_board(id, self.genesis.clone());
            self.start(id)?;
        }
        self.put_behind_nat();
        self.add_clients();
        self.wake_nemesis();
        Ok(())
    }

    pub(super) fn run(mut self) -> Result<Report, String> {
        let outcome = self.run_halves();
        outcome.map_err(|reason| format!("at {:.6} s: {reason}", self.now as f64 / 1e6))?;
        self.report.simulated = self.now;
        self.report.calls = self.history.calls().len() as u64;
        self.report.acknowledged =
            self.history.calls().iter().filter(|call| call.response().is_some()).count() as u64;
        Ok(self.report)
    }

    fn run_halves(&mut self) -> Verdict {
        self.run_until(self.knobs.stormy)?;
        self.calm_down()?;
        if !self.wires.behind_nat.is_empty() {
            self.run_until(self.now + RECOVERY / 2)?;
            self.voters_are_connected()?;
            // A leader behind NAT cuts off the other boards behind NAT, and all boards must serve
            // in the end.
            self.wires.behind_nat.clear();
        }
        let calm_since = self.now;
        let deadline = RecoveryDeadline::new(calm_since, RECOVERY);
        loop {
            self.run_until(self.now + 100 * MILLI)?;
            let standings = self.standings();
            let settled = deadline.poll(self.now, &standings);
            if settled.map_err(|reason| format!("{reason}\n{}", self.inside()))?
                && self.followers_are_done()?
            {
                match self.roles_are_settled() {
                    Ok(()) => break,
                    Err(reason) if self.now > calm_since + RECOVERY => return Err(reason),
                    Err(_) => {}
                }
            }
            self.probe(&standings);
        }
        self.compare_contents()?;
        self.finish()?;
        Ok(linearizability::check(&self.history, Some(&self.truth))?)
    }

    fn run_until(&mut self, end: Micros) -> Verdict {
        while let Some(Reverse(next)) = self.queue.peek()
            && next.at <= end
        {
            let Some(Reverse(next)) = self.queue.pop() else { unreachable!("it was there") };
            self.now = next.at;
            self.report.steps += 1;
            if self.report.steps > STEPS_MAX {
                return Err(format!("no end after {STEPS_MAX} steps"));
            }
            self.happens(next.happening)?;
        }
        self.now = end;
        Ok(())
    }

    fn happens(&mut self, happening: Happening) -> Verdict {
        if let Some(until) = self.held_up(&happening) {
            // The steps of a board's own threads keep their order, and so do messages on one
            // connection. Everything else may arrive in any order.
            let delay = match &happening {
                Happening::OnBoard { .. } => 0,
                Happening::Arrives(message) => {
                    let (from, _) = network::ends(message);
                    fastrand::Rng::with_seed(until ^ from.0 << 32).u64(..5 * MILLI)
                }
                _ => self.rng.u64(..5 * MILLI),
            };
            self.schedule_at(until + delay, happening);
            return Ok(());
        }
        match happening {
            Happening::OnBoard { board, life, step } => self.step(board, life, step),
            Happening::Arrives(message) => {
                let (from, to) = network::ends(&message);
                self.greet_first(from, to)?;
                self.feed(to, Event::Received(*message))
            }
            Happening::Start(board) => self.start(board),
            Happening::Meets { board, met } => self.meets(board, met),
            Happening::Loses { board, lost } => self.feed(board, Event::PeerLost(lost)),
            Happening::Greets { board, by, lives } => self.greets(board, by, lives),
            Happening::Retime(board) => {
                self.retime(board);
                Ok(())
            }
            Happening::ClientActs { client, turn } => self.client_acts(client, turn),
            Happening::ClientAsks(arrival) => self.client_asks(*arrival),
            Happening::ClientIsTold(told) => {
                self.client_is_told(*told);
                Ok(())
            }
            Happening::FollowerReads(follower) => self.follower_reads(follower),
            Happening::Strikes(fault) => self.strike(fault),
            Happening::Ambush { fault, victim } => self.ambush(fault, victim),
        }
    }

    /// A suspended board does nothing. Its events wait until it continues.
    fn held_up(&self, happening: &Happening) -> Option<Micros> {
        let board = match happening {
            Happening::OnBoard { board, .. }
            | Happening::Meets { board, .. }
            | Happening::Loses { board, .. }
            | Happening::Greets { board, .. }
            | Happening::Retime(board) => *board,
            Happening::Arrives(message) => network::ends(message).1,
            Happening::ClientAsks(arrival) => arrival.board,
            _ => return None,
        };
        self.boards.get(&board).map(|board| board.paused_until).filter(|until| *until > self.now)
    }

    pub(super) fn schedule(&mut self, delay: Micros, happening: Happening) {
        self.schedule_at(self.now + delay, happening);
    }

    fn schedule_at(&mut self, at: Micros, happening: Happening) {
        self.scheduled += 1;
        self.queue.push(Reverse(Scheduled { at, number: self.scheduled, happening }));
    }

    /// Drops all messages from and to this board that have not arrived yet.
    pub(super) fn forget_messages(&mut self, id: NodeId) {
        self.queue.retain(|Reverse(scheduled)| match &scheduled.happening {
            Happening::Arrives(message) => {
                let (from, to) = network::ends(message);
                from != id && to != id
            }
            _ => true,
        });
    }

    pub(super) fn send(&mut self, message: PeerMessage) {
        let (from, to) = network::ends(&message);
        if self.wires.is_cut(from, to) {
            return;
        }
        for delay in network::arrivals(&self.knobs.network, &mut self.rng) {
            self.schedule(delay, Happening::Arrives(Box::new(network::over_the_wire(&message))));
        }
    }

    /// Ends all faults. Every board with a disk gets power again.
    fn calm_down(&mut self) -> Verdict {
        self.stormy = false;
        self.knobs.network = Network::kind();
        self.knobs.disk = Disk::kind();
        self.wires.heal();
        for board in self.boards.values_mut() {
            board.recover(self.now);
        }
        // By now, all boards have applied the last change of the timeouts.
        let boards: Vec<NodeId> = self.boards.keys().copied().collect();
        boards.into_iter().for_each(|board| self.retime(board));
        let down: Vec<NodeId> =
            self.boards.values().filter(|board| board.is_down()).map(|board| board.id).collect();
        down.into_iter().try_for_each(|id| self.start(id))
    }

    /// The members that must serve now: those in the newest leader's list that still have a disk.
    fn standings(&self) -> Vec<MemberStatus> {
        let up = || self.boards.values().filter_map(|board| Some((board, board.running.as_ref()?)));
        let leader = up()
            .map(|(_, running)| running.replica.node())
            .filter(|node| node.role() == solder_core::raft::Role::Leader)
            .max_by_key(|node| node.term());
        let is_member = |id| leader.is_none_or(|leader| leader.membership().contains(id));
        up().filter(|(board, _)| is_member(board.id))
            .map(|(board, running)| MemberStatus {
                node: board.id,
                term: running.replica.node().term(),
                is_leader: leader.is_some_and(|leader| leader.id() == board.id),
                applied: running.store.applied().index,
                probe_acked: board.probe.acked,
            })
            .collect()
    }

    /// The internal state of the members, for the report of a failure.
    fn inside(&self) -> String {
        let running = self.boards.values().filter_map(|board| board.running.as_ref());
        running
            .map(|running| format!("{:?}\n{:?}\n", running.replica, running.store.receive_mark()))
            .collect()
    }

    fn followers_are_done(&self) -> Result<bool, String> {
        let behind = self
            .followers
            .iter()
            .any(|follower| follower.watcher.next_revision() <= self.truth.last_revision());
        match behind {
            true => Ok(false),
            false => {
                self.followers.iter().try_for_each(|f| f.watcher.check_caught_up(&self.truth))?;
                Ok(true)
            }
        }
    }

    /// Checks that everything acknowledged is still there, that no report was left unchecked, and
    /// that no request waits forever.
    fn finish(&self) -> Verdict {
        let members = self.standings();
        let running = |id| self.boards[&id].running.as_ref().expect("it stands");
        let applied = |member: &MemberStatus| RaftState {
            applied: member.applied,
            ..boards::view_of(member.node, running(member.node))
        };
        let views: Vec<RaftState> = members.iter().map(applied).collect();
        self.safety.check_all_applied(&views)?;
        for member in &members {
            let revision = running(member.node).store.revision();
            if revision != self.truth.last_revision() {
                return Err(format!(
                    "{} is at {revision}, {} was reached",
                    member.node,
                    self.truth.last_revision()
                ));
            }
        }
        if self.safety.unchecked_reports() > 0 {
            return Err(format!(
                "{} entries came too late to be judged",
                self.safety.unchecked_reports()
            ));
        }
        self.nobody_waits()
    }

    fn nobody_waits(&self) -> Verdict {
        let ticks_since = |asked: &Asked| self.boards[&asked.board].ticks - asked.at_tick;
        // The largest value, and what is added by rounding when the timeouts change.
        let ticks_max = 110;
        match self.requests.values().find(|asked| ticks_since(asked) > ticks_max) {
            Some(asked) => {
                Err(format!("{} has not answered in {} ticks", asked.board, ticks_since(asked)))
            }
            None => Ok(()),
        }
    }

    /// Checks that all members hold the same in every table that clients can see.
    fn compare_contents(&self) -> Verdict {
        let members: Vec<NodeId> = self.standings().iter().map(|standing| standing.node).collect();
        let mut running = self.boards.values().filter_map(|board| board.running.as_ref());
        let nobody_is_half_done = running.all(|running| running.store.partly_applied().is_none());
        let mut first: Option<(NodeId, Content)> = None;
        for id in members {
            let content = self.boards[&id].content(nobody_is_half_done)?;
            match &first {
                None => first = Some((id, content)),
                Some((_, known)) if *known == content => {}
                Some((other, known)) => {
                    return Err(format!("{other} and {id} differ:\n{known:?}\n{content:?}"));
                }
            }
        }
        Ok(())
    }
}
