//! Boards: each has the real replica, log and store, and simulated versions of the threads that run
//! them.
//!
//! Log, store and flush each do one thing at a time, in order, and each needs time for it. The
//! power can fail between any two of these steps.
//!
//! This file defines a board, and carries events to its replica and effects from it. The other
//! files contain what the threads do (`log`, `work`, `flush`), the power supply (`power`), news
//! about other boards (`news`), and a comparison of stores (`content`).

mod content;
mod flush;
mod log;
mod news;
mod power;
mod work;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use solder_base::types::{
    Entry, EntryId, HardState, Membership, NodeId, ProcessStart, StartHistory,
};
use solder_core::raft::{
    Envelope, Message, Node, Notice, PeerMemory, RelayMessage, Role, WriteTicket,
};
use solder_core::replica::{
    Append, Effect, Event, PeerMessage, Replica, TransferDone, TransferJob,
};
use solder_core::store::{Backend, FlushJob, FlushReport, Store, StoreError};
use solder_core::wal::{Record, Wal};
use test_support::sim_disk::{Faults, SimDisk};

pub(super) use self::content::Content;
use super::Verdict;
use super::checkers::commit_marker::CommitMarkerChecker;
use super::checkers::durability::DurabilityChecker;
use super::checkers::raft_safety::RaftState;
use super::database::Database;
use super::knobs::Timing;
use super::pilot::Pilot;
use super::world::{Happening, World};
use super::{Micros, network, trace};

/// The most writes that may wait for the disk, however long it does not respond.
const APPENDS_MAX: usize = 1024;

/// A simulated board. Its storage survives a power cut.
pub(super) struct Board {
    pub(super) id: NodeId,
    genesis: Membership,
    pub(super) disk: SimDisk,
    pub(super) database: Database,
    /// The marks of committed entries that are on this disk.
    marks: CommitMarkerChecker,
    starts: StartHistory,
    /// How much slower the board's clock is than a normal one, in percent.
    pub(super) slow_clock: u64,
    /// The timeouts that the board knows, which may not be the newest.
    timing: Timing,
    /// The number of ticks so far.
    pub(super) ticks: u64,
    /// The current start of the board, as other boards know it.
    start: ProcessStart,
    /// Counts starts and ends, so that a step that was scheduled before a restart is not executed
    /// after it.
    life: u64,
    pub(super) running: Option<Running>,
    pub(super) paused_until: Micros,
    pub(super) slow_until: Micros,
    pub(super) full_until: Micros,
    /// Since when its card is full, in worlds where a majority always has room.
    pub(super) full_since: Option<Micros>,
    /// The disk is lost, and the board never comes back.
    pub(super) lost: bool,
    pub(super) probe: Probe,
}

/// A copy of everything in a board's storage.
pub(super) struct Image {
    disk: SimDisk,
    database: Database,
    marks: CommitMarkerChecker,
    starts: StartHistory,
}

/// The state of the write that is sent to this board after the faults have stopped.
#[derive(Default)]
pub(super) struct Probe {
    pub(super) acked: bool,
    pub(super) asked_at: Option<Micros>,
}

/// What a running board holds in memory.
pub(super) struct Running {
    pub(super) replica: Replica,
    pub(super) store: Store,
    backend: Arc<dyn Backend>,
    wal: Wal<SimDisk>,
    appends: Vec<Append>,
    /// The log is being written and synced up to this ticket.
    syncing: Option<WriteTicket>,
    log_room: bool,
    store_room: bool,
    database_room: bool,
    work: VecDeque<Work>,
    working: bool,
    flush: Option<Flush>,
    /// Finished work of the log and the store that the replica has not been told about yet. The
    /// reports arrive in order.
    reports: VecDeque<Event>,
    last_report_at: Micros,
    /// The records of the log's current write, which are not durable yet. `promises` knows what is
    /// durable.
    writing: Vec<Record>,
    promises: DurabilityChecker,
    /// What this board remembers about others.
    memories: BTreeMap<NodeId, PeerMemory>,
    pub(super) pilot: Pilot,
}

/// Work that waits for the store.
enum Work {
    Apply(VecDeque<Entry>),
    Transfer(TransferJob),
}

enum Flush {
    Out(FlushJob),
    Done(Result<FlushReport, StoreError>),
}

/// A step of one of the board's threads.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step {
    Tick,
    Synced,
    Report,
    TryLogAgain,
    Work,
    FlushDue,
    FlushRuns,
    FlushEnds,
}

impl Board {
    pub(super) fn is_down(&self) -> bool {
        self.running.is_none() && !self.lost
    }

