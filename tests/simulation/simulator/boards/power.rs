//! Switches boards on and off, and sets the options for a start.

use std::collections::{BTreeMap, VecDeque};

use solder_base::types::{Bugs, ClusterId, Membership, NodeId, ProcessStart, StartHistory};
use solder_core::raft;
use solder_core::replica::{self, Replica, boot};
use solder_core::store::{self, Store, StoreError};
use solder_core::wal::{self, Record, Recovered, Wal, WalError};
use test_support::sim_disk::SimDisk;

use super::super::Verdict;
use super::super::checkers::commit_marker::CommitMarkerChecker;
use super::super::checkers::durability::DurabilityChecker;
use super::super::database::Database;
use super::super::knobs::{Bounds, MILLI, SECOND, Timing};
use super::super::pilot::Pilot;
use super::super::trace;
use super::super::world::{Happening, World};
use super::{Board, Flush, Image, Probe, Running, Step};

const CLUSTER: ClusterId = ClusterId(0x50_1d);

impl World {
    pub(in super::super) fn add_board(&mut self, id: NodeId, genesis: Membership) {
        let slow_clock = self.rng.u64(..=self.knobs.slow_clock);
        let board = Board {
            id,
            slow_clock,
            timing: self.timing,
            ticks: 0,
            genesis,
            disk: SimDisk::new(),
            database: Database::new(self.knobs.lmdb),
            marks: CommitMarkerChecker::default(),
            starts: StartHistory::default(),
            start: ProcessStart::NONE,
            life: 0,
            running: None,
            paused_until: 0,
            slow_until: 0,
            full_until: 0,
            full_since: None,
            lost: false,
            probe: Probe::default(),
        };
        self.boards.insert(id, board);
    }

    /// Switches the board on.
    pub(in super::super) fn start(&mut self, id: NodeId) -> Verdict {
        let board = &self.boards[&id];
        if !board.is_down() {
            return Ok(());
        }
        match self.boot(id) {
            Ok(running) => {
                let applied = running.store.applied().index;
                self.safety.on_start(id, applied)?;
                let node = running.replica.node();
                trace::tell(self.now, || format!("{id} starts: {}", trace::state(node)));
                if !node.is_catching_up() {
                    let verdict = self.boards[&id].marks.check_start(node.commit());
                    verdict.map_err(|reason| format!("{id} {reason}"))?;
                }
                self.boards.get_mut(&id).expect("it is there").running = Some(running);
                let phase = self.rng.u64(..self.boards[&id].tick());
                self.later(id, phase, Step::Tick);
                self.later(id, phase, Step::FlushDue);
                self.greet_all(id);
                self.tell_of_meeting(id);
                Ok(())
            }
            Err(Trouble::Passing) => {
                self.boards.get_mut(&id).expect("it is there").disk.crash(&mut self.rng);
                self.schedule(SECOND, Happening::Start(id));
                Ok(())
            }
            Err(Trouble::Fatal(reason)) => Err(format!("{id} does not start: {reason}")),
        }
    }

    fn boot(&mut self, id: NodeId) -> Result<Running, Trouble> {
        let (bugs, bounds) = (self.bugs, self.knobs.bounds.clone());
        let board = self.boards.get_mut(&id).expect("it is there");
        board.life += 1;
        board.starts.record_start(board.life);
        board.start = board.starts.last();
        let starts =
            if self.knobs.network.greets { board.starts.clone() } else { StartHistory::default() };
        let backend = board.database.open()?;
        let is_tiny = self.knobs.tiny_flushes.is_some_and(|every| id.0.is_multiple_of(every));
        let flush_pages_max = if is_tiny { 1 } else { 64 };
        let options =
            store::Options { pending_bytes_max: bounds.pending_bytes, flush_pages_max, bugs };
        let mut store = Store::open(backend.clone(), options)?;
        if !store.is_initialised() {
            store.init(CLUSTER, board.genesis.clone())?;
        }
        let options = wal::Options {
            segment_bytes: bounds.segment_bytes,
            cluster: CLUSTER,
            member: id,
            bugs,
        };
        let known = wal::StoreCheckpoint {
            applied: store.applied().index,
            catching_up: store.receive_mark().is_some(),
            members: store.membership(),
        };
        let (mut wal, found) = Wal::open(board.disk.clone(), options, known, self.rng.fork())?;
        self.report.torn += u64::from(found.warning.is_some());
        let Recovered { hard_state, start, entries, committed, .. } = found;
        let log = boot::RecoveredLog { hard_state, start, entries, committed };
        let mut boot =
            boot::reconcile(&store, log).map_err(|gap| Trouble::Fatal(gap.to_string()))?;
        boot.restored.starts = starts;
        if let Some(start) = boot.log_start {
            wal.write(&[Record::LogStart(start)], store.membership())?;
            wal.sync()?;
        }
        let on_disk = boot.restored.entries.iter().map(|entry| entry.id);
        let promises = DurabilityChecker::new(store.applied().index, on_disk, hard_state);
        let options = replica_options(id, &bounds, board.timing, bugs);
        let replica = Replica::new(options, boot, self.rng.fork());
        Ok(Running {
            replica,
            store,
            backend,
            wal,
            appends: Vec::new(),
            syncing: None,
            log_room: true,
            store_room: true,
            database_room: true,
            work: VecDeque::new(),
            working: false,
            flush: None,
            reports: VecDeque::new(),
            last_report_at: 0,
            writing: Vec::new(),
            promises,
            memories: BTreeMap::new(),
            pilot: Pilot::default(),
        })
    }