    pub(super) fn tick(&self) -> Micros {
        self.timing.tick + self.timing.tick * self.slow_clock / 100
    }

    /// How long a learner that has caught up may get no message from this board, if this board is
    /// the leader.
    pub(super) fn seldom(&self) -> Micros {
        self.tick() * u64::from(self.timing.election_ticks / 2)
    }

    /// Ends all temporary faults of this board.
    pub(super) fn recover(&mut self, now: Micros) {
        self.paused_until = self.paused_until.min(now);
        self.slow_until = self.slow_until.min(now);
        self.full_until = self.full_until.min(now);
        self.disk.set_faults(Faults::default());
        self.database.set_full(false);
        self.full_since = None;
    }
}

impl Running {
    pub(super) fn node(&self) -> &Node {
        self.replica.node()
    }
}

impl World {
    fn later(&mut self, id: NodeId, delay: Micros, step: Step) {
        let life = self.boards[&id].life;
        self.schedule(delay, Happening::OnBoard { board: id, life, step });
    }

    fn running(&mut self, id: NodeId) -> Option<&mut Running> {
        self.boards.get_mut(&id)?.running.as_mut()
    }

    pub(super) fn step(&mut self, id: NodeId, life: u64, step: Step) -> Verdict {
        if self.boards[&id].life != life || self.boards[&id].running.is_none() {
            return Ok(());
        }
        match step {
            Step::Tick => {
                let tick = self.boards[&id].tick();
                self.later(id, tick, Step::Tick);
                self.boards.get_mut(&id).expect("it runs").ticks += 1;
                self.feed(id, Event::Tick)?;
                self.pilot(id)
            }
            Step::Synced => self.synced(id),
            Step::Report => self.report_arrives(id),
            Step::TryLogAgain => self.try_log_again(id),
            Step::Work => self.work(id),
            Step::FlushDue => self.flush_due(id),
            Step::FlushRuns => self.flush_runs(id),
            Step::FlushEnds => self.flush_ends(id),
        }
    }

    /// The log and the store report finished work to the replica. The delay is random.
    fn report(&mut self, id: NodeId, event: Event) -> Verdict {
        let delay = self.rng.u64(..=self.knobs.disk.report_max);
        let now = self.now;
        let running = self.running(id).expect("it runs");
        let at = running.last_report_at.max(now + delay);
        running.last_report_at = at;
        running.reports.push_back(event);
        self.later(id, at - now, Step::Report);
        Ok(())
    }

    fn report_arrives(&mut self, id: NodeId) -> Verdict {
        let running = self.running(id).expect("it runs");
        let event = running.reports.pop_front().expect("one for each step");
        if let Event::Transfer(TransferDone::Finished { at, .. }) = &event {
            self.report.caught_up += 1;
            self.safety.on_snapshot(id, at.index)?;
        }
        self.feed(id, event)
    }

    /// Gives an event to a board's replica, and starts the work that it asks for.
    pub(super) fn feed(&mut self, id: NodeId, event: Event) -> Verdict {
        let now = self.now;
        let Some(running) = self.running(id) else { return Ok(()) };
        let was_leader = running.replica.node().role() == Role::Leader;
        let old_leader = running.node().leader();
        if let Event::Received(message) = &event {
            running.pilot.hears(network::ends(message).0, now);
            if let PeerMessage::Raft(envelope) = message {
                let term_start = running.node().term_start();
                running.memories.entry(envelope.from).or_default().observe(envelope, term_start);
            }
        }
        let text = trace::is_on().then(|| format!("{event:?}"));
        let before = text.as_ref().map(|_| trace::state(running.node()));
        let idle_ticks =
            if matches!(event, Event::Tick) { running.replica.idle_ticks() } else { 0 };
        let effects = running.replica.handle(event);
        // A real member sleeps through idle ticks, and delivers them before its next event. That is
        // indistinguishable from ticking on time if each of them has no effects, changes no leader,
        // and leaves the remaining ones idle.
        if idle_ticks > 0 {
            let (left, leader) = (running.replica.idle_ticks(), running.node().leader());
            if !effects.is_empty() || leader != old_leader || left + 1 < idle_ticks {
                return Err(format!(
                    "{id} had {idle_ticks} idle ticks, then {left}, with leader {leader:?} and {effects:?}"
                ));
            }
        }
        if let (Some(text), Some(before)) = (text, before) {
            trace::handled(now, id, &text, &before, running.node(), &effects);
        }
        let is_leader = running.replica.node().role() == Role::Leader;
        if let Some(leader) = running.node().leader().filter(|leader| Some(*leader) != old_leader) {
            self.on_new_leader(id, leader);
        }
        self.report.idle_ticks += u64::from(idle_ticks > 0);
        if is_leader && !was_leader {
            self.report.elections += 1;
            self.last_elected = now;
        }
        for effect in effects {
            self.carry_out(id, effect)?;
        }
        self.pump_log(id)?;
        self.pump_work(id);
        self.look_at(id)
    }

    fn carry_out(&mut self, id: NodeId, effect: Effect) -> Verdict {
        match effect {
            Effect::Send(message) => {
                self.hear(id, &message)?;
                self.send(message);
            }
            Effect::Append(append) => {
                self.count_if_fed(id, &append);
                self.running(id).expect("it runs").appends.push(append);
            }
            Effect::Apply(entries) => {
                let term = self.running(id).expect("it runs").replica.node().term();
                for entry in &entries {
                    self.safety.on_commit(id, term, entry)?;
                }
                self.running(id).expect("it runs").work.push_back(Work::Apply(entries.into()));
            }
            Effect::Transfer(job) => {
                self.report.transfers += u64::from(matches!(job, TransferJob::Begin { .. }));
                self.running(id).expect("it runs").work.push_back(Work::Transfer(job));
            }
            Effect::Respond { request, answer } => self.answered(id, request, answer)?,
            Effect::Notify(notice @ Notice::SourceDiffers { .. }) => {
                return Err(format!("{id}: {notice:?}"));
            }
            Effect::Notify(notice) => {
                self.report.found_old += u64::from(matches!(notice, Notice::StorageIsOld { .. }));
                if matches!(notice, Notice::StorageIsWhole { .. }) {
                    self.boards.get_mut(&id).expect("it runs").starts.reset();
                }
            }
        }
        Ok(())
    }

    /// Checks that what a board promises to others is on its disk.
    fn hear(&mut self, id: NodeId, message: &PeerMessage) -> Verdict {
        let PeerMessage::Raft(Envelope { to, term, message, .. }) = message else { return Ok(()) };
        let running = self.boards[&id].running.as_ref().expect("it runs");
        let is_closed = !(running.log_room && running.store_room);
        self.report.relieved += u64::from(*message == Message::TimeoutNow && is_closed);
        let verdict = match message {
            // The promise is still true for a leader of an earlier term, but the log in memory can
            // no longer prove it.
            Message::AppendAccepted { .. } if *term < running.replica.node().term() => Ok(()),
            Message::AppendAccepted { matched } => match running.replica.node().term_at(*matched) {
                Some(of) => running
                    .promises
                    .check_ack(EntryId { term: of, index: *matched }, *term)
                    .map_err(String::from),
                // The entry is older than the log in memory, so it is durable.
                None => Ok(()),
            },
            Message::VoteResponse { pre: false, granted: true } => running
                .promises
                .check_vote(HardState { term: *term, vote: Some(*to) })
                .map_err(String::from),
            Message::Relay(_) if self.knobs.released == Some(to.0) => {
                Err(format!("sends {message:?} to a released build"))
            }
            Message::Relay(RelayMessage::Entries { entries, .. }) => {
                let is_learner = running.node().membership().learners.contains(&id);
                self.report.relayed += entries.len() as u64;
                self.report.relayed_by_learners += u64::from(is_learner) * entries.len() as u64;
                Ok(())
            }
            Message::Relay(RelayMessage::Position { is_fed, .. }) => {
                self.report.returns += u64::from(!is_fed);
                Ok(())
            }
            _ => Ok(()),
        };
        verdict.map_err(|reason| format!("{id} {reason}"))
    }

    /// After each step of a board, the judges check its state.
    fn look_at(&mut self, id: NodeId) -> Verdict {
        let Some(running) = self.boards.get(&id).and_then(|board| board.running.as_ref()) else {
            return Ok(());
        };
        if running.appends.len() > APPENDS_MAX {
            return Err(format!("{id} has {} writes wait for its disk", running.appends.len()));
        }
        let (node, view) = (running.replica.node(), view_of(id, running));
        Ok(self.safety.on_step(&view, |entry| node.term_at(entry.index) == Some(entry.term))?)
    }
}

pub(super) fn view_of(id: NodeId, running: &Running) -> RaftState {
    let node = running.replica.node();
    RaftState {
        node: id,
        term: node.term(),
        is_leader: node.role() == Role::Leader,
        commit: node.commit(),
        applied: node.applied_index(),
        last: node.last(),
    }
}