    /// Cuts the board's power, whatever it is doing.
    pub(in super::super) fn cut_power(&mut self, id: NodeId) {
        let board = self.boards.get_mut(&id).expect("it is there");
        if let Some(running) = board.running.take() {
            trace::tell(self.now, || format!("{id} loses power"));
            self.report.crashes_writing += u64::from(running.syncing.is_some());
            self.report.crashes_in_parts += u64::from(running.store.partly_applied().is_some());
            self.report.crashes_catching_up += u64::from(running.store.receive_mark().is_some());
            if let (Some(Flush::Out(job)), true) = (&running.flush, self.rng.bool()) {
                // The power fails after some of its transactions, or after all of them.
                let mut committed = self.rng.u32(..8);
                let mut fail_at_last = || {
                    board.database.set_full(committed == 0);
                    committed = committed.saturating_sub(1);
                };
                fail_at_last();
                let _ = job.run_with_pauses(&*running.backend, &mut fail_at_last);
                board.database.set_full(false);
            }
            drop(running);
            board.life += 1;
            board.disk.crash(&mut self.rng);
            self.report.crashes += 1;
            self.requests.retain(|_, asked| asked.board != id);
            self.tell_of_loss(id);
        }
    }

    /// Gives the cluster's current timeouts to this board.
    pub(in super::super) fn retime(&mut self, id: NodeId) {
        let (timing, bugs, bounds) = (self.timing, self.bugs, self.knobs.bounds.clone());
        let Some(board) = self.boards.get_mut(&id) else { return };
        board.timing = timing;
        if let Some(running) = &mut board.running {
            running.replica.set_timeouts(&replica_options(id, &bounds, timing, bugs));
            self.report.retimed += 1;
        }
    }

    /// `None` if the storage cannot be copied.
    pub(in super::super) fn copy_storage(&self, id: NodeId) -> Option<Image> {
        let board = &self.boards[&id];
        let database = board.database.copy()?;
        let (disk, marks) = (SimDisk::of(board.disk.files()), board.marks);
        Some(Image { disk, database, marks, starts: board.starts.clone() })
    }

    /// Cuts the power, and replaces the storage with the earlier copy. Messages of the board that
    /// are still on their way are lost.
    pub(in super::super) fn go_back_to(&mut self, id: NodeId, image: Image) {
        self.cut_power(id);
        self.forget_messages(id);
        let board = self.boards.get_mut(&id).expect("it is there");
        let Image { disk, database, marks, starts } = image;
        trace::tell(self.now, || {
            format!("{id} gets the copy of its storage with {} starts", starts.last().number)
        });
        (board.disk, board.database, board.marks, board.starts) = (disk, database, marks, starts);
    }

    /// A fault of this board: its process ends and is started again.
    pub(super) fn die(&mut self, id: NodeId) -> Verdict {
        self.cut_power(id);
        let delay = self.rng.u64(10 * MILLI..2 * SECOND);
        self.schedule(delay, Happening::Start(id));
        Ok(())
    }
}

fn replica_options(id: NodeId, bounds: &Bounds, timing: Timing, bugs: Bugs) -> replica::Options {
    replica::Options {
        raft: raft::Options {
            id,
            election_ticks: timing.election_ticks,
            heartbeat_ticks: 1,
            append_bytes_max: bounds.append_bytes,
            window_bytes: bounds.window_bytes,
            uncommitted_bytes_max: bounds.uncommitted_bytes,
            tail_bytes_max: bounds.tail_bytes,
            lag_bytes_max: bounds.tail_bytes,
            apply_bytes_max: bounds.unapplied_bytes,
            reads_max: 64,
            // Few, so that a few learners make chains.
            relay_fanout: 1 + id.0 as usize % 2,
            relay_check_ticks: 40,
            relay_busy_entries: 2,
            bugs,
        },
        // Much more often than in reality, because the simulation covers only seconds, not hours.
        mark_idle_ticks: 20,
        request_timeout_ticks: timing.request_ticks,
        requests_max: 256,
        transfers_max: 2,
        transfer_chunk_bytes: bounds.piece_bytes,
        transfer_resend_ticks: 3,
        transfer_give_up_ticks: 50,
    }
}

/// The reason why a board does not start.
enum Trouble {
    /// Temporary: there is no room, or the disk fails.
    Passing,
    Fatal(String),
}

impl From<WalError> for Trouble {
    fn from(error: WalError) -> Trouble {
        match error {
            WalError::Full { .. } | WalError::Io { .. } => Trouble::Passing,
            error => Trouble::Fatal(error.to_string()),
        }
    }
}

impl From<StoreError> for Trouble {
    fn from(error: StoreError) -> Trouble {
        match error {
            StoreError::Full { .. } => Trouble::Passing,
            error => Trouble::Fatal(error.to_string()),
        }
    }
}
